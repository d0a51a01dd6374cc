//! The plugin `container` with a real Docker of the test's own.

use std::path::PathBuf;

use runbook_tests::{Docker, Registry, TestEnv};

/// Gives a Docker one image: busybox.
fn with_busybox(env: &TestEnv, docker: Docker) -> Docker {
    let image = env.dir().join("image");
    let make = "mkdir -p $0/bin && cp /bin/busybox $0/bin/ && ln -sf busybox $0/bin/sleep && tar -C $0 -cf $0.tar .";
    env.other(&["sh", "-e", "-c", make, &image.display().to_string()]).ok();
    docker.import(&image.with_extension("tar"), "busy:1");
    docker
}

fn containers(docker: &Docker) -> Vec<String> {
    let format = "{{.Names}} {{.Command}} {{.State}}";
    let all = docker.run(&["ps", "--all", "--no-trunc", "--format", format]).1;
    let mut all: Vec<String> = all.lines().map(str::to_owned).collect();
    all.sort();
    all
}

fn write(env: &TestEnv, seconds: &str) -> PathBuf {
    let project = env.dir().join("project");
    env.write("x.toml", format!(
        r#"schema = 1
name = "x"
[inputs.password]
type = "secret"
from = {{ env = "PASSWORD" }}
[hosts.here]
transport = "local"
[[step]]
id = "web"
uses = "container/run"
on = "here"
with = {{ name = "web", image = "busy:1", command = ["sleep", "{seconds}"], network = "host", env = {{ PASSWORD = "{{{{ inputs.password }}}}" }}, options = ["--stop-timeout=1"] }}
[[step]]
id = "project"
uses = "container/compose"
on = "here"
with = {{ path = "{}", services = ["db"], wait = "1m" }}
[[step]]
id = "network"
uses = "container/network"
on = "here"
with = {{ name = "lan", options = ["--internal", "--subnet=192.0.2.0/28"] }}
"#, project.display()));
    project
}

#[test]
fn containers_are_run_replaced_and_taken_back() {
    let env = TestEnv::new();
    let docker = with_busybox(&env, Docker::start_with_compose(&env));
    let env = env.var("DOCKER_HOST", &docker.socket).var("PASSWORD", "correct horse battery");
    let project = write(&env, "1000");
    std::fs::create_dir_all(&project).expect("a folder of our own");
    let file = "services:\n  db:\n    image: busy:1\n    command: sleep 3000\n    stop_grace_period: 1s\n    healthcheck: { test: [\"CMD\", \"/bin/busybox\", \"true\"], interval: 3s }\n";
    std::fs::write(project.join("docker-compose.yml"), file).expect("a folder of our own");

    env.run(&["plan", "x.toml"]).ok().stdout_has("run the container web of busy:1");
    assert_eq!(containers(&docker), Vec::<String>::new());
    env.run(&["exec", "x.toml"]).ok().nowhere("correct horse");
    let first = ["project-db-1 \"sleep 3000\" running", "web \"sleep 1000\" running"];
    assert_eq!(containers(&docker), first);
    assert!(
        docker.run(&["inspect", "--format", "{{.Config.Env}}", "web"]).1.contains("PASSWORD=correct horse battery")
    );
    env.run(&["exec", "x.toml"]).ok().stdout_has(" 0 changed,");

    assert!(docker.run(&["network", "inspect", "lan"]).1.contains("192.0.2.0/28"));

    write(&env, "2000");
    env.run(&["exec", "x.toml"]).ok().stdout_has(" 1 changed,");
    assert_eq!(containers(&docker), [first[0], "web \"sleep 2000\" running", "web.before \"sleep 1000\" exited"]);
    env.run(&["undo"]).ok();
    assert_eq!(containers(&docker), first);
}

#[test]
fn images_are_built_pushed_and_fetched() {
    let env = TestEnv::new();
    let docker = with_busybox(&env, Docker::start(&env));
    // The password is `geheim`.
    let registry = Registry::start_with_login("ann:$2b$04$G2MLBz0x7BcqBjpIEuzmI.JtEPPNY737HRC1ZXWoqyIoqJiWpDwX.");
    let env = env.var("DOCKER_HOST", &docker.socket).var("PASSWORD", "geheim");
    let (folder, endpoint) = (env.dir().join("app"), registry.endpoint());
    let write = |page: &str| {
        std::fs::create_dir_all(&folder).expect("a folder of our own");
        std::fs::write(folder.join("Dockerfile"), "FROM busy:1\nCOPY page /page\n").expect("a folder of our own");
        std::fs::write(folder.join("page"), page).expect("a folder of our own");
    };
    write("one");
    let steps = format!(
        r#"schema = 1
name = "x"
[inputs.password]
type = "secret"
from = {{ env = "PASSWORD" }}
[hosts.here]
transport = "local"
[[step]]
id = "login"
uses = "container/login"
on = "here"
with = {{ registry = "{endpoint}", user = "ann", password = "{{{{ inputs.password }}}}" }}
[[step]]
id = "built"
uses = "container/image"
on = "here"
with = {{ name = "{endpoint}/app:1", build = "{}", push = true }}
[[step]]
id = "app"
uses = "container/run"
on = "here"
with = {{ name = "app", image = "busy:1", command = ["sleep", "1000"], network = "host", options = ["--stop-timeout=1"] }}
[[step]]
id = "restarted"
uses = "container/restart"
on = "here"
after_change_of = ["built"]
with = {{ names = ["app"] }}
[[step]]
id = "seen"
uses = "container/look"
on = "here"
with = {{ containers = ["app", "none"], images = ["{endpoint}/app:1", "none:1"] }}
[[step]]
id = "right"
uses = "core/assert"
with = {{ that = "{{{{ steps.seen.outputs.containers.app.running and not steps.seen.outputs.containers.none.exists and steps.seen.outputs.images['{endpoint}/app:1'].exists and not steps.seen.outputs.images['none:1'].exists }}}}", message = "the look is wrong" }}
"#,
        folder.display()
    );
    env.write("x.toml", steps);
    env.run(&["plan", "x.toml"]).ok().stdout_has("build 127.0.0.1");
    env.run(&["exec", "x.toml"]).ok().nowhere("geheim");
    let name = format!("{endpoint}/app:1");
    let made = docker.run(&["image", "inspect", "--format", "{{.Id}}", &name]).1;
    env.run(&["exec", "x.toml"]).ok();
    assert_eq!(docker.run(&["image", "inspect", "--format", "{{.Id}}", &name]).1, made, "nothing has changed");
    write("two");
    env.run(&["exec", "x.toml"]).ok();
    assert_ne!(docker.run(&["image", "inspect", "--format", "{{.Id}}", &name]).1, made);

    // Another machine fetches it, by the same login.
    assert!(docker.run(&["image", "rm", "--force", &name]).0);
    let fetch = format!(
        "schema = 1\nname = \"y\"\n[hosts.here]\ntransport = \"local\"\n[[step]]\nid = \"i\"\nuses = \"container/image\"\non = \"here\"\nwith = {{ name = \"{name}\" }}\n"
    );
    env.write("y.toml", fetch);
    env.run(&["exec", "y.toml"]).ok().stdout_has(" 1 changed,");
    env.run(&["exec", "y.toml"]).ok().stdout_has(" 0 changed,");
    env.run(&["undo"]).ok();
}
