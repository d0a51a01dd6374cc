//! What these tests share.

use runbook_tests::{LOGIN_FREE, SshLab, TestEnv, tests_dir};

/// Writes a shipped runbook, or a file of one, into the working directory.
pub(crate) fn ship(env: &TestEnv, name: &str) {
    let text = std::fs::read_to_string(tests_dir().join("../runbooks").join(name)).expect("it is shipped");
    for part in text.split("include = \"").skip(1).filter_map(|rest| rest.split('"').next()) {
        ship(env, &name.rsplit_once('/').map_or(part.to_owned(), |(folder, _)| format!("{folder}/{part}")));
    }
    env.write(name, text);
}

/// A stand-in of `tests/standins/house`.
pub(crate) fn standin(name: &str) -> Vec<u8> {
    std::fs::read(tests_dir().join("standins/house").join(name)).expect("it is part of the project")
}

/// The first host of a lab on a LAN as the table `[hosts.NAME]`, for a user with sudo. Further keys go into `more`.
pub(crate) fn on_lan(lab: &SshLab, name: &str, more: &str) -> String {
    let host = lab.host("h1");
    format!(
        "[hosts.{name}]\naddress = \"{}\"\nuser = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\nidentity_file = {:?}\nhost_key = \"{}\"\n{more}\n",
        host.address(),
        lab.identity(),
        host.fingerprint()
    )
}

/// Runs a line of shell on a host, as root, and gives its output.
pub(crate) fn sh(lab: &SshLab, host: &str, line: &str) -> String {
    let output = lab.host(host).run(&["sh", "-ec", line]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{line}: {error}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
