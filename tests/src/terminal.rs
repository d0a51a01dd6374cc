//! A person at a terminal.

use std::process::Command;

use crate::env::TestEnv;
use crate::outcome::Outcome;

const PERSON: &str = include_str!("person.py");

impl TestEnv {
    /// Runs `runbook` at a terminal, where somebody answers these questions, given by their ends in lower case. All that was to be seen is
    /// on stdout.
    pub fn at_a_terminal(&self, args: &[&str], answers: &[(&str, &str)]) -> Outcome {
        self.command_at_a_terminal(&self.command(args), answers)
    }

    /// Like [`Self::at_a_terminal`], for a command that starts `runbook`.
    pub fn command_at_a_terminal(&self, program: &Command, answers: &[(&str, &str)]) -> Outcome {
        let mut person = Command::new("python3");
        person.args(["-c", PERSON]).args(answers.iter().flat_map(|(question, answer)| [question, answer])).arg("--");
        person.arg(program.get_program()).args(program.get_args());
        person.env_clear().envs(program.get_envs().filter_map(|(name, value)| Some((name, value?))));
        Outcome::of(person.current_dir(self.work()))
    }
}
