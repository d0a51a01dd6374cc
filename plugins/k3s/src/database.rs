//! Loads a dump into the database of k3s, unless that still has a cluster's data, which are newer.

use runbook_sdk::prelude::*;

const DATABASE: &str = include_str!("../scripts/database.sh");

/// Loads a dump into the database that a file of settings names. Unless `aside` is empty, it replaces the data there.
pub(crate) fn load(machine: &Machine, settings: &str, dump: &str, aside: &str) -> Result<()> {
    let words = [settings, dump, aside];
    let full = machine.cmd(["sh", "-c", DATABASE, "full"]).args(words).privileged().reads(["k3s:database"]);
    let sh = |verb: &str| machine.cmd(["sh", "-e", "-c", DATABASE, verb]).args(words).privileged();
    let load = sh("load").change(format!("load {dump} into the database of k3s")).done_when(full.clone());
    let load = if aside.is_empty() { load.harmless() } else { load.undo(sh("back")).checked_by(full) };
    load.alters(["k3s:database"]).run()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::DATABASE;

    /// Loads a dump into a database whose rows the command `count` counts. Returns true if that has ended well, and the
    /// password with which the dump was loaded.
    fn load(count: &str, dump: &str) -> (bool, Option<String>) {
        let place = std::env::temp_dir().join(format!("runbook-k3s-{}", std::process::id()));
        std::fs::create_dir_all(&place).unwrap();
        std::fs::write(place.join("config.yaml"), "datastore-endpoint: postgres://k3s:p%40ss@db/k3s\n").unwrap();
        std::fs::write(place.join("dump"), dump).unwrap();
        let psql = format!(
            "psql() {{ case $* in *to_regclass*) echo kine ;; *'from kine') {count} ;; *) cat > /dev/null; printf %s \"$PGPASSWORD\" > loaded ;; esac; }}"
        );
        let script = format!("{psql}\n{DATABASE}");
        let words = ["-e", "-c", &script, "load", "config.yaml", "dump", ""];
        let output = Command::new("sh").args(words).current_dir(&place).output().unwrap();
        let password = std::fs::read_to_string(place.join("loaded")).ok();
        std::fs::remove_dir_all(&place).unwrap();
        (output.status.success(), password)
    }

    #[test]
    fn only_a_whole_dump_is_loaded_and_never_over_data() {
        let dump = "-- PostgreSQL database dump\ncreate table kine ();\n-- PostgreSQL database dump complete\n";
        assert_eq!(load("echo 0", dump), (true, Some("p@ss".to_owned())));
        assert_eq!(load("echo 7", dump), (true, None));
        assert_eq!(load("false", dump), (false, None), "a query that fails is no empty database");
        assert_eq!(load("echo 0", &dump[..50]), (false, None));
    }
}
