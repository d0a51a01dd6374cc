//! `runbooks/etcd-restore.toml` on a control plane of static pods.

use crate::house::House;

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
