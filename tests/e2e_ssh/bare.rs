//! A minimal Debian 13, which lacks programs, and locks out whoever fails to log in.

use std::net::Ipv4Addr;

use runbook_tests::{LOGIN_FREE, SshLab, System, TestEnv, free_port};

use crate::support::{runbook, sudo_runbook};

fn step(id: &str, action: &str, with: &str) -> String {
    format!("[[step]]\nid = \"{id}\"\non = \"h1\"\nuses = \"{action}\"\nwith = {{ {with} }}\n")
}

#[test]
fn missing_and_old_programs_are_named_before_the_run() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    let run = |verb: &str, steps: &[&str]| {
        env.write("x.toml", sudo_runbook(&lab, &steps.concat()));
        env.run(&[verb, "x.toml"])
    };
    let get = step("get", "core/download", "url = \"http://127.0.0.1:1/a\", path = \"/srv/a\"");
    let install = |name: &str| step("tools", "core/package", &format!("names = [\"{name}\"]"));
    let lack = "h1 has no curl or wget: install the package curl";
    run("plan", &[&get]).code(1).stdout_has(lack);
    assert_ne!(run("ready", &[&get]).stdout_has(lack).code, Some(0));
    run("plan", &[&step("folder", "core/directory", "path = \"/srv/b\""), &get]).code(1).stdout_has(lack);
    run("plan", &[&install("wget"), &get]).ok().nowhere("has no");
    // It may be a dependency of that package.
    run("plan", &[&install("jq"), &get]).ok().stdout_has(lack);
    run("ready", &[&install("jq"), &get]).stdout_has(lack);
    run("exec", &[&get]).code(1).stderr_has(lack);
    lab.host("h1").machine().put("/srv/a", "", 0o644);
    run("plan", &[&get]).ok();

    lab.host("h1").machine().put("/usr/bin/restic", "#!/bin/sh\necho restic 0.12.1 compiled with go1.18\n", 0o755);
    let save = step("save", "compose/save", "repository = \"/srv/r\", password = \"a\", name = \"h1\"");
    run("plan", &[&save])
        .code(1)
        .stdout_has("restic 0.12.1, and needs 0.14")
        .stdout_has("docker.io (on some systems, docker-cli)");
    run("plan", &[&step("tools", "system/backup-tools", ""), &save]).nowhere("needs 0.14");
    let with = "repository = \"/srv/r\", password = \"a\", name = \"h1\", databases = [\"sqlite:///srv/a\"]";
    run("plan", &[&step("save", "backup/save", with)]).code(1).stdout_has("the package sqlite3");

    std::fs::remove_file(lab.host("h1").path("/usr/bin/sudo")).expect("it has sudo");
    run("plan", &[&get]).code(1).stdout_has("become = \"su\"");
}

#[test]
fn a_refused_login_is_only_repeated_by_a_retry() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    let steps =
        ["a", "b", "c", "d"].map(|id| step(id, "core/directory", "path = \"/srv\"") + "on_failure = \"continue\"\n");
    let retry = "retry = { attempts = 2, backoff = \"10ms\" }\n";
    env.write("x.toml", runbook(&lab, "stranger", "", &(steps.concat() + retry)));
    for (verb, logins, code) in [("plan", 1, 1), ("ready", 1, 10), ("exec", 2, 1)] {
        let before = lab.host("h1").connections();
        env.run(&[verb, "x.toml"]).code(code);
        assert_eq!(lab.host("h1").connections() - before, logins, "{verb}");
    }

    // Each connection would try the password for sudo.
    let wrong = "become = { method = \"sudo\", password = \"{{ inputs.pw }}\" }";
    let secret = "[inputs.pw]\ntype = \"secret\"\nfrom.command = [\"echo\", \"wrong horse\"]\n";
    env.write("x.toml", runbook(&lab, runbook_tests::LOGIN_PASSWORD, wrong, &(steps.concat() + secret)));
    let before = lab.host("h1").connections();
    env.run(&["ready", "x.toml"]).code(10).stdout_has("refused the password");
    assert_eq!(lab.host("h1").connections() - before, 1);
}

#[test]
fn a_repository_that_refuses_the_login_is_not_asked_for_each_step() {
    let (lab, env) = (SshLab::start_with(1, System::Debian13("restic")), TestEnv::new());
    // The real ssh meets the host's own server, which doesn't let it in.
    let ssh = "#!/bin/sh\necho >> /srv/logins\nexec /usr/bin/ssh -o BatchMode=yes -o StrictHostKeyChecking=accept-new -o 'ProxyCommand=/usr/sbin/sshd -i -h /srv/key' \"$@\"\n";
    lab.host("h1").machine().put("/usr/local/bin/ssh", ssh, 0o755);
    assert!(lab.host("h1").run(&["ssh-keygen", "-t", "ed25519", "-N", "", "-f", "/srv/key"]).status.success());
    let steps = ["a", "b", "c", "d"].map(|id| {
        let with = format!(
            "repository = \"sftp:ann@127.0.0.1:/r\", password = \"hush\", name = \"{id}\", existing = \"keep\""
        );
        step(id, "backup/restore", &with) + "on_failure = \"continue\"\n"
    });
    env.write("x.toml", sudo_runbook(&lab, &steps.concat()));
    for (verb, logins) in [("plan", 1), ("exec", 2)] {
        let out = env.run(&[verb, "x.toml"]).code(1).stdout_has("4 failed");
        assert_eq!(crate::support::text(&lab, "h1", "/srv/logins").len(), logins, "{out}");
    }
}

#[test]
fn openssl_alone_checks_the_certificate_of_an_address() {
    let (lab, env, port) =
        (SshLab::start_with(1, System::Debian13("openssl")), TestEnv::new(), free_port(Ipv4Addr::LOCALHOST));
    let serve = format!(
        "cd /srv; openssl req -x509 -newkey ed25519 -nodes -subj /CN=a -addext subjectAltName=IP:127.0.0.1 -keyout key -out pem\n\
         cp pem /etc/ssl/certs/$(openssl x509 -hash -noout -in pem).0\n\
         openssl s_server -www -accept 127.0.0.1:{port} -key key -cert pem > log 2>&1 &\n\
         timeout 60 sh -c 'until grep ACCEPT log; do sleep 0.1; done'"
    );
    assert!(lab.host("h1").run(&["sh", "-ec", &serve]).status.success());
    for (name, code) in [("127.0.0.1", 0), ("localhost", 1)] {
        env.write(
            "x.toml",
            sudo_runbook(&lab, &step("get", "core/http", &format!("url = \"https://{name}:{port}/\""))),
        );
        env.run(&["plan", "x.toml"]).code(code);
    }
}

#[test]
fn an_address_may_name_the_user() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    let text = runbook(&lab, "nobody", "", &step("who", "core/script", "script = \"id -un > /var/tmp/who\""));
    env.write(
        "x.toml",
        text.replace("user = \"nobody\"", "").replace("address = \"", &format!("address = \"{LOGIN_FREE}@")),
    );
    env.run(&["exec", "x.toml"]).ok();
    assert_eq!(crate::support::text(&lab, "h1", "/var/tmp/who").trim(), LOGIN_FREE);
}

#[test]
fn busybox_unpacks_a_compressed_archive() {
    let (lab, env) = (SshLab::start(1), TestEnv::new());
    assert!(lab.host("h1").run(&["tar", "-czf", "/srv/a.tgz", "/etc/passwd"]).status.success());
    std::fs::copy("/bin/busybox", lab.host("h1").path("/usr/local/bin/tar")).expect("the lab has BusyBox");
    env.write("x.toml", sudo_runbook(&lab, &step("a", "core/unpack", "source = \"/srv/a.tgz\", path = \"/srv/a\"")));
    env.run(&["exec", "x.toml"]).ok();
    assert!(lab.host("h1").run(&["cmp", "/etc/passwd", "/srv/a/etc/passwd"]).status.success());
}
