//! A home that `init` has set up: `nas` saves to `vault`, and `pi` runs the jobs and keeps the second copy.

use std::time::{Duration, Instant};

use runbook_tests::{
    DockerHost, DockerLab, LOGIN_FREE, MachineSpec, Outcome, System, TestEnv, install_programs, lend_plugins_to_jobs,
    wait_until,
};

use crate::evening::sh;
use crate::house::{House, PASSWORD};
use crate::repositories::{SUMS, rot, start_photos};

const COPY: &str = "/srv/runbook-copy/main";

fn home() -> House {
    let server = MachineSpec { systemd: true, ..System::Debian13("restic restic-rest-server apache2-utils").into() };
    let machines = [System::DOCKER.into(), server.clone(), server, System::DOCKER.into()];
    let house = House::of(DockerLab::start_each(&machines), TestEnv::new().var("RESTIC_PASSWORD", PASSWORD));
    lend_plugins_to_jobs(house.lab.host("h2"));
    house
}

fn init(house: &House, answers: &[(&str, &str)]) -> Outcome {
    let other = |host, name| house.lab.inventory(host, name).replace("labels = [\"docker\"]\n", "");
    house.env.write("hosts.toml", house.lab.inventory("h1", "nas") + &other("h2", "pi") + &other("h3", "vault"));
    let usual = [("[y/n] ", "y"), ("] ", "")];
    house.env.at_a_terminal(&["init", "--backups"], &[answers, &usual].concat()).nowhere("hush-")
}

/// Runs an installed job, and returns its log if it ends as expected.
fn job(house: &House, name: &str, succeeds: bool) -> String {
    let (pi, unit) = (house.lab.host("h2"), format!("runbook-exec-{name}.service"));
    let has_succeeded = pi.run(&["systemctl", "start", &unit]).status.success();
    let log = sh(pi, &format!("journalctl --sync; journalctl -o cat -I -u {unit}"));
    assert_eq!(has_succeeded, succeeds, "{log}");
    log
}

fn replace_nas(house: &House) -> DockerHost<'_> {
    let hosts = std::fs::read_to_string(house.env.work().join("hosts.toml")).expect("init has written it");
    let new = house.start_nas("h4");
    house.env.write("hosts.toml", hosts.replace(&house.lab.inventory("h1", "nas"), &house.lab.inventory("h4", "nas")));
    new
}

#[test]
fn the_second_copy_outlives_a_host_that_deletes_all_that_it_can_reach() {
    let house = home();
    let (env, docker, pi, vault) = (&house.env, start_photos(&house), house.lab.host("h2"), house.lab.host("h3"));
    init(&house, &[("[pi:restic] ", "vault:restic"), ("one: pi? [none] ", "pi")]).ok();
    env.run(&["status", "--json"]).ok().stdout_has("\"All is well.\"").stdout_has("a saved host: yes");
    assert!(job(&house, "compose-prove", true).contains("of the second copy"));

    sh(pi, "grep -F 'runbook-copy:*:' /etc/shadow; rm ~runbook-copy/.ssh/authorized_keys");
    env.run(&["status", "--refresh"]).code(10).stdout_has("\n  runbook init --access");
    env.run(&["init", "--access"]).ok();

    sh(pi, &format!("chmod 400 {COPY}/data/*/*; chown root: {COPY}/data"));
    env.run(&["status", "--refresh"]).code(10);
    job(&house, "repository-copy", true);
    env.run(&["status", "--refresh"]).ok();

    let (keys, other) = (format!("/home/{LOGIN_FREE}/restic/keys"), "--new-password-file /etc/passwd");
    sh(vault, &format!("cp -a {keys} /root; RESTIC_PASSWORD={PASSWORD} restic -r {keys}/.. key passwd {other}"));
    sh(vault, &format!("chown -R {LOGIN_FREE} {keys}"));
    env.run(&["status", "--refresh"]).code(10).stdout_has("for its job").stdout_has("\n  runbook schedule --update");
    sh(vault, &format!("rm -r {keys}; mv /root/keys {keys}"));

    // Each copy mends the other, although the original has changed.
    docker.sudo("head -c 3M /dev/urandom > /srv/photos/data/cat");
    let (first, repair) = (format!("/home/{LOGIN_FREE}/restic"), ["--var", "repair=true", "--yes"]);
    for (host, folder, name) in [(vault, &*first, "repository-check"), (pi, COPY, "repository-copy")] {
        sh(host, &rot(folder));
        assert!(job(&house, name, false).contains("is damaged"));
        env.run(&["status", "--refresh"]).code(10).stdout_has(&format!("{name}.toml --var repair=true"));
        env.run(&[&["exec", &format!("{name}.toml")], &repair[..]].concat()).ok();
        sh(host, &format!("RESTIC_PASSWORD={PASSWORD} restic --no-lock -r {folder} check --read-data"));
    }

    // A forgotten key would let the host in.
    let key = docker.sudo("ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/old; cat /root/.ssh/old.pub");
    sh(pi, &format!("mkdir -p /root/.ssh; echo '{key}' >> /root/.ssh/authorized_keys"));
    job(&house, "compose-save", true);
    job(&house, "repository-check", true);
    assert!(job(&house, "repository-copy", false).contains("nas has an SSH key for"));
    sh(pi, "rm /root/.ssh/authorized_keys");

    let (saved, files) = (docker.sudo(SUMS), || sh(pi, &format!("find {COPY} -type f | sort")));
    let before = files();
    for (user, host, folder) in [(LOGIN_FREE, vault, &*first), ("runbook-copy", pi, COPY)] {
        let login = format!("{user}@{}", host.address());
        docker.sudo(&format!(
            "printf '%s\\n' 'ls {folder}/config' '-rm {folder}/snapshots/*' '-rm {folder}/data/*/*' | sftp -b - {login}
             ssh -n {login} sudo rm -r {folder} || :"
        ));
    }
    assert_eq!(files(), before);
    env.run(&["status", "--refresh", "--json"]).code(10).stdout_has("has no backup");
    job(&house, "repository-copy", false);
    drop(docker);

    let new = replace_nas(&house);
    env.run(&["init", "--access"]).ok();
    env.run(&["exec", "compose-host.toml", "--var", "repository=copy"]).ok().stderr_has("repository: copy at");
    assert_eq!(new.sudo(SUMS), saved);
    env.run(&[&["exec", "repository-check.toml"], &repair[..]].concat()).ok();
    env.run(&["schedule", "--update", "--store-secrets"]).ok();
    for name in ["compose-save", "repository-check", "repository-copy"] {
        job(&house, name, true);
    }
    env.run(&["status", "--refresh"]).ok().stdout_has("All is well.\n");
}

#[test]
fn servers_with_logins_need_no_editor() {
    let house = home();
    let (env, docker, vault) = (&house.env, start_photos(&house), house.lab.host("h3"));
    install_programs(vault, "minio", &["minio"]);
    let address = vault.address();
    sh(
        vault,
        &format!(
            "ip route flush default; mkdir -p /srv/s3/backup /srv/rest; htpasswd -cbB /srv/rest/.htpasswd annabelle hush-rest
             systemd-run -u rest restic-rest-server --listen {address}:8001 --path /srv/rest
             systemd-run -E HOME=/root -E MINIO_UPDATE=off -E MINIO_BROWSER=off -E MINIO_ROOT_USER=annabelle \
               -E MINIO_ROOT_PASSWORD=hush-minio minio server --address {address}:9000 /srv/s3"
        ),
    );
    wait_until("MinIO is up", Duration::from_secs(120), || sh(vault, "journalctl -t minio").contains("API:"));
    let (first, second) = (format!("s3:http://{address}:9000/backup"), format!("rest:http://{address}:8001/copy"));
    let login = [
        ("key_id): ", "annabelle"),
        ("access_key): ", "hush-minio"),
        ("username): ", "annabelle"),
        ("rest_password): ", "hush-rest"),
    ];
    let places = [("[pi:restic] ", &*first), ("vault? [none] ", "pi"), ("/main] ", &second)];
    init(&house, &[&login[..], &places].concat()).ok();
    assert_eq!(env.other(&["grep", "-rl", "hush-", &env.dir().to_string_lossy()]).stdout, "");
    let holders = sh(house.lab.host("h2"), "cd /var/lib/runbook-jobs; grep -rl hush-rest\\\" exec-* home/.local || :");
    assert_eq!(holders, "exec-repository-copy/secrets.json");

    let saved = docker.sudo(&format!("date > /srv/photos/data/new; {SUMS}"));
    job(&house, "compose-save", true);
    // The lab's sshd has its keys in a place of its own, so at first nothing shows whom the keeper lets in.
    env.run(&["status", "--json"]).nowhere("a saved host: yes");
    sh(
        house.lab.host("h2"),
        "mkdir -p /root/.ssh; cd /root/.ssh; ssh-keygen -qN '' -f own; cp own.pub authorized_keys",
    );
    sh(vault, &format!("head -c 147 /dev/zero > /srv/rest/copy/locks/{}", "ab".repeat(32)));
    job(&house, "repository-copy", true);
    assert_eq!(sh(vault, "ls /srv/rest/copy/locks"), "");
    env.run(&["status", "--refresh", "--json"]).ok().stdout_has("a saved host: yes; the loss of the house: yes");

    sh(house.lab.host("h2"), "systemctl disable runbook-exec-compose-save.timer");
    let set_login =
        |word| sh(vault, &format!("htpasswd -bB /srv/rest/.htpasswd annabelle {word}; systemctl restart rest"));
    set_login("another");
    let status = env.run(&["status", "--refresh", "--json"]).code(10);
    status.stdout_has("stopped or disabled").stdout_has("401 Unauthorized").nowhere("repair=true");
    set_login("hush-rest");

    let hosts = std::fs::read_to_string(env.work().join("hosts.toml")).expect("init has written it");
    for (bucket, key, complaint) in
        [("9000/bakcup", "hush-minio", "bucket"), ("9000/backup", "hush-wrong", "signature")]
    {
        env.write("hosts.toml", hosts.replace("9000/backup", bucket));
        let (began, answers) = (Instant::now(), [login[0], ("access_key): ", key)]);
        env.at_a_terminal(&["exec", "compose-save.toml", "--yes"], &answers).code(1).stdout_has(complaint);
        assert!(began.elapsed() < Duration::from_secs(300), "restic alone goes on for a quarter of an hour");
    }
    drop(docker);
    let new = replace_nas(&house);
    env.at_a_terminal(&["exec", "compose-host.toml", "--var", "repository=copy"], &login[2..]).ok();
    assert_eq!(new.sudo(SUMS), saved);
}
