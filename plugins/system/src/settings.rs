//! Files that hold one setting a line.

use runbook_sdk::edit::{Edited, Original};
use runbook_sdk::prelude::*;

use crate::links;

/// Alters the lines of a file that others may have written, too; makes the file where there is none. `edit` is given the lines that are there,
/// without their ends.
pub(crate) fn edit_lines(
    machine: &Machine,
    path: &str,
    summary: String,
    edit: impl FnOnce(Vec<String>) -> Vec<String>,
) -> Result<()> {
    let files = machine.files();
    let old = files.read(path).if_found().if_known()?.flatten();
    let old = old.map(Original::new).transpose().context(path)?.unwrap_or_default();
    let before: Vec<String> = old.text().lines().map(str::to_owned).collect();
    let lines = edit(before.clone());
    // How they end doesn't count: a last line without an end is no reason to write the file.
    if lines == before {
        return Ok(());
    }
    let text: String = lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect();
    let content = old.edited(text.into()).context(path)?;
    links::through(machine, path, |path| {
        let file = files.file(path).summary(&summary);
        match content.clone() {
            Edited::Text(text) => file.text(text),
            Edited::Bytes(bytes) => file.bytes(bytes),
        }
        .ensure()
    })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use runbook_sdk::fake::{self, World};

    use super::*;

    fn converge(line: String) -> Result<()> {
        edit_lines(&Machine::target("host")?, "/etc/hosts", "edit".to_owned(), |mut lines| {
            if !lines.contains(&line) {
                lines.push(line);
            }
            lines
        })
    }

    #[test]
    fn only_lines_that_differ_count() {
        for text in ["a\nb", "a\r\nb\r\n"] {
            let mut world = World::new().machine(fake::Machine::new("n1").file("/etc/hosts", text));
            assert!(world.apply(converge, json!("b")).changes.is_empty(), "{text:?}");
            assert_eq!(world.converges(converge, json!("c")).summaries(), ["edit"]);
            assert_eq!(world.at("n1").text("/etc/hosts").as_deref(), Some("a\nb\nc\n"));
        }
    }
}
