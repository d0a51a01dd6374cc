//! `load`: loads restored dumps into a server that has started empty.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::paths::said;
use crate::selection::check_place;
use crate::shell::{Job, Shell, check_word};
use crate::words::list;

/// The inputs of `load`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The Compose project.
    #[input(pattern = "^[a-z0-9][a-z0-9_-]*$")]
    project: String,
    /// Its service with PostgreSQL, MariaDB or MySQL, which has to run.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    service: String,
    /// The volume or folder with the server's data. Nothing is loaded unless `foreign/restore` has made it `empty`.
    data: String,
    /// The dump of each database, as a path or as VOLUME/PATH. With `*` in it, the newest file counts. A dump of a whole server names its
    /// databases itself.
    dumps: BTreeMap<String, String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let Wanted { project, service, data, dumps } = &wanted;
    let machine = Machine::target("host")?;
    let data = check_place("data", data)?;
    if dumps.is_empty() {
        invalid!("dumps: name at least one");
    }
    for (name, dump) in dumps {
        [name, dump].into_iter().try_for_each(|word| check_word("dumps", word))?;
        if name.contains('`') || !dump.contains('/') {
            invalid!("dumps: {name:?} = {dump:?} isn't a database with its file");
        }
    }
    let shell = Shell::new(&machine, BTreeMap::new())?;
    if shell.is_outdated {
        return Err(Error::unknown(format!(
            "it loads {}, if earlier steps leave the server empty",
            list(dumps.keys())
        )));
    }
    match shell.look(Job::of("look_load_state", [&data]))?.trim() {
        "loaded" => return Ok(()),
        "awaited" => {}
        "other" => {
            warn!("{} had data already, so the dumps weren't loaded into {service}", said(&data));
            return Ok(());
        }
        _ => fail!("the host doesn't say whether {} is new", said(&data)),
    }
    let mut calls = Job::default();
    dumps.values().for_each(|dump| calls.add("find_restored_dump", [dump]));
    calls.add("use_service", [project, service]);
    calls.add("keep_server", [format!("{project}-{service}")]);
    for (name, dump) in dumps {
        calls.add("find_restored_dump", [dump]);
        calls.add("load_dump", [name]);
    }
    calls = calls.and(Job::new("count_tables"));
    calls.add("note_loaded", [&data]);
    let summary = format!("load {} into {service} of {project}", list(dumps.keys()));
    let is_loaded = shell.look_command(Job::of("look_is_loaded", [&data]))?;
    // The undo of the restore moves the server's data aside.
    shell.change(&summary, calls, |change| change.done_when(is_loaded))?.unwrap_or_default().ok().map(drop)
}
