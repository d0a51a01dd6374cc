//! Asks the controller on a machine how it is.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

const PAGE: &str = include_str!("../scripts/page.sh");
const IS: &str = include_str!("../scripts/is.sh");

pub(crate) const SERVICE: &str = "service:unifi";
pub(crate) const DATA: &str = "path:/var/lib/unifi";

/// The answer of a controller's web server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Page {
    /// It has settings, and runs in this version.
    Configured(String),
    /// It has no settings, and shows its setup page.
    Setup,
    /// It doesn't answer, or not as a working controller does. The text says what was seen.
    Silent(String),
}

impl Page {
    pub(crate) fn read(machine: &Machine) -> Result<Self> {
        let output = machine.cmd(["sh", "-c", PAGE, "page"]).reads([SERVICE, DATA, "package"]).observe()?;
        if !output.success() {
            return Ok(Self::Silent(format!("no answer on port 8443 ({})", output.stderr_text())));
        }
        Ok(Self::parse(&output.text()))
    }

    /// Parses the output of `page.sh`.
    pub(crate) fn parse(text: &str) -> Self {
        let (first, status) = text.split_once('\n').unwrap_or((text, ""));
        let (code, url) = first.split_once(' ').unwrap_or((first, ""));
        let status: Value = serde_json::from_str(status).unwrap_or_default();
        if status["meta"]["up"] != true {
            Self::Silent("its status page doesn't say that it's up".to_owned())
        } else if code != "200" {
            Self::Silent(format!("its first page answers with HTTP status {code}"))
        } else if url.contains("setup") || url.contains("wizard") {
            Self::Setup
        } else {
            Self::Configured(status["meta"]["server_version"].as_str().unwrap_or_default().to_owned())
        }
    }

    /// Waits until the controller answers. One that has just started needs minutes.
    pub(crate) fn wait(machine: &Machine, timeout: Period) -> Result<Self> {
        wait_until(&format!("the controller on {}", machine.name()), timeout, Period::seconds(2), || {
            Ok(match Self::read(machine)? {
                Self::Silent(seen) => Probe::NotYet(seen),
                page => Probe::Ready(page),
            })
        })
    }
}

/// Returns the command that succeeds if the controller is in a state that `is.sh` knows.
pub(crate) fn is<'a>(machine: &'a Machine, state: &str) -> Cmd<'a> {
    machine.cmd(["sh", "-c", IS, "is", state]).privileged()
}
