//! `runbooks/new-pc.toml`: the PC of the house is dead, and a fresh one takes its place, from its address to the door bell's sound.

use std::path::PathBuf;

use runbook_tests::{LOGIN_FREE, MachineSpec, Outcome, PulumiProject, Renderer, SshLab, TestEnv, tests_dir};

use crate::bench::{Bench, noise};

/// What is not installed on the fresh PC, and cannot be here: packages leave a file, and the controller comes with a service.
const APT: &str = r#"#!/bin/sh
mkdir -p /srv/packages
case "$*" in
*--simulate*) ;;
*install*) for last; do :; done; touch "/srv/packages/$last"; [ "$last" != unifi ] || systemctl start unifi ;;
esac
"#;
const DPKG: &str = r#"#!/bin/sh
for last; do :; done
[ -e "/srv/packages/$last" ] || exit 1
printf 'Package: %s\nStatus: install ok installed\nVersion: 1\n' "$last"
"#;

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
        let spec = MachineSpec { binds, systemd: true, ..MachineSpec::default() };
        let lab = SshLab::start_on_lan_as(2, Renderer::Netplan, &spec);
        std::fs::copy(bench.cluster.kubeconfig(), shared.join("kubeconfig")).expect("the cluster is up");
        let machine = lab.host("h1").machine();
        let read = |name: &str| std::fs::read(tests_dir().join("standins").join(name)).expect("it is there");
        for (name, text) in [("/snap/bin/microk8s", "house/microk8s"), ("/usr/local/bin/snap", "house/microk8s")] {
            machine.put(name, read(text), 0o755);
        }
        machine.put("/usr/local/sbin/unifi", read("house/unifi"), 0o755);
        machine.put("/usr/local/bin/apt-get", APT, 0o755);
        machine.put("/usr/local/bin/dpkg-query", DPKG, 0o755);
        let args = "/var/snap/microk8s/current/args";
        machine.put(format!("{args}/containerd-template.toml"), read("containerd-template.toml"), 0o660);
        // Else they would be fetched.
        for name in ["mongodb", "unifi"] {
            machine.put(format!("/etc/apt/keyrings/{name}.asc"), "-----BEGIN PGP PUBLIC KEY BLOCK-----\n", 0o644);
        }
        machine.put("/srv/registry/v2/index.html", "{}", 0o644);
        let certificate = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=unifi -keyout /srv/key -out /srv/cert 2>&1";
        assert!(lab.host("h1").run(&["sh", "-c", certificate]).status.success());
        for (name, command) in [
            ("iscsid", "/bin/sleep infinity"),
            ("unifi", "/usr/local/sbin/unifi /srv/cert /srv/key"),
            ("registry", "/usr/bin/python3 -m http.server 32000 --directory /srv/registry"),
        ] {
            let unit = format!("[Service]\nExecStart={command}\n[Install]\nWantedBy=multi-user.target\n");
            machine.put(format!("/etc/systemd/system/{name}.service"), unit, 0o644);
        }
        let start =
            "hostname newpc; echo '127.0.1.1 newpc' >> /etc/hosts; systemctl daemon-reload; systemctl start registry";
        assert!(lab.host("h1").run(&["sh", "-c", start]).status.success());
        std::fs::write(shared.join("newpc.json"), format!("{{\"address\": \"{}\"}}", lab.lan().at(1)))
            .expect("it can be written");
        assert!(lab.host("h2").run(&["ip", "link", "set", "eth0", "down"]).status.success());

        let project = PulumiProject::create(&bench.env.work().join("homeslice"));
        let sound = noise(1 << 20, 7);
        bench.env.write("chime.mp3", &sound);
        let name = bench.env.other(&["date", "-d", "yesterday", "+autobackup_9.0.114_%Y%m%d_%H%M_%s000.unf"]).ok();
        let backup = bench.env.write(name.stdout.trim(), "backup");
        let text = std::fs::read_to_string(tests_dir().join("../runbooks/new-pc.toml")).expect("it is shipped");
        let user = "user = \"{{ inputs.user }}\"";
        assert!(text.contains(user), "{text}");
        let login =
            format!("{user}\nidentity_file = {:?}\nhost_key = \"{}\"", lab.identity(), lab.host("h1").fingerprint());
        bench.env.write("new-pc.toml", text.replace(user, &login));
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

    fn run(&self, verb: &str) -> Outcome {
        let args = self.args(verb);
        self.bench.env.run(&args.iter().map(String::as_str).collect::<Vec<_>>()).nowhere("correct-horse")
    }

    fn is_back(&self) {
        let address = format!("{}/24", self.lab.lan().at(2));
        assert_eq!(self.lab.lan().addresses(0), [address]);
        let sound = self.bench.volume("old").join("chime.mp3");
        assert_eq!(std::fs::read(sound).ok().as_ref(), Some(&self.sound));
        assert_eq!(self.project.model()["world"], self.project.model()["program"]);
        self.run("exec").ok().stdout_has(" 0 changed,");
    }
}

#[test]
fn a_new_pc_takes_the_place_of_the_dead_one() {
    let house = House::new();
    let plan = house.run("plan").ok();
    plan.stdout_has("only a person can tell").stdout_has("install MicroK8s 1.32/stable").stdout_has("install unifi");
    // Once more from where it stopped: the PC may be anywhere between its two addresses.
    let args = house.args("exec");
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let cuts = ["address", "microk8s", "unifi", "applications", "sound"];
    house.bench.env.cut_and_resume(&args, cuts[std::process::id() as usize % cuts.len()]);
    house.is_back();
}
