//! `runbook plugin new`.

use std::path::Path;

use runbook_controller::error::ControllerError;
use runbook_controller::plugin::{self, PluginLanguage, Scaffolded};
use runbook_model::exit_code;

use crate::args;
use crate::display::status;

/// Creates a project, or updates its copy of the SDK.
pub(crate) fn run(args: &args::New) -> Result<u8, ControllerError> {
    let Some(name) = &args.name else {
        let Scaffolded { folder, fetch } = plugin::update_sdk(args.dir.as_deref().unwrap_or(Path::new(".")))?;
        status(&format!("{} is that of runbook {} now", folder.display(), env!("CARGO_PKG_VERSION")));
        if let Some(fetch) = fetch {
            status(&format!("Next, there: {fetch}"));
        }
        return Ok(exit_code::SUCCESS);
    };
    let language = match args.lang {
        args::Language::Rust => PluginLanguage::Rust,
        args::Language::Python => PluginLanguage::Python,
        args::Language::Js => PluginLanguage::Js,
    };
    let project = plugin::create_project(name, language, args.dir.clone())?;

    let dir = project.folder.display();
    let fetch = project.fetch.map(|fetch| format!("(cd {dir} && {fetch})\n  ")).unwrap_or_default();
    status(&format!(
        "{dir} is a plugin that works. Next:\n  \
         {fetch}runbook plugin test {dir}\n  \
         runbook plugin build {dir}\n  \
         runbook grant {dir}/examples/settings.toml\n  \
         runbook exec {dir}/examples/settings.toml\n\
         To share it, check its name and summary in {dir}/pack.toml, and run:\n  \
         runbook pack publish {dir}\n\
         {dir}/README.md says what is where."
    ));
    Ok(exit_code::SUCCESS)
}
