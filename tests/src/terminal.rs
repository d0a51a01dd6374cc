//! A person at a terminal.

use std::process::Command;

use crate::env::TestEnv;
use crate::outcome::Outcome;

/// `QUESTION ANSWER ... -- PROGRAM ARGUMENT...`: types the answer to the first question with which the terminal's text ends.
const PERSON: &str = r#"import os, pty, select, sys, termios, time
words = sys.argv[1:]
end = words.index("--")
answers = dict(zip(words[:end:2], words[1:end:2]))
pid, terminal = pty.fork()
if pid == 0:
    os.execvp(words[end + 1], words[end + 1:])
seen = b""
while True:
    # A question that has no answer would wait for ever.
    if seen.endswith((b"] ", b": ")) and not select.select([terminal], [], [], 30)[0]:
        os.kill(pid, 9)
    try:
        seen += os.read(terminal, 4096)
    except OSError:
        break
    for question, answer in answers.items():
        if seen.lower().endswith(question.encode()):
            while ("password" in question or "access_key)" in question) and termios.tcgetattr(terminal)[3] & termios.ECHO:
                time.sleep(0.01)
            os.write(terminal, answer.encode() + b"\n")
            break
sys.stdout.buffer.write(seen)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
"#;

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
