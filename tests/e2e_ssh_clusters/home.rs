//! A home with a Docker host and a cluster comes back from its second copies, on a computer that knows nothing of it.

use runbook_tests::{
    DockerLab, LAB_REGISTRY, LOGIN_FREE, MachineSpec, System, TestEnv, apiserver_binds, create_restic_repository,
    install_restic, shared_cache,
};

use crate::stories::{ROWS, install_k3s, secrets, sqlite};
use crate::story::{PASSWORD, Story, on};

#[test]
fn a_docker_host_and_a_cluster_come_back_from_the_second_copies() {
    let node = MachineSpec { binds: apiserver_binds(), ..System::Debian12.into() };
    let binds = vec![(shared_cache(), "/var/lib/runbook-jobs/home/.cache".into())];
    let keeper =
        MachineSpec { systemd: true, binds, ..System::Debian13("restic restic-rest-server apache2-utils").into() };
    let lab = DockerLab::start_each(&[
        node.clone(),
        node.clone(),
        node,
        System::DOCKER.into(),
        System::DOCKER.into(),
        keeper,
    ]);
    let [server, new_server, nas, media, new_media, pi] = ["h1", "h2", "h3", "h4", "h5", "h6"].map(|it| lab.host(it));
    let env = Story::laptop().var("CLUSTER_PASSWORD", PASSWORD);
    let story = Story { lab: lab.ssh(), env: &env, nas: "h3" };
    let kubeconfig = story.start_api();
    for (host, role) in [(server, "server"), (new_server, "")] {
        on(host, "hostname h1; echo 127.0.1.1 h1 >> /etc/hosts");
        install_restic(host);
        install_k3s(host, role);
        host.machine().put("/etc/rancher/k3s/k3s.yaml", &kubeconfig, 0o600);
    }
    story.add_volume(server);
    let objects = "('/registry/namespaces/shop', 'v1.31.4+k3s1'), ('/registry/minions/h1', '')";
    sqlite(server, &format!("INSERT INTO kine (name, value) VALUES {objects}; {}", secrets(1, 9)));
    lab.publish("busybox", "busy:1");
    [media, new_media].into_iter().for_each(install_restic);
    let (docker, sums) = (lab.start_docker("h4"), "docker exec films cat /data/list");
    docker.sudo(&format!(
        "docker run -d --name films --network none -v /srv/films:/data {LAB_REGISTRY}/busy:1; date > /srv/films/list"
    ));
    create_restic_repository(&nas.path("/srv/docker"), PASSWORD);
    on(nas, &format!("chown -R {LOGIN_FREE} /srv/docker"));

    // Only this computer's ~/.ssh/config knows their names.
    story.knows(&[("hassio", "h1"), ("pi", "h6")]);
    env.run(&["init", "--yes"]).ok();
    let hosts = std::fs::read_to_string(env.work().join("hosts.toml")).expect("init has written it");
    env.write(
        "hosts.toml",
        format!("{hosts}\n{}\n[answers]\ninstaller = 'file:///srv/k3s-install.sh'\n", lab.inventory("h4", "media")),
    );
    let usual = [("[y/n] ", "y"), ("] ", "")];
    let places = [(":restic] ", "nas:/srv/docker"), (":restic-cluster] ", "nas:/srv/cluster"), ("pi? [none] ", "pi")];
    let out = env.at_a_terminal(&["init", "--backups"], &[&places[..], &usual].concat()).ok();
    let command = out.stdout.lines().rfind(|it| it.contains("recover /srv/runbook-copy/main")).expect("it is printed");
    on(pi, "systemctl start runbook-exec-repository-copy");
    let saved = (sqlite(server, ROWS), Story::photos(server), docker.sudo(sums));

    drop(docker);
    lab.empty_registry();
    on(nas, "cd /srv; rm -r */snapshots/* */index/* */data/*/*");
    // The lab's API server isn't behind the restored datastore, so no kubelet tells it of the new machine.
    on(new_server, &format!("echo {} > /etc/machine-id", on(server, "cat /etc/machine-id; systemctl stop k3s")));
    let (laptop, docker) = (TestEnv::new(), lab.start_docker("h5"));
    laptop.other(&["install", "-Dm600", &lab.identity().to_string_lossy(), "../home/.ssh/id_ed25519"]).ok();
    let moves = [(server, new_server), (media, new_media)]
        .map(|(old, new)| (format!("@{}] ", old.address()), new.address().to_string()));
    let mut answers = Vec::from_iter(moves.iter().map(|(question, answer)| (&**question, &**answer)));
    answers.extend([
        ("password): ", PASSWORD),
        ("or none [] ", "hassio media"),
        ("volumes to continue] ", "volumes"),
        ("restore to continue] ", "restore"),
    ]);
    let words = Vec::from_iter(command.split_whitespace().skip(1));
    laptop.at_a_terminal(&words, &[&answers[..], &usual].concat()).ok().stdout_has("recovered, saved and scheduled");
    assert_eq!((sqlite(new_server, ROWS), Story::photos(new_server), docker.sudo(sums)), saved);
    on(pi, "systemctl start runbook-exec-cluster-save; systemctl start runbook-exec-cluster-repository-copy");
}
