//! What these tests share.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;

use runbook_model::event::{Event, Record, StepOutcome};
use runbook_tests::{LOGIN_FREE, SshLab, Tree};

/// The key of a host's table that lets [`LOGIN_FREE`] become root.
pub(crate) const SUDO: &str = "become = \"sudo\"";

/// A runbook with these steps for the hosts of the lab.
pub(crate) fn runbook(lab: &SshLab, user: &str, more: &str, steps: &str) -> String {
    format!("schema = 1\nname = \"remote\"\n\n{}\n{steps}", lab.inventory(user, more))
}

/// A runbook with these steps that logs in as people do: as an ordinary user with sudo.
pub(crate) fn sudo_runbook(lab: &SshLab, steps: &str) -> String {
    runbook(lab, LOGIN_FREE, SUDO, steps)
}

/// The table of `h1` on a LAN, for an ordinary user with sudo and with a pinned key.
pub(crate) fn h1_on_lan(lab: &SshLab) -> String {
    format!(
        "[hosts.h1]\naddress = \"{}\"\nuser = \"{LOGIN_FREE}\"\n{SUDO}\nidentity_file = {:?}\nhost_key = \"{}\"\n",
        lab.lan().at(1),
        lab.identity(),
        lab.host("h1").fingerprint()
    )
}

/// True if a run has left a lock or notes on the host, in the folder of the login user or in root's.
pub(crate) fn has_state(lab: &SshLab, host: &str) -> bool {
    let own = format!("/home/{LOGIN_FREE}/.local/state/runbook-target");
    [own.as_str(), "/var/lib/runbook"].iter().any(|folder| lab.host(host).path(folder).exists())
}

/// What each host has changed so far.
pub(crate) fn changes(lab: &SshLab) -> Vec<Tree> {
    lab.hosts().iter().map(|host| host.changes()).collect()
}

/// The same hosts have changed nothing since.
pub(crate) fn assert_as_before(lab: &SshLab, before: &[Tree]) {
    for (host, was) in lab.hosts().iter().zip(before) {
        assert_eq!(was.differences(&host.changes()), Vec::<String>::new(), "{} was to stay as it was", host.name());
    }
}

/// How a step ended on a host, and why.
pub(crate) fn ended(records: &[Record], step: &str, host: &str) -> (StepOutcome, String) {
    let found = records.iter().find_map(|record| match &record.event {
        Event::StepFinished { instance, outcome, reason, .. }
            if instance.step == step && instance.host.as_deref().is_none_or(|h| h == host) =>
        {
            Some((*outcome, reason.clone().unwrap_or_default()))
        }
        _ => None,
    });
    found.unwrap_or_else(|| panic!("{step} did not end on {host}"))
}

/// A file of a host, as text.
pub(crate) fn text(lab: &SshLab, host: &str, path: &str) -> String {
    std::fs::read_to_string(lab.host(host).path(path)).unwrap_or_else(|e| panic!("{path} of {host}: {e}"))
}

/// `stat -c FORMAT PATH` on a host, where its users are known.
pub(crate) fn stat(lab: &SshLab, host: &str, format: &str, path: &str) -> String {
    let out = lab.host(host).machine().run(&["stat", "-c", format, path]);
    assert!(out.status.success(), "{path} of {host}: {}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8_lossy(&out.stdout).trim().to_owned()
}

/// Serves the files of a folder on loopback, and gives the address.
pub(crate) fn serve(folder: &Path) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port of loopback");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let folder = folder.to_owned();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = [0; 4096];
            let read = stream.read(&mut request).unwrap_or_default();
            let request = String::from_utf8_lossy(&request[..read]);
            let path = request.split(' ').nth(1).unwrap_or_default().trim_start_matches('/');
            let (status, body) = match std::fs::read(folder.join(path)) {
                Ok(body) => ("200 OK", body),
                Err(_) => ("404 Not Found", Vec::new()),
            };
            let head = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
            let _ = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(&body));
        }
    });
    url
}
