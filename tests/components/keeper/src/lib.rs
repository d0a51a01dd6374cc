//! A plugin that describes its images, its receipts and its manual steps, and whose action `dump` has become `save`.

use runbook_sdk::prelude::*;

#[derive(Input)]
struct Save {
    /// A word for the backup.
    #[input(default = "saved")]
    label: String,
    /// Name of the database.
    database: String,
    /// Makes the backup, in every run.
    script: String,
    /// The file that the script writes.
    file: String,
    /// Only appears in the instructions.
    #[allow(dead_code, reason = "only the host reads it")]
    password: Option<Text>,
}

#[derive(Output)]
struct Saved {
    /// The input `label`.
    label: String,
}

#[derive(Input)]
#[allow(dead_code, reason = "only the host reads these")]
struct Serve {
    /// The image of the server. Its default has a placeholder, so no registry is ever asked for it.
    #[input(default = "server:${VERSION}", image = "name", image_unless = ["stopped"])]
    runs: String,
    /// More images.
    #[input(default, image = "name")]
    helpers: Vec<String>,
    /// The server doesn't run.
    #[input(default = false)]
    stopped: bool,
    /// Has nothing to do with receipts, despite its name.
    kind: Option<String>,
    /// The database whose backup is served.
    subject: Option<String>,
}

fn save(input: Save) -> Result<Saved> {
    let machine = Machine::target("host")?;
    machine.cmd(["sh", "-c", &input.script]).change("make the backup").harmless().repeats().run()?;
    machine.cmd(["cat", &input.file]).prove("backup", &format!("db/{}", input.database), "2020-01-01", "as stated")?;
    Ok(Saved { label: input.label })
}

fn serve(_: Serve) -> Result<()> {
    Ok(())
}

plugin! {
    manifest: "plugin.toml",
    actions: {
        "save" => save;
        "serve" => serve;
    }
}
