//! Finds the differences between a runbook and its targets, and remembers which of them were reported.

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use jiff::civil::{Date, Time};
use runbook_model::delta::sha256;
use runbook_model::event::{Record, RunOutcome};
use runbook_report::drift::{AcceptedDifference, Difference, DriftFindings, DriftState};

use crate::error::ControllerError;
use crate::frontend::Frontend;
use crate::launch::{self, PlanResult};
use crate::session::{self, SessionRequest, StepFilter};
use crate::status_store::{self, StoredDrift};
use crate::{clock, dirs, files};

/// The user's decision not to be told about a step's differences for some time.
pub struct Acceptance {
    step: String,
    until: Timestamp,
    because: String,
}

impl Acceptance {
    /// Accepts the differences of a step until the end of a day in local time. Fails if that day is over.
    pub fn new(step: String, day: Date, because: String) -> Result<Self, ControllerError> {
        let until = end_of(day)?;
        if until <= Timestamp::now() {
            return Err(ControllerError::usage(format!("{day} is over")));
        }
        Ok(Self { step, until, because })
    }
}

/// A plan's findings, together with the differences that earlier checks found.
pub struct DriftCheck {
    /// The name of the runbook.
    pub name: String,
    /// The time at which the plan ended.
    pub now: Timestamp,
    /// The known differences.
    pub state: DriftState,
    records: Vec<Record>,
    state_file: PathBuf,
    /// The runbook, unless only some of its steps were checked.
    whole_file: Option<PathBuf>,
}

impl DriftCheck {
    /// Makes a plan. Returns `None` if it was cancelled.
    pub async fn run(request: &SessionRequest, frontend: &Frontend) -> Result<Option<Self>, ControllerError> {
        let state_file = state_file(request)?;
        let state = load_state(&state_file)?;
        let session = session::prepare(request, frontend).await?;
        let name = session.runbook.name.clone();
        let PlanResult { ended, records } = launch::plan(session, frontend).await?;
        let whole_file = request.filter.is_empty().then(|| request.file.clone());
        let check = Self { name, now: Timestamp::now(), state, records, state_file, whole_file };
        Ok((ended.outcome != RunOutcome::Cancelled).then_some(check).inspect(Self::remember))
    }

    /// Stores the time of the check and all its differences for `status`, even if they can't be reported.
    fn remember(&self) {
        let Some(file) = &self.whole_file else { return };
        let (mut state, at) = (DriftState { differences: self.state.differences.clone() }, milliseconds(self.now));
        state.learn(DriftFindings::of(&self.records), at);
        let differences = state.differences.into_iter();
        let differences = differences.map(|it| (it.instance.host, it.accepted.map_or(0, |it| it.until))).collect();
        status_store::remember("drift", file, &StoredDrift { at, differences });
    }

    /// Adds the findings to the known differences, and returns those that have to be reported.
    pub fn learn(&mut self) -> Vec<Difference> {
        self.state.learn(DriftFindings::of(&self.records), milliseconds(self.now))
    }

    /// Accepts the differences of one step, and returns their number. New differences of other steps are left for the
    /// next check to report.
    pub fn accept(&mut self, acceptance: &Acceptance) -> usize {
        let Acceptance { step, until, because } = acceptance;
        self.state.learn(DriftFindings::of(&self.records).only(step), milliseconds(self.now));
        let accepted = AcceptedDifference { until: milliseconds(*until), because: because.clone() };
        let number = self.state.accept(step, &accepted);
        self.remember();
        number
    }

    /// Saves the known differences. Call this after they were reported: otherwise the next check reports them again.
    pub fn save(&self) -> Result<(), ControllerError> {
        let text = serde_json::to_vec(&self.state).map_err(ControllerError::internal)?;
        files::write_private(&self.state_file, &text)
            .map_err(|error| ControllerError::internal(format!("{}: {error}", self.state_file.display())))
    }
}

fn milliseconds(time: Timestamp) -> u64 {
    u64::try_from(time.as_millisecond()).unwrap_or_default()
}

fn end_of(day: Date) -> Result<Timestamp, ControllerError> {
    let end = day.to_datetime(Time::MAX).to_zoned_datetime(clock::local_time());
    end.map(|end| end.timestamp()).map_err(|error| ControllerError::usage(format!("{day}: {error}")))
}

/// Returns the file of the known differences. Each combination of runbook, inputs and selected steps has its own.
fn state_file(request: &SessionRequest) -> Result<PathBuf, ControllerError> {
    // Links aren't resolved, because in a pod they lead to another folder each time.
    let path = std::path::absolute(&request.file).map_err(ControllerError::internal)?;
    let StepFilter { only, tags, skip_tags, from } = &request.filter;
    let key = format!("{:?}", (&path, &request.vars, only, tags, skip_tags, from));
    let stem = path.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
    Ok(dirs::state()?.join("drift").join(format!("{stem}-{}.json", &sha256(key.as_bytes())[..12])))
}

fn load_state(file: &Path) -> Result<DriftState, ControllerError> {
    match runbook_files::read_data(file) {
        Ok(text) => serde_json::from_slice(&text).map_err(|error| {
            ControllerError::invalid(format!("{}: {error}", file.display()))
                .hint("remove it: then all differences are told again")
        }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(DriftState::default()),
        Err(error) => Err(ControllerError::internal(format!("{}: {error}", file.display()))),
    }
}
