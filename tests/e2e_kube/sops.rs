//! Manifests that the real sops has encrypted.

use crate::bench::Bench;

const SECRET: &str = "apiVersion: v1\nkind: Secret\nmetadata:\n  name: db\nstringData:\n  password: hush-horse\n";
const FIRST: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: first\n";

const APPLY: &str =
    "[[step]]\nid = \"apply\"\nuses = \"core/kube-apply\"\ncluster = \"lab\"\nwith.namespace = \"${NAMESPACE}\"\n";

#[test]
fn ciphertext_is_refused_and_the_way_that_the_message_names_works() {
    let mut bench = Bench::new();
    bench.env = std::mem::take(&mut bench.env).with_sops();
    let only_data = ["--encrypted-regex", "^(data|stringData)$"];
    let encrypted = bench.env.encrypt("db.yaml", "yaml", &only_data, SECRET);
    bench.env.write("bare.yaml", format!("{FIRST}---\n{}", encrypted.split("sops:").next().expect("the object")));
    bench.env.encrypt("two.yaml", "yaml", &only_data, &format!("{FIRST}---\n{SECRET}"));
    bench.env.encrypt("all.yaml", "yaml", &[], SECRET);
    let list = format!("apiVersion: v1\nkind: List\nitems:\n- {}", SECRET.replace('\n', "\n  "));
    bench.env.encrypt("list.yaml", "yaml", &only_data, &list);
    for file in ["bare.yaml", "two.yaml", "all.yaml", "list.yaml", "db.yaml"] {
        bench.runbook(&format!("{APPLY}with.file = \"{file}\""));
        bench.plan().code(1).stdout_has(&format!("{file} is encrypted with sops"));
    }
    bench.exec().code(1).stderr_has("key = \"stringData.password\"");
    assert_eq!(bench.cluster.get("secret/db"), None);

    let input =
        |key: &str| format!("[inputs.value]\ntype = \"secret\"\nfrom = {{ sops = \"two.yaml\"{key} }}\n{APPLY}");
    bench.runbook(&format!("{}with.manifest = \"{{{{ inputs.value }}}}\"", input("")));
    bench.plan().code(1).stdout_has("a whole manifest can't be a secret").nowhere("hush");
    let manifest = SECRET.replace("hush-horse", "\"{{ inputs.value }}\"");
    bench.runbook(&format!("{}with.manifest = '''\n{manifest}'''", input(", key = \"stringData.password\"")));
    bench.env.run(&["exec", "--abandon", "r.toml"]).ok().nowhere("hush");
    assert_eq!(bench.cluster.get("secret/db").expect("it was made")["data"]["password"], "aHVzaC1ob3JzZQ==");
}
