//! A PVC that claims-save of 0.4.0 has saved, with its manifest and the Secret of its app.

use runbook_tests::Fixture;

use super::House;
use crate::bench::Bench;

const BACKUP: Fixture = Fixture("0.4.0/pvc-backup");

const FIRST_DAY: &str = "cd /srv; mkdir www; seq 999 > www/list; echo key > .hidden; ln -s www/list link
    chown -R 1000:33 www; chmod 2750 www; chmod 600 .hidden";

/// Prints the files of the current folder with their modes, owners and checksums.
const DESCRIBE_FILES: &str = r"export LC_ALL=C
    find . -printf '%p %y %m %U:%G %l\n' | sed 's/ $//' | sort; find . -type f -exec cksum {} + | sort -k 3";

/// Returns the settings of the PVC, the values of the Secret, and the files on the node's disk.
fn describe(bench: &Bench) -> String {
    let cluster = &bench.cluster;
    let settings = "{.metadata.labels.app} {.metadata.annotations.owner} {.spec.storageClassName} \
                    {.spec.accessModes[*]} {.spec.resources.requests.storage}";
    let claim = cluster.kubectl(&["get", "pvc/chime", "-o", &format!("jsonpath={settings}")]);
    let secret = cluster.kubectl(&["get", "secret/login", "-o", "jsonpath={.type} {.data}"]);
    let script = format!("cd {:?}; {DESCRIBE_FILES}", cluster.folder_of("chime"));
    format!("{claim}\n{secret}\n{}", bench.env.other(&["sh", "-ec", &script]).ok().stdout)
}

#[test]
#[ignore = "it writes the fixture, and needs the released program"]
fn store_pvc() {
    let house = House::around(Bench::with_release(&["class=openebs-hostpath"]));
    let cluster = &house.bench.cluster;
    let in_app = |script: &str| cluster.kubectl(&["exec", "deploy/chime", "--", "sh", "-ec", script]);
    in_app(FIRST_DAY);
    cluster.kubectl(&["annotate", "pvc/chime", "owner=ann"]);
    cluster.kubectl(&["create", "secret", "generic", "login", "--from-literal=PW=saved"]);
    cluster.kubectl(&["set", "env", "deployment/chime", "--from=secret/login"]);
    house.bench.settle();
    house.run(&["exec", "claims-save.toml"]).ok();

    house.bench.settle();
    in_app("echo dong > /srv/today");
    house.run(&["exec", "claims-save.toml"]).ok();
    BACKUP.write("namespace.txt", &format!("{}\n", cluster.namespace()));
    BACKUP.write("pvc.txt", &describe(&house.bench));
    BACKUP.store_host(house.lab.host("h1"), "srv/restic");
}

#[test]
fn a_pvc_and_its_secret_are_restored_into_an_empty_namespace() {
    let house = House::around(Bench::new());
    std::fs::remove_dir_all(house.lab.host("h1").path("/srv/restic")).expect("our own folder");
    BACKUP.open_host(house.lab.host("h1"));
    // Each test has a namespace of its own.
    let rename = format!(r#"rename={{"{}": "${{NAMESPACE}}"}}"#, BACKUP.read("namespace.txt").trim());
    house.run(&["exec", "claims-restore.toml", "--yes", "--var", &rename]).ok().nowhere("c2F2ZWQ");
    assert_eq!(describe(&house.bench), BACKUP.read("pvc.txt"));

    house.run(&["exec", "claims-save.toml"]).ok();
    let cluster = &house.bench.cluster;
    let today = cluster.folder_of("chime").join("today");
    assert_eq!(house.restic(&format!("dump --host {}.chime latest {today:?}", cluster.namespace())), "dong\n");
}
