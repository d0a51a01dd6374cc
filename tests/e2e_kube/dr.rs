//! The recovery that the project is for: `init` with its first backup, a dead disk, and `dr.toml` on an empty cluster.

use runbook_tests::{LOGIN_PLAIN, cuts, every_cut};

use crate::bench::{BUSYBOX, noise};
use crate::home::{Home, RESTIC_PASSWORD, on};

const EXEC: [&str; 4] = ["exec", "dr.toml", "--yes", "--abandon"];

/// Runs a script in each application that has files.
fn in_apps(home: &Home, script: &str) -> String {
    home.sh(&format!(
        "for app in deploy/chime bridge-0 bridge-1; do kubectl -n homeslice exec $app -- sh -ec '{script}'; done"
    ))
}

/// Logs in over the network, where PostgreSQL demands the password of the Secret.
fn sql(home: &Home, query: &str) -> String {
    let psql = format!("PGPASSWORD=$POSTGRES_PASSWORD psql -h $(hostname -i) -U ann home -Atc \"{query}\"");
    home.sh(&format!("kubectl -n homeslice exec db-0 -- sh -c '{psql}'"))
}

/// Returns all that the owner would miss.
fn contents(home: &Home) -> [String; 4] {
    [
        in_apps(
            home,
            "cd /data; ls -Al >&2; test ! -e factory; sha256sum mine; stat -c %a:%u mine; echo $TOKEN $SAME $URL",
        ),
        sql(home, "select count(*), sum(n) from lights"),
        on(home.host(), "getent hosts nas.home"),
        home.sh("kubectl -n homeslice get secret db -o jsonpath={.data.POSTGRES_PASSWORD}"),
    ]
}

/// Returns the command that adds a CronJob which needs the Secret `token`, and is never due.
fn cronjob_with_token() -> String {
    format!(
        "kubectl create cronjob sync --image {BUSYBOX} --schedule '0 0 31 2 *' --dry-run=client -o json | \
         sed 's/\"image\"/\"envFrom\": [{{\"secretRef\": {{\"name\": \"token\"}}}}], &/' | kubectl create -f -"
    )
}

/// Returns a home after its disaster, and what it had.
fn lost_home() -> (Home, [String; 4]) {
    let mut home = Home::new();
    home.env.write("chime.mp3", noise(3 << 20, 5));
    in_apps(&home, "cd /data; rm factory; head -c 99999 /dev/urandom > mine; chown 33 mine; chmod 640 mine");
    sql(&home, "create table lights as select generate_series(1, 5000) n");
    // Only the backup has this Secret. People reuse passwords, and runbook hides its own from plugins.
    let values =
        ["TOKEN=hush-by-hand".to_owned(), format!("SAME={RESTIC_PASSWORD}"), "URL=a:correct-horse@b".to_owned()];
    home.sh(&format!(
        "kubectl -n homeslice create secret generic by-hand --from-literal={}",
        values.join(" --from-literal=")
    ));

    home.run(&["ready", "dr.toml"]).code(10).stdout_has("no backup of a PVC");
    let evening = home.first_evening().ok().stdout_has("has all 1101 objects").stdout_has("saved and proven");
    let evening = evening.stdout_has("copy dns/data-dns-0 on the node").nowhere("hush-");
    evening.stdout_has("copy homeslice/data-db-0 from its running PostgreSQL");
    assert_eq!(home.sh("kubectl -n homeslice get sts db -o jsonpath={.metadata.generation}"), "1");
    assert_eq!(
        on(home.host(), "find /run/runbook-claims /run/runbook-pulumi /var/lib/runbook-claims -type f || true"),
        ""
    );
    let had = contents(&home);
    assert!(had[0].contains(RESTIC_PASSWORD) && had[1] == "5000|12502500\n", "{had:?}");
    home.sh(&format!("kubectl create secret generic token --from-literal=T=1; {}", cronjob_with_token()));
    home.run(&["ready", "dr.toml"]).ok().stdout_has("PVC homeslice/data-db-0").stdout_has("? Secret default/token");
    home.lose_everything();
    // A backup that the node can't open doesn't count, although the recovery would let it in.
    home.run(&["ready", "dr.toml"]).code(10).stdout_has("x backup on node1");
    (home, had)
}

fn objects(home: &Home) -> String {
    let columns = "custom-columns=A:.metadata.name,B:.metadata.uid,C:.metadata.generation,D:.metadata.annotations";
    home.sh(&format!("kubectl get namespace,pvc,secret,deployment,statefulset,pod,storageclass -A -o {columns}"))
}

fn assert_is_back(home: &Home, had: &[String; 4]) {
    assert_eq!(&contents(home), had);
    home.sh("kubectl -n homeslice exec deploy/chime -- cat /data/chime.mp3 | cmp - chime.mp3");
    let classes = home.sh("kubectl -n homeslice get pvc -o jsonpath={..storageClassName}");
    assert_eq!(classes, ["openebs-hostpath"; 4].join(" "));
    let keys = on(home.nas.host("h1"), &format!("cut -d ' ' -f 1,2 ~{LOGIN_PLAIN}/.ssh/authorized_keys"));
    assert_eq!(keys, "# mine\nrestrict,command=\"internal-sftp\" ssh-ed25519\n");

    let secrets = format!("-e hush-by -e aHVzaC1ieS1o -e {0} -e $(echo {0} | base64 -d)", had[3]);
    assert_eq!(home.sh(&format!("grep -rl {secrets} $XDG_STATE_HOME || [ $? = 1 ]")), "");
    let before = objects(home);
    home.run(&EXEC).ok().stdout_has(" 0 changed,");
    assert_eq!(objects(home), before);
}

#[test]
fn the_house_comes_back() {
    let (home, had) = lost_home();
    let exec = |more: &[&str]| home.run(&[&EXEC, more].concat());
    let empty = objects(&home);
    home.run(&["plan", "dr.toml"]).ok();
    home.run(&["exec", "dr.toml"]).code(2).stderr_has("volumes/agreed");
    exec(&["--var", "chime=typo.mp3"]).code(1).stderr_has("there is nothing at").stdout_has(" 0 changed,");
    exec(&["--var", "repository=/srv/typo"]).code(1).stderr_has("there is no repository");
    assert_eq!(objects(&home), empty);

    let killed = exec(&["--drill-kill", "volumes/fill/create"]);
    assert_eq!(killed.signal, Some(9), "{killed}");
    for step in ["volumes/fill/data", "volumes/fill/secrets", "applications/pulumi"] {
        let killed = home.run(&["resume", "--yes", "--drill-kill", step]).nowhere("aHVzaC1ieS1o");
        assert_eq!(killed.signal, Some(9), "{killed}");
    }
    home.run(&["resume", "--yes"]).ok();
    assert_is_back(&home, &had);
    // The first night of the new node continues the backup.
    home.run(&["exec", "claims-save.toml"]).ok().nowhere("accept=");
    for verb in ["plan", "ready"] {
        home.run(&[verb, "dr.toml", "--var", "repository="]).ok().stdout_has("will be empty");
    }

    // A PVC on hostpath storage is still moved, and the proof fails for a StatefulSet that can't start.
    let claim =
        "{storageClassName: microk8s-hostpath, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";
    let app = format!(
        "{{name: a, image: '{BUSYBOX}', command: [sleep, '9999'], volumeMounts: [{{name: d, mountPath: /d}}]}}"
    );
    let pod =
        format!("{{metadata: {{labels: {{a: b}}}}, spec: {{terminationGracePeriodSeconds: 0, containers: [{app}]}}}}");
    let spec = format!(
        "{{selector: {{matchLabels: {{a: b}}}}, template: {pod}, volumeClaimTemplates: [{{metadata: {{name: d}}, spec: {claim}}}]}}"
    );
    home.env
        .write("old.yaml", format!("apiVersion: apps/v1\nkind: StatefulSet\nmetadata: {{name: old}}\nspec: {spec}"));
    home.sh(
        "k='kubectl -n homeslice'; $k apply -f old.yaml; $k rollout status sts/old; $k exec old-0 -- touch /d/mine",
    );
    exec(&["--only", "storage", "--var", "claims=[\"d-odl-0\"]"]).code(1).stderr_has("there is no PVC");
    home.sh("kubectl -n dns set image sts/dns dns=127.0.0.1:32000/lost:1; sed -i 's/\"3m\"/\"5s\"/' dr.toml");
    home.sh(&cronjob_with_token());
    let proof = exec(&["--var", "claims=[\"d-old-0\"]"]).code(1).stderr_has("StatefulSet dns/dns has 0 of 1");
    proof.stderr_has("CronJob default/sync lacks the Secret token");
    home.sh("kubectl -n homeslice exec old-0 -- ls /d/mine; kubectl -n homeslice get pvc d-old-0 | grep openebs");

    // The empty file of a failed export doesn't count as the kubeconfig.
    on(home.host(), ": > /root/microk8s.kubeconfig; /snap/bin/microk8s stop");
    exec(&["--only", "applications"]).stderr_has("try microk8s start").stdout_has("failed: ");
}

#[test]
fn it_comes_back_although_the_laptop_dies_on_the_way() {
    let (mut home, had) = lost_home();
    home.run(&EXEC).ok();
    let all = cuts(&home.env.journal());
    // The next nights continue the backup, and are good for the next disaster. Each state keeps up to two copies.
    home.sh("echo >> ~/.pulumi/stacks/homeslice/prod.json");
    for _ in 0..2 {
        home.run(&["exec", "claims-save.toml", "--var", "keep=1 last", "--yes"]).ok();
    }
    home.sh("truncate -s 330 ~/.pulumi/stacks/homeslice/prod.json");
    home.run(&["exec", "claims-save.toml", "--only", "locate", "--only", "pulumi"]).code(1).stderr_has("is damaged");
    let states =
        format!("RESTIC_PASSWORD={RESTIC_PASSWORD} restic -r {} snapshots --json --tag runbook", home.repository());
    assert_eq!(on(home.host(), &states).matches(r#""hostname":"pulumi_"#).count(), 3);
    let chosen = if every_cut() { &all[..] } else { std::slice::from_ref(&all[runbook_tests::seed() % all.len()]) };
    for cut in chosen {
        on(home.nas.host("h1"), &format!("sed -i 2d ~{LOGIN_PLAIN}/.ssh/authorized_keys"));
        home.lose_everything();
        // Fewer records may be written this time, so that the run ends before the cut.
        let first = home.run(&[&EXEC[..], &["--drill-kill", cut]].concat());
        let last = if first.signal == Some(9) { home.run(&["resume", "--yes"]) } else { first };
        assert!(last.code == Some(0) || last.stderr.contains("is finished"), "{cut}: {last}");
        assert_is_back(&home, &had);
    }

    // To replace what an app has written after a loss takes a typed word.
    home.sh("kubectl -n homeslice exec deploy/chime -- sh -c 'cd /data; rm -r * .runbook*; touch factory'");
    let replace = ["exec", "dr.toml", "--approve", "volumes/agreed", "--var", r#"replace=["homeslice/chime"]"#];
    home.run(&replace).code(2).stderr_has("volumes/restored");
    home.run(&[&replace[..], &["--approve", "volumes/restored=replace", "--approve", "storage"]].concat()).ok();
    assert_eq!(contents(&home), had);
}
