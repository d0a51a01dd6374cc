//! What prepares for the day that nobody wants: `drift`, `schedule`, `ready`, `print` and `bundle`, with this machine as the house.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;

use runbook_tests::{Outcome, Running, TestEnv, wait_until};

use crate::http::{PASSWORD, Server};
use crate::support::local;

const PASSPHRASE: &str = "correct horse battery staple";

/// A house with a file, a secret and a command that runs each time.
fn house() -> (TestEnv, String) {
    let env = TestEnv::new().var("RUNBOOK_PASSPHRASE", PASSPHRASE);
    let conf = env.dir().join("app.conf").display().to_string();
    env.write("password", "hunter2-hunter2\n");
    env.write("files/motd", "welcome\n");
    let steps = format!(
        "[inputs.password]\ntype = \"secret\"\nfrom = {{ file = \"password\" }}\ndescription = \"Of the database\"\n\n\
         [[step]]\nid = \"conf\"\nwhy = \"The application reads it\"\nuses = \"core/file\"\non = \"here\"\n\
         with = {{ path = \"{conf}\", content = \"password = {{{{ inputs.password }}}}\\n\", mode = \"0600\" }}\n\n\
         [[step]]\nid = \"motd\"\nneeds = []\nuses = \"core/file\"\non = \"here\"\nwith = {{ path = \"{conf}.motd\", source = \"files/motd\" }}\n\n\
         [[step]]\nid = \"sync\"\nuses = \"core/command\"\non = \"here\"\nwith = {{ argv = [\"true\"] }}\n"
    );
    env.write("home.toml", local(&steps));
    (env, conf)
}

#[test]
fn drift_tells_each_difference_once() {
    let (env, conf) = house();
    env.run(&["exec", "home.toml"]).ok();
    let silent = || {
        let out = env.run(&["drift", "home.toml"]).ok();
        assert_eq!((out.stdout.as_str(), out.stderr.as_str()), ("", ""));
    };
    silent();
    silent();
    std::fs::write(&conf, "password = none\n").expect("it is ours");
    env.run(&["drift", "home.toml"])
        .code(10)
        .stdout_has("local: 1 new difference\n  conf on here: update")
        .stdout_has("runbook plan home.toml shows all of it")
        .nowhere("hunter2");
    silent();
    env.run(&["drift", "home.toml", "--all"]).ok().stdout_has("conf on here: update").stdout_has("since just now");
    env.run(&["drift", "home.toml", "--accept", "sync", "--until", "2999-01-01"])
        .code(2)
        .stderr_has("sync has no difference now");
    env.run(&["drift", "home.toml", "--accept", "conf", "--until", "1999-01-01"])
        .code(2)
        .stderr_has("1999-01-01 is over");
    env.run(&["drift", "home.toml", "--accept", "conf", "--until", "2999-01-01", "--because", "on holiday"])
        .ok()
        .last_line("accepted until 2999-01-01: 1 difference of conf");
    env.run(&["drift", "home.toml", "--all"]).ok().stdout_has("accepted until 2999-01-01: on holiday");
    // Also with another content each night.
    std::fs::write(&conf, "password = another\n").expect("it is ours");
    silent();
    // It is put right, and differs anew.
    env.run(&["exec", "home.toml"]).ok();
    silent();
    std::fs::write(&conf, "password = none\n").expect("it is ours");
    env.run(&["drift", "home.toml"]).code(10);
    // To accept one difference hides no other.
    std::fs::write(format!("{conf}.motd"), "none\n").expect("it is ours");
    env.run(&["drift", "home.toml", "--accept", "conf", "--until", "2999-01-01"]).ok();
    env.run(&["drift", "home.toml"]).code(10).stdout_has("local: 1 new difference\n  motd on here: update");
    // Each selection is a question of its own, which the message repeats.
    env.run(&["drift", "home.toml", "--only", "conf,motd"])
        .code(10)
        .stdout_has("runbook plan home.toml --only conf,motd shows all of it");
}

#[test]
fn a_message_that_was_not_delivered_is_told_again() {
    let (env, _) = house();
    env.run(&["drift", "home.toml", "--notify", "exit 3"]).code(2).stderr_has("the message wasn't delivered");
    env.run(&["drift", "home.toml", "--notify", "cat > message"]).code(10);
    let message = std::fs::read_to_string(env.work().join("message")).expect("it was delivered");
    assert!(message.starts_with("local: 2 new differences\n  conf on here: create"), "{message}");
    env.run(&["drift", "home.toml", "--notify", "exit 3"]).ok();
}

#[test]
fn a_message_goes_to_an_address() {
    let (env, _) = house();
    let server = Server::start();
    let whole = |who: &str| server.address.replace("://", &format!("://{who}@"));
    let drift = |who: &str| env.run(&["drift", "home.toml", "--notify", &format!("{}/home", whole(who))]);
    drift("ann:wrong")
        .code(2)
        .stderr_has("/home` answered 401 Unauthorized")
        .stderr_has("the next run tells it again")
        .nowhere("wrong");
    server.changes();
    drift(&format!("admin:{PASSWORD}")).code(10);
    let told = server.changes();
    assert_eq!(told.len(), 1, "{told:?}");
    assert!(told[0].starts_with("POST /home local: 2 new differences\n  conf on here: create"), "{told:?}");

    let kubernetes = ["schedule", "home.toml", "--kubernetes", "registry.lan/runbook:1", "--notify"];
    let scheduled = |to: &str| env.run(&[&kubernetes[..], &[to]].concat());
    scheduled("mail ann").code(2).stderr_has("the image has no shell");
    scheduled("https://ntfy.lan/home").ok().stdout_has("https://ntfy.lan/home");
}

#[test]
fn a_timer_is_one_that_systemd_understands() {
    let (env, _) = house();
    env.write("a b.toml", std::fs::read(env.work().join("home.toml")).expect("it was written"));
    env.run(&["schedule", "a b.toml", "--at", "sun 03:30", "--notify", "mail -s \"100%\" ann", "--output", "units"])
        .ok()
        .stdout_has("enable --now runbook-drift-local.timer");
    let service = env.work().join("units/runbook-drift-local.service");
    let text = std::fs::read_to_string(&service).expect("it was written");
    assert!(text.contains("a b.toml\" --notify \"mail -s \\\"100%%\\\" ann\"\n"), "{text}");
    assert!(text.contains("SuccessExitStatus=10"), "{text}");
    let said = env.other(&["systemd-analyze", "--man=no", "verify", &service.display().to_string()]);
    assert!(!said.stderr.contains("runbook-drift-local"), "{said}");
    let timer = std::fs::read_to_string(service.with_extension("timer")).expect("it was written");
    assert!(timer.contains("OnCalendar=Sun *-*-* 03:30:00\n"), "{timer}");
    env.other(&["systemd-analyze", "calendar", "Sun *-*-* 03:30:00"]).ok();

    if rustix::process::geteuid().is_root() {
        assert!(text.contains(&format!("\nEnvironment=HOME={}\n", env.home().display())), "{text}");
    }
    env.run(&["schedule", "home.toml", "--output", "units"]).code(2).stderr_has("another runbook of this name");

    env.run(&["schedule", "home.toml", "--at", "noon"]).code(2).stderr_has("not a time");
    env.write("asks.toml", local("[inputs.name]\ntype = \"string\"\nfrom = { prompt = \"Your name\" }\n\n[[step]]\nid = \"a\"\nuses = \"core/command\"\non = \"here\"\nwith = { argv = [\"true\"] }\nconfirm = { text = \"Sure?\" }\n"));
    env.run(&["schedule", "asks.toml", "--output", "units"]).code(2).stderr_has("name is asked for at the terminal");
    env.run(&["schedule", "asks.toml", "--var", "name=ann", "--exec", "--output", "units"])
        .code(2)
        .stderr_has("at night nobody answers");
    let prune = "[[step]]\nid = \"old\"\nuses = \"zfs/prune\"\non = \"here\"\nwith = { dataset = \"tank/db\", prefix = \"auto_\", daily = 14 }\n";
    env.write("prune.toml", local(prune));
    let schedule = ["schedule", "prune.toml", "--exec", "--output", "units"];
    env.run(&schedule).code(2).stderr_has("the step old does what can't be undone");
    env.run(&[&schedule[..], &["--yes"]].concat()).ok();
    let service = std::fs::read_to_string(service.with_file_name("runbook-exec-local.service"));
    assert!(service.is_ok_and(|text| text.contains("prune.toml --yes\n")));
}

#[test]
fn a_timer_has_none_of_your_variables() {
    let env = TestEnv::new();
    let input = "[inputs.disk]\ntype = \"string\"\nfrom = { env = \"BACKUP_DISK\" }\n\n";
    let step = "[[step]]\nid = \"a\"\nuses = \"core/command\"\non = \"here\"\nwith = { argv = [\"echo\", \"{{ inputs.disk }}\"] }\n";
    env.write("disk.toml", local(&format!("{input}{step}")));
    let schedule = ["schedule", "disk.toml", "--output", "units"];
    env.run(&schedule).ok().stderr_has("disk is read from $BACKUP_DISK").stderr_has("edit runbook-drift-local.service");
    env.run(&["schedule", "disk.toml", "--kubernetes", "registry.lan/runbook:1"])
        .ok()
        .stderr_has("add --var disk=VALUE");
    let out = env.run(&[&schedule[..], &["--var", "disk=usb"]].concat()).ok();
    out.nowhere("BACKUP_DISK");
}

#[test]
fn somebody_is_told_of_a_run_that_failed_at_night() {
    let (env, _) = house();
    let schedule = ["schedule", "home.toml", "--exec", "--notify", "cat >> message"];
    env.run(&[&schedule[..], &["--output", "units"]].concat()).ok();
    let service = env.work().join("units/runbook-exec-local.service");
    let text = std::fs::read_to_string(&service).expect("it was written");
    assert!(text.contains("home.toml --notify \"cat >> message\"\n"), "{text}");
    assert!(text.contains("home.toml --exec --notify \"cat >> message\" --ended local\n"), "{text}");
    let said = env.other(&["systemd-analyze", "--man=no", "verify", &service.display().to_string()]);
    assert!(!said.stderr.contains("runbook-exec-local"), "{said}");

    // As systemd does it after each run.
    let message = env.work().join("message");
    let ended = |result: &str, status: &str| {
        let mut command = env.command(&[&schedule[..], &["--ended", "local"]].concat());
        Outcome::of(command.env("SERVICE_RESULT", result).env("EXIT_STATUS", status)).ok();
    };
    ended("success", "0");
    assert!(!message.exists());
    ended("exit-code", "1");
    ended("signal", "KILL");
    let told = std::fs::read_to_string(&message).expect("it was delivered");
    assert!(told.starts_with("local: the scheduled run failed (exit code 1)\njournalctl "), "{told}");
    assert!(told.contains("local: the scheduled run failed (killed by SIGKILL)\n"), "{told}");

    // A run that can't even begin.
    std::fs::remove_file(env.work().join("password")).expect("it was there");
    env.run(&["exec", "home.toml", "--notify", "cat > message"]).code(3);
    let told = std::fs::read_to_string(&message).expect("it was delivered");
    assert!(told.starts_with("local: the scheduled run failed (exit code 3)\nhome.toml: 1 mistake"), "{told}");
}

#[test]
fn a_timer_on_this_computer_gets_its_secrets_after_a_question() {
    let env = TestEnv::new();
    let copy = env.dir().join("copy");
    let input = "[inputs.token]\ntype = \"secret\"\nfrom = { env = \"TOKEN\" }\ndescription = \"A password\"\n\n";
    let with = format!("with = {{ path = {copy:?}, content = \"{{{{ inputs.token }}}}\" }}\n");
    env.write("job.toml", local(&format!("{input}[[step]]\nid = \"a\"\nuses = \"core/file\"\non = \"here\"\n{with}")));
    let schedule = |answer: &str| {
        let answers = [("password ($token): ", "hunter2-hunter2"), ("store them? [y/n] ", answer)];
        env.at_a_terminal(&["schedule", "job.toml", "--exec", "--at", "0 4 * * 1-5", "--output", "units"], &answers)
            .ok()
    };
    let stored = env.xdg().join("state/runbook/jobs/runbook-exec-local/secrets.json");
    schedule("n").stdout_has("token is read from $TOKEN");
    assert!(!stored.exists());
    let out = schedule("").nowhere("hunter2");
    assert_eq!(out.stdout.matches(" 04:00 ").count(), 3, "{out}");
    assert_eq!(stored.metadata().expect("it was stored").permissions().mode() & 0o777, 0o600);

    let unit = std::fs::read_to_string(env.work().join("units/runbook-exec-local.service")).expect("it was written");
    assert!(unit.contains(&format!("\nEnvironment=RUNBOOK_SECRETS={}\n", stored.display())), "{unit}");
    let env = env.var("RUNBOOK_SECRETS", &stored.to_string_lossy());
    env.run(&["exec", "job.toml"]).ok();
    assert_eq!(std::fs::read_to_string(copy).expect("the job has written it"), "hunter2-hunter2");
}

#[test]
fn ready_runs_the_steps_that_only_read_and_lists_the_rest() {
    let env = TestEnv::new();
    let step = |id: &str, rest: &str| format!("[[step]]\nid = \"{id}\"\non = \"here\"\n{rest}\n\n");
    let look =
        |id: &str| step(id, "uses = \"core/copy\"\nwith = { source = \"{{ vars.a }}\", path = \"{{ vars.a }}.copy\" }");
    let command = step("unpack", "uses = \"core/command\"\nwith.argv = [\"true\"]");
    let source = env.write("source", "data");
    env.write("a.toml", local(&format!("[vars]\na = {source:?}\n\n{}{command}{}", look("first"), look("late"))));
    let out = env.run(&["ready", "a.toml"]).ok().stdout_has("no fault in 2 steps").stdout_has("can't run today: late");
    assert!(!env.work().join("source.copy").exists(), "{out}");
    std::fs::remove_file(&source).expect("it was there");
    env.run(&["ready", "a.toml"]).code(10).stdout_has("x step first on here").stdout_has("today: late");

    let probe = step("probe", "uses = \"core/probe\"\nwith.argv = [\"no-such-program\"]");
    let user = step("user", "uses = \"core/command\"\nwith.argv = [\"echo\", \"{{ steps.probe.outputs.code }}\"]");
    env.write("c.toml", local(&format!("{probe}{user}")));
    env.run(&["ready", "c.toml"]).code(10).stdout_has("today: user").stdout_has("not ready: 1 missing");

    let refusal = "[[step]]\nid = \"dead\"\nrequire = { that = \"false\", else = \"it still answers\" }\n";
    env.write("b.toml", local(refusal));
    env.run(&["ready", "b.toml"]).ok().stdout_has("? step dead").stdout_has("it still answers");
}

#[test]
fn ready_warns_of_what_lives_on_the_machine_that_is_to_be_replaced() {
    let env = TestEnv::new().var("RESTIC_PASSWORD", "hunter2-hunter2");
    env.run(&["new", "--from", "compose-host"]).ok();
    let ready = |host: &str, repository: &str| {
        env.write(
            "hosts.toml",
            format!("[hosts.nas]\n{host}\nlabels = [\"docker\"]\n[answers]\nrepository = {repository:?}\n"),
        );
        env.run(&["ready", "compose-host.toml"]).code(10)
    };
    let folder = env.dir().join("none").display().to_string();
    ready("transport = \"local\"", &folder).stdout_has("? backup location").stdout_has("its keys are on nas");
    let off = "address = \"127.0.0.9\"\nport = 1";
    ready(off, "sftp:ann@127.0.0.9:restic").stdout_has("? backup location").nowhere("its keys");
    ready(off, "sftp:ann@127.0.0.10:restic").nowhere("backup location");
}

#[test]
fn a_cronjob_has_all_files_of_the_runbook() {
    let (env, _) = house();
    let out = env.run(&["schedule", "home.toml", "--kubernetes", "registry.lan/runbook:1"]).ok();
    let objects: Vec<serde_json::Value> = out
        .stdout
        .split("---\n")
        .map(|text| yaml_serde::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}")))
        .collect();
    let kinds: Vec<&str> = objects.iter().filter_map(|object| object["kind"].as_str()).collect();
    assert_eq!(kinds, ["ServiceAccount", "ConfigMap", "PersistentVolumeClaim", "CronJob"]);
    let pod = &objects[3]["spec"]["jobTemplate"]["spec"]["template"]["spec"];
    assert_eq!(pod["containers"][0]["args"], serde_json::json!(["drift", "/runbook/home.toml"]));
    let paths: Vec<&str> = pod["volumes"][0]["configMap"]["items"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|item| item["path"].as_str())
        .collect();
    assert_eq!(paths, ["files/motd", "home.toml"]);
    assert!(!out.stdout.contains("hunter2"), "a secret does not go along");
    assert!(out.stdout.contains("#   secrets.json: {\"password\":\"...\"}\n"), "it is told where it belongs: {out}");
    let more = ["--at", "mon..fri 04:00 Europe/Berlin", "--exec", "--notify", "https://ntfy.lan/$(HOME)"];
    env.run(&[&["schedule", "home.toml", "--kubernetes", "registry.lan/runbook:1"][..], &more].concat())
        .ok()
        .stdout_has("schedule: 0 4 * * 1-5")
        .stdout_has("timeZone: Europe/Berlin")
        .stdout_has("ntfy.lan/$$(HOME)");
    // Else the second pod finds its private folders open to the group.
    assert_eq!(pod["securityContext"]["fsGroupChangePolicy"], "OnRootMismatch");
}

#[test]
fn a_pod_finds_its_cluster_and_its_keys_where_the_runbook_looks() {
    let env = TestEnv::new();
    let ssh = env.home().join(".ssh");
    std::fs::create_dir(&ssh).expect("a folder of our own");
    for (name, text) in [("config", "Host nas\n  IdentityFile ~/.ssh/lab\n"), ("lab", "a key"), ("id_rsa", "another")] {
        std::fs::write(ssh.join(name), text).expect("it is ours");
    }
    let step = |id: &str| {
        format!(
            "[[step]]\nid = \"{id}\"\nuses = \"core/kube-look\"\ncluster = \"{id}\"\nwith = {{ kind = \"Node\" }}\n\n"
        )
    };
    let cluster = |id: &str, file: &str| format!("[clusters.{id}]\nkubeconfig = \"{file}\"\ncontext = \"{id}\"\n\n");
    // As `runbook init` writes it.
    let head = "schema = 1\nname = \"home\"\n\n[hosts.nas]\naddress = \"nas\"\n\n";
    let input = "[inputs.config]\ntype = \"string\"\ndefault = \"~/.kube/lab\"\n\n";
    let schedule = |file: &str, more: &str| {
        env.write("home.toml", format!("{head}{input}{}{more}{}", cluster("lab", file), step("lab")));
        env.run(&["schedule", "home.toml", "--kubernetes", "registry.lan/runbook:1"]).ok()
    };
    let pod_of = |stdout: &str| {
        let objects: Vec<serde_json::Value> =
            stdout.split("---\n").map(|text| yaml_serde::from_str(text).expect("it is YAML")).collect();
        let kubeconfig = objects[1]["data"]["kubeconfig"].as_str().expect("there is one").to_owned();
        assert!(kubeconfig.contains("name: lab\n"), "{kubeconfig}");
        objects[3]["spec"]["jobTemplate"]["spec"]["template"]["spec"].clone()
    };
    let out = schedule("{{ inputs.config }}", &cluster("unused", "~/.kube/other"));
    assert_eq!(pod_of(&out.stdout)["volumes"][3]["configMap"]["items"][0]["path"], "lab");
    let keys =
        "--from-file=\"$HOME/.ssh/config\" --from-file=\"$HOME/.ssh/known_hosts\" --from-file=\"$HOME/.ssh/lab\"\n";
    assert!(out.stdout.contains(keys), "{out}");
    schedule("~/.kube/lab", "[hosts.plain]\naddress = \"plain.invalid\"\n").stdout_has(".ssh/id_rsa");
    let pod = pod_of(&schedule("/etc/rancher/k3s/k3s.yaml", "").stdout);
    let mount =
        serde_json::json!({ "name": "kubeconfig", "mountPath": "/etc/rancher/k3s/k3s.yaml", "subPath": "config" });
    assert_eq!(pod["containers"][0]["volumeMounts"][4], mount);
    let pod = pod_of(&schedule("lab.yaml", "").stdout);
    let beside = serde_json::json!({ "key": "kubeconfig", "path": "lab.yaml" });
    assert_eq!(pod["volumes"][0]["configMap"]["items"][1], beside);

    let two = format!("{}{}", cluster("far", "~/.kube/far"), step("far"));
    env.write("two.toml", format!("{head}{}{}{two}", cluster("lab", "~/.kube/config"), step("lab")));
    env.run(&["schedule", "two.toml", "--kubernetes", "registry.lan/runbook:1"])
        .ok()
        .stderr_has("these steps use several");
}

#[test]
fn a_run_that_was_cut_off_continues_in_the_next_pod() {
    let env = TestEnv::new();
    let there = env.dir().join("there").display().to_string();
    let step = |id: &str, uses: &str, with: &str| {
        format!(
            "[[step]]\nid = \"{id}\"\nuses = \"core/{uses}\"\non = \"here\"\nwith = {{ path = \"{there}{with} }}\n\n"
        )
    };
    let steps = [step("folder", "directory", "\""), step("motd", "file", "/motd\", source = \"files/motd\"")].concat();
    // As a node has the files of a ConfigMap: each pod's in a folder of another name.
    env.write("volume/..1/home.toml", local(&steps));
    env.write("volume/..1/files/motd", "welcome\n");
    let volume = env.work().join("volume");
    let link = |to: &str, name: &str| std::os::unix::fs::symlink(to, volume.join(name)).expect("it is ours");
    link("..1", "..data");
    link("..data/home.toml", "home.toml");
    link("..data/files", "files");
    assert_eq!(env.run(&["exec", "volume/home.toml", "--drill-kill", "folder:1:after"]).signal, Some(9));
    std::fs::rename(volume.join("..1"), volume.join("..2")).expect("it is ours");
    std::fs::remove_file(volume.join("..data")).expect("it is ours");
    link("..2", "..data");
    env.run(&["resume"]).ok();
    assert!(std::fs::read_to_string(env.dir().join("there/motd")).is_ok_and(|text| text == "welcome\n"));
}

#[test]
fn what_is_missing_is_said_before_the_day() {
    let (env, _) = house();
    env.run(&["ready", "home.toml"])
        .ok()
        .stdout_has("never worked yet: all of them")
        .last_line("ready, with 1 to look at");
    env.run(&["exec", "home.toml"]).ok();
    env.run(&["ready", "home.toml"])
        .ok()
        .stdout_has("secret password  can be read")
        .last_line("ready")
        .nowhere("hunter2");
    std::fs::remove_file(env.work().join("password")).expect("it was there");
    let out = env.run(&["ready", "home.toml"]).code(10).last_line("not ready: 1 missing");
    assert!(out.stdout.contains("first, secret password: without it, the recovery can't begin"), "{out}");
    let json = env.run(&["ready", "home.toml", "--json"]).code(10);
    assert!(json.stdout.lines().all(|line| serde_json::from_str::<serde_json::Value>(line).is_ok()), "{json}");
    // A backup that the recovery needs, and that nobody has made.
    let text = std::fs::read_to_string(env.work().join("home.toml")).expect("it was written");
    env.write(
        "backup.toml",
        text.replace(
            "id = \"sync\"\n",
            "id = \"sync\"\nneeds_receipt = { kind = \"backup\", subject = \"wiki\", max_age = \"1d\" }\n",
        ),
    );
    env.write("password", "hunter2-hunter2\n");
    env.run(&["ready", "backup.toml"]).code(10).stdout_has("x backup of wiki").stdout_has("none is known");
    // It's made, and then its disk dies.
    let dump = env.write("wiki.sql", "create table pages ();");
    let with = format!("with = {{ kind = \"backup\", subject = \"wiki\", path = \"{}\" }}\n", dump.display());
    env.write("save.toml", local(&format!("[[step]]\nid = \"saved\"\nuses = \"core/receipt\"\non = \"here\"\n{with}")));
    env.run(&["exec", "save.toml"]).ok();
    env.run(&["ready", "backup.toml"]).ok().stdout_has("? backup of wiki").stdout_has("no test restore yet");
    std::fs::remove_file(&dump).expect("it was there");
    env.run(&["ready", "backup.toml"]).code(10).stdout_has("x backup of wiki").stdout_has("is gone");
}

#[test]
fn nobody_guesses_at_a_password_that_is_typed() {
    let env = TestEnv::new();
    let input = "[inputs.sudo]\ntype = \"secret\"\nfrom = { prompt = \"Password\" }\n\n";
    let host =
        "[hosts.here]\ntransport = \"local\"\nbecome = { method = \"sudo\", password = \"{{ inputs.sudo }}\" }\n\n";
    let step = "[[step]]\nid = \"a\"\nuses = \"core/command\"\non = \"here\"\nwith = { argv = [\"true\"] }\n";
    env.write("home.toml", format!("schema = 1\nname = \"home\"\n\n{input}{host}{step}"));
    env.run(&["ready", "home.toml"]).ok().stdout_has("? host here").stdout_has("not tried as root");
}

#[test]
fn a_sheet_has_the_commands_and_no_secret() {
    let (env, conf) = house();
    // What is done already must be done again on the day.
    env.run(&["exec", "home.toml"]).ok();
    let sheet = env.run(&["print", "home.toml"]).ok().nowhere("hunter2").stdout;
    for part in [
        "| \\<password\\> | Of the database | the file password |",
        "conf (1), motd (2), at the same time",
        "Writes a file: content, mode and owner. The application reads it.",
        &format!("cat > {conf} <<'END'\npassword = <password>\nEND\nchmod 0600 {conf}\n"),
        "files/motd of the computer that has the runbook",
        "```sh\ntrue\n```",
    ] {
        assert!(sheet.contains(part), "{part}\n---\n{sheet}");
    }
    env.run(&["print", "home.toml", "--html", "home.html"]).ok();
    let page = std::fs::read_to_string(env.work().join("home.html")).expect("it was written");
    assert!(
        page.contains("password = &lt;password&gt;") && !page.contains("<script") && !page.contains("hunter2"),
        "{page}"
    );
}

#[test]
fn a_bundle_works_on_its_own() {
    let (env, conf) = house();
    let bundle = env.dir().join("stick/dr");
    let folder = bundle.display().to_string();
    env.run(&["bundle", "home.toml", &folder, "--secrets"]).ok().stdout_has("is complete");
    env.run(&["bundle", "home.toml", &folder]).code(2).stderr_has("isn't empty");
    // What it was made from is gone, and so is this user's home.
    for name in ["home.toml", "password", "files"] {
        let path = env.work().join(name);
        if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) }.expect("it was there");
    }
    let home = env.dir().join("elsewhere");
    std::fs::create_dir(&home).expect("a folder of our own");
    let run = |passphrase: &str, args: &[&str]| {
        let mut command = Command::new("sh");
        command
            .env_clear()
            .env("PATH", "/usr/bin:/bin:/usr/sbin:/sbin")
            .env("HOME", &home)
            .env("RUNBOOK_PASSPHRASE", passphrase);
        // Compiled plugins: to make them takes long in tests.
        command.env("XDG_CACHE_HOME", runbook_tests::shared_cache());
        Outcome::of(command.arg(bundle.join("run")).args(args).current_dir("/"))
    };
    run("wrong", &["exec"]).code(2).stderr_has("that isn't the passphrase");
    run(PASSPHRASE, &["exec"]).ok().last_line("succeeded: 3 steps, 3 changed, 0 unchanged, 0 skipped, 0 failed");
    assert_eq!(std::fs::read_to_string(&conf).expect("it was made"), "password = hunter2-hunter2\n");
    run(PASSPHRASE, &["next"]).ok().stdout_has("runbook undo ").stderr_has(&format!("type here: sh {folder}/run\n"));
    run(PASSPHRASE, &["undo", "--step", "conf"]).ok();
    let secrets = bundle.join("secrets");
    let sealed = std::fs::read(&secrets).expect("it is there");
    assert!(!String::from_utf8_lossy(&sealed).contains("hunter2"));
    // A stick that was left in a trouser pocket.
    let motd = bundle.join("files/files/motd");
    std::fs::set_permissions(&motd, std::fs::Permissions::from_mode(0o644)).expect("it is ours");
    std::fs::write(&motd, "damaged\n").expect("it is ours");
    run(PASSPHRASE, &["plan"]).code(3).stderr_has("this copy is damaged");
}

#[test]
fn a_second_terminal_leaves_a_run_of_the_bundle_its_files() {
    let env = TestEnv::new();
    let (began, go) = (env.dir().join("began"), env.dir().join("go"));
    let wait = format!(
        "touch {}\nfor i in $(seq 600); do if test -e {}; then break; fi; sleep 0.1; done\n",
        began.display(),
        go.display()
    );
    let step = "[[step]]\nid = \"a\"\nuses = \"core/script\"\non = \"here\"\nwith.script = ";
    env.write("home.toml", local(&format!("{step}'''\n{wait}test -d \"$HOME\"\n'''\n")));
    env.run(&["bundle", "home.toml", "stick"]).ok();
    let run = |verb: &str| {
        let mut command = Command::new("sh");
        command.env_clear().env("PATH", "/usr/bin:/bin:/usr/sbin:/sbin").env("HOME", env.home());
        command.env("XDG_CACHE_HOME", runbook_tests::shared_cache());
        command.arg(env.work().join("stick/run")).arg(verb);
        command
    };
    let first = Running::start(&mut run("exec"));
    wait_until("it is at work", Duration::from_secs(60), || began.exists());
    Outcome::of(&mut run("next")).ok();
    std::fs::write(&go, "").expect("it is ours");
    first.wait().ok();
}

#[test]
fn keys_that_only_ssh_config_names_are_sealed() {
    let env = TestEnv::new().var("RUNBOOK_PASSPHRASE", PASSPHRASE);
    let ssh = env.home().join(".ssh");
    std::fs::create_dir(&ssh).expect("a folder of our own");
    let config = "Host nas\n  ProxyJump gate\nHost gate\n  IdentityFile ~/.ssh/lab\n";
    std::fs::write(ssh.join("config"), config).expect("it is ours");
    std::fs::write(ssh.join("lab"), "a key").expect("it is ours");
    let key = "-----BEGIN PRIVATE KEY-----\n";
    env.write("tls", key);
    let host = "schema = 1\nname = \"home\"\n\n[hosts.nas]\naddress = \"nas\"\n\n";
    let step =
        "[[step]]\nid = \"a\"\nuses = \"core/file\"\non = \"nas\"\nwith = { path = \"/etc/tls\", source = \"tls\" }\n";
    // As the shipped recoveries of clusters have it.
    let cluster = "[inputs.kubeconfig]\ntype = \"string\"\ndefault = \"~/.kube/config\"\n\n[clusters.home]\nkubeconfig = \"{{ inputs.kubeconfig }}\"\n\n";
    std::fs::create_dir(env.home().join(".kube")).expect("a folder of our own");
    std::fs::write(env.home().join(".kube/config"), "of the cluster").expect("it is ours");
    env.write("home.toml", format!("{host}{cluster}{step}"));
    env.run(&["bundle", "home.toml", "stick", "--secrets"])
        .ok()
        .stderr_has("private keys in plain")
        .stderr_has("files/tls");
    assert!(!env.work().join("stick/home/.ssh/lab").exists());
    env.run(&["unseal", "stick/secrets", "opened"]).ok();
    let opened = std::fs::read_to_string(env.work().join("opened/home/.ssh/lab"));
    assert!(opened.is_ok_and(|text| text == "a key"));
    let opened = std::fs::read_to_string(env.work().join("opened/home/.kube/config"));
    assert!(opened.is_ok_and(|text| text == "of the cluster"));
    // Elsewhere, this path leads nowhere.
    let whole = format!("identity_file = \"{}\"\n\n", ssh.join("lab").display());
    env.write("whole.toml", format!("{}\n{whole}{step}", host.trim_end()));
    env.run(&["bundle", "whole.toml", "other", "--secrets"]).code(2).stderr_has("name it ~/.ssh/lab");
    let env = env.var("RUNBOOK_PASSPHRASE", "short");
    env.run(&["bundle", "home.toml", "other", "--secrets"]).code(2).stderr_has("too short");
}

#[test]
fn what_cannot_be_taken_along_is_named() {
    let env = TestEnv::new();
    let far = env.write("far.conf", "x");
    let step = format!(
        "[[step]]\nid = \"a\"\nuses = \"core/file\"\non = \"here\"\nwith = {{ path = \"/tmp/x\", source = \"{}\" }}\n",
        far.display()
    );
    env.write("home.toml", local(&step));
    env.run(&["bundle", "home.toml", "out"])
        .code(2)
        .stderr_has("these files can't be taken along")
        .stderr_has("far.conf");
    assert!(!env.work().join("out").exists());
}
