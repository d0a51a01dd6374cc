//! Data and Secrets get lost between the nights, and nobody notices.

use super::House;
use crate::bench::Bench;

#[test]
fn a_night_without_the_app_keeps_its_secret_and_a_lost_folder_is_noticed() {
    let house = House::around(Bench::with_release(&[]));
    let (bench, cluster) = (&house.bench, &house.bench.cluster);
    let restore = |more: &[&str]| house.run(&[&["exec", "claims-restore.toml", "--abandon", "--yes"], more].concat());
    let in_app = |script: &str| cluster.kubectl(&["exec", "deploy/chime", "--", "sh", "-ec", script]);
    cluster.kubectl(&["create", "secret", "generic", "login", "--from-literal=PW=saved"]);
    cluster.kubectl(&["set", "env", "deployment/chime", "--from=secret/login"]);
    bench.settle();
    in_app("seq 999 > /srv/more; echo 1 > /srv/.id");
    cluster.kubectl(&["create", "secret", "generic", "pull"]);
    cluster.kubectl(&["patch", "serviceaccount/default", r#"--patch={"imagePullSecrets": [{"name": "pull"}]}"#]);
    house.run(&["exec", "claims-save.toml"]).ok().stderr_has("add these Secrets: login, pull");

    // A volume that starts again is noticed, also if one old file is left, and also after a restore.
    for _ in 0..2 {
        in_app("cd /srv; rm today more; echo > today");
        restore(&[]).code(1).stderr_has("seems to have lost its data");
        restore(&["--var", r#"replace=["${NAMESPACE}/chime"]"#]).ok();
        house.serves("ding\n");
        restore(&[]).ok().stdout_has(" 0 changed,");
    }

    // After a change of the password, `replace` takes the data back with it.
    in_app("echo dong > /srv/today");
    cluster.kubectl(&["patch", "secret/login", r#"--patch={"stringData": {"PW": "rotated"}}"#]);
    restore(&["--var", r#"replace=["${NAMESPACE}/chime"]"#]).ok();
    house.serves("ding\n");

    // The proof notices an app that has come back with another password, or on another folder.
    let shipped = std::fs::read_to_string(bench.env.work().join("claims-restore.toml")).expect("it was written");
    bench.env.write("prove.toml", shipped.replace("with.claim = ", "with.prove = true\nwith.claim = "));
    let prove = |change: &str| {
        cluster.kubectl(&[
            "patch",
            "deployment/chime",
            "--type=json",
            "--patch",
            &format!("[{{\"op\": \"add\", {change}}}]"),
        ]);
        bench.settle();
        cluster.kubectl(&["delete", "pods", "--all", "--now"]);
        house.run(&["plan", "prove.toml"])
    };
    let app = r#""path": "/spec/template/spec/containers/0"#;
    for (name, password, code) in [("other", "new", 1), ("renamed", "saved", 0)] {
        cluster.kubectl(&["create", "secret", "generic", name, &format!("--from-literal=PW={password}")]);
        let out = prove(&format!(r#"{app}/env/0/valueFrom/secretKeyRef/name", "value": "{name}""#)).code(code);
        assert_eq!(out.stdout.contains("with other values"), code == 1, "{out}");
    }
    prove(&format!(r#"{app}/volumeMounts/0/subPath", "value": "app""#)).code(1).stdout_has("its subPath was");
    // A night doesn't make that right.
    house.run(&["exec", "claims-save.toml", "--var", "keep=1 last", "--yes"]).code(1).stderr_has("its subPath was");
    house.run(&["plan", "prove.toml"]).code(1).stdout_has("its subPath was");
    prove(&format!(r#"{app}/volumeMounts/0/subPath", "value": """#)).ok();
    let elsewhere = format!(r#"[{{"op": "add", {app}/volumeMounts/0/mountPath", "value": "/elsewhere"}}]"#);
    cluster.kubectl(&["scale", "deployment/chime", "--replicas=0"]);
    cluster.kubectl(&["patch", "deployment/chime", "--type=json", "--patch", &elsewhere]);
    cluster.wait_for("deployment/chime", "has stopped", |app| app["status"]["replicas"].is_null());
    house.run(&["plan", "prove.toml"]).code(1).stdout_has("its mountPath was");

    cluster.kubectl(&["delete", "deployment/chime", "secret/renamed", "--cascade=foreground"]);
    for _ in 0..2 {
        house.run(&["exec", "claims-save.toml", "--var", "keep=1 last", "--yes"]).ok().nowhere("c2F2ZWQ");
    }
    assert_eq!(house.restic("list snapshots").lines().count(), 1);
    cluster.kubectl(&["delete", "pvc/chime"]);
    restore(&["--var", "class=openebs-hostpath"]).ok();
    assert_eq!(cluster.kubectl(&["get", "secret/renamed", "-o", "jsonpath={.data.PW}"]), "c2F2ZWQ=");
}

#[test]
fn nights_after_a_loss_neither_hide_nor_remove_the_last_good_backup() {
    let house = House::around(Bench::with_release(&[]));
    let cluster = &house.bench.cluster;
    let restore = |more: &[&str]| house.run(&[&["exec", "claims-restore.toml", "--abandon", "--yes"], more].concat());
    let night = |more: &[&str], code| {
        house.run(&[&["exec", "claims-save.toml", "--var", "keep=1 last", "--yes"], more].concat()).code(code);
        Vec::from_iter(house.restic("list snapshots").lines().map(|id| id[..8].to_owned()))
    };
    let make_anew = |lines: u32| {
        let script = format!("sleep 1; cd /srv; rm -rf *; seq {lines} > today");
        cluster.kubectl(&["exec", "deploy/chime", "--", "sh", "-ec", &script]);
    };
    cluster.kubectl(&["create", "secret", "generic", "web", "--from-literal=key=saved"]);
    cluster.kubectl(&["create", "ingress", "web", "--rule=home.invalid/=chime:80,tls=web"]);
    make_anew(8);
    night(&[], 0);

    // A Secret that is still needed outlasts its deletion.
    cluster.kubectl(&["delete", "secret/web"]);
    assert_eq!(night(&[], 0).len(), 1);
    restore(&[]).ok();
    assert_eq!(cluster.kubectl(&["get", "secret/web", "-o", "jsonpath={.data.key}"]), "c2F2ZWQ=");

    // New files under the old names may be factory settings, until that proves to be the app's habit.
    make_anew(9);
    restore(&[]).code(1).stderr_has("was reset or rewritten");
    restore(&["--var", r#"except=["${NAMESPACE}/chime"]"#]).ok().stdout_has(" 0 changed,");
    assert_eq!([night(&[], 0).len(), night(&[], 1).len()], [2, 2]);
    make_anew(8);
    assert_eq!(night(&[], 0).len(), 1);
    make_anew(7);
    restore(&[]).ok().stdout_has(" 0 changed,");
    // A reset would look the same, so the larger backup stays.
    assert_eq!([night(&[], 0).len(), night(&[], 0).len()], [2, 2]);

    // The owner has tidied up.
    make_anew(3);
    assert_eq!(night(&[], 1).len(), 3);
    let [good] = &night(&["--var", r#"accept=["${NAMESPACE}/chime"]"#], 0)[..] else { panic!("only one is kept") };

    // Nobody notices this loss before the disaster.
    for _ in 0..2 {
        make_anew(1);
        assert!(night(&[], 1).contains(good));
    }
    let good = format!("snapshot={good}");
    restore(&[]).code(1).stderr_has(&format!("For the earlier data: --var {good}"));
    cluster.kubectl(&["delete", "deployment/chime", "pvc/chime", "--cascade=foreground"]);
    restore(&[]).code(1).stderr_has(&format!("For the earlier data: --var {good}"));
    restore(&["--var", &good]).ok();
    house.bench.release(&[]);
    house.serves("1\n2\n3\n");
    restore(&[]).ok().stdout_has(" 0 changed,");
    assert_eq!(night(&[], 0).len(), 1);
}

#[test]
fn neither_a_lost_key_nor_a_night_from_the_future_passes() {
    let house = House::around(Bench::with_release(&[]));
    let cluster = &house.bench.cluster;
    let restore = |more: &[&str]| house.run(&[&["exec", "claims-restore.toml", "--abandon", "--yes"], more].concat());
    let night = || house.run(&["exec", "claims-save.toml", "--var", "keep=1 last", "--yes"]).ok();
    cluster.kubectl(&["create", "secret", "generic", "login", "--from-literal=ME=ann"]);
    cluster.kubectl(&["set", "env", "deployment/chime", "--from=secret/login"]);
    cluster.kubectl(&["patch", "secret/login", r#"--patch={"stringData": {"PW": "saved"}}"#]);
    house.bench.settle();
    night();
    cluster.kubectl(&["patch", "secret/login", r#"--patch={"data": {"PW": null}}"#]);
    house.run(&["exec", "claims-save.toml", "--var", "keep=1 last", "--yes"]).code(1).stderr_has("may need the key PW");
    restore(&[]).code(1).stderr_has("login has other values");
    restore(&["--var", r#"replace=["secret:${NAMESPACE}/login"]"#]).ok();
    assert_eq!(cluster.kubectl(&["get", "secret/login", "-o", "jsonpath={.data.PW}"]), "c2F2ZWQ=");

    // A chart has generated the password anew, and the database still has the old one.
    night();
    let earlier = format!("snapshot={:.8}", house.restic("list snapshots"));
    cluster.kubectl(&["patch", "secret/login", r#"--patch={"stringData": {"PW": "generated"}}"#]);
    night().stderr_has("login has changed");
    night();
    restore(&["--var", "claim=${NAMESPACE}/chime"]).ok().stderr_has(&earlier);
    restore(&["--var", &earlier, "--var", r#"replace=["${NAMESPACE}/chime"]"#]).ok();
    assert_eq!(cluster.kubectl(&["get", "secret/login", "-o", "jsonpath={.data.PW}"]), "c2F2ZWQ=");

    night();
    house.restic("rewrite --new-time '2099-06-01 03:00:00' --forget latest");
    restore(&["--var", "claim=${NAMESPACE}/chime"]).code(1).stderr_has("of 2099-06-01 03:00, may lack your data");
    night().stderr_has("is dated 2099-06-01");
    restore(&["--var", "claim=${NAMESPACE}/chime"]).ok();
}
