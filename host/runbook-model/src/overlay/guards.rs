//! Predicts the results of read-only commands from planned changes.

use super::files::PlannedEntry;
use super::{Overlay, OverlayRead, Sequenced, unknown};
use crate::bytes::Bytes;
use crate::call::{Answer, Command, Exit, Output, Target};
use crate::facet::{self, Facet};

/// The result of a command is unknown until this step has run.
pub(super) struct NeedsStep(pub(super) String);

/// A `test` command on a path. Most flags follow links.
struct PathTest<'a> {
    is_negated: bool,
    flag: char,
    path: &'a str,
}

impl<'a> PathTest<'a> {
    fn of(command: &'a Command) -> Option<Self> {
        let mut words = command.argv.iter().map(String::as_str);
        if !matches!(words.next()?, "test" | "/usr/bin/test" | "/bin/test") {
            return None;
        }
        let first = words.next()?;
        let is_negated = first == "!";
        let flag = if is_negated { words.next()? } else { first };
        let path = words.next().filter(|path| path.starts_with('/') && words.next().is_none())?;
        let flag = flag.strip_prefix('-')?.chars().next().filter(|_| flag.len() == 2)?;
        Some(Self { is_negated, flag, path })
    }

    /// Evaluates the test on a planned entry. `None` if the result can't be known.
    fn evaluate(&self, node: &PlannedEntry) -> Option<bool> {
        let holds = match (self.flag, node) {
            (_, PlannedEntry::Absent) => false,
            ('L' | 'h', PlannedEntry::Link { .. }) => true,
            (_, PlannedEntry::Link { .. } | PlannedEntry::BelowLink) => return None,
            ('e', _) => true,
            ('f', node) => matches!(node, PlannedEntry::File { .. }),
            ('d', node) => matches!(node, PlannedEntry::Directory { .. }),
            ('L' | 'h', _) => false,
            ('s', PlannedEntry::File { stat, .. }) => stat.size > 0,
            _ => return None,
        };
        Some(holds != self.is_negated)
    }
}

/// Returns the path that a command tests, if the command does nothing else.
pub(super) fn tested_path(command: &Command) -> Option<&str> {
    PathTest::of(command).map(|test| test.path.trim_end_matches('/'))
}

/// True if two commands give the same answer. Their users and timeouts don't count.
fn is_same(one: &Command, other: &Command) -> bool {
    let item = |command: &Command| {
        (command.argv.clone(), command.cwd.clone(), command.env.clone(), command.stdin.clone(), command.files.clone())
    };
    item(one) == item(other)
}

impl Overlay {
    /// Predicts if a read-only command exits with code 0 after all planned changes. `None` if no planned change affects
    /// it.
    pub(super) fn guard(&self, target: &Target, command: &Command) -> Option<Result<bool, NeedsStep>> {
        if let Some(known) = self.test(target, command) {
            return Some(known);
        }
        let held = self.succeeds_since(target, command);
        let since = held.unwrap_or_default();
        if let Some(step) = self.blocking_step(&facet::of_command(target, command), since) {
            return Some(Err(NeedsStep(step.to_owned())));
        }
        held.map(|_| Ok(true))
    }

    /// Returns the sequence number from which a command is known to exit with code 0.
    fn succeeds_since(&self, target: &Target, command: &Command) -> Option<u64> {
        let mut all = self.satisfied_guards.iter().rev();
        all.find(|Sequenced { item: (on, held), .. }| on == target && is_same(held, command)).map(|held| held.seq)
    }

    /// Predicts the result of a `test` command. It prints nothing, so the exit code is its whole answer.
    fn test(&self, target: &Target, command: &Command) -> Option<Result<bool, NeedsStep>> {
        let test = PathTest::of(command)?;
        let path = test.path.trim_end_matches('/');
        let (held, node) = (self.succeeds_since(target, command), self.node(target, path));
        let since = held.max(node.as_ref().map(|node| node.seq))?;
        if let Some(step) = self.altering_step(&[Facet::path(target, path)], since) {
            return Some(Err(NeedsStep(step.to_owned())));
        }
        match node {
            Some(node) if node.seq == since => {
                Some(test.evaluate(&node.item).ok_or_else(|| NeedsStep(self.pending_step(target).to_owned())))
            }
            _ => Some(Ok(true)),
        }
    }

    pub(super) fn read_commands(&self, target: &Target, commands: &[Command]) -> OverlayRead {
        let mut decided = 0;
        for command in commands {
            match self.test(target, command) {
                Some(Ok(_)) => decided += 1,
                Some(Err(NeedsStep(step))) => return unknown(&step),
                None => {
                    if let Some(step) = self.blocking_step(&facet::of_command(target, command), 0) {
                        return unknown(step);
                    }
                }
            }
        }

        match decided {
            0 => OverlayRead::Through,
            all if all == commands.len() => {
                let outputs = commands.iter().filter_map(|command| self.predicted_output(target, command)).collect();
                OverlayRead::Answer(Ok(Answer::Outputs(outputs)))
            }
            _ => OverlayRead::Merge,
        }
    }

    fn predicted_output(&self, target: &Target, command: &Command) -> Option<Output> {
        let holds = self.test(target, command)?.ok()?;
        Some(Output { exit: Exit::Code(i32::from(!holds)), stdout: Bytes::default(), stderr: Bytes::default() })
    }

    pub(super) fn merge_outputs(&self, target: &Target, commands: &[Command], outputs: Vec<Output>) -> Vec<Output> {
        let pairs = commands.iter().zip(outputs);
        pairs.map(|(command, output)| self.predicted_output(target, command).unwrap_or(output)).collect()
    }
}
