//! A house with a Docker host, a machine that can take its place, and a restic repository.

use std::path::{Path, PathBuf};

use runbook_tests::{
    DockerHost, DockerLab, MachineSpec, Outcome, System, TestEnv, create_restic_repository, install_restic, tests_dir,
};

use crate::forms::install_functions;

/// Every password and token of the tests begins with this.
const SECRET: &str = "hush-";

pub(crate) const PASSWORD: &str = "hush-restic";

/// The images of `tests/images/build`, with their names in the registry.
const IMAGES: [(&str, &str); 10] = [
    ("busybox", "busy:1"),
    ("busybox", "twin:1"),
    ("declaring", "twin:2"),
    ("declaring", "declaring:1"),
    ("client", "client:1"),
    ("mongo", "mongo:8"),
    ("postgres", "postgres:18"),
    ("mysql", "mysql:9"),
    ("redis", "redis:7"),
    ("valkey", "valkey:9"),
];

/// Makes `/var/lib/docker` Docker's folder, as on a real host. The lab's own is in `$1`, which differs between hosts.
const USUAL_FOLDER: &str = r#"
mkdir -p "$1/docker" "$1/var-lib-docker" /var/lib/docker
mount --bind "$1/var-lib-docker" /var/lib/docker
mount --make-shared /var/lib/docker
ln -sfn /var/lib/docker "$1/docker/data"
"#;

pub(crate) struct House {
    pub(crate) lab: DockerLab,
    pub(crate) env: TestEnv,
    /// The repository, as the hosts call it.
    pub(crate) repository: String,
}

impl House {
    /// Starts the machines `h1` and `h2`, which share a disk with an empty repository.
    pub(crate) fn new() -> Self {
        let house = Self::without_repository(2);
        create_restic_repository(&house.repository_folder(), PASSWORD);
        house
    }

    pub(crate) fn without_repository(machines: usize) -> Self {
        Self::with_system(machines, System::DOCKER)
    }

    /// Starts machines that share a disk without a repository.
    pub(crate) fn with_system(machines: usize, system: impl Into<MachineSpec>) -> Self {
        Self::with_systems(&vec![system.into(); machines])
    }

    pub(crate) fn with_systems(systems: &[MachineSpec]) -> Self {
        let env = TestEnv::new().var("RESTIC_PASSWORD", PASSWORD);
        let disk = env.dir().join("disk");
        std::fs::create_dir(&disk).expect("a folder of our own");
        let spec = |it: &MachineSpec| MachineSpec { binds: vec![(disk.clone(), "/mnt/backup".into())], ..it.clone() };
        let house = Self::of(DockerLab::start_each(&Vec::from_iter(systems.iter().map(spec))), env);
        for recovery in ["compose-save", "compose-host", "compose-prove"] {
            house.copy_recovery(&tests_dir().join("../runbooks"), recovery);
        }
        house
    }

    /// Makes a house of these machines, without any runbook.
    pub(crate) fn of(lab: DockerLab, env: TestEnv) -> Self {
        for (image, reference) in IMAGES {
            lab.publish(image, reference);
        }
        Self { lab, env, repository: "/mnt/backup/restic".to_owned() }
    }

    /// Copies a recovery and its includes from a folder. Their default addresses become those of a machine in the lab.
    pub(crate) fn copy_recovery(&self, from: &Path, name: &str) {
        let includes = from.join(name).read_dir().into_iter().flatten().flatten();
        let includes = includes.map(|file| format!("{name}/{}", file.file_name().to_string_lossy()));
        let address = self.lab.host("h1").address().to_string();
        for file in includes.chain([format!("{name}.toml")]) {
            let text = std::fs::read_to_string(from.join(&file)).unwrap_or_else(|error| panic!("{file}: {error}"));
            self.env.write(&file, text.replace("192.168.1.20", &address).replace("download.docker.com", &address));
        }
    }

    /// The folder of the repository on the shared disk, on this computer.
    pub(crate) fn repository_folder(&self) -> PathBuf {
        self.env.dir().join("disk/restic")
    }

    /// Starts Docker on a machine, with the current Compose and restic, and makes it the host `nas` of the inventory.
    pub(crate) fn start_nas(&self, host: &str) -> DockerHost<'_> {
        install_restic(self.lab.host(host));
        self.prepare_nas(host);
        self.lab.start_docker(host)
    }

    /// Starts Docker like [`Self::start_nas`], with Debian's Compose and restic.
    pub(crate) fn start_nas_with_debians_programs(&self, host: &str) -> DockerHost<'_> {
        self.prepare_nas(host);
        self.lab.start_docker_with_old_compose(host)
    }

    fn prepare_nas(&self, name: &str) {
        let host = self.lab.host(name);
        let prepared = host.run(&["sh", "-euc", USUAL_FOLDER, "sh", &host.root().to_string_lossy()]);
        assert!(prepared.status.success(), "{}", String::from_utf8_lossy(&prepared.stderr));
        install_functions(host);
        self.nas_is(name);
    }

    /// Writes an inventory whose only Docker host is this machine.
    pub(crate) fn nas_is(&self, host: &str) {
        self.env.write("hosts.toml", self.lab.inventory(host, "nas"));
    }

    /// Adds a second Docker host to the inventory, which doesn't answer.
    pub(crate) fn another_is_off(&self) {
        let hosts = std::fs::read_to_string(self.env.work().join("hosts.toml")).expect("it was written");
        let address = self.lab.host("h1").address();
        let attic = format!("[hosts.attic]\naddress = \"{address}\"\nport = 1\nlabels = [\"docker\"]\n");
        self.env.write("hosts.toml", format!("{hosts}\n{attic}"));
    }

    /// Makes the arguments of `plan` or `exec` for a recovery. An input is written as `NAME=VALUE`.
    pub(crate) fn arguments(&self, verb: &str, recovery: &str, inputs: &[&str]) -> Vec<String> {
        let mut arguments = vec![verb.to_owned(), format!("{recovery}.toml")];
        let repository = format!("repository={}", self.repository);
        arguments.extend(inputs.iter().chain([&&*repository]).flat_map(|input| ["--var", *input]).map(str::to_owned));
        arguments.extend((verb == "exec").then(|| "--abandon".to_owned()));
        arguments
    }

    /// Runs a recovery, also after a run that failed, and checks that it gives no secret away.
    #[must_use = "say how it is to end"]
    pub(crate) fn exec(&self, recovery: &str, inputs: &[&str]) -> Outcome {
        let out = self.env.run(&words(&self.arguments("exec", recovery, inputs))).nowhere(SECRET);
        assert!(self.env.xdg().join("state/runbook/runs").exists(), "no run has begun: {out}");
        self.assert_no_secret_in_journal();
        out
    }

    pub(crate) fn assert_no_secret_in_journal(&self) {
        let journal = std::fs::read_to_string(self.env.last_run().join("journal.jsonl")).expect("a run has a journal");
        assert_eq!(journal.lines().find(|record| record.contains(SECRET)), None, "the journal has a secret");
    }

    /// Runs restic on a host, with the house's repository.
    pub(crate) fn restic(&self, docker: &DockerHost<'_>, arguments: &str) -> String {
        docker
            .sudo(&format!("RESTIC_PASSWORD={PASSWORD} restic --no-cache --no-lock -r {} {arguments}", self.repository))
    }

    /// Lists the ids of all snapshots, the oldest first.
    pub(crate) fn snapshots(&self, docker: &DockerHost<'_>) -> Vec<String> {
        let list: Vec<serde_json::Value> =
            serde_json::from_str(&self.restic(docker, "snapshots --json")).expect("restic prints a list");
        assert!(!list.is_empty(), "there is no snapshot");
        list.iter().map(|snapshot| snapshot["id"].as_str().expect("a snapshot has an id").to_owned()).collect()
    }
}

pub(crate) fn words(arguments: &[String]) -> Vec<&str> {
    arguments.iter().map(String::as_str).collect()
}

/// Finds the lines of a run's output that have this text.
pub(crate) fn lines_with<'a>(out: &'a Outcome, text: &str) -> Vec<&'a str> {
    out.stdout.lines().chain(out.stderr.lines()).filter(|line| line.contains(text)).collect()
}

/// Removes all that the machine has from being a Docker host, except for its images.
pub(crate) fn wipe(docker: &DockerHost<'_>) {
    docker.sudo(
        "docker ps -aq | xargs -r docker rm -fv; docker volume ls -q | xargs -r docker volume rm\n\
         docker network prune -f; find /srv -mindepth 1 -delete\n\
         rm -rf /mnt/media /var/lib/runbook-backup /var/lib/runbook-compose",
    );
}

/// Lists the containers, volumes and networks of a host, and its files in `/srv`.
pub(crate) fn belongings(docker: &DockerHost<'_>) -> String {
    docker.sudo("{ docker ps -aq; docker volume ls -q; docker network ls -q; find /srv; } | sort")
}
