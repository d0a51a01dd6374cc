//! `runbook plugin build`.

use std::io::{self, Write};
use std::path::Path;

use runbook_controller::error::ControllerError;
use runbook_controller::plugin::{self, PluginProject};
use runbook_model::exit_code;
use runbook_plugins::Loaded;

use super::inspect::write_asks;
use crate::display::Styles;
use crate::{args, frontend};

/// Builds a project, checks its component, and describes it.
pub(crate) async fn run(args: &args::Project) -> Result<u8, ControllerError> {
    let project = PluginProject::open(&args.dir)?;
    let path = project.build()?;
    let (loaded, size) = plugin::load_component(&project.name, &path, &frontend::plain()).await?;
    let _ = show(&mut anstream::stdout().lock(), &path, size, &loaded);
    Ok(exit_code::SUCCESS)
}

fn show(out: &mut impl Write, path: &Path, size: usize, loaded: &Loaded) -> io::Result<()> {
    let (bold, dim) = (Styles::BOLD, Styles::DIM);
    let manifest = &loaded.manifest;
    writeln!(out, "{bold}{} {}{bold:#}  {}", manifest.name, manifest.version, manifest.summary)?;
    writeln!(out, "{}  {dim}{} KiB, sha256:{}{dim:#}", path.display(), size.div_ceil(1024), loaded.sha256)?;
    for action in &manifest.actions {
        writeln!(out, "\n{bold}{}/{}{bold:#}  {}", manifest.name, action.name, action.summary)?;
        write_asks(out, action)?;
    }
    Ok(())
}
