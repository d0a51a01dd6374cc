//! Describes what a pack has, and what that may do.

use std::io::{self, Write};

use runbook_controller::recoveries::review_pack;
use runbook_model::consent;
use runbook_packs::pack::Pack;

use crate::commands::review;
use crate::display::{Styles, safe};
use crate::frontend;

/// Describes a pack with its plugins, their permissions, its files, and the steps of its runbooks.
pub(super) fn show(out: &mut impl Write, pack: &Pack) -> io::Result<()> {
    let (bold, dim) = (Styles::BOLD, Styles::DIM);
    let config = &pack.config;
    writeln!(out, "{bold}{} {}{bold:#}  {}", config.name, config.version, safe(&config.summary))?;
    let license = config.license.as_ref().map(|license| format!("  {}", safe(license))).unwrap_or_default();
    writeln!(out, "{dim}{}{license}{dim:#}", pack.digest)?;
    for plugin in &config.plugins {
        let made_for: Vec<&str> =
            plugin.imports.iter().map(String::as_str).filter(|name| name.starts_with("runbook:")).collect();
        let made_for = safe(&made_for.join(", "));
        writeln!(out, "plugin {bold}{}{bold:#} {}  {dim}made for {made_for}{dim:#}", plugin.name, plugin.version)?;
        for action in &plugin.actions {
            writeln!(out, "  {}/{}", plugin.name, action.name)?;
            for ask in &action.asks {
                let words = safe(&consent::describe_power(ask.call, &ask.on, ask.privileged));
                writeln!(out, "    asks {words}  {dim}{}{dim:#}", safe(&ask.reason))?;
            }
        }
    }
    for file in &config.files {
        writeln!(out, "{} {}", format!("{:?}", file.kind).to_lowercase(), file.path)?;
    }
    review::show(out, &review_pack(pack, &frontend::plain()))
}
