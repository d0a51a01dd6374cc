//! The plugin `system`, and what `core` fetches and sets, on a machine with its real programs: useradd, apt, ufw, git, tar, systemd.

use runbook_tests::{LOGIN_FREE, Renderer, SshLab, System, TestEnv};

use crate::support::{h1_on_lan, serve};

const STEPS: &str = r#"
[[step]]
id = "group"
uses = "system/group"
on = "h1"
with = { name = "readers", gid = 4321 }

[[step]]
id = "user"
uses = "system/user"
on = "h1"
with = { name = "media", uid = 4322, groups = ["readers"], shell = "/bin/sh", password_hash = "$6$salt$hash", locked = true }

[[step]]
id = "changed"
uses = "system/user"
on = "h1"
with = { name = "media", comment = "Films", groups = ["video"] }

[[step]]
id = "password"
uses = "system/user"
on = "h1"
with = { name = "daemon", password_hash = "$6$salt$hash" }

[[step]]
id = "keys"
uses = "system/ssh-key"
on = "h1"
with = { user = "media", keys = ["ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ0cTkZ9q0gT0kqVY1cW5Qz2o0Yf8kXHq7p3m9sB4dEa ann"] }

[[step]]
id = "job"
uses = "system/cron"
on = "h1"
with = { name = "snapshot", schedule = "@daily", command = "date +%F" }

[[step]]
id = "zone"
uses = "system/timezone"
on = "h1"
with = { name = "Europe/Berlin" }

[[step]]
id = "firewall"
uses = "system/firewall"
on = "h1"
timeout = "5m"
with = { allow = ["80/tcp", "10250/tcp from 192.0.2.0/24", "from 198.51.100.0/24", "9100/tcp on wg0", "on tailscale0"], limit = ["22/tcp"] }

[[step]]
id = "own"
uses = "core/command"
on = "h1"
as_user = "media"
with = { argv = ["sh", "-c", "id -un > own; pwd >> own"], creates = "/home/media/own", undo = ["rm", "own"] }

[[step]]
id = "fetched"
uses = "core/download"
on = "h1"
with = { url = "URL", path = "/srv/app.tar", sha256 = "SHA256", mode = "0600" }

[[step]]
id = "unpacked"
uses = "core/unpack"
on = "h1"
with = { source = "/srv/app.tar", path = "/srv/app", strip = 1 }

[[step]]
id = "cloned"
uses = "core/git"
on = "h1"
with = { repo = "REPO", path = "/srv/compose" }

[[step]]
id = "rights"
uses = "core/directory"
on = "h1"
with = { path = "/srv/app", owner = "media", group = "readers", mode = "0750", file_mode = "0640", recurse = true }

[[step]]
id = "seen"
uses = "core/look"
on = "h1"
with = { paths = ["/srv/app/page"], packages = ["git", "no-such-package"] }

[[step]]
id = "told"
uses = "core/file"
on = "h1"
with = { path = "/srv/told", content = "{{ steps.seen.outputs.paths['/srv/app/page'].owner }} {{ steps.seen.outputs.packages.git.installed }} {{ steps.seen.outputs.packages['no-such-package'].installed }}\n" }
"#;

#[test]
fn a_machine_is_set_up_and_taken_back() {
    let (lab, env) = (SshLab::start_with(1, System::Debian12), TestEnv::new());
    let folder = env.dir().join("made");
    let make = "mkdir -p $0/app-1 $0/repo && cd $0 && echo hello > app-1/page && tar -cf app.tar app-1 && cd repo && git init -q -b main \
                && echo 1 > a && git add a && git -c user.name=x -c user.email=x@x commit -q -m 1 && chmod -R a+rX $0";
    env.other(&["sh", "-e", "-c", make, &folder.display().to_string()]).ok();
    let host = lab.host("h1");
    let sha256 = String::from_utf8(host.run(&["sha256sum", &folder.join("app.tar").display().to_string()]).stdout);
    let sha256 = sha256.unwrap_or_default().split(' ').next().unwrap_or_default().to_owned();
    let steps = STEPS.replace("URL", &format!("{}/app.tar", serve(&folder))).replace("SHA256", &sha256);
    let steps = steps.replace("REPO", &folder.join("repo").display().to_string());
    env.write(
        "x.toml",
        format!("schema = 1\nname = \"x\"\n{}\n{steps}", lab.inventory(LOGIN_FREE, "become = { method = \"sudo\" }")),
    );

    let before = host.changes();
    env.run(&["plan", "x.toml"]).ok();
    assert_eq!(before.differences(&host.changes()), Vec::<String>::new(), "a plan changes nothing");
    env.run(&["exec", "x.toml"]).ok();
    let said = |argv: &[&str]| String::from_utf8_lossy(&host.run(argv).stdout).trim().to_owned();
    assert_eq!(said(&["id", "media"]), "uid=4322(media) gid=4322(media) groups=4322(media),44(video),4321(readers)");
    assert_eq!(said(&["cat", "/home/media/own"]), "media\n/home/media");
    assert_eq!(said(&["stat", "-c", "%U %G %a", "/srv/app/page", "/srv/app"]), "media readers 640\nmedia readers 750");
    assert_eq!(said(&["cat", "/srv/told", "/srv/app/page", "/srv/compose/a"]), "media true false\nhello\n1");
    let rules = said(&["ufw", "show", "added"]);
    for rule in [
        "limit 22/tcp",
        "allow from 192.0.2.0/24 to any port 10250 proto tcp",
        "allow from 198.51.100.0/24",
        "allow in on wg0 to any port 9100 proto tcp",
        "allow in on tailscale0",
    ] {
        assert!(rules.contains(&format!("ufw {rule}")), "{rule}: {rules}");
    }
    assert!(said(&["grep", "^media:", "/etc/shadow"]).starts_with("media:!$6$salt$hash"));
    assert!(said(&["grep", "^daemon:", "/etc/shadow"]).starts_with("daemon:$6$salt$hash"));
    env.run(&["exec", "x.toml"]).ok().stdout_has(" 0 changed,");

    // The second run has nothing to take back.
    let run = env.run(&["runs", "--json"]).ok().stdout;
    let first: serde_json::Value = serde_json::from_str(run.lines().last().unwrap_or_default()).expect("a run");
    env.run(&["undo", first["run"].as_str().unwrap_or_default()]).ok();
    assert_eq!(said(&["id", "media"]), "");
    assert!(said(&["grep", "^daemon:", "/etc/shadow"]).starts_with("daemon:*:"), "it has no password again");
    for gone in ["/srv/app", "/srv/app.tar", "/srv/compose", "/srv/told", "/etc/cron.d/snapshot", "/home/media/own"] {
        assert!(!host.path(gone).exists(), "{gone}");
    }
}

const SCRATCH: &str = r#"
[[step]]
id = "restore"
[[step.do]]
id = "scratch"
uses = "core/scratch"
on = "h1"
with = { path = "/srv/scratch" }
[[step.do]]
id = "copied"
uses = "core/copy"
on = "h1"
with = { source = "/etc/apt", path = "/srv/scratch/apt", only = ["apt.conf.*"] }
[[step.do]]
id = "kept"
uses = "core/copy"
on = "h1"
with = { source = "/srv/scratch", path = "/srv/kept" }
"#;

#[test]
fn a_folder_is_there_for_the_time_of_a_block() {
    let (lab, env) = (SshLab::start_with(1, System::Debian12), TestEnv::new());
    let inventory = lab.inventory(LOGIN_FREE, "become = { method = \"sudo\" }");
    env.write("x.toml", format!("schema = 1\nname = \"x\"\n{inventory}\n{SCRATCH}"));
    env.run(&["exec", "x.toml"]).ok();
    let host = lab.host("h1");
    assert!(!host.path("/srv/scratch").exists());
    let kept = String::from_utf8_lossy(&host.run(&["ls", "/srv/kept/apt"]).stdout).trim().to_owned();
    assert_eq!(kept, "apt.conf.d");
    // What somebody else put there isn't removed.
    host.run(&["mkdir", "/srv/scratch"]);
    env.run(&["exec", "x.toml"]).code(1).stderr_has("/srv/scratch is on h1 already");
    assert!(host.path("/srv/scratch").exists());
}

#[test]
fn a_timer_of_systemd_comes_and_goes() {
    let (lab, env) = (SshLab::start_on_lan_with_systemd(1, Renderer::Netplan, System::Debian12), TestEnv::new());
    let step = |state: &str| {
        let with = "name = \"scrub\", calendar = \"daily\", command = [\"/bin/true\"]";
        let inventory = h1_on_lan(&lab);
        format!(
            "schema = 1\nname = \"x\"\n{inventory}\n[[step]]\nid = \"t\"\nuses = \"system/timer\"\non = \"h1\"\nwith = {{ {with}, state = \"{state}\" }}\n"
        )
    };
    env.write("on.toml", step("present"));
    env.write("off.toml", step("absent"));
    let active = || {
        String::from_utf8_lossy(&lab.host("h1").run(&["systemctl", "is-active", "scrub.timer"]).stdout)
            .trim()
            .to_owned()
    };
    for _ in 0..2 {
        env.run(&["exec", "on.toml"]).ok();
        assert_eq!(active(), "active");
    }
    env.run(&["undo"]).ok();
    env.run(&["exec", "on.toml"]).ok();
    env.run(&["exec", "off.toml"]).ok();
    assert_eq!(active(), "inactive");
    env.run(&["exec", "off.toml"]).ok().stdout_has(" 0 changed,");
}

/// Makes two packages and a repository of them, as Fedora's dnf finds its own.
const RPMS: &str = r#"mkdir -p /srv/repo /etc/yum.repos.d /etc/rpm
echo '%_dbpath /var/lib/rpm' > /etc/rpm/macros
for name in backup-tools backup-cron; do
  needs=; [ $name = backup-tools ] || needs='Requires: backup-tools'
  printf 'Name: %s\nVersion: 1.2\nRelease: 1\nSummary: x\nLicense: x\nBuildArch: noarch\n%s\n%%description\nx\n%%files\n' $name "$needs" > /srv/$name.spec
  rpmbuild --quiet -bb --define '_rpmdir /srv/repo' --define '_topdir /srv/build' /srv/$name.spec
done
createrepo_c --quiet /srv/repo
printf '[own]\nname=own\nbaseurl=file:///srv/repo\ngpgcheck=0\n' > /etc/yum.repos.d/own.repo
"#;

#[test]
fn packages_of_dnf_come_and_go() {
    let (lab, env) = (SshLab::start_with(1, System::Debian12), TestEnv::new());
    let host = lab.host("h1");
    let made = host.run(&["sh", "-ec", RPMS]);
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let inventory = lab.inventory(LOGIN_FREE, "become = { method = \"sudo\" }");
    let step = |names: &str, state: &str| {
        let with = format!("manager = \"dnf\", names = [{names}], state = \"{state}\"");
        let step = format!("[[step]]\nid = \"p\"\nuses = \"core/package\"\non = \"h1\"\nwith = {{ {with} }}\n");
        env.write("x.toml", format!("schema = 1\nname = \"x\"\n{inventory}\n{step}"));
    };
    let installed = || {
        let said = String::from_utf8_lossy(&host.run(&["rpm", "-qa", "--queryformat", "%{name} "]).stdout).into_owned();
        let mut names: Vec<String> = said.split_whitespace().map(str::to_owned).collect();
        names.sort();
        names.join(" ")
    };

    step("\"backup-cron\", \"backup-tools-1.2\"", "present");
    env.run(&["exec", "x.toml"]).ok();
    assert_eq!(installed(), "backup-cron backup-tools");
    env.run(&["exec", "x.toml"]).ok().stdout_has(" 0 changed,");

    // dnf would remove the other along with it.
    step("\"backup-tools\"", "absent");
    env.run(&["exec", "x.toml"]).code(1).stderr_has("is needed by (installed) backup-cron");
    assert_eq!(installed(), "backup-cron backup-tools");

    step("\"backup-cron\"", "absent");
    env.run(&["exec", "--abandon", "x.toml"]).ok();
    assert_eq!(installed(), "backup-tools");
    env.run(&["undo"]).ok();
    assert_eq!(installed(), "backup-cron backup-tools");
}
