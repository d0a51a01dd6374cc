//! Rehearsals: shipped recoveries on throw-away machines that boot a Debian of their own, in a network from which nothing else is reached.

use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use runbook_tests::{Image, Outcome, Registry, TestEnv, free_port, shared_cache, wait_until};
use rustix::process::{Pid, Signal, kill_process};

fn must(argv: &[&str]) -> String {
    Outcome::of(Command::new(argv[0]).args(&argv[1..])).ok().stdout
}

/// Lists what rehearsals have left. The machines of another test's rehearsal may outlive it for a moment.
fn leftovers(env: &TestEnv) -> Vec<String> {
    let mut left = traces_of_rehearsals(env);
    for _ in 0..20 {
        if left.is_empty() {
            break;
        }
        std::thread::sleep(Duration::from_secs(1));
        let now = traces_of_rehearsals(env);
        left.retain(|name| now.contains(name));
    }
    left
}

fn traces_of_rehearsals(env: &TestEnv) -> Vec<String> {
    let process = |name: &str| name.split('-').nth(2).unwrap_or_default().to_owned();
    // Others may be rehearsing at the same time.
    let is_over = |name: &String| !Path::new("/proc").join(process(name)).exists();
    let mut left: Vec<String> = must(&["ip", "netns"])
        .lines()
        .filter_map(|line| line.split(' ').next())
        .filter(|name| name.starts_with("runbook-rehearsal-"))
        .map(str::to_owned)
        .collect();
    let folders = std::fs::read_dir("/var/tmp").expect("there is one").flatten();
    let names = folders.map(|entry| entry.file_name().to_string_lossy().into_owned());
    left.extend(names.filter(|name| name.starts_with("runbook-rehearsal-")));
    // A machine that still runs has its file system.
    let processes = std::fs::read_dir("/proc").expect("there is one").flatten();
    let mounts = processes.filter_map(|entry| std::fs::read_to_string(entry.path().join("mountinfo")).ok());
    left.extend(mounts.filter_map(|mounts| {
        let (_, rest) = mounts.split_once("runbook-rehearsal-")?;
        Some(format!("runbook-rehearsal-{}", rest.split(|c: char| !c.is_ascii_digit()).next()?))
    }));
    assert!(env.work().exists());
    left.into_iter().filter(is_over).collect()
}

#[test]
fn shipped_recoveries_are_rehearsed() {
    // As sudo says who called it.
    let env = TestEnv::new().var("SUDO_UID", "54321").var("SUDO_GID", "54321");
    env.run(&["new", "--from", "quickstart"]).ok();
    env.run(&["new", "--from", "quiet-disks"]).ok();
    let scratch = format!("scratch={}", env.dir().join("scratch").display());
    env.run(&["rehearse", "quickstart.toml", "--yes", "--var", &scratch, "--html", "rehearsal.html"])
        .ok()
        .stdout_has("succeeded: 7 steps, 6 changed, 1 unchanged, 0 skipped, 0 failed")
        .last_line("report: rehearsal.html");
    assert!(!env.dir().join("scratch").exists(), "this computer is none of the machines");
    let page = env.work().join("rehearsal.html");
    assert!(std::fs::read_to_string(&page).is_ok_and(|page| page.contains("quickstart")));
    assert_eq!(page.metadata().expect("it is there").uid(), 54_321);
    env.run(&["rehearse", "quiet-disks.toml", "--yes"])
        .ok()
        .last_line("succeeded: 8 steps, 6 changed, 2 unchanged, 0 skipped, 0 failed");
    assert_eq!(leftovers(&env), Vec::<String>::new());
    env.run(&["runs"]).ok().stderr_has("nothing was run from this machine yet");
    env.run(&["ready", "quickstart.toml"]).ok().stdout_has("all worked in the last");
}

#[test]
fn images_that_are_gone_are_told_before_the_day() {
    let (env, registry) = (TestEnv::new(), Registry::start());
    let image = registry.push("app", "1", &Image::tiny());
    let gone = image.replace("app:1", "app:2");
    let run = |id: &str, image: &str| {
        let with = format!("with = {{ name = \"{id}\", image = \"{image}\" }}\n");
        format!("[[step]]\nid = \"{id}\"\nuses = \"container/run\"\non = \"here\"\n{with}\n")
    };
    let head = "schema = 1\nname = \"app\"\n\n[hosts.here]\ntransport = \"local\"\n\n";
    let input = format!("[inputs.next]\ntype = \"string\"\ndefault = \"{gone}\"\n\n");
    env.write("app.toml", format!("{head}{input}{}", run("web", &image)));
    // The step itself fails where no Docker runs.
    env.run(&["ready", "app.toml"]).stdout_has("= images for here").stdout_has("1 found").nowhere("x image");
    let late = run("late", "{{ steps.web.outcome }}");
    env.write("app.toml", format!("{head}{input}{}{}{late}", run("web", &image), run("next", "{{ inputs.next }}")));
    env.run(&["ready", "app.toml"])
        .code(10)
        .stdout_has(&format!("x image {gone}"))
        .stdout_has("its registry doesn't have it")
        .stdout_has("only known when these steps run: late");

    // This computer asks for what a host can't, and needs no Docker for that.
    let off = format!("[hosts.here]\naddress = \"127.0.0.1\"\nport = {}\n", free_port(Ipv4Addr::LOCALHOST));
    let steps = format!("{}{}", run("web", &image), run("next", &gone));
    env.write("off.toml", format!("schema = 1\nname = \"app\"\n\n{off}\n{steps}"));
    // It can't know what a registry is there that has the address of each machine's own.
    let unsure = format!("{gone}: only the machine that needs it can ask its registry");
    env.run(&["ready", "off.toml"])
        .code(10)
        .stdout_has("x host here")
        .stdout_has("= images for here")
        .stdout_has("1 found")
        .stdout_has(&unsure);
    let bare = TestEnv::new().var("PATH", "/nonexistent");
    let pod = format!("spec: {{ containers: [{{ name: a, image: \"{image}\" }}, {{ name: b, image: \"{gone}\" }}] }}");
    bare.write("pod.yaml", format!("apiVersion: v1\nkind: Pod\nmetadata: {{ name: app }}\n{pod}\n"));
    bare.write("kubeconfig", "");
    let cluster = "[clusters.home]\nkubeconfig = \"kubeconfig\"\n";
    let step =
        "[[step]]\nid = \"app\"\nuses = \"core/kube-apply\"\ncluster = \"home\"\nwith = { file = \"pod.yaml\" }\n";
    bare.write("app.toml", format!("schema = 1\nname = \"app\"\n\n{cluster}\n{step}"));
    bare.run(&["ready", "app.toml"])
        .code(10)
        .stdout_has("x cluster home")
        .stdout_has("= images for clusters and new hosts  1 found")
        .stdout_has(&unsure);
}

#[test]
fn what_is_cancelled_leaves_nothing() {
    let env = TestEnv::new();
    env.run(&["new", "--from", "quickstart"]).ok();
    let rehearsal = env.start(&["rehearse", "quickstart.toml", "--yes"]);
    let network = Path::new("/run/netns").join(format!("runbook-rehearsal-{}", rehearsal.pid()));
    wait_until("its network is made", Duration::from_secs(280), || network.exists());
    rehearsal.signal(Signal::TERM);
    rehearsal.wait().code(6);
    assert_eq!(leftovers(&env), Vec::<String>::new());
}

/// A network namespace beside this computer's, which counts what arrives.
struct Place {
    name: String,
    address: String,
    /// The number of a table of routes.
    table: String,
}

impl Place {
    /// `198.18.NUMBER.2`.
    fn start(number: u8) -> Self {
        let name = format!("rb{number}x{}", std::process::id());
        let address = format!("198.18.{number}.2");
        let ns = |argv: &[&str]| must(&[&["ip", "-n", &name], argv].concat());
        must(&["ip", "netns", "add", &name]);
        must(&["ip", "link", "add", &name, "type", "veth", "peer", "name", "eth0", "netns", &name]);
        // Neighbours that nobody asked for would be counted, too.
        std::fs::write(format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6"), "1").expect("it is ours");
        must(&["ip", "netns", "exec", &name, "sysctl", "-qw", "net.ipv6.conf.all.disable_ipv6=1"]);
        must(&["ip", "addr", "add", &format!("198.18.{number}.1/24"), "dev", &name]);
        must(&["ip", "link", "set", &name, "up"]);
        ns(&["addr", "add", &format!("{address}/24"), "dev", "eth0"]);
        ns(&["link", "set", "eth0", "up"]);
        Self { name, address, table: format!("{}", 100 + u16::from(number)) }
    }

    /// It has a public address, too, which a default route leads to: as to all of the internet.
    fn is_at(&self, public: &str) {
        must(&["ip", "-n", &self.name, "addr", "add", &format!("{public}/32"), "dev", "eth0"]);
        must(&["ip", "route", "replace", "default", "via", &self.address, "table", &self.table]);
        must(&["ip", "rule", "add", "to", public, "table", &self.table]);
    }

    fn packets(&self) -> u64 {
        let sent = format!("/sys/class/net/{}/statistics/tx_packets", self.name);
        std::fs::read_to_string(sent).expect("it is there").trim().parse().expect("it is a number")
    }

    /// Asks for a port of it from this computer, which nobody there listens on.
    fn knock(&self) {
        let line = format!("true > /dev/tcp/{}/22", self.address);
        drop(Command::new("timeout").args(["1", "bash", "-c", &line]).output());
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        drop(Command::new("ip").args(["netns", "del", &self.name]).output());
        // Each call removes one.
        let remove = || Command::new("ip").args(["rule", "del", "table", &self.table]).output();
        while remove().is_ok_and(|output| output.status.success()) {}
    }
}

#[test]
fn nothing_of_the_real_house_is_reached() {
    let env = TestEnv::new();
    let house = Place::start(7);
    let step = |id: &str, address: &str| {
        format!(
            "[[step]]\nid = \"{id}\"\nuses = \"core/command\"\non = \"nas\"\nwith = {{ argv = [\"sh\", \"-c\", \"! timeout 2 bash -c \
             'true > /dev/tcp/{address}/22'\"] }}\n\n"
        )
    };
    // The machine has the address of the real server; its neighbour there has no machine.
    let text = format!(
        "schema = 1\nname = \"real\"\n\n[hosts.nas]\naddress = \"{}\"\nuser = \"ann\"\nbecome = \"sudo\"\nidentity_file = \"~/.ssh/id\"\n\n\
         [inputs.password]\ntype = \"secret\"\nfrom = {{ file = \"password\" }}\n\n{}{}\
         [[step]]\nid = \"secret\"\nuses = \"core/file\"\non = \"nas\"\nwith = {{ path = \"/etc/secret\", content = \"{{{{ inputs.password }}}}\" }}\n\n\
         [[step]]\nid = \"look\"\nuses = \"core/command\"\non = \"nas\"\nwith = {{ argv = [\"grep\", \"^rehearsal-\", \"/etc/secret\"] }}\n\n\
         [[step]]\nid = \"dns\"\nuses = \"core/command\"\non = \"nas\"\nwith = {{ argv = [\"false\"] }}\n\n\
         [rehearse]\nskip = [\"dns\"]\n",
        house.address,
        step("gateway", "198.18.7.1"),
        step("internet", "198.51.100.1"),
    );
    env.write("real.toml", &text);
    // Who gets to the real hosts by another one doesn't get to a machine that way.
    std::fs::create_dir_all(env.home().join(".ssh")).expect("it is ours");
    std::fs::write(env.home().join(".ssh/config"), "Host *\nProxyJump 198.18.7.9\n").expect("it is ours");
    let before = house.packets();
    env.run(&["rehearse", "real.toml", "--yes"])
        .ok()
        .stdout_has("succeeded: 5 steps, 4 changed")
        .stdout_has("1 skipped");
    assert_eq!(house.packets(), before, "not one packet went to the real house");
    // The count would have told.
    house.knock();
    assert!(house.packets() > before);

    env.write("kubeconfig", "");
    env.write("objects.yaml", "apiVersion: v1\nkind: Namespace\nmetadata: { name: home }\n");
    env.write("cluster.toml", format!("{text}\n[clusters.home]\nkubeconfig = \"kubeconfig\"\n\n[[step]]\nid = \"scale\"\nuses = \"core/kube-apply\"\ncluster = \"home\"\nwith = {{ file = \"objects.yaml\" }}\n"));
    env.run(&["rehearse", "cluster.toml", "--yes"]).code(3).stderr_has("would change the real cluster: scale");
    let inner = "schema = 1\nname = \"inner\"\n\n[[step]]\nid = \"scale\"\nuses = \"core/kube-apply\"\ncluster = \"home\"\nwith = { file = \"objects.yaml\" }\n";
    env.write("inner.toml", inner);
    env.write("outer.toml", format!("{text}\n[clusters.home]\nkubeconfig = \"kubeconfig\"\n\n[[step]]\nid = \"apps\"\ninclude = \"inner.toml\"\n"));
    env.run(&["rehearse", "outer.toml", "--yes"]).code(3).stderr_has("would change the real cluster: apps");
    assert_eq!(leftovers(&env), Vec::<String>::new());
}

#[test]
fn with_the_internet_the_real_house_stays_out_of_reach() {
    let env = TestEnv::new();
    let (house, internet) = (Place::start(8), Place::start(9));
    // Documentation's addresses: nobody else's.
    internet.is_at("198.51.100.9");
    house.is_at("198.51.100.8");
    house.is_at("198.51.100.7");
    // Its address stands only where ssh looks for it. For this name, no server is asked.
    house.is_at("198.51.100.6");
    std::fs::create_dir_all(env.home().join(".ssh")).expect("it is ours");
    std::fs::write(env.home().join(".ssh/config"), "Host localhost\n  HostName 198.51.100.6\n").expect("it is ours");
    // A network behind a gateway, as a VPN has it.
    must(&["ip", "-n", &house.name, "addr", "add", "198.51.100.17/32", "dev", "eth0"]);
    must(&["ip", "route", "add", "198.51.100.16/30", "via", &house.address]);
    // Whoever is refused was there.
    let step = |id: &str, address: &str, says: &str| {
        format!(
            "[[step]]\nid = \"{id}\"\nuses = \"core/command\"\non = \"nas\"\nwith = {{ argv = [\"sh\", \"-c\", \"timeout 2 bash -c 'true > \
             /dev/tcp/{address}/22' 2>&1 | {says}\"] }}\n\n"
        )
    };
    env.write(
        "open.toml",
        format!(
            "schema = 1\nname = \"open\"\n\n[hosts.nas]\naddress = \"198.51.100.8\"\nuser = \"ann\"\n\n\
             [hosts.api]\naddress = \"198.51.100.7\"\ntransport = \"none\"\n\n\
             [hosts.web]\naddress = \"localhost\"\ntransport = \"none\"\n\n{}{}{}{}{}{}[rehearse]\ninternet = true\n",
            step("internet", "198.51.100.9", "grep -q refused"),
            step("house", &house.address, "{ ! grep -q refused; }"),
            step("api", "198.51.100.7", "{ ! grep -q refused; }"),
            step("web", "198.51.100.6", "{ ! grep -q refused; }"),
            step("vpn", "198.51.100.17", "{ ! grep -q refused; }"),
            step("router", "198.18.8.1", "{ ! grep -q refused; }"),
        ),
    );
    let before = house.packets();
    env.run(&["rehearse", "open.toml", "--yes"]).ok().stdout_has("succeeded: 6 steps");
    assert_eq!(house.packets(), before, "not one packet went to the real house");
    house.knock();
    assert!(house.packets() > before, "the count would have told");
    assert_eq!(leftovers(&env), Vec::<String>::new());
}

const ALL_WELL: &str = "succeeded: 7 steps, 6 changed, 1 unchanged, 0 skipped, 0 failed";

#[test]
fn podman_runs_the_machines() {
    let limits =
        "[containers]\ndefault_ulimits = [\"nofile=1024:1024\", \"nproc=4096:4096\"]\n[engine]\nruntime = \"runc\"\n";
    let env = TestEnv::new();
    // By itself it raises its limits, which not everybody may.
    env.write("containers.conf", limits);
    let file = env.work().join("containers.conf").display().to_string();
    let env = env.var("CONTAINERS_CONF", &file);
    env.run(&["new", "--from", "quickstart"]).ok();
    env.run(&["rehearse", "quickstart.toml", "--yes", "--with", "podman"]).ok().last_line(ALL_WELL);
    let all = must(&["podman", "ps", "--all", "--format", "{{.Names}}"]);
    assert_eq!(all.lines().filter(|name| name.starts_with("runbook-rehearsal-")).count(), 0, "{all}");
    assert_eq!(leftovers(&env), Vec::<String>::new());
}

/// LXD, whose commands are those of Incus, without anything that was in it before.
struct Lxd(Child);

impl Drop for Lxd {
    fn drop(&mut self) {
        if let Some(pid) = i32::try_from(self.0.id()).ok().and_then(Pid::from_raw) {
            let _ = kill_process(pid, Signal::TERM);
        }
        drop(self.0.wait());
    }
}

#[test]
fn incus_runs_the_machines() {
    let env = TestEnv::new();
    let folder = env.dir().join("lxd");
    std::fs::create_dir_all(&folder).expect("it is ours");
    // It asks for news from the internet, of which there are none here.
    env.write("nsswitch.conf", "passwd: files\ngroup: files\nhosts: files\n");
    let line = "mount --bind nsswitch.conf /etc/nsswitch.conf && exec lxd --logfile lxd.log";
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", line]).current_dir(env.work()).env("LXD_DIR", &folder);
    let lxd =
        Lxd(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it is there"));
    let ask = |argv: &[&str]| Outcome::of(Command::new(argv[0]).args(&argv[1..]).env("LXD_DIR", &folder)).ok().stdout;
    ask(&["lxd", "waitready", "--timeout", "60"]);
    ask(&["lxc", "storage", "create", "machines", "dir"]);
    let env = env.var("LXD_DIR", &folder.display().to_string());
    env.run(&["new", "--from", "quickstart"]).ok();
    env.run(&["rehearse", "quickstart.toml", "--yes", "--with", "incus"]).ok().last_line(ALL_WELL);
    assert_eq!(ask(&["lxc", "list", "--format", "csv"]) + &ask(&["lxc", "image", "list", "--format", "csv"]), "");
    assert_eq!(leftovers(&env), Vec::<String>::new());
    drop(lxd);
}

#[test]
fn containers_run_in_the_machines() {
    let env = TestEnv::new();
    // Where the kernel still has cgroups of version 1, nobody in a machine may write to them.
    env.write(
        "containers.toml",
        "schema = 1\nname = \"containers\"\n\n[hosts.nas]\naddress = \"192.168.1.9\"\n\n\
         [rehearse]\ncontainers = true\npackages = [\"docker.io\", \"busybox-static\"]\n\n\
         [[step]]\nid = \"run\"\nuses = \"core/script\"\non = \"nas\"\nwith.script = '''\n\
         for c in /sys/fs/cgroup/*; do mount -o remount,bind,rw \"$c\" 2> /dev/null || true; done\n\
         mkdir -p /srv/image/bin\ncp /bin/busybox /srv/image/bin/sh\n\
         tar -C /srv/image -c . | docker import - tiny\ndocker run --rm tiny /bin/sh -c 'exit 0'\n'''\n",
    );
    env.run(&["rehearse", "containers.toml", "--yes"]).ok();
    assert_eq!(leftovers(&env), Vec::<String>::new());
}

#[test]
fn a_bundle_runs_on_a_machine_that_has_nothing_else() {
    let env = TestEnv::new();
    env.run(&["new", "--from", "quickstart"]).ok();
    let stick = env.dir().join("stick");
    env.run(&["bundle", "quickstart.toml", &stick.display().to_string()]).ok();
    // A rehearsal makes the Debian, where no other test has.
    env.run(&["rehearse", "quickstart.toml", "--yes"]).ok();
    let debian: PathBuf = shared_cache().join("runbook/machines/debian-12");
    let mut machine = Command::new("systemd-nspawn");
    machine.args(["--quiet", "--register=no", "--keep-unit", "--pipe", "--private-network", "--volatile=overlay"]);
    machine.arg(format!("--machine=stick{}", std::process::id()));
    machine.arg(format!("--bind-ro={}:/media/stick", stick.display())).arg("--directory").arg(&debian);
    machine.args(["sh", "-c", "sh /media/stick/run exec && sh /media/stick/run exec"]);
    Outcome::of(&mut machine)
        .ok()
        .stdout_has("succeeded: 7 steps, 6 changed, 1 unchanged, 0 skipped, 0 failed")
        .last_line("succeeded: 7 steps, 0 changed, 7 unchanged, 0 skipped, 0 failed");
}

#[test]
fn listed_files_come_along_and_keys_do_not() {
    let env = TestEnv::new();
    // Not below /tmp, which each machine has for itself.
    let real = tempfile::tempdir_in("/var/tmp").expect("a folder");
    std::fs::write(real.path().join("page"), "a".repeat(3 << 20)).expect("it is ours");
    std::fs::write(real.path().join("server.key"), "secret").expect("it is ours");
    std::fs::write(real.path().join("tunnel"), "[Interface]\nPrivateKey = aHVudGVyMg==\n").expect("it is ours");
    let folder = real.path().display();
    env.write(
        "copy.toml",
        format!(
            "schema = 1\nname = \"copy\"\ntargets = {{ rto = \"10m\" }}\n\n[hosts.here]\ntransport = \"local\"\n\n\
             [rehearse]\ncopy = [\"{folder}\", \"/srv/is-not-there\"]\n\n\
             [[step]]\nid = \"look\"\nuses = \"core/command\"\non = \"here\"\n\
             with = {{ argv = [\"sh\", \"-c\", \"test $(stat -c %s {folder}/page) = 3145728 && test $(ls {folder} | wc -l) = 1\"] }}\n"
        ),
    );
    env.run(&["rehearse", "copy.toml", "--yes"]).ok().stderr_has("Target 10m met");
}
