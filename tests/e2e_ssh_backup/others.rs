//! Snapshots that other programs have made with restic.

use runbook_tests::{DockerLab, Outcome, System, TestEnv, create_restic_repository, install_restic};

use crate::lab::{Home, PASSWORD, runbook};

const OTHERS: &str = "tags = []\nexisting = \"keep\"";

fn backup(words: &str) -> String {
    format!("RESTIC_PASSWORD='{PASSWORD}' restic -q --no-cache -r /srv/repo backup --host house {words}")
}

fn said(outcome: Outcome) -> String {
    outcome.stdout + &outcome.stderr
}

#[test]
fn a_series_that_is_left_out_is_named_and_comes_back_by_its_path() {
    let home = Home::new();
    for plan in ["photos", "documents"] {
        home.put(&format!("/srv/{plan}/one"), plan);
        home.sh(&format!("{}; rm -r /srv/{plan}", backup(&format!("--tag plan:{plan} /srv/{plan}"))));
    }
    for (action, with) in [("look", "tags = []"), ("prove", "tags = []"), ("restore", OTHERS)] {
        home.step(action, "", with);
        let said = said(home.exec(&[]).ok());
        assert!(
            said.contains("left out /srv/photos (plan:photos, ") && said.contains("runbook inspect /srv/repo"),
            "{said}"
        );
    }
    assert_eq!((home.text("/srv/documents/one").as_deref(), home.text("/srv/photos/one")), (Some("documents"), None));

    home.step("restore", "", &format!("{OTHERS}\npaths = [\"/srv/photos\", \"/srv/documents\"]"));
    home.exec(&[]).code(1).stderr_has("Use one step for each");
    home.step("restore", "", &format!("{OTHERS}\npaths = [\"/srv/photos\"]"));
    home.exec(&[]).ok().nowhere("left out");
    assert_eq!(home.text("/srv/photos/one").as_deref(), Some("photos"));
}

#[test]
fn a_snapshot_of_a_relative_path_comes_back() {
    let home = Home::new();
    // The inner folder has the path that the snapshot gives for the outer one.
    home.put("/data/data/inner", "inner");
    home.put("/data/outer", "outer");
    home.sh(&format!("cd /data; {}; cd /; rm -r /data", backup(".")));
    for (action, with) in [("restore", OTHERS), ("prove", "tags = []")] {
        home.step(action, "", with);
        home.exec(&[]).ok();
    }
    assert_eq!(home.sh("cat /data/data/inner /data/outer"), "innerouter");
}

#[test]
fn volumes_in_dockers_own_folder_come_back_as_volumes() {
    let (lab, env) = (DockerLab::start(1, &System::DOCKER.into()), TestEnv::new().var("KEY", PASSWORD));
    install_restic(lab.host("h1"));
    create_restic_repository(&lab.host("h1").path("/srv/repo"), PASSWORD);
    let docker = lab.start_docker("h1");
    let file = |volume: &str| format!("$(docker volume inspect -f '{{{{.Mountpoint}}}}' {volume})/file");
    docker.sudo(&format!(
        "for name in lost live empty; do docker volume create $name; done
         docker volume create --opt type=none --opt o=bind --opt device=/srv share
         echo saved > {lost}; chown 999:998 {lost}; echo saved > {live}
         {}
         docker volume rm lost empty share; echo newer > {live}",
        backup("$(docker info -f '{{.DockerRootDir}}')/volumes"),
        lost = file("lost"),
        live = file("live"),
    ));
    env.write("x.toml", runbook(&lab.inventory("h1", "h1"), "restore", "", OTHERS));
    let said = said(env.run(&["exec", "x.toml"]).ok());
    assert!(said.contains("kept the volume live") && said.contains("left out the volume share"), "{said}");
    let found =
        docker.sudo(&format!("docker volume ls -q; cat {0} {1}; stat -c %u:%g {0}", file("lost"), file("live")));
    assert_eq!(Vec::from_iter(found.lines()), ["empty", "live", "lost", "saved", "newer", "999:998"]);
    env.run(&["exec", "x.toml"]).ok().stdout_has(" 0 changed,");
}
