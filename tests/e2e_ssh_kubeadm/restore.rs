//! `runbooks/etcd-restore.toml` on a control plane of static pods.

use runbook_tests::lend_plugins_to_jobs;

use crate::house::House;
use crate::story::Story;

const ETCDCTL: &str = "cd /etc/kubernetes/pki/etcd; ETCDCTL_API=3 etcdctl --endpoints=https://127.0.0.1:2379 \
                       --cacert=ca.crt --cert=server.crt --key=server.key";

#[test]
fn a_control_plane_comes_back_from_a_snapshot() {
    let house = House::with_cluster(2, &["h1", "h2"], &[]);
    house.env.run(&["new", "--from", "etcd-restore"]).ok();
    house.has(&["h1", "h2"], &[]);
    let hosts = std::fs::read_to_string(house.env.work().join("hosts.toml")).expect("it was written");
    house.env.write("hosts.toml", hosts.replace("\"kubernetes\"", "\"etcd\""));
    // The lab's etcd comes from Debian's package, whose unit a node of kubeadm doesn't have.
    house.on_all(&["h1", "h2"], |_| "systemctl mask etcd 2> /dev/null".to_owned());
    house.sh(
        "h2",
        &format!("{ETCDCTL} put house home; mkdir -p /var/backups; {ETCDCTL} snapshot save /var/backups/etcd.db 2>&1"),
    );
    house.sh("h2", &format!("{ETCDCTL} put house burnt"));

    house.env.run(&["plan", "etcd-restore.toml"]).ok().stdout_has("stop etcd");
    house.env.run(&["exec", "etcd-restore.toml", "--approve", "stopped=restore"]).ok();
    for host in ["h1", "h2"] {
        assert_eq!(house.sh(host, &format!("{ETCDCTL} get house --print-value-only")), "home");
        house.sh(host, "test -e /etc/kubernetes/manifests/kube-apiserver.yaml");
    }
}

#[test]
fn after_init_a_control_plane_comes_back_without_its_data_and_on_new_machines() {
    let house = House::with_cluster(3, &["h1", "h2"], &[]);
    let (story, nodes) = (Story { lab: &house.lab, env: &house.env, nas: "h3" }, ["h1", "h2"]);
    house.on_all(&nodes, |_| "systemctl mask etcd 2> /dev/null".to_owned());
    house.lab.host("h1").machine().put("/etc/kubernetes/admin.conf", story.start_api(), 0o600);
    story.add_volume(house.lab.host("h1"));
    let put = |key: &str, value: &str| house.sh("h1", &format!("{ETCDCTL} put /registry/{key} {value}"));
    put("namespaces/kube-system", "$(cat /proc/sys/kernel/random/uuid)");
    house.sh(
        "h1",
        &format!("for n in $(seq 40); do {ETCDCTL} put /registry/secrets/a/$n hush-$(openssl rand -hex 300); done"),
    );
    story.knows(&[("odroid-1", "h1"), ("odroid-2", "h2")]);
    lend_plugins_to_jobs(house.lab.host("h3"));
    let nights = [("none? [odroid_1] ", "nas"), ("[03:00] ", ""), ("[sun 06:00] ", ""), ("[none] ", "")];
    story.first_evening(&nights).stdout_has("odroid-1  runs kubeadm").stdout_has("saved, proven and scheduled");

    house.sh("h1", &format!("{ETCDCTL} del /registry/secrets/a/7"));
    let job = "runbook-exec-cluster-save.service";
    house.sh("h3", &format!("systemctl start {job} || ! journalctl -u {job}"));
    let state = |node: &str| {
        let keys = "cd /etc/kubernetes; sha256sum pki/*.key pki/etcd/* manifests/*.yaml";
        house.sh(node, &format!("{ETCDCTL} get --prefix /registry/ | sha256sum; {keys}"))
    };
    let saved = (nodes.map(state), Story::photos(house.lab.host("h1")));
    let restore = || {
        let words = [
            "--approve",
            "stopped=restore",
            "--approve=claims/agreed=volumes",
            "--abandon",
            "--skip-tags",
            "kernel",
            "--var",
            "packages=http://127.0.0.1:8000",
        ];
        house.run("exec", "etcd-restore.toml", &words).ok();
        assert_eq!((nodes.map(state), Story::photos(house.lab.host("h1"))), saved);
    };

    // One of the two members loses its disk, so the other has no quorum.
    put("secrets/a/late", "lost");
    house.sh("h2", "systemctl stop kubelet; rm -r /var/lib/etcd");
    story.night().code(1).stderr_has("etcd doesn't serve here");
    restore();

    house.sh("h2", "cd /etc/kubernetes/pki; cp etcd/ca.crt ca.crt");
    house.run("exec", "etcd-restore.toml", &["--yes"]).code(1).stderr_has("of another cluster");
    house.on_all(&nodes, |_| {
        "systemctl disable --now kubelet keepalived 2>&1; dpkg --purge kubeadm kubectl kubelet; cd /var/lib; \
         rm -rf etcd* kubelet volumes runbook* /etc/kubernetes /etc/keepalived/*.conf /root/.ssh /var/cache/restic"
            .to_owned()
    });
    let machines = [("odroid-1", "h1"), ("odroid-2", "h2")];
    story.recover_anew(
        "etcd-restore",
        &machines,
        &["etcd"],
        &["--skip-tags", "kernel", "--var", "packages=http://127.0.0.1:8000"],
    );
    assert_eq!((nodes.map(state), Story::photos(house.lab.host("h1"))), saved);
    house.env.at_a_terminal(&["init", "--access"], &[("[y/n] ", "y")]).ok();
    runbook_tests::wait_until("the shared address answers", crate::house::SOON, || House::answers(&house.address()));
    story.night().ok();
    story.assert_stays_secret("hush-");
}
