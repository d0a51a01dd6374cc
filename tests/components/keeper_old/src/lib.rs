//! A plugin as it was written before manifests described receipts. `keeper` is its next version.

use runbook_sdk::prelude::*;

#[derive(Input)]
struct Dump {
    /// Name of the database.
    database: String,
    /// Makes the backup, in every run.
    script: String,
    /// The file that the script writes.
    file: String,
}

#[derive(Input)]
struct Note {
    /// Kind of the receipt.
    kind: String,
    /// Subject of the receipt.
    subject: String,
    /// The file that it stands for.
    file: String,
}

fn dump(input: Dump) -> Result<()> {
    let machine = Machine::target("host")?;
    machine.cmd(["sh", "-c", &input.script]).change("make the backup").harmless().repeats().run()?;
    note(Note { kind: "backup".to_owned(), subject: format!("db/{}", input.database), file: input.file })
}

fn note(input: Note) -> Result<()> {
    Machine::target("host")?.cmd(["cat", &input.file]).prove(&input.kind, &input.subject, "2020-01-01", "as stated")
}

plugin! {
    manifest: "plugin.toml",
    actions: {
        "dump" => dump;
        "note" => note;
    }
}
