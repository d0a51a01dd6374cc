//! Checks that the hosts of a step have the programs which its action declares.
//!
//! A step with nothing to do needs none. So a plan only looks if the step would change or fail, and a run only after a
//! failure, which costs a sound run nothing.

use runbook_model::call::{Call, CallError, Command, Level, ReadOp, Request, Target};
use runbook_model::event::{Event, StepOutcome};
use runbook_model::manifest::programs::{DOUBT, LOOKUP, OldestVersion, Program, version_in};
use runbook_model::overlay::Overlay;

use super::{InstanceResult, Task};
use crate::caller::Caller;

/// Prints those of its arguments that are programs or files.
const FIND: &str = r#"for name; do
  case $name in /*) [ -e "$name" ] ;; *) command -v "$name" > /dev/null ;; esac && echo "$name"
done; exit 0"#;

const TIMEOUT_MS: u32 = 30_000;

/// A program that one host needs.
pub(super) struct Need<'a> {
    host: &'a str,
    program: &'a Program,
    /// True if an earlier step of the plan installs it, in an unknown version.
    is_planned: bool,
    /// An earlier step of the plan that may install it without saying so.
    possible_installer: Option<String>,
}

impl Task<'_> {
    /// Returns what the hosts need, except for what earlier steps are sure to provide.
    pub(super) fn needs(&self, earlier: &Overlay) -> Vec<Need<'_>> {
        let mut needs = Vec::new();
        for (role, host) in self.roles.iter().flat_map(|(role, hosts)| hosts.iter().map(move |host| (role, host))) {
            for program in self.action.needs.iter().filter(|it| it.is_needed(role, &self.inputs)) {
                let target = Target::Machine(host.clone());
                let planned = Vec::from_iter(earlier.packages(&target).filter(|it| program.is_in(it)));
                let fits = |package: &&str| {
                    let version = package.split_once('=').and_then(|(_, version)| version_in(version));
                    program.version.as_ref().is_none_or(|oldest| version.is_some_and(|it| oldest.accepts(it)))
                };
                if earlier.creator(&target).is_none() && !planned.iter().any(fits) {
                    let possible_installer = program.names().find_map(|name| earlier.may_install(&target, name));
                    let possible_installer = possible_installer.map(str::to_owned);
                    needs.push(Need { host, program, is_planned: !planned.is_empty(), possible_installer });
                }
            }
        }
        needs
    }

    /// Makes a result a failure that names the programs which are lacking.
    pub(super) async fn with_programs_checked(&self, needs: Vec<Need<'_>>, result: InstanceResult) -> InstanceResult {
        if !matches!(result.outcome, StepOutcome::Changed | StepOutcome::MayChange | StepOutcome::Failed) {
            return result;
        }
        let mut problems = Vec::new();
        for need in needs {
            let doubt = match (self.find_problem(&need).await, &need.possible_installer) {
                // The host of a simulation or a printed sheet can't be asked.
                (Ok(None) | Err(CallError::Unknown(_)), _) => continue,
                (Ok(Some(problem)), None) => {
                    problems.push(problem);
                    continue;
                }
                (Ok(Some(problem)), Some(step)) => format!("{problem}, unless the step {step} brings it along"),
                (Err(_), _) if result.outcome == StepOutcome::Failed => break,
                (Err(error), _) => format!("{} can't be checked on {}: {error}", need.program, need.host),
            };
            let warning =
                Event::Log { instance: self.instance.clone(), level: Level::Warn, message: format!("{DOUBT}{doubt}") };
            problems.extend(self.record(warning).await.err().map(|error| error.to_string()));
        }
        if problems.is_empty() {
            return result;
        }
        let is_news = |reason: &String| !problems.iter().any(|it| it.split(':').next() == reason.split(':').next());
        let reason = result.reason.filter(|it| result.outcome == StepOutcome::Failed && is_news(it));
        problems.extend(reason);
        InstanceResult::without_outputs(StepOutcome::Failed, problems.join("\n"))
    }

    async fn find_problem(&self, need: &Need<'_>) -> Result<Option<String>, CallError> {
        let Need { host, program, .. } = need;
        let find = ["sh", "-c", FIND, LOOKUP].into_iter().chain(program.names()).map(str::to_owned);
        let privileged = self.action.asks.iter().any(|ask| ask.privileged) && self.inputs["privileged"] != false;
        let found = self.output_of(host, Command { argv: find.collect(), privileged, ..Command::default() }).await?;
        match (found.lines().next(), &program.version) {
            (None, _) if need.is_planned => Ok(None),
            (None, _) => {
                let other = program.packages.get(1).map(|it| format!(" (on some systems, {it})")).unwrap_or_default();
                Ok(Some(format!("{host} has no {program}: install the package {}{other}", program.package())))
            }
            (Some(name), Some(oldest)) if name == program.program => self.check_version(host, name, oldest).await,
            (Some(_), _) => Ok(None),
        }
    }

    async fn check_version(&self, host: &str, name: &str, wanted: &OldestVersion) -> Result<Option<String>, CallError> {
        let privileged = self.action.asks.iter().any(|it| it.privileged && it.on.argv.as_ref() == Some(&wanted.argv));
        let command = Command { argv: wanted.argv.clone(), privileged, ..Command::default() };
        // The plugin has chosen this command, so it needs a grant.
        let call = Call::Read(ReadOp::command(command.clone()));
        let granted = self.compute_grants().check(&Request { target: Target::Machine(host.to_owned()), call });
        granted.map_err(|denial| CallError::Denied(denial.0))?;

        let text = self.output_of(host, command).await?;
        let version = version_in(&text).ok_or_else(|| CallError::Failed("it prints no version".to_owned()))?;
        let (oldest, advice) = (&wanted.oldest, wanted.advice.as_deref().unwrap_or("update it"));
        Ok((!wanted.accepts(version)).then(|| format!("{host} has {name} {version:.20}, and needs {oldest}: {advice}")))
    }

    async fn output_of(&self, host: &str, command: Command) -> Result<String, CallError> {
        let caller = Caller::for_engine(self.session, &self.instance);
        let inspector = caller.inspect(0).read_only().without_origin().cancelled_by(self.session.cancel().clone());
        let command = Command { timeout_ms: Some(TIMEOUT_MS), as_user: self.step.as_user.clone(), ..command };
        let output = inspector.command(&Target::Machine(host.to_owned()), command).await?;
        if output.exit.success() {
            Ok(output.stdout.lossy().to_string())
        } else {
            Err(CallError::Failed(output.exit.to_string()))
        }
    }
}
