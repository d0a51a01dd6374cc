//! Generates the text that a helper shell runs. Each command costs one fork: a subshell executes it in a new process
//! session.

use std::sync::Arc;

use crate::protocol::flush;
use crate::protocol::frame::FrameSpec;
use crate::protocol::item::{ItemBody, JobItem};
use crate::protocol::mark_spec::{self, MarkSpec};
use crate::protocol::prepare::{PreparedCommand, ShellWord, Stdin, WordPart, uses_system_locale};
use crate::protocol::quote::quote;

/// Returns the shell text of a job. Each item is a brace group, which the shell reads completely before it runs any of
/// it. So nothing can come between the item's markers.
///
/// `first` has the texts that the shell needs before the items: its setup, and the libraries that it lacks. `previous`
/// has the process groups of the shell's last job.
pub(crate) fn script(items: &[Arc<JobItem>], specs: &[FrameSpec], first: &[&str], previous: &[u32]) -> Vec<u8> {
    let mut text = ScriptBuilder::default();
    for position in first {
        text.add("{\n");
        text.add(position);
        text.add("}\n");
    }

    if let (Some(spec), false) = (specs.first(), previous.is_empty()) {
        // A process that the last job left running could still write to the shell's streams. Then the shell must not be
        // used.
        let alive: Vec<String> = previous.iter().map(|group| format!("kill -0 -{group}")).collect();
        text.add(&format!("if {{ {}; }} 2>/dev/null; then ", alive.join(" || ")));
        text.marker(&spec.nonce, "B", "", &[1, 2]);
        text.add("exit; fi\n");
    }

    for (item, spec) in items.iter().zip(specs) {
        let epilogue = match item.stdin() {
            Some(Stdin::Feed) => "exit\n}\n",
            // Data that the script left unread must not be run as shell text.
            Some(Stdin::Part(_)) => "[ \"$RB_S\" = 0 ] || exit\n}\n",
            _ => "}\n",
        };
        text.add("{\n");
        match &item.body {
            ItemBody::Commands(commands) => text.commands(commands, &spec.nonce, item.marked.as_ref()),
            ItemBody::Script { text: body, arguments, stdin, .. } => {
                text.add("{ ");
                text.input(stdin);
                text.add("( exec 2>&4 4>&-\n");
                text.marker(&spec.nonce, "S", "0", &[1, 2]);
                text.add("set --");
                for argument in arguments {
                    text.add(" ");
                    quote(&mut text.0, argument);
                }
                text.add("\n");
                text.add(body);
                text.add("\n)");
                text.redirect(stdin);
                text.add("; RB_S=$?; } 4>&2 2>/dev/null\n");
            }
        }
        let keep = item.marked.as_ref().is_some_and(|marked| marked.keep.is_some());
        text.marker(&spec.nonce, "E", "\"$RB_S\"", if keep { &mark_spec::SAVE_DESCRIPTORS } else { &[1, 2] });
        if keep {
            text.add("exec 7>&- 9>&-\n");
        }
        text.add(epilogue);
    }
    text.0
}

/// The position of a command in its pipeline.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PipelinePosition {
    /// The command isn't part of a pipeline.
    Only,
    /// The command is the first of a pipeline.
    First,
    /// The command reads the output of another one.
    Later,
}

/// A buffer for shell text.
#[derive(Default)]
struct ScriptBuilder(Vec<u8>);

impl ScriptBuilder {
    fn add(&mut self, text: &str) {
        self.0.extend_from_slice(text.as_bytes());
    }

    /// Adds code that prints a marker on each of `streams`. `rest` is shell text.
    fn marker(&mut self, nonce: &str, kind: &str, rest: &str, streams: &[u8]) {
        for stream in streams {
            let value = if rest.is_empty() { "''" } else { rest };
            self.add(&format!("printf '{nonce} {kind} %s\\n' {value} >&{stream}\n"));
        }
    }

    fn input(&mut self, stdin: &Stdin) {
        if let Stdin::Inline(text) = stdin {
            self.add("printf '%s' ");
            quote(&mut self.0, text);
            self.add(" 2>/dev/null | ");
        }
    }

    fn redirect(&mut self, stdin: &Stdin) {
        if matches!(stdin, Stdin::Null) {
            self.add(" </dev/null");
        }
    }

    fn commands(&mut self, commands: &[PreparedCommand], nonce: &str, marked: Option<&MarkSpec>) {
        let blocks = marked.and_then(MarkSpec::blocks);
        let keep = blocks.is_some();
        let [stdout, stderr] = if keep { mark_spec::SAVE_DESCRIPTORS } else { [1, 2] };
        let streams = if keep { "4>&9 2>/dev/null >&7" } else { "4>&2 2>/dev/null" };
        self.add("RB_D=\n");
        if let Some(marked) = marked {
            self.add("RB_M=");
            quote(&mut self.0, marked.path().as_bytes());
            self.add(&blocks.map_or("\n".to_owned(), |blocks| format!("\nrb_keep {blocks} || exec 7>&1 9>&2\n")));
        }

        let files: Vec<_> = commands.iter().flat_map(|command| &command.files).collect();
        if !files.is_empty() {
            self.add("if RB_D=$(rb_temporary \"${TMPDIR:-/tmp}\" || rb_temporary /dev/shm)\nthen\n");
            self.marker(nonce, "D", "\"$RB_D\"", &[stderr]);
            self.add("fi\nif [ -n \"$RB_D\" ] && ( umask 077");
            for (name, content) in &files {
                self.add(" && printf '%s' ");
                quote(&mut self.0, content);
                self.add(&format!(" >\"$RB_D/{name}\""));
            }
            self.add(" ) 2>/dev/null\nthen\n");
        }

        if let [command] = commands {
            self.add("{ ");
            self.input(&command.stdin);
            self.subshell(command, nonce, PipelinePosition::Only, marked);
            self.add(&format!("; RB_S=$?; }} {streams}\n"));
        } else {
            if let Some(marked) = marked {
                self.add("if ");
                self.start(nonce, "''", marked);
                self.add("\nthen\n");
            }
            self.marker(nonce, "S", "0", &[stdout, stderr]);
            self.add("{ ");
            for (place, command) in commands.iter().enumerate() {
                if place == 0 {
                    self.input(&command.stdin);
                } else {
                    self.add(" |\n");
                }
                self.add("{ ");
                self.subshell(
                    command,
                    nonce,
                    if place == 0 { PipelinePosition::First } else { PipelinePosition::Later },
                    marked,
                );
                self.add("\nRB_S=$?\n");
                if marked.is_some() {
                    self.add(&format!("rb_note part {place} \"$RB_S\"\n"));
                }
                self.marker(nonce, "P", &format!("\"{place} $RB_S\""), &[4]);
                self.add("}");
            }
            self.add(&format!("\n}} {streams}\nRB_S=0\n"));
            if marked.is_some() {
                self.add("else\n");
                self.marker(nonce, "F", "\"$RB_F\"", &[stderr]);
                self.add("RB_S=125\nfi\n");
            }
        }

        if !files.is_empty() {
            self.add("else\n");
            self.marker(nonce, "F", "files", &[stderr]);
            self.add("RB_S=125\nfi\n[ -z \"$RB_D\" ] || rm -rf -- \"$RB_D\"\n");
        }

        if let Some(marked) = marked {
            self.0.extend(marked.flush.command());
            self.add(&format!(" </dev/null 2>&{stderr} || RB_S={}\n", flush::FAILED));
            // The end mark is written before any output, because writing to a lost connection kills the shell.
            self.add("rb_note end \"$RB_S\"\n");
        }
    }

    /// Adds code that writes the start mark, and fails if the command must not run because its session has lost the
    /// lease.
    fn start(&mut self, nonce: &str, pid: &str, marked: &MarkSpec) {
        self.add("rb_start ");
        quote(&mut self.0, marked.boot_id().as_bytes());
        self.add(&format!(" {nonce} {pid} {}", marked.session));
    }

    /// Adds the subshell that executes the command.
    fn subshell(
        &mut self,
        command: &PreparedCommand,
        nonce: &str,
        position: PipelinePosition,
        marked: Option<&MarkSpec>,
    ) {
        let keep = marked.is_some_and(|marked| marked.keep.is_some());
        self.add(if keep { "( exec 2>&4 4>&- 7>&- 9>&-\nrb_pid\n" } else { "( exec 2>&4 4>&-\nrb_pid\n" });
        if let Some(cwd) = &command.cwd {
            self.add("cd -- ");
            let mut path = if cwd.starts_with('/') { Vec::new() } else { b"./".to_vec() };
            path.extend_from_slice(cwd.as_bytes());
            quote(&mut self.0, &path);
            self.add(" || {\n");
            self.marker(nonce, "F", "cwd", &[2]);
            self.add("exit 125\n}\n");
        }

        match (marked, position) {
            (None, _) => {}
            (Some(marked), PipelinePosition::Only) => {
                self.start(nonce, "\"$RB_P\"", marked);
                self.add(" || {\n");
                self.marker(nonce, "F", "\"$RB_F\"", &[2]);
                self.add("exit 125\n}\n");
            }
            (Some(_), PipelinePosition::First | PipelinePosition::Later) => self.add("rb_note group \"$RB_P\"\n"),
        }

        if uses_system_locale(&command.env) {
            self.add("rb_locale\n");
        }
        for (name, value) in &command.env {
            self.add(&format!("export {name}="));
            self.word(value);
            self.add("\n");
        }

        match position {
            PipelinePosition::Only => self.marker(nonce, "S", "\"$RB_P\"", &[1, 2]),
            PipelinePosition::First | PipelinePosition::Later => self.marker(nonce, "Q", "\"$RB_P\"", &[2]),
        }

        // A file test ends at once, so it needs neither a program nor a process session. These operators work alike in
        // all shells.
        let is_test = matches!(command.argv.as_slice(), [program, operator, _]
            if literal(program) == Some(b"test")
                && matches!(literal(operator), Some([b'-', b'e' | b'f' | b'd' | b'h'])));

        self.add(if is_test { "" } else { "rb_exec" });
        for word in &command.argv {
            self.add(" ");
            self.word(word);
        }

        self.add("\n)");
        if position != PipelinePosition::Later {
            self.redirect(&command.stdin);
        }
    }

    fn word(&mut self, word: &ShellWord) {
        for piece in word {
            match piece {
                WordPart::Literal(bytes) => quote(&mut self.0, bytes),
                WordPart::File(name) => self.add(&format!("\"$RB_D/{name}\"")),
            }
        }
    }
}

/// Returns the bytes of a word that has no placeholders.
fn literal(word: &ShellWord) -> Option<&[u8]> {
    match word.as_slice() {
        [WordPart::Literal(bytes)] => Some(bytes),
        _ => None,
    }
}
