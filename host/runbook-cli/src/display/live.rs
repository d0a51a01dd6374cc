//! The live display of a run on a terminal. Finished steps scroll up, and each running step has a bar with its time and
//! current activity.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use runbook_engine::journal::Watcher;
use runbook_model::event::{Event, Instance, Record, StepOutcome, Verb};
use runbook_model::words;

use super::short::ShortOutput;
use super::shorten;
use super::throttle::Throttle;

/// The interval at which a step's bar is redrawn.
const SPINNER: Duration = Duration::from_millis(120);

/// The interval at which the run's bar is redrawn.
const CLOCK: Duration = Duration::from_millis(250);

/// The display for a stderr that is a terminal.
pub(crate) struct LiveDisplay {
    bars: MultiProgress,
    short: Option<Arc<ShortOutput>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    verb: Option<Verb>,
    running: BTreeMap<Instance, ProgressBar>,
    total: Option<ProgressBar>,
    /// The ids of the finished steps. A step on several hosts counts once.
    ended: std::collections::BTreeSet<String>,
    throttle: Throttle,
    /// The lines that are held back while a question is open. `None` if there is no question.
    held: Option<Vec<String>>,
}

impl LiveDisplay {
    pub(crate) fn new(short: Option<Arc<ShortOutput>>) -> Self {
        Self { bars: MultiProgress::new(), short, state: Mutex::new(State::default()) }
    }

    /// Hides the display for a question. The run continues, and its lines are held back.
    pub(crate) fn hide(&self) {
        let mut state = self.state();
        // The bars' timers are stopped first, or one could redraw between the next two statements.
        state.running.values().chain(&state.total).for_each(ProgressBar::disable_steady_tick);
        let _ = self.bars.clear();
        self.bars.set_draw_target(ProgressDrawTarget::hidden());
        state.held = Some(Vec::new());
    }

    /// Shows the display again after a question.
    pub(crate) fn show_again(&self) {
        self.restore(&mut self.state());
    }

    fn restore(&self, state: &mut State) {
        let Some(held) = state.held.take() else { return };
        self.bars.set_draw_target(ProgressDrawTarget::stderr());
        for line in held {
            let _ = self.bars.println(line);
        }
        state.running.values().for_each(|bar| bar.enable_steady_tick(SPINNER));
        state.total.iter().for_each(|bar| bar.enable_steady_tick(CLOCK));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, instance: &Instance, state: &State, message: &str) {
        if let Some(bar) = state.running.get(instance) {
            bar.set_message(one_line(message));
        }
    }
}

impl Watcher for LiveDisplay {
    fn record(&self, record: &Record) {
        let mut state = self.state();
        match &record.event {
            Event::RunStarted { verb, steps, .. } => {
                state.verb = Some(*verb);
                let bar = self.bars.add(ProgressBar::new(steps.len() as u64));
                bar.set_style(style("{wide_bar:.green/dim} {pos}/{len} steps  {elapsed_precise}"));
                bar.enable_steady_tick(CLOCK);
                state.total = Some(bar);
            }
            Event::StepStarted { instance, .. } => {
                let bar = ProgressBar::new_spinner().with_prefix(instance.to_string());
                bar.set_style(style("{spinner:.cyan} {prefix:.bold} {elapsed} {wide_msg:.dim}"));
                let bar = match &state.total {
                    Some(total) => self.bars.insert_before(total, bar),
                    None => self.bars.add(bar),
                };
                bar.enable_steady_tick(SPINNER);
                if let Some(old) = state.running.insert(instance.clone(), bar) {
                    old.finish_and_clear();
                }
            }
            Event::Intended { instance, diff, request, .. }
                if self.short.is_some() && shorten::quotes_script(&diff.summary, request) =>
            {
                self.update(instance, &state, "run a script");
            }
            Event::Intended { instance, diff, .. } => self.update(instance, &state, &diff.summary),
            Event::Looked { instance, request, .. } => {
                let call = words::call(&request.call);
                let is_hidden = self.short.is_some() && call.contains("sh ") && call.contains(" -c ");
                self.update(instance, &state, if is_hidden { "checking" } else { &call });
            }
            Event::Progress { instance, message, done, total, unit } => {
                self.update(instance, &state, &progress_text(message, *done, *total, unit));
            }
            Event::StepFinished { instance, outcome, .. } => {
                if let Some(bar) = state.running.remove(instance) {
                    bar.finish_and_clear();
                }
                let top = instance.step.split('/').next().unwrap_or_default().to_owned();
                if *outcome != StepOutcome::Skipped || state.verb == Some(Verb::Plan) {
                    state.ended.insert(top);
                }
                if let Some(total) = &state.total {
                    total.set_position(state.ended.len() as u64);
                }
            }
            Event::RunFinished { .. } => {
                // If a question is still open, nothing waits for its answer any more.
                self.restore(&mut state);
                for bar in state.running.values().chain(&state.total) {
                    bar.finish_and_clear();
                }
            }
            _ => {}
        }
        let verb = state.verb.unwrap_or(Verb::Exec);
        let lines = match &self.short {
            Some(short) => short.lines(record),
            None => state.throttle.lines(&record.event, verb),
        };
        for text in lines {
            let text = if colours() { text } else { anstream::adapter::strip_str(&text).to_string() };
            match &mut state.held {
                Some(held) => held.push(text),
                None => drop(self.bars.println(text)),
            }
        }
    }
}

/// True if colours are wanted. The bars bypass the stream that would otherwise strip them.
fn colours() -> bool {
    anstream::AutoStream::choice(&std::io::stderr()) != anstream::ColorChoice::Never
}

fn style(template: &str) -> ProgressStyle {
    let plain = template.replace(":.green/dim", "").replace(":.cyan", "").replace(":.bold", "").replace(":.dim", "");
    let template = if colours() { template } else { &plain };
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner())
}

fn one_line(text: &str) -> String {
    words::safe(text).replace(['\n', '\t'], " ")
}

fn progress_text(message: &str, done: u64, total: Option<u64>, unit: &str) -> String {
    match (total, unit) {
        (Some(total), "bytes") => {
            format!("{message} {} of {}", indicatif::HumanBytes(done), indicatif::HumanBytes(total))
        }
        (Some(total), unit) => format!("{message} {done} of {total} {unit}"),
        (None, _) if done == 0 => message.to_owned(),
        (None, "bytes") => format!("{message} {}", indicatif::HumanBytes(done)),
        (None, unit) => format!("{message} {done} {unit}"),
    }
}
