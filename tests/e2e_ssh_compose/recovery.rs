//! `runbooks/compose-save.toml` and `runbooks/compose-host.toml`, from the disaster to the proof.

use runbook_tests::{DockerHost, Outcome, cheapen_restic_key, every_cut};

use crate::house::{House, PASSWORD, RECOVER, SAVE};
use crate::stacks::{CURRENT, DB_PASSWORD, DEBIANS};

/// Removes all that the machine has from being a Docker host, except for its images.
fn wipe(docker: &DockerHost<'_>) {
    docker.sudo(
        "docker ps -aq | xargs -r docker rm -fv; docker volume ls -q | xargs -r docker volume rm; docker network prune -f\n\
         rm -rf /srv/* /var/lib/runbook-backup /var/lib/runbook-compose",
    );
}

#[test]
fn stacks_come_back_on_another_machine() {
    let house = House::new();
    let old = house.start_docker("h1");
    CURRENT.start_and_save(&house, &old);
    let image = old.sh("docker inspect -f '{{.Image}}' web-web-1");
    // The tag means something else by now.
    house.lab.publish("postgres", "busy:1");
    drop(old);

    house.nas_is("h2");
    let new = house.start_docker("h2");
    // The nightly backup comes first, with a wrong password at that. It finds no stack here, and forgets none.
    let mut wrong = house.env.command(&SAVE);
    drop(Outcome::of(wrong.env("RESTIC_PASSWORD", "wrong-password")).code(1));
    let save = [&SAVE[..], &["--abandon"]].concat();
    // A host that is off keeps nobody from saving the others.
    house.another_is_off();
    let snapshots = || new.sudo("ls /mnt/backup/restic/snapshots").lines().count();
    let before = snapshots();
    drop(house.env.run(&save).code(1).stderr_has("is the machine up"));
    assert_eq!(snapshots(), before + 1);
    house.nas_is("h2");
    house.env.run(&save).ok();
    // A wrong password is noticed before anything is done.
    let mut wrong = house.env.command(&RECOVER);
    let wrong = Outcome::of(wrong.env("RESTIC_PASSWORD", "wrong-password")).code(1);
    assert!(wrong.stderr.contains("key on nas"), "{wrong}");
    let plan = house.env.run(&["plan", RECOVER[1], RECOVER[2], RECOVER[3]]).ok();
    let _ = plan.stdout_has("restore /srv/photos from").stdout_has("restore the volume photos_thumbnails from");
    assert_eq!(new.sh("docker ps -aq; docker volume ls -q; ls /srv"), "");

    // Nor does it keep them from coming back.
    house.another_is_off();
    let recover = [&RECOVER[..], &["--abandon"]].concat();
    let out = house.env.run(&recover).code(1).stderr_has("is the machine up");
    let _ = out.nowhere(DB_PASSWORD).nowhere(PASSWORD);
    house.nas_is("h2");
    house.env.run(&recover).ok().stdout_has(" 0 changed,");
    CURRENT.assert_recovered(&house, &new);
    assert_eq!(new.sh("docker inspect -f '{{.Image}}' web-web-1"), image, "the image is the one that ran");
    let journal = std::fs::read_to_string(house.env.last_run().join("journal.jsonl")).unwrap_or_default();
    assert!(!journal.contains(DB_PASSWORD), "the journal has no secret of a stack");

    // Life goes on, and nothing of it is replaced by something older.
    new.sh("docker exec photos-db-1 psql -U app -d photos -c \"insert into photos values ('new')\"; echo new > /srv/web/html/new");
    house.env.run(&RECOVER).ok().stdout_has(" 0 changed,");
    assert_eq!(
        new.sh(
            "docker exec photos-db-1 psql -U app -d photos -Atc 'select count(*) from photos'; cat /srv/web/html/new"
        ),
        "1001\nnew"
    );

    // Somebody types one letter too many.
    new.sh("cd /srv/photos; docker compose down -v");
    house.env.run(&RECOVER).ok();
    CURRENT.assert_recovered(&house, &new);
}

#[test]
fn they_come_back_although_the_laptop_dies_on_the_way() {
    let house = House::new();
    let old = house.start_docker("h1");
    CURRENT.start_and_save(&house, &old);
    drop(old);
    house.nas_is("h2");
    let new = house.start_docker("h2");
    let all = ["files", "files:after", "databases/servers", "databases/loaded", "databases/loaded:after", "up"];
    let some = if every_cut() { all.len() } else { 2 };
    for step in all.iter().cycle().skip(std::process::id() as usize % all.len()).step_by(3).take(some) {
        let step = format!("stack[nas.photos]/{step}");
        house.env.cut_and_resume(&RECOVER, &step);
        CURRENT.assert_recovered(&house, &new);
        wipe(&new);
    }
}

/// This is the one test with Debian's Compose 1.29 and restic 0.14.
#[test]
fn stacks_saved_with_debians_programs_come_back_with_them_and_with_current_ones() {
    let house = House::without_repository();
    let old = house.lab.start_docker_with_old_compose("h1");
    let versions =
        old.sh("! docker compose version > /dev/null 2>&1 && docker-compose version --short && restic version");
    assert!(versions.starts_with("1.29.") && versions.contains("restic 0.14."), "{versions}");
    DEBIANS.start_and_save(&house, &old);
    cheapen_restic_key(&house.repository(), PASSWORD);
    wipe(&old);
    house.env.run(&RECOVER).ok().nowhere(DB_PASSWORD).nowhere(PASSWORD);
    DEBIANS.assert_recovered(&house, &old);
    drop(old);

    // Containers have other names here than in the backup.
    house.nas_is("h2");
    let new = house.start_docker("h2");
    house.env.run(&RECOVER).ok();
    CURRENT.assert_recovered(&house, &new);
}
