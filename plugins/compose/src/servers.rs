//! `databases`: the database servers of a stack run alone, so that their dumps can be loaded before anybody uses them.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use crate::stack::Stack;
use crate::up::{Options, start};

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Folder of the stack.
    #[input(image = "compose-folder")]
    path: TargetPath,
    /// Name of its project.
    #[input(pattern = "^[a-z0-9][a-z0-9_-]*$")]
    project: String,
    /// Its Compose files. By default, those that Compose finds by itself.
    #[input(default)]
    files: Vec<String>,
    /// Services with databases, and the volume or folder that has their files, as in the output `servers` of `compose/look`: { db = "photos_db"
    /// }.
    servers: BTreeMap<String, String>,
    /// The databases to restore, named as in the output of `compose/look`.
    #[input(default)]
    databases: Vec<String>,
    /// Images to download in exactly this version if they're missing, such as { "postgres:17" = "postgres@sha256:..." }.
    #[input(default, image = "name", image_unless = ["newest_images"])]
    images: BTreeMap<String, String>,
    /// If the registry no longer has a version in `images`, uses whatever its tag stands for today.
    #[input(default = false)]
    newest_images: bool,
    /// Variables that are meant to have no value.
    #[input(default)]
    unset: Vec<String>,
    /// How long to wait until the servers are healthy. For more than 9 minutes, the step needs a `timeout`, too.
    #[input(default = "9m")]
    timeout: Period,
}

pub(crate) const SERVERS: &str = include_str!("../scripts/servers.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let Wanted { path, project, servers, databases, .. } = &wanted;
    let stack = Stack { machine: &machine, path, project, files: &wanted.files };
    let all: Vec<String> = servers.iter().map(|(service, place)| format!("{service}={place}")).collect();
    if let Some(wrong) = all.iter().find(|server| server.starts_with(['-', '='])) {
        invalid!("servers: {wrong:?} has no name");
    }
    let places = || {
        servers
            .values()
            .map(|place| format!("{}:{place}", if place.starts_with('/') { "path" } else { "container:volume" }))
    };
    let facets: Vec<String> = places().chain([stack.facet(), "compose:new".to_owned()]).collect();
    let ask = |what: &str| machine.cmd(["sh", "-c", SERVERS, what, project]).privileged().reads(&facets);
    let new = ask("new").args(&all).observe().if_known()?.map(|output| output.ok()).transpose()?;
    let new = new.map(|output| output.lines()).unwrap_or_default();
    if !new.is_empty() {
        let note = ask("note").args(&all).change(format!("note that {} begins with nothing", new.join(", ")));
        note.done_when(ask("noted").args(&all)).harmless().alters(["compose:new"]).run()?;
    }
    let services: Vec<String> = servers.keys().cloned().collect();
    start(
        &stack,
        &Options {
            services: &services,
            images: &wanted.images,
            newest_images: wanted.newest_images,
            new_volumes: servers.values().cloned().collect(),
            unset: &wanted.unset,
            timeout: wanted.timeout,
            steady: Period::seconds(0),
            // As `backup` calls them.
            alters: databases.iter().map(|url| format!("database:{url}")).collect(),
        },
    )?;
    for service in &new {
        let server = format!("{service}={}", servers.get(service).map(String::as_str).unwrap_or_default());
        // It can be healthy before: what came into its databases later would be taken for data that is to stay.
        let what = format!("the image of {service} to set its databases up");
        wait_until(&what, wanted.timeout, Period::seconds(1), || {
            let output = ask("is-set-up").arg(&server).observe()?;
            if output.success() {
                return Ok(Probe::Ready(()));
            }
            let said = output.stderr_text();
            Ok(Probe::NotYet(if said.is_empty() { "it's still at it".to_owned() } else { said }))
        })
        .if_known()?;
        let clear = ask("clear")
            .arg(&server)
            .args(databases)
            .change(format!("remove what the image of {service} made in its new databases"));
        clear.done_when(ask("cleared").arg(&server)).harmless().alters(["compose:new"]).run()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Which servers of a stack are new: with a volume that Docker tells of like this, and containers of this service.
    fn new(volume: &str, containers: &str, notes: &str) -> String {
        let docker = format!("docker() {{ case $1 in volume) echo '{volume}' ;; ps) echo '{containers}' ;; esac; }}");
        let script = format!("{docker}\n{}", SERVERS.replace("/var/lib/runbook-compose", notes));
        let output = Command::new("sh").args(["-c", &script, "new", "photos", "db=photos_db"]).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn a_database_with_data_is_not_new() {
        let is_new = |volume: &str| new(volume, "", "/none") == "db\n";
        assert!(is_new("local /none") && is_new("rw,bind /none"));
        assert!(!is_new("local /") && !is_new("bind /"));
        // Nobody sees from here what a share has.
        assert!(!is_new("addr=nas :/db") && !is_new("username=ann //nas/db"));
    }

    #[test]
    fn a_server_that_runs_without_files_is_not_new() {
        assert_eq!(new("local /none", "db", "/none"), "");
    }

    #[test]
    fn a_note_is_void_once_somebody_else_has_started_the_stack() {
        let notes = std::env::temp_dir().join(format!("runbook-compose-{}", std::process::id()));
        std::fs::create_dir_all(&notes).unwrap();
        std::fs::write(notes.join("photos.db.new"), "").unwrap();
        let new = |containers: &str| new("local /", containers, notes.to_str().unwrap());
        assert_eq!((new("db").as_str(), new("app").as_str()), ("db\n", ""));
        std::fs::remove_dir_all(&notes).unwrap();
    }
}
