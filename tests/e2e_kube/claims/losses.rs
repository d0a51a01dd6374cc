//! Data and Secrets get lost between the nights, and nobody notices.

use runbook_tests::{System, create_restic_repository};

use super::table::{PHOTOS, SITUATIONS, Sign, contents, happen, prepare};
use super::{House, PINNED};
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
    assert_eq!(house.restic("list snapshots").lines().count(), 2, "the last night and the suspect one");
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
    assert_eq!(night(&[], 0).len(), 2, "a reset would look the same, so the night before stays");
    make_anew(8);
    assert_eq!(night(&[], 0).len(), 2);
    make_anew(7);
    restore(&[]).ok().stdout_has(" 0 changed,");

    // The owner has tidied up.
    make_anew(3);
    assert_eq!(night(&[], 1).len(), 3);
    let [good] = &night(&["--var", r#"accept=["${NAMESPACE}/chime"]"#], 0)[..] else { panic!("only one is kept") };

    // Nobody notices this loss before the disaster.
    make_anew(1);
    let mut kept = night(&[], 1);
    assert!(kept.contains(good));
    for _ in 0..3 {
        cluster.kubectl(&["exec", "deploy/chime", "--", "sh", "-ec", "rm /srv/today; echo > /srv/today"]);
        let left = night(&[], 1);
        assert!(kept.iter().all(|id| left.contains(id)) && left.len() == 3, "{kept:?} {left:?}");
    }
    kept.retain(|id| id != good);
    let good = format!("snapshot={good}");
    restore(&[]).code(1).stderr_has(&format!("For the earlier data: --var {good}"));
    cluster.kubectl(&["delete", "deployment/chime", "pvc/chime", "--cascade=foreground"]);
    restore(&[]).code(1).stderr_has(&format!("For the earlier data: --var {good}"));
    restore(&["--var", &good]).ok();
    house.bench.release(&[]);
    house.serves("1\n2\n3\n");
    restore(&[]).ok().stdout_has(" 0 changed,");
    let left = night(&[], 0);
    assert!(left.len() == 3 && left.contains(&kept[0]), "the fullest and the last suspect night stay: {left:?}");
}

#[test]
fn a_lost_key_is_noticed_and_a_night_from_the_future_hides_none() {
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
    let last = house.restic("snapshots --compact --latest 1");
    let earlier = format!("snapshot={:.8}", last.lines().nth(2).expect("there is a snapshot"));
    cluster.kubectl(&["patch", "secret/login", r#"--patch={"stringData": {"PW": "generated"}}"#]);
    night().stderr_has("login has changed");
    night();
    restore(&["--var", "claim=${NAMESPACE}/chime"]).ok().stderr_has(&earlier);
    restore(&["--var", &earlier, "--var", r#"replace=["${NAMESPACE}/chime"]"#]).ok();
    assert_eq!(cluster.kubectl(&["get", "secret/login", "-o", "jsonpath={.data.PW}"]), "c2F2ZWQ=");

    night();
    house.restic("rewrite --new-time '2099-06-01 03:00:00' --forget latest");
    cluster.kubectl(&["exec", "deploy/chime", "--", "sh", "-c", "echo later > /srv/today"]);
    night();
    restore(&["--var", "claim=${NAMESPACE}/chime"]).ok();
    house.serves("later\n");
}

#[test]
fn the_table_of_situations_with_claims() {
    let house = House::with_system(Bench::with_chime(), System::Debian12);
    let (cluster, node) = (&house.bench.cluster, house.lab.host("h1"));
    let sh = |script: &str| {
        let output = node.run(&["sh", "-ec", script]);
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let run = |file, more: &[&str]| house.run(&[&["exec", file, "--yes", "--abandon"], more].concat());
    let night = |more: &[&str]| run("claims-save.toml", &[&["--var", "keep=1 last"], more].concat());
    cluster.kubectl(&["delete", "pvc/chime", "--wait=false"]);
    night(&[]).code(1).stderr_has("its data will go when its pod stops");
    cluster.kubectl(&["delete", "deployment/chime", "pvc/chime", "--ignore-not-found"]);
    prepare(&sh);
    let term = "{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}";
    for (name, ..) in SITUATIONS {
        cluster.apply_text(&PINNED.replace("${ROOT}", "/srv").replace("CLAIM", name).replace("TERM", term));
    }
    cluster.kubectl(&["wait", "pvc", "--all", "--for=jsonpath={.status.phase}=Bound", "--timeout=2m"]);
    night(&[]).ok();
    let wanted = happen(&sh, Sign::Rows);
    for _ in 0..2 {
        let out = night(&[]).code(1);
        for (name, .., sign) in SITUATIONS {
            assert_eq!(out.stderr.contains(&format!("/{name}\"]'")), sign <= Sign::Rows, "{name}: {out}");
        }
    }
    house
        .bench
        .env
        .run(&["status"])
        .code(10)
        .stdout_has("was suspect")
        .nowhere("protects the cluster")
        .nowhere("the host here");

    create_restic_repository(&node.path("/opt/copy"), "correct-horse");
    sh(
        "export RESTIC_PASSWORD=correct-horse RESTIC_FROM_PASSWORD=correct-horse; restic -r /opt/copy copy --from-repo /srv/restic\n\
        rm -r /srv/* /var/cache/restic /var/lib/runbook-backup; mv /opt/copy /srv/restic",
    );
    let refusal = run("claims-restore.toml", &[]).code(1);
    let good = refusal
        .stderr
        .lines()
        .find_map(|line| line.trim().strip_prefix("For the earlier data: --var "))
        .expect("they are offered");
    run("claims-restore.toml", &["--var", good]).ok();
    assert_eq!(contents(&sh), wanted);

    sh(&format!("rm /srv/wiped/*; cd /srv/locked; {PHOTOS}"));
    night(&["--var", r#"accept=["${NAMESPACE}/wiped"]"#, "--var", r#"volatile=["${NAMESPACE}/locked"]"#]).ok();
    let newest = |claim: &str| {
        let list = house.restic(&format!("snapshots --compact --path /srv/{claim} --latest 1"));
        list.lines().nth(2).expect("there is a snapshot")[..8].to_owned()
    };
    let older = format!("snapshot={}", newest("tidied"));
    sh("rm /srv/locked/*; echo a > /srv/tidied/only-copy");
    run("claims-save.toml", &[]).ok();
    let replace = r#"replace=["${NAMESPACE}/tidied"]"#;
    run("claims-restore.toml", &["--var", &older, "--var", replace, "--var", "claim=${NAMESPACE}/tidied"]).ok();
    night(&[]).ok();
    assert!(house.restic("find only-copy").contains("/srv/tidied/only-copy"));
}

#[test]
fn the_next_night_starts_the_app_that_a_killed_one_has_stopped() {
    let house = House::new();
    let cluster = &house.bench.cluster;
    cluster.kubectl(&["exec", "deploy/chime", "--", "sh", "-c", "echo ding > /srv/today"]);
    assert_ne!(house.run(&["exec", "claims-save.toml", "--drill-kill", "namespace[${NAMESPACE}]/saved"]).code, Some(0));
    assert_eq!(cluster.get("deployment/chime").expect("the app exists")["spec"]["replicas"], 0);
    house.run(&["exec", "claims-save.toml"]).ok().stderr_has("cleaning up");
    house.serves("ding\n");
    assert!(house.restic("ls latest").contains("/today"));
}

#[test]
fn a_node_starts_the_app_if_the_night_never_comes_back() {
    let house = House::new();
    let cluster = &house.bench.cluster;
    runbook_tests::install_programs(house.lab.host("h1"), "kubectl", &["kubectl"]);
    house.give_kubeconfig();
    assert_ne!(house.run(&["exec", "claims-save.toml", "--drill-kill", "namespace[${NAMESPACE}]/saved"]).code, Some(0));
    assert_eq!(cluster.get("deployment/chime").expect("the app exists")["spec"]["replicas"], 0);
    cluster.kubectl(&[
        "--namespace=kube-system",
        "patch",
        "lease/runbook",
        "-p",
        r#"{"spec": {"leaseDurationSeconds": 1}}"#,
    ]);
    cluster.wait_for("deployment/chime", "it runs again", |app| app["spec"]["replicas"] == 1);
    house.run(&["exec", "claims-save.toml"]).ok();
}

#[test]
fn retention_makes_room_on_a_full_disk() {
    let house = House::new();
    let sh = |script| assert!(house.lab.host("h1").run(&["sh", "-ec", script]).status.success(), "{script}");
    sh("cd /srv; mv restic old; mkdir restic; mount -t tmpfs -o size=30m tmpfs restic; cp -a old/. restic");
    (0..2).for_each(|_| drop(house.run(&["exec", "claims-save.toml"]).ok()));
    sh("cd /srv/restic; head -c 8M /dev/zero > runbook-reserve; cat /dev/zero > films || :");
    house.run(&["exec", "claims-save.toml", "--yes", "--var", "keep=1 last"]).ok();
    assert_eq!(house.restic("list snapshots").lines().count(), 1);
}

#[test]
fn the_command_restore_brings_back_a_pvc_or_one_of_its_files() {
    let house = House::new();
    let (cluster, env) = (&house.bench.cluster, &house.bench.env);
    let answers = format!("[answers]\nrepository = '/srv/restic'\nkubeconfig = {:?}\n", cluster.kubeconfig());
    env.write("hosts.toml", std::fs::read_to_string(env.work().join("hosts.toml")).expect("it was written") + &answers);
    let write =
        |word: &str| cluster.kubectl(&["exec", "deploy/chime", "--", "sh", "-c", &format!("echo {word} > /srv/today")]);
    write("ding");
    env.run(&["backup"]).ok();
    house.serves("ding\n");
    write("dong");
    let claim = format!("{}/chime", cluster.namespace());
    env.run(&["snapshots", &claim, "today"]).ok().stdout_has("5 B");
    env.run(&["restore", &format!("{claim}/today"), "--to", "/root", "--on", &cluster.node(), "--yes"]).ok();
    assert_eq!(house.lab.host("h1").run(&["cat", "/root/today"]).stdout, b"ding\n");
    env.run(&["restore", &claim, "--yes"]).ok();
    house.serves("ding\n");
    env.run(&["undo"]).ok();
    house.serves("dong\n");
}
