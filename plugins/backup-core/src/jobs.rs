//! Runs functions of the shell libraries on a host, many side by side in one round trip.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;
use runbook_sdk::{Change, Output as Process};

const RUNNER: &str = include_str!("../scripts/jobs.sh");
const SQLITE_SCRIPT: &str = include_str!("../scripts/sqlite.sh");

/// The library that looks at files, and moves restored ones into their places.
pub const FILES_SCRIPT: &str = include_str!("../scripts/files.sh");
/// The library that runs restic.
pub const RESTIC_SCRIPT: &str = include_str!("../scripts/restic.sh");

/// The number of jobs that run at a time. Most of them wait for Docker.
const WIDTH: usize = 6;

/// A set of shell libraries. An action's ask lists the same ones, behind `jobs.sh` and `look` or `change`.
pub type Kit = &'static [&'static str];

/// The kit with only restic.
pub const RESTIC: Kit = &[RESTIC_SCRIPT];
/// The kit that measures files.
pub const MEASURE: Kit = &[include_str!("../scripts/measure.sh"), SQLITE_SCRIPT];
/// The kit that measures the files of a snapshot.
pub const MEASURE_SAVED: Kit = &[RESTIC_SCRIPT, MEASURE[0]];
/// The kit with the database engines.
pub const DATABASES: Kit = &[
    FILES_SCRIPT,
    include_str!("../scripts/servers.sh"),
    include_str!("../scripts/postgres.sh"),
    include_str!("../scripts/mysql.sh"),
    include_str!("../scripts/redis.sh"),
    SQLITE_SCRIPT,
];

/// The script that copies a PostgreSQL from within its pod, and its libraries.
pub const POSTGRES_IN_POD: [&str; 3] = [include_str!("../scripts/pod-postgres.sh"), DATABASES[1], DATABASES[2]];

/// Calls of shell functions that run one after the other, until one fails.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job(Vec<Vec<String>>);

impl Job {
    /// Returns a job with one call.
    pub fn new(function: impl Into<String>) -> Self {
        Self::default().then(function)
    }

    /// Returns a job with one call and its arguments.
    pub fn of(function: &str, args: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        Self::new(function).args(args)
    }

    /// Adds a call with its arguments, in place.
    pub fn add(&mut self, function: &str, args: impl IntoIterator<Item = impl AsRef<str>>) {
        self.0.extend(Self::of(function, args).0);
    }

    /// Adds another call.
    pub fn then(mut self, function: impl Into<String>) -> Self {
        self.0.push(vec![function.into()]);
        self
    }

    /// Adds the calls of another job.
    pub fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Adds an argument to the last call.
    pub fn arg(self, arg: impl AsRef<str>) -> Self {
        self.args([arg])
    }

    /// Adds arguments to the last call.
    pub fn args(mut self, args: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        if let Some(call) = self.0.last_mut() {
            call.extend(args.into_iter().map(|arg| arg.as_ref().to_owned()));
        }
        self
    }

    /// True if it has no call.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns its words as the runner reads them.
    fn words(&self) -> Result<Vec<String>> {
        let mut words = Vec::new();
        for call in &self.0 {
            if let Some(word) = call.iter().find(|word| matches!(word.as_str(), ";" | "&")) {
                invalid!("{word:?} can't be used as a name");
            }
            words.extend(call.iter().cloned().chain([";".to_owned()]));
        }
        words.pop();
        words.push("&".to_owned());
        Ok(words)
    }
}

/// The result of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ended {
    /// Its exit code.
    pub code: i32,
    /// Its output.
    pub lines: Vec<String>,
    /// The end of its error output, if it has failed.
    pub errors: Vec<String>,
}

impl Ended {
    /// Returns the end of its error output, with advice on a damaged repository, or `None` if it has succeeded.
    pub fn failure(&self) -> Option<String> {
        let errors: Vec<&str> = self.errors.iter().map(|line| line.trim()).filter(|line| !line.is_empty()).collect();
        match (self.code, errors.as_slice()) {
            (0, _) => None,
            (code, []) => Some(format!("exit code {code}")),
            (_, errors) => Some(crate::restic::with_advice(errors[errors.len().saturating_sub(4)..].join("\n"))),
        }
    }

    /// Returns its output, or fails with its error output.
    pub fn ok(self) -> Result<Vec<String>> {
        self.failure().map_or(Ok(self.lines), |why| Err(Error::failed(why)))
    }

    /// Returns all of its error output.
    pub fn errors(&self) -> String {
        self.errors.join("\n")
    }

    /// Shows the lines of its output that are warnings.
    pub fn pass_on_warnings(&self) {
        self.lines.iter().filter_map(|line| line.strip_prefix("warning: ")).for_each(|warning| warn!("{warning}"));
    }

    /// Parses its output as a sequence of JSON values.
    pub fn json<T: serde::de::DeserializeOwned>(self) -> Result<Vec<T>> {
        let text = self.ok()?.join("\n");
        let values: Result<Vec<T>, _> = serde_json::Deserializer::from_str(&text).into_iter().collect();
        values.map_err(|error| Error::failed(format!("Docker's answer can't be read: {error}")))
    }
}

/// Splits the runner's output into the results of its `count` jobs.
fn read_results(output: &Process, count: usize) -> Result<Vec<Ended>> {
    let mut results: Vec<Ended> = Vec::new();
    for line in String::from_utf8_lossy(&output.stdout).split('\n') {
        if let Some(code) = line.strip_prefix("job ").and_then(|code| code.parse().ok()) {
            results.push(Ended { code, ..Ended::default() });
        } else if let Some(job) = results.last_mut() {
            job.lines.extend(line.strip_prefix('>').map(str::to_owned));
            job.errors.extend(line.strip_prefix('!').map(str::to_owned));
        }
    }
    if results.len() != count || output.is_cut() {
        let advice = "`runbook resume` runs them again";
        fail!(
            "{}",
            format!("the commands on the host broke off ({}). {advice}\n{}", output.exit, output.stderr_text()).trim()
        );
    }
    Ok(results)
}

/// The place where jobs run: a host, or the sandbox on it.
#[derive(Clone)]
pub struct Site<'a> {
    /// The host.
    pub machine: &'a Machine,
    /// The kit of the calls that name none.
    pub kit: Kit,
    /// The command that enters the sandbox.
    pub sandbox: Option<Vec<String>>,
    /// The facets that looks depend on. If there are none, they depend on everything.
    pub reads: Vec<String>,
    /// The variables of each command.
    pub env: BTreeMap<String, Text>,
    /// The number of jobs that run at a time.
    pub width: usize,
}

impl<'a> Site<'a> {
    /// Returns a host whose looks depend on everything.
    pub fn new(machine: &'a Machine, kit: Kit) -> Self {
        Self { machine, kit, sandbox: None, reads: Vec::new(), env: BTreeMap::new(), width: WIDTH }
    }

    /// Returns a site whose looks also work in a plan in which earlier steps change the host. They then see the host as
    /// it is today, which the second value says.
    pub fn even_in_a_plan(machine: &'a Machine, kit: Kit) -> Result<(Self, bool)> {
        let is_outdated = machine.cmd(["false"]).observe().if_known()?.is_none();
        let reads = is_outdated.then(|| "elsewhere".to_owned()).into_iter().collect();
        Ok((Self { reads, ..Self::new(machine, kit) }, is_outdated))
    }

    /// Tells a plan that the rest of the step depends on the outcome of planned changes that alter `facets`.
    pub fn depends_on(&self, facets: impl IntoIterator<Item = String>) -> Result<()> {
        self.machine.cmd(["false"]).reads(facets).observe().if_known().map(drop)
    }

    /// Returns the same site, with jobs running one after the other.
    pub fn in_order(&self) -> Self {
        Self { width: 1, ..self.clone() }
    }

    fn command(&self, mode: &str, kit: Kit, jobs: &[Job]) -> Result<Cmd<'a>> {
        let enter = self.sandbox.iter().flatten().map(String::as_str);
        let runner = ["sh", "-c", RUNNER, mode].into_iter().chain(kit.iter().copied());
        let mut cmd = self.machine.cmd(enter.chain(runner)).arg("--").arg(self.width.to_string());
        for job in jobs {
            cmd = cmd.args(job.words()?);
        }
        Ok(cmd.envs(self.env.clone()).privileged())
    }

    /// Returns the command for jobs that only look. Its exit code is 0 if all of them succeed.
    pub fn look_command(&self, kit: Kit, jobs: &[Job]) -> Result<Cmd<'a>> {
        Ok(self.command("look", kit, jobs)?.reads(self.reads.clone()))
    }

    /// Returns the command for jobs that change something.
    pub fn change_command(&self, kit: Kit, jobs: &[Job]) -> Result<Cmd<'a>> {
        self.command("change", kit, jobs)
    }

    /// Runs jobs that only look, and returns a result for each.
    pub fn look(&self, kit: Kit, jobs: &[Job]) -> Result<Vec<Ended>> {
        if jobs.is_empty() {
            return Ok(Vec::new());
        }
        read_results(&self.look_command(kit, jobs)?.observe()?, jobs.len())
    }

    /// Runs a fixed number of looks of its own kit.
    pub fn look_at<const N: usize>(&self, jobs: [Job; N]) -> Result<[Ended; N]> {
        self.look_with(self.kit, jobs)
    }

    /// Runs a fixed number of looks.
    pub fn look_with<const N: usize>(&self, kit: Kit, jobs: [Job; N]) -> Result<[Ended; N]> {
        self.look(kit, &jobs)?.try_into().ok().context("an answer is missing")
    }

    /// Runs one look of its own kit, which has to succeed.
    pub fn lines(&self, job: Job) -> Result<Vec<String>> {
        let [ended] = self.look_at([job])?;
        ended.ok()
    }

    /// Prepares a change. All jobs can be repeated, so after a crash they simply run again.
    pub fn change(&self, summary: impl Into<String>, kit: Kit, jobs: &[Job]) -> Result<Batch<'a>> {
        Ok(self.batch(summary, self.change_command(kit, jobs)?, jobs.len()))
    }

    /// Prepares a change whose jobs report their progress.
    pub fn long_change(&self, summary: impl Into<String>, kit: Kit, jobs: &[Job]) -> Result<Batch<'a>> {
        Ok(self.batch(summary, self.change_command(kit, jobs)?.follow(), jobs.len()))
    }

    /// Prepares a change from the command for a number of jobs.
    pub fn batch(&self, summary: impl Into<String>, command: Cmd<'a>, jobs: usize) -> Batch<'a> {
        let summary = summary.into();
        let change = command.change(&summary).harmless();
        Batch {
            site: self.clone(),
            summary,
            change: if self.sandbox.is_some() { change.repeats() } else { change },
            jobs,
        }
    }
}

/// A change made of jobs. It needs no undo, unless it's given one.
#[must_use = "a change does nothing until `run`"]
pub struct Batch<'a> {
    site: Site<'a>,
    summary: String,
    change: Change<'a>,
    jobs: usize,
}

impl<'a> Batch<'a> {
    /// Sets the job that undoes it, and the look whose output the undo must bring back. A sandbox is thrown away instead.
    pub fn undo(self, undo: Job, state: Job) -> Result<Self> {
        if self.site.sandbox.is_some() {
            return Ok(self);
        }
        let undo = self.site.change_command(self.site.kit, &[undo])?;
        let state = self.site.look_command(self.site.kit, &[state])?;
        Ok(self.again_after_a_crash().with(|change| change.undo(undo).checked_by(state)))
    }

    /// Gives it a guard that never holds. So if it breaks off, it runs again, and nobody is asked.
    pub fn again_after_a_crash(self) -> Self {
        // A plan takes a guard for met once it has seen it, so each change needs one of its own.
        let never = self.site.machine.cmd(["false", &self.summary]);
        self.with(|change| change.done_when(never.reads(["elsewhere"])))
    }

    /// Sets anything else about the change.
    pub fn with(self, set: impl FnOnce(Change<'a>) -> Change<'a>) -> Self {
        Self { change: set(self.change), ..self }
    }

    /// Runs it, and returns a result for each job, or `None` if it has only been planned or deferred.
    pub fn run(self) -> Result<Option<Vec<Ended>>> {
        if self.jobs == 0 {
            return Ok(Some(Vec::new()));
        }
        match self.change.run_unjudged()? {
            // A person has said that it's done, and its output is lost.
            Outcome::Done(output) if output.success() && output.stdout.is_empty() => {
                Ok(Some(vec![Ended::default(); self.jobs]))
            }
            Outcome::Done(output) => read_results(&output, self.jobs).map(Some),
            Outcome::Already => Ok(Some(vec![Ended::default(); self.jobs])),
            Outcome::Planned | Outcome::Deferred => Ok(None),
        }
    }

    /// Runs it, and fails if a job does. Returns false if it has only been planned or deferred.
    pub fn run_all(self) -> Result<bool> {
        let Some(results) = self.run()? else { return Ok(false) };
        results.into_iter().try_for_each(|ended| ended.ok().map(drop))?;
        Ok(true)
    }
}

/// Runs jobs on this computer, for tests of the libraries.
#[cfg(not(target_arch = "wasm32"))]
#[expect(clippy::unwrap_used, reason = "only tests call it")]
pub fn run_here(mode: &str, kit: Kit, before: &str, jobs: &[Job]) -> Vec<Ended> {
    let words = jobs.iter().flat_map(|job| job.words().unwrap());
    let mut command = std::process::Command::new("sh");
    command.args(["-c", RUNNER, mode]).args(kit).args([before, "--", "2"]).args(words);
    let output = command.env("LC_ALL", "C").output().unwrap();
    let exit = runbook_sdk::Exit::Code(output.status.code().unwrap());
    read_results(&Process::new("jobs", exit, output.stdout, output.stderr), jobs.len()).unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FUNCTIONS: &str = "look_say() { printf '%s\\n' \"$@\"; }; look_bad() { echo why >&2; false; echo on; }";

    #[test]
    fn each_job_has_its_own_result() {
        let say = |word: &str| Job::new("look_say").arg(word);
        let jobs = [say("a b").then("look_say").args(["", "job 7"]), Job::new("look_bad").and(say("no")), say("$x *")];
        let results = run_here("look", DATABASES, FUNCTIONS, &jobs);
        assert_eq!(results[0].clone().ok().unwrap(), ["a b", "", "job 7"]);
        assert_eq!((results[1].failure().as_deref(), results[1].lines.len()), (Some("why"), 0));
        assert_eq!(results[2].lines, ["$x *"]);
    }

    #[test]
    fn a_look_changes_nothing_and_nothing_calls_a_program() {
        let refused =
            |mode, function| run_here(mode, DATABASES, "", &[Job::new(function).arg("/none")])[0].failure().unwrap();
        assert_eq!(refused("look", "remove_paths"), "remove_paths can't be called in a look");
        assert_eq!(refused("change", "rm"), "rm can't be called in a change");
        assert!(Job::new("look_say").arg(";").words().is_err());
    }

    #[test]
    fn missing_results_are_no_success() {
        let output = Process::new("jobs", runbook_sdk::Exit::Code(0), "job 0\n", "");
        assert!(read_results(&output, 2).is_err());
    }
}
