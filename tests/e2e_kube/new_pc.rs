//! `runbooks/new-pc.toml`: the PC of the house is dead, and a fresh one takes its place, from its address to the door bell's sound.

use std::path::PathBuf;

use runbook_tests::{LOGIN_FREE, MachineSpec, Outcome, PulumiProject, Renderer, SshLab, System, TestEnv, tests_dir};

use crate::bench::{Bench, noise};

struct House {
    /// Backup of the network controller, of yesterday.
    backup: PathBuf,
    bench: Bench,
    lab: SshLab,
    project: PulumiProject,
    sound: Vec<u8>,
}

impl House {
    fn new() -> Self {
        let mut bench = Bench::with_chime();
        bench.env = TestEnv::new().with_standins().var("PULUMI_CONFIG_PASSPHRASE", "correct-horse");
        let shared = bench.env.dir().join("house");
        std::fs::create_dir(&shared).expect("a fresh directory can be written to");
        let binds = vec![(shared.clone(), "/srv/house".into())];
        let spec = MachineSpec { binds, systemd: true, ..System::Debian12.into() };
        let lab = SshLab::start_on_lan_as(2, Renderer::Netplan, &spec);
        std::fs::copy(bench.cluster.kubeconfig(), shared.join("kubeconfig")).expect("the cluster is up");
        let machine = lab.host("h1").machine();
        let read = |name: &str| std::fs::read(tests_dir().join("standins").join(name)).expect("it is there");
        for (name, text) in [("/snap/bin/microk8s", "house/microk8s"), ("/usr/local/bin/snap", "house/microk8s")] {
            machine.put(name, read(text), 0o755);
        }
        for name in ["unifi", "unifi-packages"] {
            machine.put(format!("/srv/packages/{name}"), read(&format!("house/{name}")), 0o755);
        }
        let args = "/var/snap/microk8s/current/args";
        machine.put(format!("{args}/containerd-template.toml"), read("containerd-template.toml"), 0o660);
        machine.put("/srv/registry/v2/index.html", "{}", 0o644);
        for (name, command) in [
            ("iscsid", "/bin/sleep infinity"),
            ("registry", "/usr/bin/python3 -m http.server 32000 --directory /srv/registry"),
        ] {
            let unit = format!("[Service]\nExecStart={command}\n[Install]\nWantedBy=multi-user.target\n");
            machine.put(format!("/etc/systemd/system/{name}.service"), unit, 0o644);
        }
        let start =
            "hostname newpc; echo '127.0.1.1 newpc' >> /etc/hosts; systemctl daemon-reload; systemctl start registry";
        let started = lab.host("h1").run(&["sh", "-ec", &format!("{start}; /srv/packages/unifi-packages")]);
        assert!(started.status.success(), "{started:?}");
        std::fs::write(shared.join("newpc.json"), format!("{{\"address\": \"{}\"}}", lab.lan().at(1)))
            .expect("it can be written");
        assert!(lab.host("h2").run(&["ip", "link", "set", "eth0", "down"]).status.success());

        let project = PulumiProject::create(&bench.env.work().join("homeslice"));
        let sound = noise(1 << 20, 7);
        bench.env.write("chime.mp3", &sound);
        let name = bench.env.other(&["date", "-d", "yesterday", "+autobackup_9.0.114_%Y%m%d_%H%M_%s000.unf"]).ok();
        let backup = bench.env.write(name.stdout.trim(), r#"{"version": "9.0.114", "devices": {}}"#);
        let mut text = std::fs::read_to_string(tests_dir().join("../runbooks/new-pc.toml")).expect("it is shipped");
        let login = format!("identity_file = {:?}\nhost_key = \"{}\"", lab.identity(), lab.host("h1").fingerprint());
        for (shipped, edited) in [
            ("become = \"sudo\"", format!("become = \"sudo\"\n{login}")),
            ("\"unifi/download\"", "\"unifi/download\"\nwith.url = \"http://127.0.0.1:8000/unifi_VERSION.deb\"".into()),
            ("patience = \"2h\"", "patience = \"1s\"".into()),
            ("with.timeout = \"15m\"", "with.timeout = \"5s\"".into()),
        ] {
            assert_eq!(text.matches(shipped).count(), 1, "{shipped}");
            text = text.replace(shipped, &edited);
        }
        bench.env.run(&["new", "--from", "new-pc"]).ok();
        bench.env.write("new-pc.toml", text);
        Self { backup, bench, lab, project, sound }
    }

    fn args(&self, verb: &str) -> Vec<String> {
        let address = self.lab.lan().at(2);
        let vars = [
            ("address", address.to_string()),
            ("address_now", self.lab.lan().at(1).to_string()),
            ("user", LOGIN_FREE.to_owned()),
            ("addons", "[\"dns\", \"openebs\"]".to_owned()),
            ("registry", format!("{address}:32000")),
            ("controller_backup", self.backup.display().to_string()),
            ("pulumi", self.project.dir().display().to_string()),
            ("pulumi_backend", self.project.backend()),
            ("sound", "chime.mp3".to_owned()),
            ("sound_claim", format!("{}/chime", self.bench.cluster.namespace())),
        ];
        let vars = vars.iter().flat_map(|(name, value)| ["--var".to_owned(), format!("{name}={value}")]);
        let approve =
            ["--approve", "fenced=it is off"].iter().filter(|_| verb == "exec").map(|word| (*word).to_owned());
        [verb.to_owned(), "new-pc.toml".to_owned()].into_iter().chain(vars).chain(approve).collect()
    }

    fn run(&self, verb: &str, more: &[&str]) -> Outcome {
        let args = self.args(verb);
        let args: Vec<&str> = args.iter().map(String::as_str).chain(more.iter().copied()).collect();
        self.bench.env.run(&args).nowhere("correct-horse")
    }

    fn sh(&self, script: &str) -> String {
        let output = self.lab.host("h1").run(&["sh", "-ec", script]);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    fn is_back(&self) {
        let address = format!("{}/24", self.lab.lan().at(2));
        assert_eq!(self.lab.lan().addresses(0), [address]);
        let sound = self.bench.volume("old").join("chime.mp3");
        assert_eq!(std::fs::read(sound).ok().as_ref(), Some(&self.sound));
        assert_eq!(self.project.model()["world"], self.project.model()["program"]);
        self.project.assert_got_kubeconfig(&self.bench.cluster.kubeconfig());
        assert_eq!(self.sh("stat -c %a /root/microk8s.kubeconfig; apt-mark showhold unifi"), "600\nunifi");
        self.run("exec", &[]).ok().stdout_has(" 0 changed,");
    }
}

#[test]
fn a_new_pc_takes_the_place_of_the_dead_one() {
    let house = House::new();
    let env = &house.bench.env;
    let plan = house.run("plan", &[]).ok();
    plan.stdout_has("install MicroK8s 1.35/stable").stdout_has("install UniFi 9.0.114").stdout_has(":8443 and restore");

    // These refusals come before the PC takes the address or gets MicroK8s.
    let old = env.write("autobackup_9.0.114_20240131_0300_1706670000000.unf", "{}");
    for (wrong, said) in [
        (format!("controller_backup={}", old.display()), "days old"),
        ("controller_version=9.5.21".to_owned(), "missing-library"),
        ("pulumi_stack=other".to_owned(), "other"),
        ("sound=typo.mp3".to_owned(), "there is nothing at"),
    ] {
        let refused = house.run("exec", &["--abandon", "--yes", "--var", &wrong]).stderr_has(said);
        assert!(matches!(refused.code, Some(1 | 2)), "{refused}");
        assert_eq!(house.lab.lan().addresses(0), [format!("{}/24", house.lab.lan().at(1))], "{refused}");
        assert!(!house.sh("cat /srv/house/newpc.json").contains("channel"), "{refused}");
    }

    // Once more from where it stopped: the PC may be anywhere between its two addresses. Then the controller dies on its setup page.
    let pick = |steps: [&'static str; 3]| steps[runbook_tests::seed() % steps.len()];
    house.sh("touch /srv/crash");
    let killed = house.run("exec", &["--abandon", "--drill-kill", pick(["address", "microk8s", "unifi"])]);
    assert_eq!(killed.signal, Some(9), "{killed}");
    env.run(&["resume"])
        .stdout_has("stuck: ")
        .stderr_has("for the backup to be restored; last seen: no answer on port 8443");
    house.sh("rm /srv/crash; systemctl start unifi");
    let (file, url) =
        (format!("@{}", house.backup.display()), format!("https://{}:8443/upload", house.lab.lan().at(2)));
    env.other(&["curl", "-skf", "--retry", "9", "--retry-connrefused", "--data-binary", &file, &url]).ok();

    house.bench.add_stuck_deployment();
    let killed = env.run(&[
        "resume",
        "--drill-kill",
        pick(["applications/connect", "applications/pulumi", "applications/chime"]),
    ]);
    assert_eq!(killed.signal, Some(9), "{killed}");
    env.run(&["resume"]).code(1).stderr_has("proof").stderr_has("stuck");
    house.bench.cluster.kubectl(&["delete", "deployment/stuck"]);
    env.run(&["resume"]).ok();
    house.is_back();

    let kubeconfig = std::fs::read_to_string(house.bench.cluster.kubeconfig()).expect("the cluster is up");
    let journals = env.xdg().join("state").display().to_string();
    let longest = kubeconfig.split_whitespace().max_by_key(|word| word.len()).expect("it has a login");
    env.other(&["grep", "-rlF", longest, &journals]).code(1);
}
