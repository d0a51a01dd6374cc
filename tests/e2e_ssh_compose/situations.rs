//! One table of things that happen to data, against each kind of backup. Each row has a folder of its own.

use runbook_tests::{DockerHost, LAB_REGISTRY, Outcome};

use crate::house::{House, PASSWORD};

const PHOTOS: &str = "for n in $(seq 10 60); do { printf '\\377\\330'; seq $n; } > $n.jpg; done";
const NOTES: &str = "sqlite3 app.db 'create table notes as select value from generate_series(1, 500)'";
const SCRAMBLE: &str = "tr '\\0-\\377' '\\200-\\377\\0-\\177' < $f";

/// The things by which a loss can be noticed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Sign {
    /// The names and sizes of files, which is all that another tool's backup tells.
    Listing,
    /// The first bytes of files, the rows of databases, or the disk.
    Measure,
    /// There is no loss.
    None,
}

/// The name of the folder, what it has at first, what happens then, and how that shows.
const SITUATIONS: [(&str, &str, &str, Sign); 11] = [
    ("wiped", PHOTOS, "rm *; echo factory > settings", Sign::Listing),
    ("locked", PHOTOS, "for f in *; do @ > $f.locked; rm $f; done", Sign::Listing),
    ("overwritten", PHOTOS, "for f in *; do @ > .new; cat .new > $f; done; rm .new", Sign::Measure),
    ("unmounted", "echo a > a; mount -t tmpfs disk .; cd \"$PWD\"; echo real > a", "umount -l \"$PWD\"", Sign::Measure),
    ("truncated", NOTES, "sqlite3 app.db 'delete from notes'", Sign::Measure),
    ("migrated", NOTES, "sqlite3 app.db 'create table pages as select * from notes; drop table notes'", Sign::None),
    ("tidied", PHOTOS, "rm 1*; mkdir 2026; mv *.jpg 2026", Sign::None),
    ("rotated", "echo a > settings; seq 99999 > app.log", "gzip app.log; : > app.log", Sign::None),
    ("flushed", "echo a > settings; mkdir cache; seq 9999 | split -l 99 - cache/", "rm -r cache", Sign::None),
    ("downloads", PHOTOS, "rm *", Sign::None),
    ("mail-queue", PHOTOS, "rm *; echo a > next", Sign::None),
];

fn prepare(docker: &DockerHost<'_>) {
    for (name, given, ..) in SITUATIONS {
        docker.sudo(&format!("mkdir /srv/{name}; cd /srv/{name}; {given}; find . -exec touch -d 2020-01-01 {{}} +"));
    }
}

/// Returns the files and the rows of each folder.
fn contents(docker: &DockerHost<'_>) -> Vec<String> {
    let list = "find . -name '*.db' -exec sqlite3 {} .dump ';' -o -type f -exec cksum {} + | sort | cksum";
    SITUATIONS.iter().map(|(name, ..)| format!("{name} {}", docker.sudo(&format!("cd /srv/{name}; {list}")))).collect()
}

/// Lets everything happen, and returns what each folder must have after a restore.
fn happen(docker: &DockerHost<'_>) -> Vec<String> {
    let before = contents(docker);
    for (name, _, change, _) in SITUATIONS {
        docker.sudo(&format!("cd /srv/{name}; {}", change.replace('@', SCRAMBLE)));
    }
    let both = before.into_iter().zip(contents(docker)).zip(SITUATIONS);
    both.map(|((before, after), (.., sign))| if sign == Sign::None { after } else { before }).collect()
}

fn assert_alarms(out: Outcome, sees: Sign) {
    let out = out.code(1);
    let (_, alarms) = out.stderr.split_once("data may have been lost").unwrap_or_else(|| panic!("{out}"));
    for (name, .., sign) in SITUATIONS {
        assert_eq!(alarms.contains(&format!("/srv/{name}")), sign <= sees, "{name}: {out}");
    }
}

/// Runs a runbook with one step.
fn step(house: &House, action: &str, with: &str) -> Outcome {
    let file = action.replace('/', "-") + ".toml";
    let text = format!(
        "schema = 1\nname = \"x\"\ninventory = \"hosts.toml\"\ninputs.key = {{ type = \"secret\", from.env = \"RESTIC_PASSWORD\" }}\n\
         [[step]]\nid = \"it\"\nuses = \"{action}\"\non = \"nas\"\n[step.with]\nrepository = \"{}\"\n\
         password = \"{{{{ inputs.key }}}}\"\nname = \"nas\"\n{with}\n",
        house.repository
    );
    house.env.write(&file, text);
    house.env.run(&["exec", "--abandon", "--yes", &file])
}

/// Plays the table with a plugin that has `save`, `prune` and `restore`. The restore reads a copy of the repository.
fn play(house: &House, docker: &DockerHost<'_>, plugin: &str, save: &str, restore: &str) {
    let run = |action: &str, with: &str| step(house, &format!("{plugin}/{action}"), with);
    run("save", save).ok();
    let wanted = happen(docker);
    for _ in 0..2 {
        assert_alarms(run("save", save), Sign::Measure);
    }
    house.env.run(&["status"]).code(10).stdout_has("The backup of nas was suspect");

    runbook_tests::create_restic_repository(&house.env.dir().join("disk/copy"), PASSWORD);
    let ids = house.snapshots(docker);
    docker.sudo(&format!(
        "cd /mnt/backup; export RESTIC_PASSWORD={PASSWORD} RESTIC_FROM_PASSWORD={PASSWORD}\n\
         restic --no-cache -r copy copy --from-repo restic; rm -r restic /var/cache/restic; mv copy restic"
    ));
    run("prune", "keep = \"1 last\"").ok();
    let left = house.snapshots(docker);
    assert!(left.len() == 2 && !ids.contains(&left[0]), "{left:?}");

    crate::house::wipe(docker);
    run("restore", restore).ok().stderr_has("/srv/wiped");
    assert_eq!(contents(docker), wanted);
    run("save", save).ok();

    docker.sudo("rm /srv/wiped/* /srv/locked/*");
    run("save", &format!("{save}\naccept = [\"/srv/wiped\"]\nvolatile = [\"/srv/locked/\"]")).ok();
    docker.sudo(&format!("cd /srv/locked; {PHOTOS}"));
    run("save", save).ok();
    docker.sudo("rm /srv/locked/*");
    run("save", save).ok();
    house.env.run(&["status"]).nowhere("suspect");
}

fn folders() -> [String; SITUATIONS.len()] {
    SITUATIONS.map(|(name, ..)| format!("/srv/{name}"))
}

#[test]
fn with_folders() {
    let house = House::new();
    let docker = house.start_nas("h1");
    prepare(&docker);
    let databases = SITUATIONS.iter().filter(|it| it.1 == NOTES).map(|it| format!("sqlite:///srv/{}/app.db", it.0));
    let save = format!("paths = {:?}\ndatabases = {:?}", folders(), Vec::from_iter(databases));
    play(&house, &docker, "backup", &save, "existing = \"keep\"");
}

#[test]
fn with_a_docker_host() {
    let house = House::new();
    let docker = house.start_nas("h1");
    prepare(&docker);
    for (name, ..) in SITUATIONS {
        docker.sudo(&format!("docker run -d --network none --name {name} -v /srv/{name}:/data {LAB_REGISTRY}/busy:1"));
    }
    play(&house, &docker, "compose", "", "steady = \"0s\"");
}

#[test]
fn with_the_backups_of_another_tool() {
    let house = House::new();
    let docker = house.start_nas("h1");
    prepare(&docker);
    let night =
        || docker.sudo(&format!("RESTIC_PASSWORD={PASSWORD} restic -r {} backup --host nas /srv", house.repository));
    night();
    let before = contents(&docker);
    happen(&docker);
    for _ in 0..2 {
        night();
        assert_alarms(step(&house, "foreign/prove", ""), Sign::Listing);
    }
    step(&house, "foreign/prove", "paths = [\"/srv/tidied\"]").ok().stderr_has("no receipt");
    house.env.run(&["status"]).code(10).stdout_has("The test restore of nas didn't pass");
    let ids = house.snapshots(&docker);
    step(&house, "foreign/prove", &format!("accept = \"{}\"", ids[1])).ok();

    crate::house::wipe(&docker);
    step(&house, "foreign/restore", "existing = \"keep\"").code(1).stderr_has(&ids[0][..8]);
    step(&house, "foreign/restore", &format!("existing = \"keep\"\nsnapshot = \"{}\"", ids[0])).ok();
    assert_eq!(contents(&docker), before);
}
