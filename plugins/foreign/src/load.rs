//! `load`: gives a server its restored files or dumps, and tries the logins of its applications.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::paths::said;
use crate::selection::check_place;
use crate::server::{Revival, Sources, find_copies};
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
    /// The volume or folder with the server's data. Nothing is loaded unless `foreign/restore` has it in `empty` or `server_files`.
    data: String,
    /// True if `service` is the name of a container without Compose files.
    #[input(default = false)]
    is_container: bool,
    /// Takes no dump with another date or version in its path.
    #[input(default = false)]
    exact: bool,
    #[input(flatten)]
    sources: Sources,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let Wanted { project, service, data, is_container, exact, mut sources } = wanted;
    let dumps = &sources.dumps.clone();
    let machine = Machine::target("host")?;
    let data = check_place("data", &data)?;
    if dumps.is_empty() && sources.files.is_none() {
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
        let what = list(sources.files.map(|_| "its files").into_iter().chain(dumps.keys().map(String::as_str)));
        return Err(Error::unknown(format!("it gets {what}, if earlier steps restore them")));
    }
    let is_due = match shell.look(Job::of("look_load_state", [&data]))?.trim() {
        "loaded" if sources.engine.is_empty() => return Ok(()),
        "loaded" => false,
        "awaited" => true,
        "other" => {
            warn!("{} had data already, so {service} has got nothing of the backup", said(&data));
            return Ok(());
        }
        _ => fail!("the host doesn't say whether {} is new", said(&data)),
    };
    let names =
        if is_container { service.clone() } else { shell.look(Job::of("look_container", [&project, &service]))? };
    let container =
        names.lines().next().context(format!("the service {service} of {project} isn't running"))?.to_owned();
    let copies: Vec<_> =
        dumps.iter().map(|(name, pattern)| Ok((name, find_copies(&shell, pattern, exact)?))).collect::<Result<_>>()?;
    if sources.engine.is_empty() {
        let kinds =
            shell.look(Job::of("look_dump_kinds", copies.iter().flat_map(|it| it.1.iter().take(3)).map(|it| &it.1)))?;
        let kind =
            kinds.lines().find(|it| *it != "unknown").context(format!("there is no dump {}", list(dumps.values())))?;
        sources.engine = kind.replace("custom", "postgres");
    }
    let server = Revival { shell: &shell, container, data: data.clone(), sources: &sources, copies, is_test: false };
    if is_due {
        server.run()?;
        // The undo of the restore moves the server's data aside.
        let is_loaded = shell.look_command(Job::of("look_is_loaded", [&data]))?;
        let summary = format!("note that {service} of {project} has its data");
        shell
            .change(&summary, Job::of("note_loaded", [&data]), |change| change.done_when(is_loaded))?
            .unwrap_or_default()
            .ok()?;
    }
    server.try_logins()
}
