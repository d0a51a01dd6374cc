//! Keeps `docs/reference/commands.md` in step with the program's help. `BLESS=1 cargo test -p xtask` writes it anew.

use std::fs;
use std::path::Path;

use clap::{Command, CommandFactory as _};

use crate::program::args::Args;

fn sections(command: &mut Command) -> String {
    let name = command.get_bin_name().unwrap_or("runbook").to_owned();
    let help = command.clone().term_width(100).render_long_help().to_string();
    let help = Vec::from_iter(help.trim().lines().map(str::trim_end)).join("\n");
    let inner = command.get_subcommands_mut().filter(|it| !it.is_hide_set() && it.get_name() != "help");
    format!("\n## {name}\n\n```text\n{help}\n```\n{}", inner.map(sections).collect::<String>())
}

#[test]
fn the_manual_of_the_commands_is_that_of_the_program() {
    let mut program = Args::command();
    program.build();
    let page =
        format!("# Commands\n\nThis page is generated from `runbook COMMAND --help`.\n{}", sections(&mut program));
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/commands.md");
    if std::env::var_os("BLESS").is_some() {
        fs::write(&file, &page).expect("the manual can be written");
    }
    assert!(fs::read_to_string(&file).is_ok_and(|it| it == page), "run: BLESS=1 cargo test -p xtask");
}
