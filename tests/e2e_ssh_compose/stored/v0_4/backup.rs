//! Two backups of a Docker host. During the second, `app` changed its data, and `wiki` had lost its pages.

use runbook_tests::{DockerHost, Fixture, LAB_REGISTRY, programs};

use super::{SERVICE, backup_ids, json, list, make_image, snapshot_ids};
use crate::house::House;
use crate::stored::start_nas;

const BACKUP: Fixture = Fixture("0.4.0/compose-backup");

const SQL: &str = "docker exec app-db-1 psql -U app -qAtc";

/// The work of `app` while restic reads. With more than 50 MB of changes, some are copied before the pause.
const DURING_THE_COPY: &str = "cd /srv/app/data; echo during the copy | tee edited twice ../single; rm deleted
    mv folder moved; rm -r became-link; ln -s moved became-link; chown 33 edited; truncate -s 60M large
    sqlite3 app.db 'insert into notes values (2)'";

/// Its work between that early copy and the pause.
const BEFORE_THE_PAUSE: &str = "cd /srv/app/data; echo before the pause | tee twice added; rm moved/short-lived";

const LOSE_THE_PAGES: &str = "rm /srv/wiki/pages/*; echo factory > /srv/wiki/pages/settings";

fn start_stacks(docker: &DockerHost<'_>) {
    make_image(docker, "own:1", "saved");
    // No later lab has an image with this digest, so the fixture opens in the same way everywhere.
    let postgres = format!("{LAB_REGISTRY}/postgres:18");
    docker.sudo(&format!(
        "docker create --name base {postgres}; docker commit base {postgres}; docker rm -v base; docker push {postgres}"
    ));
    docker.sudo(&format!(
        r#"mkdir -p /srv/app/data/folder /srv/app/data/became-link /srv/wiki/pages; cd /srv/app
        echo old | tee single data/edited data/twice data/deleted data/became-link/inner
        echo old | tee data/folder/inner data/folder/short-lived
        seq 20 | split -l 1 - data/unchanged-
        sqlite3 data/app.db 'create table notes (n); insert into notes values (1)'
        cat > compose.yaml << END
services:
  app: {{ image: 'own:1', {SERVICE}, ./data:/data, ./single:/single, 'uploads:/uploads'] }}
  db: {{ image: '{postgres}', network_mode: none, volumes: ['db:/var/lib/postgresql'],
    environment: [POSTGRES_USER=app, POSTGRES_DB=app, POSTGRES_PASSWORD=hush-db] }}
volumes: {{ db: {{}}, uploads: {{}} }}
END
        docker compose up -d; docker exec app-app-1 sh -c 'echo a cat > /uploads/photo'
        cd /srv/wiki; for page in $(seq 30); do seq $page 300 > pages/$page; done
        echo "services: {{ app: {{ image: 'own:1', {SERVICE}, ./pages:/pages] }} }}" > compose.yaml
        docker compose up -d"#
    ));
    docker.wait_for("docker exec app-db-1 pg_isready -h 127.0.0.1");
    docker.sh(&format!("{SQL} \"create table files as select 'folder' as name\""));
}

/// Lets `app` work at the two moments of each backup at which that makes a layer of changes.
fn work_during_backups(house: &House) {
    let machine = house.lab.host("h1").machine();
    let restic = programs("restic").join("bin/restic");
    let rows = format!("{SQL} \"update files set name = 'moved'\"");
    machine.put(
        "/usr/local/bin/restic",
        format!(
            "#!/bin/sh -e\n{restic:?} \"$@\"\ncase $* in *--tag=compose\\ *) ({DURING_THE_COPY}; {rows}) >&2 ;; esac\n"
        ),
        0o755,
    );
    machine.put(
        "/usr/local/bin/docker",
        format!("#!/bin/sh -e\n[ $1 != pause ] || ({BEFORE_THE_PAUSE}) >&2\nexec /usr/bin/docker \"$@\"\n"),
        0o755,
    );
}

fn state_of_app(docker: &DockerHost<'_>) -> String {
    docker.sudo(&format!(
        "cd /srv/app; export LC_ALL=C; find . -printf '%p %y %U %m %l\\n' | sort
         find . -type f ! -name app.db -exec cksum {{}} + | sort -k 3; sqlite3 data/app.db 'select * from notes'
         docker exec app-app-1 cat /edition /single /uploads/photo; {SQL} 'table files'"
    ))
}

fn state_of_wiki(docker: &DockerHost<'_>) -> String {
    docker.sudo("docker exec wiki-app-1 sh -c 'cksum /pages/*'")
}

/// Returns for each backup whether it's suspect, the oldest first.
fn suspects(house: &House) -> Vec<bool> {
    let listing = json(&house.env.run(&["snapshots", "--json"]).ok());
    assert!(backup_ids(&listing).starts_with(&BACKUP.read("backups.txt")), "{listing}");
    list(&listing["nights"]).iter().map(|night| list(&night["marks"]).contains(&"suspect".into())).collect()
}

#[test]
#[ignore = "it writes the fixture, and needs the released program"]
fn store() {
    let house = House::new();
    let docker = start_nas(&house);
    start_stacks(&docker);
    house.exec("compose-save", &["images=local"]).ok();
    let wiki = state_of_wiki(&docker);

    docker.sudo(LOSE_THE_PAGES);
    work_during_backups(&house);
    house.exec("compose-save", &[]).code(1);
    let changes = house.restic(&docker, "ls latest --host nas._moment");
    for part in ["/early/files.tar", "/paused/files.tar", "/file\n", "/dump\n"] {
        assert!(changes.contains(part), "{part}: {changes}");
    }
    assert_eq!(snapshot_ids(&house.restic(&docker, "snapshots --json --host nas._images")).lines().count(), 1);

    BACKUP.write("app.txt", &state_of_app(&docker));
    BACKUP.write("wiki.txt", &wiki);
    BACKUP.write("backups.txt", &snapshot_ids(&house.restic(&docker, "snapshots --json --host nas")));
    BACKUP.store_host(house.lab.host("h1"), "mnt/backup/restic");
}

#[test]
fn a_backup_with_an_image_late_changes_and_a_suspect_item_is_restored_and_continued() {
    let house = House::without_repository(1);
    let docker = start_nas(&house);
    BACKUP.open_host(house.lab.host("h1"));
    house.exec("compose-host", &["newest_images=true"]).ok();
    assert_eq!(state_of_app(&docker), BACKUP.read("app.txt"));
    assert_eq!(state_of_wiki(&docker), BACKUP.read("wiki.txt"));

    // Only the stored ledger knows that the wiki had more than this.
    docker.sudo(&format!("cp -a /srv/wiki/pages /root; {LOSE_THE_PAGES}"));
    house.exec("compose-save", &[]).code(1);
    docker.sudo("rm /srv/wiki/pages/*; cp -a /root/pages /srv/wiki");
    house.exec("compose-save", &[]).ok();
    assert_eq!(suspects(&house), [false, true, true, false]);
}
