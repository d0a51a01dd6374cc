//! A house with a Docker host, and a machine that can take its place.

use std::path::PathBuf;

use runbook_tests::{DockerHost, DockerLab, MachineSpec, TestEnv, create_restic_repository, install_restic, tests_dir};

pub(crate) const PASSWORD: &str = "geheim-und-lang";

pub(crate) const SAVE: [&str; 4] = ["exec", "compose-save.toml", "--var", "repository=/mnt/backup/restic"];

pub(crate) const RECOVER: [&str; 4] = ["exec", "compose-host.toml", "--var", "repository=/mnt/backup/restic"];

pub(crate) struct House {
    pub(crate) lab: DockerLab,
    pub(crate) env: TestEnv,
}

impl House {
    pub(crate) fn new() -> Self {
        let house = Self::without_repository();
        create_restic_repository(&house.repository(), PASSWORD);
        house
    }

    pub(crate) fn without_repository() -> Self {
        let env = TestEnv::new().var("RESTIC_PASSWORD", PASSWORD);
        let disk = env.dir().join("disk");
        std::fs::create_dir(&disk).expect("a folder of our own");
        let spec = MachineSpec { binds: vec![(disk, "/mnt/backup".into())], ..MachineSpec::default() };
        let lab = DockerLab::start(2, &spec);
        let shipped = tests_dir().join("../runbooks");
        for file in [
            "compose-save.toml",
            "compose-save/stack.toml",
            "compose-host.toml",
            "compose-host/stack.toml",
            "compose-host/databases.toml",
        ] {
            env.write(file, std::fs::read(shipped.join(file)).expect("it is shipped"));
        }
        Self { lab, env }
    }

    /// The folder of the restic repository, on this computer.
    pub(crate) fn repository(&self) -> PathBuf {
        self.env.dir().join("disk/restic")
    }

    /// Starts Docker on a machine, with the current Compose and restic.
    pub(crate) fn start_docker(&self, host: &str) -> DockerHost<'_> {
        install_restic(self.lab.host(host));
        self.lab.start_docker(host)
    }

    /// The Docker host of the inventory is this machine now.
    pub(crate) fn nas_is(&self, host: &str) {
        self.env.write("hosts.toml", self.lab.inventory(host, "nas"));
    }

    /// The inventory has a second Docker host, which doesn't answer.
    pub(crate) fn another_is_off(&self) {
        let hosts = std::fs::read_to_string(self.env.work().join("hosts.toml")).expect("it was written");
        let attic = "[hosts.attic]\naddress = \"127.0.0.1\"\nport = 1\nlabels = [\"docker\"]\n";
        self.env.write("hosts.toml", format!("{hosts}\n{attic}"));
    }
}
