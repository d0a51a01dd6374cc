//! `database`: a database of PostgreSQL or MariaDB, and the user that it belongs to.

use runbook_sdk::Cmd;
use runbook_sdk::prelude::*;

/// What keeps the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
enum Engine {
    /// PostgreSQL.
    Postgresql,
    /// MariaDB or MySQL.
    Mariadb,
}

/// What stands under `with`.
#[derive(Input)]
#[input(any_of("name", "user"))]
pub(crate) struct Wanted {
    /// Name of the database.
    #[input(pattern = "^[A-Za-z0-9_][A-Za-z0-9_-]*$")]
    name: Option<String>,
    /// Name of the user that owns the database, and logs in with `password`.
    #[input(pattern = "^[A-Za-z0-9_][A-Za-z0-9_-]*$")]
    user: Option<String>,
    /// The user's password.
    password: Option<Text>,
    /// MariaDB: the address from which the user may connect. "%" is any.
    #[input(default = "localhost", pattern = "^[A-Za-z0-9.:%_/-]+$")]
    from: String,
    /// The database server. By default, PostgreSQL if it's installed, or else MariaDB.
    engine: Option<Engine>,
}

/// Called as what it looks for or does.
pub(crate) const DATABASE: &str = include_str!("../scripts/database.sh");

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let engine = match wanted.engine {
        Some(engine) => engine,
        None => match machine.files().exists("/usr/bin/psql").if_known()? {
            Some(false) => Engine::Mariadb,
            _ => Engine::Postgresql,
        },
    };
    let program = if engine == Engine::Mariadb { "mariadb" } else { "postgresql" };
    let (name, user) = (wanted.name.as_deref().unwrap_or_default(), wanted.user.as_deref().unwrap_or_default());
    let facet = [format!("database:{program}")];
    let run = |what: &str| -> Cmd<'_> {
        let cmd = machine.cmd(["sh", "-c", DATABASE, what, program, name, user, &wanted.from]);
        cmd.privileged().reads(facet.iter().cloned().chain(["package".to_owned(), format!("service:{program}")]))
    };
    let host = machine.name();
    if let Some(output) = run("answers").observe().if_known()?.filter(|output| !output.success()) {
        fail!("{program} on {host} doesn't answer: {}", output.stderr_text());
    }
    if !user.is_empty() {
        let Some(password) = &wanted.password else { invalid!("give the `password` of {user}") };
        let with = |what: &str| run(what).env("RUNBOOK_PASSWORD", password);
        let add = with("add-user").change(format!("add the user {user} to {program}")).done_when(run("user"));
        add.undo_by_hand(format!("`DROP USER` {user} in {program} on {host}")).alters(&facet).run()?;
        let set = with("password").change(format!("set the password of {user} in {program}")).done_when(with("opens"));
        set.undo_by_hand(format!("set the earlier password of {user} in {program} on {host}")).alters(&facet).run()?;
    }
    if !name.is_empty() {
        let add = run("add-database").change(format!("make the database {name}")).done_when(run("database"));
        let by_hand = format!("`DROP DATABASE` {name} in {program} on {host}, if nothing in it is needed");
        add.undo_by_hand(by_hand).alters(&facet).run()?;
    }
    if !name.is_empty() && !user.is_empty() {
        let give = run("give").change(format!("give {name} to {user}")).done_when(run("owns"));
        give.undo_by_hand(format!("give the database {name} back on {host}")).alters(&facet).run()?;
    }
    Ok(())
}
