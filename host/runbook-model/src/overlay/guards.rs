//! Predicts the results of read-only commands from planned changes.

use super::files::Node;
use super::{At, Overlay, OverlayRead, unknown};
use crate::bytes::Bytes;
use crate::call::{Answer, Command, Exit, Output, Target};
use crate::facet::{self, Facet};

/// A `test` command on a path. Most flags follow links.
struct Test<'a> {
    is_negated: bool,
    flag: char,
    path: &'a str,
}

impl<'a> Test<'a> {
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
    fn says(&self, node: &Node) -> Option<bool> {
        let holds = match (self.flag, node) {
            (_, Node::Absent) => false,
            ('L' | 'h', Node::Link { .. }) => true,
            (_, Node::Link { .. } | Node::Beyond) => return None,
            ('e', _) => true,
            ('f', node) => matches!(node, Node::File { .. }),
            ('d', node) => matches!(node, Node::Directory { .. }),
            ('L' | 'h', _) => false,
            ('s', Node::File { stat, .. }) => stat.size > 0,
            _ => return None,
        };
        Some(holds != self.is_negated)
    }
}

/// Returns the path that a command tests, if the command does nothing else.
pub(super) fn tested(command: &Command) -> Option<&str> {
    Test::of(command).map(|test| test.path.trim_end_matches('/'))
}

/// True if two commands give the same answer. Their users and timeouts don't count.
fn is_same(one: &Command, other: &Command) -> bool {
    let what = |command: &Command| {
        (command.argv.clone(), command.cwd.clone(), command.env.clone(), command.stdin.clone(), command.files.clone())
    };
    what(one) == what(other)
}

impl Overlay {
    /// Predicts if a read-only command exits with code 0 after all planned changes. `None` if no planned change affects
    /// it.
    pub(super) fn guard(&self, target: &Target, command: &Command) -> Option<Result<bool, String>> {
        if let Some(known) = self.test(target, command) {
            return Some(known);
        }
        let held = self.held(target, command);
        let since = held.unwrap_or_default();
        if let Some(step) = self.disturbed(&facet::of_command(target, command), since) {
            return Some(Err(step.to_owned()));
        }
        held.map(|_| Ok(true))
    }

    /// Returns the sequence number from which a command is known to exit with code 0.
    fn held(&self, target: &Target, command: &Command) -> Option<u64> {
        let mut all = self.holds.iter().rev();
        all.find(|At { what: (on, held), .. }| on == target && is_same(held, command)).map(|held| held.at)
    }

    /// Predicts the result of a `test` command. It prints nothing, so the exit code is its whole answer.
    fn test(&self, target: &Target, command: &Command) -> Option<Result<bool, String>> {
        let test = Test::of(command)?;
        let path = test.path.trim_end_matches('/');
        let (held, node) = (self.held(target, command), self.node(target, path));
        let since = held.max(node.as_ref().map(|node| node.at))?;
        if let Some(step) = self.altered(&[Facet::path(target, path)], since) {
            return Some(Err(step.to_owned()));
        }
        match node {
            Some(node) if node.at == since => {
                Some(test.says(&node.what).ok_or_else(|| self.step_of(target).to_owned()))
            }
            _ => Some(Ok(true)),
        }
    }

    pub(super) fn commands(&self, target: &Target, commands: &[Command]) -> OverlayRead {
        let mut decided = 0;
        for command in commands {
            match self.test(target, command) {
                Some(Ok(_)) => decided += 1,
                Some(Err(step)) => return unknown(&step),
                None => {
                    if let Some(step) = self.disturbed(&facet::of_command(target, command), 0) {
                        return unknown(step);
                    }
                }
            }
        }
        match decided {
            0 => OverlayRead::Through,
            all if all == commands.len() => {
                let outputs = commands.iter().filter_map(|command| self.said(target, command)).collect();
                OverlayRead::Answer(Ok(Answer::Outputs(outputs)))
            }
            _ => OverlayRead::Merge,
        }
    }

    fn said(&self, target: &Target, command: &Command) -> Option<Output> {
        let holds = self.test(target, command)?.ok()?;
        Some(Output { exit: Exit::Code(i32::from(!holds)), stdout: Bytes::default(), stderr: Bytes::default() })
    }

    pub(super) fn merge_outputs(&self, target: &Target, commands: &[Command], outputs: Vec<Output>) -> Vec<Output> {
        let pairs = commands.iter().zip(outputs);
        pairs.map(|(command, output)| self.said(target, command).unwrap_or(output)).collect()
    }
}
