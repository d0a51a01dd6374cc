//! Stacks whose variables are encrypted with sops.

use runbook_tests::{DockerLab, LAB_REGISTRY, System, TestEnv};

const UP: &str =
    "[[step]]\nid = \"up\"\nuses = \"compose/up\"\non = \"h1\"\nwith.path = \"/srv/app\"\nwith.steady = \"0s\"\n";

const DECRYPT: &str = r#"
[inputs.variables]
type = "secret"
from = { sops = "app.env" }

[[step]]
id = "variables"
uses = "core/file"
on = "h1"
with = { path = "/srv/app/.env", content = "{{ inputs.variables }}\n", mode = "0600" }
"#;

#[test]
fn a_stack_only_starts_once_its_variables_are_decrypted() {
    let (lab, env) = (DockerLab::start(1, &System::DOCKER.into()), TestEnv::new().with_sops());
    lab.publish("busybox", "busy:1");
    let docker = lab.start_docker("h1");
    let put = |name: &str, text: &str| lab.host("h1").machine().put(format!("/srv/app/{name}"), text, 0o644);
    let stack =
        |more: &str| put("compose.yaml", &format!("services:\n  app:\n    image: {LAB_REGISTRY}/busy:1\n    {more}\n"));
    let run = |command: &str, steps: &str| {
        env.write("x.toml", format!("schema = 1\nname = \"x\"\n{}\n{steps}", lab.inventory("h1", "h1")));
        env.run(&[command, "x.toml"]).nowhere("hush").nowhere("ENC[")
    };
    let plain = "PASSWORD=hush-horse\nPORT=8080\n";
    let encrypted = env.encrypt("app.env", "dotenv", &[], plain);
    put("app.env", &encrypted);
    put("wrapped", &env.encrypt("wrapped", "binary", &[], plain));

    stack("env_file: app.env");
    run("plan", UP).code(1).stdout_has("`env_file` or `environment` of app on h1 is encrypted with sops");
    stack("env_file: wrapped");
    run("plan", UP).code(1).stdout_has("/srv/app/wrapped is encrypted with sops");
    stack("ports: ['${PORT}:80']");
    run("plan", &format!("{UP}with.env_files = [\"app.env\"]"))
        .code(1)
        .stdout_has("/srv/app/app.env is encrypted with sops");
    stack("environment: { PASSWORD: '${PASSWORD}' }");
    put(".env", &encrypted);
    run("plan", UP).code(1).stdout_has("/srv/app/.env on h1 is encrypted with sops");

    run("exec", &format!("{DECRYPT}{UP}")).ok();
    assert!(docker.sh("docker inspect -f '{{.Config.Env}}' app-app-1").contains("PASSWORD=hush-horse"));
}
