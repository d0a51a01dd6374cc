//! Converts parsed arguments into the controller's options.
//!
//! This isn't part of `args`, because xtask compiles that module without the controller.

use runbook_controller::error::ControllerError;
use runbook_controller::monitoring::Monitoring;
use runbook_controller::packs::RegistryOptions;
use runbook_controller::session::{SessionRequest, StepFilter};
use runbook_controller::third_party::SignersFile;
use runbook_engine::drill::{Faults, Kill, Point};

use crate::args;

impl args::Inputs {
    pub(crate) fn request(&self) -> SessionRequest {
        let Self { file, vars, only, tags, skip_tags, from, json: _ } = self.clone();
        SessionRequest { file, vars, filter: StepFilter { only, tags, skip_tags, from } }
    }
}

impl args::Monitors {
    pub(crate) fn with_notify(&self, notify: Option<&String>) -> Monitoring {
        Monitoring { ping: self.ping.clone(), notify: notify.cloned(), metrics: self.metrics.clone() }
    }
}

impl args::Signers {
    pub(crate) fn file(&self) -> SignersFile {
        SignersFile { custom: self.allowed_signers.clone() }
    }
}

impl args::Registry {
    pub(crate) fn options(&self) -> RegistryOptions {
        let Self { plain_http, ca, auth_file } = self.clone();
        RegistryOptions { plain_http, ca, auth_file }
    }
}

impl args::Drill {
    /// Parses the faults of a drill.
    pub(crate) fn faults(&self) -> Result<Faults, ControllerError> {
        Ok(Faults {
            fail: self.fail.iter().map(|text| point("--drill-fail", text)).collect::<Result<_, _>>()?,
            undo_fails: self.undo_fail,
            unreachable: self.unreachable.clone(),
            kill: self.kill.iter().map(|text| kill(text)).collect::<Result<_, _>>()?,
        })
    }
}

fn kill(text: &str) -> Result<Kill, ControllerError> {
    if text == "@last" {
        return Ok(Kill::Last);
    }
    if let Some(record) = text.strip_prefix('@') {
        let help = "@RECORD is the number of a record, or @last";
        let record = record.parse().map_err(|_| wrong("--drill-kill", text, help))?;
        return Ok(Kill::Record(record));
    }
    match text.strip_suffix(":after") {
        Some(place) => point("--drill-kill", place).map(Kill::After),
        None => point("--drill-kill", text).map(Kill::Before),
    }
}

fn point(option: &str, text: &str) -> Result<Point, ControllerError> {
    let (step, call) = match text.split_once(':') {
        None => (text, None),
        Some((step, call)) => {
            let call = call.parse().map_err(|_| wrong(option, text, "CALL is the number of a call of the step"))?;
            (step, Some(call))
        }
    };
    if step.is_empty() {
        return Err(wrong(option, text, "name a step"));
    }
    Ok(Point { step: step.to_owned(), call })
}

fn wrong(option: &str, text: &str, help: &str) -> ControllerError {
    ControllerError::usage(format!("{option} {text}: {help}"))
}
