//! `container/helm` with the real Helm: a chart is installed, upgraded, taken back, and removed.

use std::path::Path;

use runbook_tests::{Cluster, LOGIN_FREE, SshLab, TestEnv, programs};

const CHART: &str = r#"mkdir -p /srv/chart/templates
printf 'apiVersion: v2\nname: notes\nversion: 1.0.0\n' > /srv/chart/Chart.yaml
printf 'apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: notes\ndata:\n  text: {{ .Values.text | quote }}\n' > /srv/chart/templates/notes.yaml
sed 's/name: notes/name: seal/' /srv/chart/templates/notes.yaml > /srv/chart/templates/seal.yaml
"#;

#[test]
fn a_release_comes_and_goes() {
    let (lab, env, cluster) = (SshLab::start(1), TestEnv::new().with_sops(), Cluster::join());
    let host = lab.host("h1");
    let helm = programs("kubectl").join("bin/helm").display().to_string();
    assert!(host.run(&["ln", "-s", &helm, "/usr/local/bin/helm"]).status.success());
    let kubeconfig = std::fs::read(cluster.kubeconfig()).expect("the cluster is up");
    host.machine().put(Path::new("/root/.kube/config"), kubeconfig, 0o600);
    assert!(host.run(&["sh", "-ec", CHART]).status.success());

    let inventory = lab.inventory(LOGIN_FREE, "become = { method = \"sudo\" }");
    let namespace = cluster.namespace();
    let write = |name: &str, with: &str| {
        let inputs = "[inputs.text]\ntype = \"secret\"\nfrom = { sops = \"values.yaml\" }\n";
        let step = format!("[[step]]\nid = \"notes\"\nuses = \"container/helm\"\non = \"h1\"\n[step.with]\n{with}\n");
        let step = format!("{step}name = \"notes\"\nnamespace = \"{namespace}\"\n");
        env.write(name, format!("schema = 1\nname = \"x\"\n{inputs}{inventory}\n{step}"));
    };
    let text = || cluster.get("configmap/notes").map(|notes| notes["data"]["text"].as_str().unwrap_or("?").to_owned());
    write("one.toml", "chart = \"/srv/chart\"\nvalues = \"text: one\"");
    write("two.toml", "chart = \"/srv/chart\"\nvalues = \"{{ inputs.text }}\"");
    write("none.toml", "state = \"absent\"");

    let encrypted = env.encrypt("values.yaml", "yaml", &[], "text: hunter2\n");
    host.machine().put("/srv/values.yaml", &encrypted, 0o644);
    for with in [format!("values = '''\n{encrypted}'''"), "options = [\"-f\", \"/srv/values.yaml\"]".to_owned()] {
        write("sops.toml", &format!("chart = \"/srv/chart\"\n{with}"));
        env.run(&["plan", "sops.toml"]).code(1).stdout_has("is encrypted with sops");
    }

    env.run(&["plan", "one.toml"]).ok().stdout_has("install /srv/chart as notes");
    assert_eq!(text(), None);
    env.run(&["exec", "one.toml"]).ok();
    assert_eq!(text().as_deref(), Some("one"));
    env.run(&["exec", "one.toml"]).ok().stdout_has(" 0 changed,");
    let upgraded = env.run(&["exec", "two.toml"]).ok();
    assert_eq!(text().as_deref(), Some("hunter2"));
    let _ = upgraded.nowhere("hunter2");
    env.run(&["undo"]).ok();
    assert_eq!(text().as_deref(), Some("one"));

    // An upgrade changes one object, and is refused at the other.
    cluster.kubectl(&["patch", "configmap/seal", "-p", r#"{"immutable": true}"#]);
    let status = || cluster.helm(&["list", "-o", "json"]);
    env.run(&["exec", "two.toml"]).code(1);
    assert_eq!(text().as_deref(), Some("hunter2"));
    env.run(&["undo"]).ok();
    assert_eq!(text().as_deref(), Some("one"));
    assert!(status().contains(r#""status":"deployed""#), "{}", status());
    // What comes back after a removal is the revision that worked, not the newer one that failed.
    env.run(&["exec", "two.toml"]).code(1);
    env.run(&["exec", "none.toml"]).ok();
    env.run(&["undo"]).ok();
    assert_eq!(text().as_deref(), Some("one"));

    env.run(&["exec", "none.toml"]).ok();
    assert_eq!(text(), None);
    env.run(&["exec", "none.toml"]).ok().stdout_has(" 0 changed,");
    // One that was removed leaves its history behind.
    env.run(&["exec", "two.toml"]).ok();
    assert_eq!(text().as_deref(), Some("hunter2"));
    env.run(&["undo"]).ok();
    assert_eq!(text(), None);

    // Somebody's helm was killed while it waited for a pod that never comes.
    let cut = format!(
        "cp -r /srv/chart /srv/slow; rm /srv/slow/templates/seal.yaml; printf 'apiVersion: v1\\nkind: Pod\\nmetadata:\\n  name: slow\\nspec:\\n  nodeName: none\\n  containers:\\n  \
         - name: slow\\n    image: none\\n' > /srv/slow/templates/notes.yaml\n\
         helm install slow /srv/slow -n {namespace} --wait & until helm status slow -n {namespace} | grep -q pending; do sleep 0.2; done; kill -9 $!"
    );
    assert!(host.run(&["sh", "-ec", &cut]).status.success());
    write("slow.toml", "chart = \"/srv/slow\"");
    let slow = std::fs::read_to_string(env.work().join("slow.toml"))
        .expect("it was written")
        .replace("\"notes\"\nnamespace", "\"slow\"\nnamespace");
    env.write("slow.toml", slow);
    env.run(&["exec", "slow.toml"])
        .code(1)
        .stderr_has(&format!("`helm uninstall slow -n {namespace}` makes it ready again"));
}
