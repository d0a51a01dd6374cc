//! Finds pipelines in a shell script whose last command hides the exit code of the ones before it.
//!
//! This isn't a full shell parser. It knows quoting, substitutions, here-documents and compound commands well enough to
//! find the pipelines whose exit code counts, and reports nothing for code that it doesn't understand.

mod lexer;
#[cfg(test)]
mod tests;

use std::ops::Range;

use lexer::{Kind, Token};

/// Compound commands that are nested deeper than this aren't examined.
const MAX_DEPTH: usize = 32;

/// Programs that transform their input and succeed whatever it is.
const FILTERS: [&str; 26] = [
    "awk", "base64", "bzip2", "cat", "column", "cut", "fmt", "fold", "gawk", "gzip", "head", "logger", "nl", "paste",
    "pigz", "rev", "sed", "sort", "tac", "tail", "tee", "tr", "uniq", "wc", "xz", "zstd",
];

/// Commands whose exit code doesn't matter, because they only produce or select text.
const PRODUCERS: [&str; 12] =
    [":", "date", "echo", "env", "grep", "hostname", "printf", "pwd", "seq", "true", "uname", "yes"];

/// A pipeline that succeeds even if `hidden` fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HiddenExitCode {
    /// The command whose exit code is lost.
    pub(super) hidden: String,
    /// The last command of the pipeline.
    pub(super) filter: String,
    /// The byte range in the script from the last `|` to the end of the last command's name.
    pub(super) range: Range<usize>,
}

/// Finds the pipelines of a script that hide an exit code.
pub(super) fn hidden_exit_codes(script: &str) -> Vec<HiddenExitCode> {
    if !script.contains('|') || script.contains("PIPESTATUS") {
        return Vec::new();
    }
    let tokens = lexer::tokens(script);
    let mut parser = Parser { tokens: &tokens, next: 0, pipefail: false, found: Vec::new() };
    parser.list(None, 0);
    parser.found
}

/// Returns the index of the script in a command line such as `sudo sh -ec SCRIPT`, unless the options turn `pipefail`
/// on.
pub(super) fn script_argument(argv: &[&str]) -> Option<usize> {
    let is_shell = |word: &&str| matches!(basename(word), "sh" | "ash" | "bash" | "dash" | "ksh" | "zsh");
    let shell = argv.iter().position(is_shell)?;
    let mut has_script = false;
    let mut arguments = argv.iter().enumerate().skip(shell + 1);
    while let Some((index, argument)) = arguments.next() {
        let Some(letters) = argument.strip_prefix('-') else { return has_script.then_some(index) };
        if letters.starts_with('-') {
            continue;
        }
        has_script |= letters.contains('c');
        if letters.contains('o') && arguments.next().is_some_and(|(_, option)| *option == "pipefail") {
            return None;
        }
    }
    None
}

fn basename(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// One command of a pipeline.
#[derive(Default)]
struct Command {
    /// The program in this command whose failure would matter.
    fallible: Option<String>,
    /// The command's name and the offset of the name's end, if the command is a filter.
    filter: Option<(String, usize)>,
}

struct Parser<'t> {
    tokens: &'t [Token<'t>],
    next: usize,
    pipefail: bool,
    found: Vec<HiddenExitCode>,
}

impl<'t> Parser<'t> {
    fn peek(&self) -> Option<&'t Token<'t>> {
        self.tokens.get(self.next)
    }

    fn next_is(&self, text: &str) -> bool {
        self.peek().is_some_and(|token| token.text == text)
    }

    fn eat(&mut self, text: &str) -> bool {
        let is_next = self.next_is(text);
        self.next += usize::from(is_next);
        is_next
    }

    fn skip_past(&mut self, text: &str) {
        while self.peek().is_some() && !self.eat(text) {
            self.next += 1;
        }
    }

    fn skip_newlines(&mut self) {
        while self.eat("\n") {}
    }

    /// Reads commands up to and including the word `end`. Returns the last program among them whose failure would
    /// matter.
    fn list(&mut self, end: Option<&str>, depth: usize) -> Option<String> {
        if depth > MAX_DEPTH {
            self.next = self.tokens.len();
        }
        let mut fallible = None;
        while let Some(token) = self.peek() {
            if end.is_some_and(|end| self.eat(end)) {
                break;
            }
            if token.text == ";;" {
                self.next += 1;
                self.skip_case_pattern();
            } else if matches!(token.text, "then" | "elif" | "else" | "do" | "!")
                || token.kind == Kind::Operator && token.text != "("
            {
                self.next += 1;
            } else {
                fallible = self.pipeline(depth).or(fallible);
            }
        }
        fallible
    }

    /// Skips a pattern of `case`, in which `|` isn't a pipe.
    fn skip_case_pattern(&mut self) {
        self.skip_newlines();
        if !self.next_is("esac") {
            self.skip_past(")");
        }
    }

    fn pipeline(&mut self, depth: usize) -> Option<String> {
        let found_before = self.found.len();
        let mut last = self.command(depth);
        let (mut hidden, mut pipe) = (None, 0);
        while let Some(token) = self.peek().filter(|token| token.text == "|") {
            // The output of a compound command is used, not the exit codes inside it.
            self.found.truncate(found_before);
            pipe = token.start;
            self.next += 1;
            self.skip_newlines();
            hidden = hidden.or(last.fallible);
            last = self.command(depth);
        }

        let is_ignored = self.next_is("&")
            || self.next_is("||") && self.tokens.get(self.next + 1).is_some_and(|t| matches!(t.text, "true" | ":"));
        if is_ignored {
            self.found.truncate(found_before);
            return None;
        }
        if let (Some(hidden), Some((filter, end)), false) = (&hidden, last.filter, self.pipefail) {
            self.found.push(HiddenExitCode { hidden: hidden.clone(), filter, range: pipe..end });
        }
        last.fallible.or(hidden)
    }

    fn command(&mut self, depth: usize) -> Command {
        let Some(first) = self.peek() else { return Command::default() };
        let end = match first.text {
            "{" => "}",
            "(" => ")",
            "if" => "fi",
            "for" | "while" | "until" => "done",
            "case" => "esac",
            "[[" => {
                self.skip_past("]]");
                return Command::default();
            }
            _ => return self.simple_command(depth),
        };
        self.next += 1;
        if end == "esac" {
            self.skip_past("in");
            self.skip_case_pattern();
        }
        let fallible = self.list(Some(end), depth + 1);
        // Skip the redirections of the compound command.
        self.words();
        // Conditions and loops that are piped somewhere produce text.
        Command { fallible: fallible.filter(|_| matches!(end, "}" | ")")), filter: None }
    }

    /// Reads words up to the next operator, without redirections.
    fn words(&mut self) -> Vec<&'t Token<'t>> {
        let mut words = Vec::new();
        while let Some(token) = self.peek().filter(|token| token.kind != Kind::Operator) {
            self.next += 1;
            match token.kind {
                Kind::Redirection => self.next += usize::from(self.peek().is_some_and(|t| t.kind == Kind::Word)),
                _ => words.push(token),
            }
        }
        words
    }

    fn simple_command(&mut self, depth: usize) -> Command {
        let words = self.words();
        if !words.is_empty() && depth < MAX_DEPTH && self.eat("(") {
            // This defines a function. Only its callers know whether its exit code counts.
            self.skip_past(")");
            self.skip_newlines();
            let found_before = self.found.len();
            self.command(depth + 1);
            self.found.truncate(found_before);
            return Command::default();
        }

        let Some((program, arguments)) = without_wrappers(&words).split_first() else { return Command::default() };
        let arguments: Vec<&str> = arguments.iter().map(|token| token.text).collect();
        let name = basename(program.text.trim_matches(['"', '\'']));
        if name == "set"
            && let Some(option) = arguments.windows(2).find(|pair| pair[1] == "pipefail")
        {
            self.pipefail = option[0].starts_with('-');
        }
        if FILTERS.contains(&name) && !judges_input(name, &arguments) {
            return Command { fallible: None, filter: Some((name.to_owned(), program.start + program.text.len())) };
        }
        Command { fallible: (!PRODUCERS.contains(&name)).then(|| name.to_owned()), filter: None }
    }
}

/// Drops assignments and programs that only start another one, such as `sudo` and `timeout 30`.
fn without_wrappers<'w, 't>(mut words: &'w [&'t Token<'t>]) -> &'w [&'t Token<'t>] {
    while let Some((first, rest)) = words.split_first() {
        let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        let is_assignment = first.text.split_once('=').is_some_and(|(name, _)| is_name(name));
        let has_option = rest.first().is_none_or(|word| word.text.starts_with('-'));
        words = match first.text {
            _ if is_assignment => rest,
            "sudo" | "doas" | "env" | "exec" | "command" | "nice" if !has_option => rest,
            "timeout" if !has_option => &rest[1..],
            _ => break,
        };
    }
    words
}

/// True if the arguments turn a filter into a check, such as `sort -c` or an awk program with `exit 1`.
fn judges_input(filter: &str, arguments: &[&str]) -> bool {
    let has_option = |letters: &[char], long: &[&str]| {
        arguments.iter().any(|argument| match argument.strip_prefix("--") {
            Some(name) => long.iter().any(|long| name.starts_with(long)),
            None => argument.starts_with('-') && argument.contains(letters),
        })
    };
    let quits_with_code = |script: &&str| {
        script.match_indices(['q', 'Q']).any(|(at, _)| script[at + 1..].trim_start().starts_with(char::is_numeric))
    };
    match filter {
        "awk" | "gawk" => arguments.iter().any(|argument| argument.contains("exit") || *argument == "-f"),
        "sed" => arguments.iter().any(quits_with_code),
        "sort" => has_option(&['c', 'C'], &["check"]),
        "bzip2" | "gzip" | "pigz" | "xz" | "zstd" => has_option(&['d', 't'], &["decompress", "test"]),
        _ => false,
    }
}
