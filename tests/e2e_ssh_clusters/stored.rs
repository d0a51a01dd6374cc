//! A cluster of k3s that cluster-save of 0.4.0 has saved: its datastore, its token and settings, and a PVC.

use runbook_tests::{
    Fixture, LOGIN_FREE, MachineSpec, Outcome, SshHost, SshLab, System, TestEnv, apiserver_binds, install_restic,
};
use serde_json::Value;

use crate::stories::{ROWS, install_k3s, secrets, sqlite};
use crate::story::{PASSWORD, Story, on};

const BACKUP: Fixture = Fixture("0.4.0/cluster-backup");

/// A machine with the repository, and with an API server that knows the PVC `photos`.
struct Home {
    lab: SshLab,
    env: TestEnv,
}

impl Home {
    /// `role` is that of k3s. If it's empty, the machine only has the installer.
    fn new(role: &str) -> Self {
        let lab = SshLab::start_with(1, MachineSpec { binds: apiserver_binds(), ..System::Debian12.into() });
        let home = Self { lab, env: TestEnv::new().var("RESTIC_PASSWORD", PASSWORD) };
        let server = home.server();
        on(server, "hostname h1; echo 127.0.1.1 h1 >> /etc/hosts");
        install_restic(server);
        install_k3s(server, role);
        let kubeconfig = home.story().start_api();
        server.machine().put("/etc/rancher/k3s/k3s.yaml", &kubeconfig, 0o600);
        home.env.write("../home/.kube/config", kubeconfig);
        home.story().add_volume(server);

        let settings = "become = \"sudo\"\nlabels = [\"datastore\", \"nodes\", \"server\", \"backup\"]";
        let hosts = home.lab.inventory(LOGIN_FREE, settings);
        home.env.write("hosts.toml", hosts + "\n[answers]\ncluster_repository = \"/srv/cluster\"\n");
        for recovery in ["cluster-save", "k3s-restore"] {
            home.env.run(&["new", "--from", recovery]).ok();
        }
        home
    }

    fn server(&self) -> &SshHost {
        self.lab.host("h1")
    }

    fn story(&self) -> Story<'_> {
        Story { lab: &self.lab, env: &self.env, nas: "h1" }
    }

    fn exec(&self, arguments: &[&str]) -> Outcome {
        self.env.run(&[&["exec", "--yes", "--abandon"], arguments].concat()).nowhere(PASSWORD).nowhere("hush-")
    }

    /// Returns the rows of the datastore, the token and the settings of k3s, and the files of the PVC.
    fn describe(&self) -> String {
        let files = "cd /var/lib/rancher/k3s/server; cat token manifests/mine /etc/rancher/k3s/config.yaml | grep .";
        let server = self.server();
        format!("{}\n{}\n{}\n", sqlite(server, ROWS), on(server, files), Story::photos(server))
    }

    /// Returns how many snapshots of a name restic lists.
    fn count_snapshots(&self, name: &str) -> usize {
        let restic = format!("RESTIC_PASSWORD={PASSWORD} restic -r /srv/cluster --no-cache");
        let listed = on(self.server(), &format!("{restic} snapshots --json --host {name}"));
        serde_json::from_str::<Vec<Value>>(&listed).expect("restic prints a list").len()
    }
}

#[test]
#[ignore = "it writes the fixture, and needs the released program"]
fn store_cluster() {
    let home = Home::new("server");
    let server = home.server();
    server.machine().put("/etc/rancher/k3s/config.yaml", "cluster-dns: 10.53.0.10\n", 0o600);
    server.machine().put("/var/lib/rancher/k3s/server/manifests/mine", "kind: List\n", 0o600);
    let objects = "('/registry/namespaces/shop', 'v1.31.4+k3s1'), ('/registry/minions/h1', '')";
    sqlite(server, &format!("INSERT INTO kine (name, value) VALUES {objects}; {}", secrets(1, 9)));
    on(server, "seq 999 > /var/lib/volumes/photos/2026/a");
    home.exec(&["cluster-save.toml"]).ok();

    sqlite(server, &secrets(10, 12));
    sqlite(server, "INSERT INTO kine (name, deleted) VALUES ('/registry/secrets/shop/s1', 1)");
    on(server, "echo more >> /var/lib/volumes/photos/2026/a");
    home.exec(&["cluster-save.toml"]).ok();
    BACKUP.write("cluster.txt", &home.describe());
    BACKUP.write("pvc-uid.txt", &(home.story().kubectl("get pvc photos -o 'jsonpath={.metadata.uid}'") + "\n"));
    BACKUP.store_host(server, "srv/cluster");
}

#[test]
fn a_datastore_and_its_pvc_are_restored_and_their_backups_are_continued() {
    let home = Home::new("");
    let server = home.server();
    on(server, "rm -r /srv/cluster /var/lib/volumes");
    BACKUP.open_host(server);
    // The lab's API server isn't behind the restored datastore, so it has given the PVC another UID.
    home.story().kubectl(&format!("annotate pvc photos runbook/origin={}", BACKUP.read("pvc-uid.txt").trim()));

    home.exec(&["k3s-restore.toml", "--var", "installer=file:///srv/k3s-install.sh"]).ok();
    assert_eq!(home.describe(), BACKUP.read("cluster.txt"));
    assert_eq!(on(server, "cat /usr/local/share/k3s-version"), "v1.31.4+k3s1");

    home.exec(&["cluster-save.toml"]).ok();
    assert_eq!(["datastore_h1", "default.photos"].map(|name| home.count_snapshots(name)), [3, 3]);
}
