//! Docker volumes, and containers that are stopped while they're copied, with a real Docker.

use runbook_tests::{DockerHost, DockerLab, LAB_REGISTRY, System, TestEnv, create_restic_repository, install_restic};

use crate::lab::{PASSWORD, runbook};

/// A Docker host with the containers of a shop.
struct Shop<'a>(DockerHost<'a>);

impl Shop<'_> {
    fn ok(&self, line: &str) -> String {
        self.0.sh(&format!("docker {line}"))
    }

    fn start_app(&self) {
        self.ok(&format!("run -d --name app -v shop_data:/data {LAB_REGISTRY}/busy:1"));
    }

    fn running(&self) -> Vec<String> {
        self.ok("ps --format {{.Names}} | sort").lines().map(str::to_owned).collect()
    }
}

#[test]
fn volumes_come_back_by_their_names() {
    let (lab, env) = (DockerLab::start(1, &System::DOCKER.into()), TestEnv::new().var("KEY", PASSWORD));
    let host = lab.host("h1");
    install_restic(host);
    create_restic_repository(&host.path("/srv/repo"), PASSWORD);
    lab.publish("busybox", "busy:1");
    lab.publish("redis", "redis:7");
    let docker = Shop(lab.start_docker("h1"));
    let step = |action: &str, more: &str, with: &str| {
        env.write("x.toml", runbook(&lab.inventory("h1", "h1"), action, more, with));
    };
    let exec = |args: &[&str]| env.run(&[&["exec", "--abandon", "x.toml"], args].concat());

    docker.ok("volume create --label com.docker.compose.project=shop --label com.docker.compose.volume=data --label com.docker.compose.config-hash=1 shop_data");
    // A volume with options is an empty folder unless a container uses it.
    host.machine().put("/srv/disk/films/one", "film", 0o644);
    docker.ok("volume create --opt type=none --opt o=bind --opt device=/srv/disk media");
    docker.start_app();
    // Nobody tells the plugin this password: as in most Compose files, it's an argument of the server.
    docker.ok(&format!("run -d --name redis {LAB_REGISTRY}/redis:7 redis-server --requirepass geheim-geheim"));
    let redis = |words: &str| docker.ok(&format!("exec redis redis-cli -a geheim-geheim {words}"));
    docker.ok("exec app cp /etc/group /data/file");
    docker.0.wait_for("docker exec redis redis-cli ping");
    redis("set house home");

    let save = "create = true\nvolumes = [\"shop_data\", \"media\"]\ndatabases = [\"redis://redis\"]\nstop_containers = [\"app\"]";
    step("save", "", &save.replace("\"media\"", "\"mistyped\""));
    exec(&[]).code(1).stderr_has("there is no volume mistyped here");
    step("save", "", save);
    env.run(&["plan", "x.toml"]).ok().stdout_has("app stopped meanwhile");
    exec(&[]).ok().nowhere(PASSWORD);
    assert_eq!(docker.running(), ["app", "redis"], "it runs again, and nothing else");
    env.run(&["show", "--json"]).ok().stdout_has("\"name\":\"media\",\"size\":4,\"files\":1");

    // It dies while the container is stopped: the end of the step starts it again.
    let script =
        "#!/bin/sh\n[ \"$1\" != backup ] || kill -9 $(ps -o ppid= -p $PPID) $PPID\nexec /usr/bin/restic \"$@\"\n";
    host.machine().put("/usr/local/bin/restic", script, 0o755);
    step("save", "", save);
    exec(&[]).code(1);
    docker.0.sudo("rm /usr/local/bin/restic");
    assert_eq!(docker.running(), ["app", "redis"], "it runs again, and nothing else");

    // This computer dies: the host goes on, and starts the container again.
    step("save", "", save);
    let killed = env.run(&["exec", "--abandon", "x.toml", "--drill-kill", "it"]);
    assert_eq!(killed.signal, Some(9), "{killed}");
    env.run(&["resume"]).ok();
    assert_eq!(docker.running(), ["app", "redis"]);

    // All is lost.
    docker.ok("rm -f app");
    docker.ok("volume rm shop_data media");
    host.machine().put("/srv/disk/films/one", "newer", 0o644);
    redis("flushall");
    step("restore", "", "existing = \"keep\"");
    exec(&[]).ok().stderr_has("kept the volume media");
    assert_eq!(
        docker.ok("volume inspect -f {{.Labels}} shop_data"),
        "map[com.docker.compose.project:shop com.docker.compose.volume:data]"
    );
    docker.start_app();
    docker.ok("exec app cmp /data/file /etc/group");
    assert_eq!(redis("get house"), "home");
    let film = std::fs::read_to_string(host.path("/srv/disk/films/one")).expect("it stayed");
    assert_eq!(film, "newer", "what is on another machine was not lost");
    exec(&[]).ok().stdout_has(" 0 changed,");

    // Over a volume in use: only with its container stopped.
    docker.ok("exec app cp /etc/passwd /data/file");
    let replace = "confirm = { text = \"Replace it?\", type = \"replace\" }";
    step("restore", replace, "volumes = [\"shop_data\"]\nagain = \"2\"");
    exec(&["--approve", "it=replace"]).code(1).stderr_has("add it to stop_containers");
    step("restore", replace, "volumes = [\"shop_data\"]\nagain = \"2\"\nstop_containers = [\"app\"]");
    exec(&["--approve", "it=replace"]).ok();
    assert_eq!(docker.running(), ["app", "redis"]);
    docker.ok("exec app cmp /data/file /etc/group");

    // A shell gives this server its password.
    let command = r#"-c 'exec redis-server --repl-diskless-sync-delay 0 --requirepass "$WORD"'"#;
    docker.ok(&format!("run -d --name cache --entrypoint sh -e 'WORD=two $words' {LAB_REGISTRY}/redis:7 {command}"));
    docker.0.wait_for("docker exec cache redis-cli ping");
    step("save", "", "databases = [\"redis://cache\"]");
    exec(&[]).ok().nowhere("two $words");

    // A test restore takes the images of the servers, and doesn't need their containers.
    lab.publish("postgres", "postgres:18");
    docker.ok(&format!(
        "run -d --name db -e POSTGRES_USER=app -e POSTGRES_DB=app -e POSTGRES_PASSWORD=a {LAB_REGISTRY}/postgres:18"
    ));
    docker.0.wait_for("docker exec db pg_isready -h 127.0.0.1");
    docker.ok("exec db psql -U app -c 'create table t as select generate_series(1, 7)'");
    step("save", "", "databases = [\"redis://redis\", \"postgres://db/app\"]");
    exec(&[]).ok();
    docker.ok("rm -f db redis");
    step("prove", "", "");
    exec(&[]).ok();
    env.run(&["show", "--json"]).ok().stdout_has("1 tables with 7 rows, loaded").stdout_has("1 keys read");
    assert_eq!(docker.running(), ["app", "cache"]);
}
