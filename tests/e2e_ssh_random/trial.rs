//! Takes one scenario through plan, run, second run and undo on real hosts.

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use runbook_tests::{LOGIN_FREE, SshHost, SshLab, TestEnv, Tree, Wire};

use crate::files::{self, Entry};
use crate::generate::OUTSIDE_MODES;
use crate::judge::{self, ContestedUndo, no_faults};
use crate::oracle::{Oracle, Outcomes, UndoResult, shell};
use crate::outside::Outside;
use crate::process::{self, Ended, Finished, Journal};
use crate::render::{self, ARCHIVE};
use crate::rng::Rng;
use crate::scenario::{Edit, Kill, Op, OutsideWrite, Scenario, Step, id};

const RUNBOOK: &str = "random.toml";

const MAKE_ARCHIVE: &str = r#"mkdir -p site/sub; echo k1=v0 > site/page; echo deep > site/sub/deep; ln -s page site/index
    tar -cf "$1" -C site page index sub; rm -r site"#;

pub(crate) struct Trial<'s> {
    scenario: &'s Scenario,
    pub(crate) env: TestEnv,
    _wires: Vec<Wire>,
    lab: SshLab,
    /// What the trial has done so far, for the report of a failure.
    pub(crate) history: RefCell<Vec<String>>,
}

impl<'s> Trial<'s> {
    pub(crate) fn new(scenario: &'s Scenario) -> Self {
        let (lab, env) = (SshLab::start(scenario.machines), TestEnv::new());
        let far = lab.hosts().iter().filter(|_| scenario.latency > 0);
        let wires: Vec<Wire> = far.map(|host| host.wire(Duration::from_millis(scenario.latency))).collect();
        let inventory = scenario.hosts.iter().map(|host| {
            let server = &lab.hosts()[host.machine];
            format!(
                "\n[hosts.{}]\naddress = \"{}\"\nport = {}\nuser = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\nidentity_file = \"{}\"\nhost_key = \"{}\"\n",
                host.name,
                server.address(),
                wires.get(host.machine).map_or(server.port(), |wire| wire.address().port()),
                lab.identity().display(),
                server.fingerprint(),
            )
        });
        let inventory: String = inventory.collect();
        env.write(RUNBOOK, format!("schema = 1\nname = \"random\"\n{inventory}{}", render::steps(&scenario.steps)));
        shell(&env.work(), MAKE_ARCHIVE, &[ARCHIVE]);
        for (machine, host) in lab.hosts().iter().enumerate() {
            files::set_up(&host.path("/srv/lab"), machine, scenario.width);
            if !scenario.has_perl {
                assert!(host.run(&["rm", "/usr/bin/perl"]).status.success(), "the machine has its own /usr");
            }
        }
        Self { scenario, env, _wires: wires, lab, history: RefCell::default() }
    }

    /// Returns the first fault that it finds.
    pub(crate) fn run(&self) -> Result<(), String> {
        let mut oracle = Oracle::new(self.scenario, self.env.dir().join("oracle"), self.env.work().join(ARCHIVE));
        let mut journals = Vec::new();
        for run in 0..=usize::from(self.scenario.runs_twice) {
            let expected = oracle.run();
            self.plan(&expected)?;
            let journal = self.exec(run, if run == 0 { &self.scenario.kills } else { &[] })?;
            let mut faults = judge::wrong_outcomes(&journal.finished, &expected, false);
            faults.extend(self.differences(&oracle));
            no_faults(faults)?;
            journals.push(journal);
        }
        self.write_after_the_run(&mut oracle);
        let mut kill = self.scenario.undo_kill;
        while let Some(journal) = journals.pop() {
            if !self.undo(&mut oracle, &journal, kill.take())? {
                break;
            }
        }
        Ok(())
    }

    /// `/srv/lab` of each machine.
    fn labs(&self) -> Vec<PathBuf> {
        self.lab.hosts().iter().map(|host| host.path("/srv/lab")).collect()
    }

    /// Compares the trees, and how often each command and each undo command has run.
    fn differences(&self, oracle: &Oracle<'_>) -> Vec<String> {
        let mut faults = Vec::new();
        for (machine, lab) in self.labs().iter().enumerate() {
            for folder in ["tree", "counts"] {
                faults.extend(judge::differences(machine, &lab.join(folder), &oracle.lab(machine).join(folder)));
            }
        }
        faults
    }

    fn note(&self, line: String) {
        self.history.borrow_mut().push(line);
    }

    fn command(&self, args: &[&str], beside: impl FnMut() -> bool) -> Result<Ended, String> {
        let log = format!("{}-{}.log", self.history.borrow().len(), args[0]);
        self.note(format!("runbook {} (output in {log})", args.join(" ")));
        process::run(self.env.command(args), &self.env.work().join(log), beside)
    }

    /// A plan must end, succeed and change nothing. What it claims to know must come true.
    fn plan(&self, expected: &Outcomes) -> Result<(), String> {
        Outside::new(self.scenario, self.labs(), 0).open_all();
        let before: Vec<Tree> = self.lab.hosts().iter().map(SshHost::changes).collect();
        let ended = succeeded(self.command(&["plan", RUNBOOK, "--json"], || false)?)?;
        let changes =
            self.lab.hosts().iter().zip(before).flat_map(|(host, before)| before.differences(&host.changes()));
        no_faults(
            changes.filter(|line| !line.contains("srv/lab/gates/")).map(|line| format!("the plan changed {line}")),
        )?;

        let mut finished = Finished::default();
        ended
            .output
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok())
            .for_each(|record| finished.add(&record));
        let known = self.scenario.steps.iter().take_while(|step| is_predictable(step)).count();
        let expected = expected.clone().into_iter().filter(|((step, _), _)| *step < known).collect();
        no_faults(judge::wrong_outcomes(&finished, &expected, true))
    }

    /// Runs the runbook to its end, through these kills.
    fn exec(&self, run: usize, kills: &[Kill]) -> Result<Journal, String> {
        let mut outside = Outside::new(self.scenario, self.labs(), run);
        let mut journal = Journal::of_next_run(self.env.xdg().join("state/runbook/runs"));
        let mut kills = kills.iter().copied();
        let mut args = vec!["exec".to_owned(), RUNBOOK.to_owned()];
        loop {
            let kill = kills.next();
            match kill {
                Some(Kill::BeforeChange { step }) => args.push(format!("--drill-kill={}", id(step))),
                Some(Kill::AfterRecords(count)) => args.push(format!("--drill-kill=@{}", journal.records + count)),
                _ => {}
            }
            let mut reached = None;
            let mut is_killed_in_wait = false;
            let ended = self.command(&args.iter().map(String::as_str).collect::<Vec<_>>(), || {
                journal.update();
                let is_due = match kill {
                    Some(Kill::InWait { step }) => outside.waiting(&journal.finished) == Some(step),
                    Some(Kill::During { step, after_ms }) if outside.has_reached(step, &journal.finished) => {
                        reached.get_or_insert_with(Instant::now).elapsed() >= Duration::from_millis(after_ms)
                    }
                    _ => false,
                };
                if !is_due {
                    outside.serve(&journal.finished);
                }
                is_killed_in_wait |= is_due && matches!(kill, Some(Kill::InWait { .. }));
                is_due
            })?;
            journal.update();
            // The kill may have come after the run's last record.
            let was_finished = args[0] == "resume" && ended.code == Some(2) && ended.output.contains("is finished");
            match (ended.code, kill) {
                (None, Some(kill)) => self.note(format!("killed: {kill:?}, with {} records", journal.records)),
                _ if was_finished => return Ok(journal),
                _ => return succeeded(ended).map(|_| journal),
            }
            if is_killed_in_wait {
                outside.write_and_open();
            }
            args = vec!["resume".to_owned()];
        }
    }

    /// Writes to what the last run has made, or beside it, as an application would.
    fn write_after_the_run(&self, oracle: &mut Oracle<'_>) {
        let mut rng = Rng::new(self.scenario.late_seed);
        let changes = oracle.runs.iter().flatten();
        let changed = changes.flat_map(|change| change.paths.iter().map(|(path, ..)| (change.machine, path.clone())));
        let changed: Vec<(usize, String)> = changed.collect();
        let unpacked: Vec<(usize, String)> =
            changed.iter().filter(|(_, path)| path.starts_with('u')).cloned().collect();
        for n in 0..rng.pick(&[0, 1, 1, 2]) {
            let (machine, path) = match rng.below(4) {
                0 | 1 if !unpacked.is_empty() => rng.pick(&unpacked),
                0 | 2 if !changed.is_empty() => rng.pick(&changed),
                _ => (rng.below(self.scenario.machines), "d0".to_owned()),
            };
            let append = Edit::Append(format!("written-after-the-run-{n}"));
            let (path, edit) = match files::entry(&oracle.tree(machine).join(&path)) {
                Some(Entry::Directory { .. }) => (format!("{path}/new{n}"), append),
                Some(Entry::File { .. }) if rng.percent(25) => (path, Edit::Chmod(rng.pick(&OUTSIDE_MODES))),
                Some(Entry::File { .. }) => (path, append),
                Some(Entry::Link { .. }) | None => continue,
            };
            files::edit(&self.labs()[machine].join("tree").join(&path), &edit);
            self.note(format!("outside write on h{}: {edit:?} to {path}", machine + 1));
            oracle.write_outside(OutsideWrite { machine, path, edit });
        }
    }

    /// Undoes a run. Returns false if there was a conflict, after which the oracle can't know the exact state.
    fn undo(&self, oracle: &mut Oracle<'_>, journal: &Journal, kill: Option<usize>) -> Result<bool, String> {
        let expected = oracle.undo();
        let run =
            journal.folder.as_ref().and_then(|folder| folder.file_name()?.to_str()).expect("the run has a folder");
        let drill = kill.map(|count| format!("--drill-kill=@{}", journal.records + count));
        let args: Vec<&str> = ["undo", run].into_iter().chain(drill.as_deref()).collect();
        let mut ended = self.command(&args, || false)?;
        if ended.code.is_none() && kill.is_some() {
            let again = self.command(&["undo", run], || false)?;
            ended = Ended { code: again.code, output: ended.output + &again.output };
        }
        if expected.iter().all(|result| result.conflicts.is_empty()) {
            succeeded(ended)?;
            return no_faults(self.differences(oracle)).map(|()| true);
        }
        self.note(format!("conflicts: {:?}", expected.iter().map(|result| &result.conflicts).collect::<Vec<_>>()));
        let is_stuck = ended.code == Some(5);
        let output = ended.output.clone();
        self.judge_contested(&expected, ended, &oracle.outside)?;
        if is_stuck {
            // `--force` may overwrite the outside writes. It gets the undo past them, to the changes that nobody has touched.
            let forced = self.command(&["undo", run, "--force"], || false)?;
            self.judge_contested(&expected, Ended { code: forced.code, output: output + &forced.output }, &[])?;
        }
        Ok(false)
    }

    /// An undo with conflicts either stops with exit code 5 or succeeds, and these outside writes survive it.
    fn judge_contested(&self, expected: &[UndoResult], ended: Ended, outside: &[OutsideWrite]) -> Result<(), String> {
        let ended = if ended.code == Some(5) { ended } else { succeeded(ended)? };
        no_faults(self.lab.hosts().iter().zip(expected).enumerate().flat_map(|(machine, (host, expected))| {
            let (layer, is_complete) = (host.machine().layer(), ended.code == Some(0));
            ContestedUndo { machine, layer: &layer, expected, is_complete, output: &ended.output }.faults(outside)
        }))
    }
}

/// A plan can't know of outside writes, and takes two paths to one file for two files (`docs/guides/plans.md`).
fn is_predictable(step: &Step) -> bool {
    let has_second_name = step.on.iter().any(|host| host.name.ends_with("_again"));
    !has_second_name
        && match &step.op {
            Op::Wait { .. } => false,
            Op::Copy { from, .. } => !from.name.ends_with("_again"),
            Op::Directory { .. } | Op::Unpack { .. } | Op::Link { .. } | Op::Record { .. } => true,
            Op::File { path, .. }
            | Op::Line { path, .. }
            | Op::Replace { path, .. }
            | Op::Block { path, .. }
            | Op::Absent { path }
            | Op::Append { path, .. }
            | Op::Look { path }
            | Op::Read { path } => !["via/", "twin", "l"].iter().any(|alias| path.starts_with(alias)),
        }
}

fn succeeded(ended: Ended) -> Result<Ended, String> {
    if ended.code == Some(0) {
        return Ok(ended);
    }
    // Of a plan's events, only those that say what has failed.
    let is_telling = |line: &&str| !line.starts_with('{') || line.contains("\"failed\"") || line.contains("\"denied\"");
    let lines: Vec<&str> = ended.output.lines().filter(is_telling).collect();
    Err(format!("it ended with exit code {:?}:\n{}", ended.code, lines[lines.len().saturating_sub(25)..].join("\n")))
}
