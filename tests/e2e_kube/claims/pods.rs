//! Volumes that are copied through a pod, such as a share.

use runbook_tests::{LOGIN_FREE, Outcome, install_programs};

use super::{House, SHARE};
use crate::bench::Bench;

const IMAGE: &str = "copy_image=docker.io/library/busybox:1.35";

/// The end of a cluster's recovery.
const RECOVERY: &str = r#"
schema = 1
name = "recovery"
inventory = "hosts.toml"
clusters.restored.kubeconfig = { host = "nodes", command = ["cat", "/etc/kubernetes/admin.conf"], privileged = true }

[inputs]
repository.type = "string"
kubeconfig.type = "string"
mover.type = "string"
copy_image.type = "string"
except.default = []
began.default = 0
password = { type = "secret", from.env = "RESTIC_PASSWORD" }

[[step]]
id = "claims"
include = "parts/claims.toml"
on = "nodes"
cluster = "restored"
with = { repository = "{{ inputs.repository }}", mover = "{{ inputs.mover }}", time = 0, began = "{{ inputs.began }}" }
"#;

impl House {
    fn with_mover(&self, file: &str, more: &[&str]) -> Outcome {
        let mover = format!("mover={}", self.bench.cluster.node());
        self.run(&[&["exec", "--abandon", "--yes", file, "--var", &mover, "--var", IMAGE], more].concat())
    }

    pub(super) fn give_kubeconfig(&self) {
        let (mover, kubeconfig) = (self.lab.host("h1"), self.bench.cluster.kubectl(&["config", "view", "--flatten"]));
        mover.machine().put(format!("/home/{LOGIN_FREE}/.kube/config"), &kubeconfig, 0o600);
        mover.machine().put("/etc/kubernetes/admin.conf", kubeconfig, 0o600);
        self.bench.env.write("recovery.toml", RECOVERY);
    }
}

/// An app that keeps its files on the share.
const PLAYER: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: player, namespace: "${NAMESPACE}"}
spec:
  selector: {matchLabels: {app: player}}
  template:
    metadata: {labels: {app: player}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: a, image: "docker.io/library/busybox:1.35", command: [sleep, "9999"], volumeMounts: [{name: d, mountPath: /d}]}]
      volumes: [{name: d, persistentVolumeClaim: {claimName: films}}]
"#;

/// Loses the end of an archive and succeeds, as `kubectl exec` sometimes does when its reader is slow.
const LOSSY_KUBECTL: &str = r#"#!/bin/sh
case $* in
  *' -cf '*) : > /run/lossy-kubectl; /usr/bin/kubectl "$@" | head -c -1000001 ;;
  *) exec /usr/bin/kubectl "$@" ;;
esac
"#;

#[test]
fn a_share_is_saved_and_restored_through_a_pod() {
    let house = House::around(Bench::new());
    let (cluster, mover) = (&house.bench.cluster, house.lab.host("h1"));
    let share = cluster.certs_d().with_file_name("shares").join(cluster.namespace());
    let on_share = |script: &str| {
        house.bench.env.other(&["sh", "-ec", &format!("mkdir -p {share:?}; cd {share:?}; {script}")]).ok().stdout
    };
    let files =
        || on_share("find . -path './.runbook-before-*' -prune -o -printf '%p %y %U %m %l\\n' | sort; sha256sum a/*");
    on_share(
        "mkdir a; seq 9999 > a/film; echo x | tee a/more > 'a/with blank'; chown -R 33 .; ln -s a/film link; chmod 750 .",
    );
    cluster.apply_text(&SHARE.replace("/tank/films", "\"/${NAMESPACE}\""));
    cluster.apply_text(PLAYER);
    let runs = || cluster.kubectl(&["rollout", "status", "deployment/player", "--timeout=3m"]);
    runs();
    install_programs(mover, "kubectl", &["kubectl"]);
    let (mover_is, run) = (format!("mover={}", cluster.node()), |file, more: &[&str]| house.with_mover(file, more));
    run("claims-save.toml", &[]).code(1).stderr_has("no kubectl on this host reaches the cluster");
    house.give_kubeconfig();
    mover.machine().put("/usr/local/bin/kubectl", LOSSY_KUBECTL, 0o755);
    run("claims-save.toml", &[]).ok();
    assert!(mover.run(&["rm", "/run/lossy-kubectl", "/usr/local/bin/kubectl"]).status.success(), "it wasn't used");
    let later = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: later, namespace: \"${NAMESPACE}\"},
        spec: {storageClassName: none, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}";
    cluster.apply_text(later);
    run("recovery.toml", &[]).ok().stderr_has("these have no backup").stderr_has("/later");
    cluster.kubectl(&["delete", "pvc/later"]);
    on_share("echo y >> 'a/with blank'");
    run("claims-save.toml", &[]).ok();
    house.run(&["exec", "claims-prove.toml", "--var", &mover_is]).ok();
    assert_eq!(mover.run(&["find", "/var/lib/runbook-claims", "-type", "f"]).stdout, b"");
    let saved = files();
    run("claims-restore.toml", &[]).code(1).stderr_has("is only reached through a pod");

    // The recovery of a cluster leaves a whole share alone, stops at a part of one, and fills a lost one.
    on_share("echo newer > new");
    run("recovery.toml", &[]).ok().nowhere("copy the backup");
    // Nor is an app recovered that doesn't start.
    house.bench.env.other(&["sed", "-i", "s/10m/20s/", "parts/claims.toml"]).ok();
    cluster.kubectl(&["set", "image", "deployment/player", "a=runbook.invalid/none:1"]);
    run("recovery.toml", &[]).code(1).stderr_has("image runbook.invalid/none");
    cluster.kubectl(&["rollout", "undo", "deployment/player"]);
    house.bench.env.other(&["sed", "-i", "s/20s/10m/", "parts/claims.toml"]).ok();
    on_share("rm new a/more");
    run("recovery.toml", &[]).code(1).stderr_has("has 2 files");
    on_share("rm a/film");
    run("recovery.toml", &[]).code(1).stderr_has("not all of its data are back").stderr_has("--var claim=");
    run("recovery.toml", &["--var", "except=[\"${NAMESPACE}/films\"]"]).ok();
    // Its app has begun anew, with as many files as it had.
    let began = format!("began={}", on_share("date +%s").trim());
    on_share("rm -r a link; echo factory > settings; seq 2000 | tee b c > d");
    run("recovery.toml", &[]).code(1).stderr_has("not all of its data are back");
    run("recovery.toml", &["--var", &began]).ok();
    assert_eq!((files(), on_share("cat .runbook-before-*/settings")), (saved.clone(), "factory\n".to_owned()));
    runs();
    house.bench.env.run(&["undo"]).code(5).stderr_has("stay stopped until").nowhere("another one");
    cluster.kubectl(&["scale", "deployment/player", "--replicas=1"]);
    run("recovery.toml", &[]).ok();
    on_share("rm -r a link .runbook-before-*");
    run("recovery.toml", &[]).ok();
    // The PVC has the mark of that restore, so only the last look notices that it isn't filled again.
    on_share("rm -rf a link .runbook-before-*");
    run("recovery.toml", &[]).code(1).stderr_has("still lacks its data");

    on_share("echo factory > settings");
    run("claims-save.toml", &[]).code(1).stderr_has("may have lost data");
    let good = house.restic("snapshots --json --tag night=2");
    let good = format!("snapshot={}", &good.rsplit("\"short_id\":\"").next().expect("an ID")[..8]);
    run("claims-restore.toml", &["--var", &good, "--var", "claim=${NAMESPACE}/films"]).ok();
    assert_eq!((files(), on_share("cat .runbook-before-*/settings")), (saved.clone(), "factory\n".to_owned()));
    runs();
    run("claims-save.toml", &[]).ok();

    // The cluster is rebuilt. Files that are still on the share are never overwritten unasked.
    let rebuild = || {
        cluster.kubectl(&["delete", "deployment/player", "pvc/films", "--ignore-not-found"]);
        cluster.kubectl(&["delete", &format!("pv/{}-share", cluster.namespace())]);
    };
    rebuild();
    run("claims-restore.toml", &[]).stderr_has("has files already");
    rebuild();
    on_share("find . -mindepth 1 -delete; chown 0 .");
    run("claims-restore.toml", &[]).ok();
    assert_eq!(files(), saved);
    run("claims-restore.toml", &[]).ok().stdout_has(" 0 changed,");
    rebuild();
}
