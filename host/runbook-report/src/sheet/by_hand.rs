//! Translates a change into commands for a person: lines for a root shell on the machine, or for a shell with kubectl.

use std::fmt::Write as _;

use runbook_model::call::{
    Attributes, Change, Command, Content, FileWant, FilesWrite, HttpRequest, Input, KubeWrite, ObjectRef, PatchType,
    SourceRef, SshWrite, Target, WriteOp,
};
use runbook_model::delta::{self, visible_text};
use runbook_model::hide;
use runbook_model::redact::{self, HIDDEN};
use serde_json::Value;

use super::legend::MARK;

/// The maximum size in bytes of a file that is printed. Nobody would type more.
const MAX_PRINTED_BYTES: usize = 32 << 10;

/// Returns the shell lines for a change.
///
/// `edits` is true if the step read the file before writing it. The write is then an edit of unknown content, which
/// only a person can apply.
pub(super) fn lines(change: &Change, edits: bool) -> String {
    let text = match &change.op {
        WriteOp::Ssh(op) => ssh(op),
        WriteOp::Files(op) => files(op, edits, &change.effect.summary),
        WriteOp::Kube(op) => kube(op),
    };
    with_note_on_hidden(&without_tokens(text.trim_end()))
}

/// Adds a note that keeps the reader from typing the placeholder of a hidden value.
pub(super) fn with_note_on_hidden(text: &str) -> String {
    let note = if text.contains(HIDDEN) { "# What is (hidden) here stands in the runbook's files.\n" } else { "" };
    format!("{note}{text}")
}

/// Replaces the tokens of secrets with their names, as the sheet's list of keys has them.
pub(super) fn without_tokens(text: &str) -> String {
    redact::names(text).iter().fold(text.to_owned(), |text, name| text.replace(&redact::token(name), &secret(name)))
}

pub(super) fn secret(name: &str) -> String {
    format!("<{name}>")
}

fn ssh(op: &SshWrite) -> String {
    match op {
        SshWrite::Run { pipeline, .. } => run(pipeline),
        SshWrite::Reboot { .. } => "reboot".to_owned(),
        SshWrite::Confirm { commit, revert, .. } => {
            let revert = run(std::slice::from_ref(revert.as_ref()));
            format!(
                "{}\n# If you can't reach the machine any more, at its console:\n{revert}",
                run(std::slice::from_ref(commit.as_ref()))
            )
        }
        SshWrite::Http { request, .. } => http(request),
    }
}

fn run(pipeline: &[Command]) -> String {
    let (mut before, mut after, mut line) = (String::new(), String::new(), String::new());
    for (number, command) in pipeline.iter().enumerate() {
        if number > 0 {
            line.push_str(" | ");
        }

        for (name, content) in &command.files {
            let _ = writeln!(before, "cat > /tmp/{name} {}", here_document(&visible_text(content)));
        }

        let with_files = |text: &str| {
            command
                .files
                .iter()
                .fold(text.to_owned(), |text, (name, _)| text.replace(&format!("{{{name}}}"), &format!("/tmp/{name}")))
        };

        if let Some(folder) = &command.cwd {
            let _ = write!(line, "cd {} && ", shell_quote(folder));
        }
        if let Some(user) = &command.as_user {
            let _ = write!(line, "runuser -u {} -- ", shell_quote(user));
        }

        let mut env = command
            .env
            .iter()
            .filter(|(name, _)| !AUTOMATION_VARIABLES.iter().any(|begin| name.starts_with(begin)))
            .peekable();
        if env.peek().is_some() && command.as_user.is_some() {
            line.push_str("env ");
        }

        for (name, value) in env {
            let _ = write!(line, "{name}={} ", shell_quote(&with_files(&visible_text(value))));
        }

        let argv = interactive_argv(&command.argv);
        let words: Vec<String> = argv.iter().map(|argument| shell_quote(&with_files(argument))).collect();
        line.push_str(&words.join(" "));

        match &command.stdin {
            Input::None => {}
            Input::Text(text) => {
                let (head, body) = split_here(&visible_text(text));
                let _ = write!(line, " {head}");
                after.push_str(&body);
            }
            Input::Bytes(bytes) => match std::str::from_utf8(&bytes.0) {
                Ok(text) => {
                    let (head, body) = split_here(text);
                    let _ = write!(line, " {head}");
                    after.push_str(&body);
                }
                Err(_) => {
                    let _ = writeln!(before, "# Its input is {} bytes that can't be printed.", bytes.0.len());
                }
            },
            Input::CopyOf(source) => {
                let _ = writeln!(before, "# Its input is {}.", describe_source(source));
                let _ = write!(line, " < {}", shell_quote(&source.path));
            }
        }
    }

    let files = pipeline.iter().flat_map(|command| &command.files);
    let removal: String = files.map(|(name, _)| format!("\nrm /tmp/{name}")).collect();
    format!("{before}{line}{after}{removal}")
}

/// The prefixes of variables that only a program needs, to parse a tool's output or to keep the tool from prompting.
const AUTOMATION_VARIABLES: [&str; 3] = ["LC_", "DEBIAN_FRONTEND", "NEEDRESTART_"];

/// Removes the options of `apt-get` that suppress its questions, since a person can answer them.
fn interactive_argv(argv: &[String]) -> Vec<&String> {
    if argv.first().is_none_or(|program| program != "apt-get") {
        return argv.iter().collect();
    }
    let mut kept = Vec::new();
    let mut rest = argv.iter();
    while let Some(word) = rest.next() {
        match word.as_str() {
            "--option" => drop(rest.next()),
            "--yes" | "--no-remove" => {}
            _ => kept.push(word),
        }
    }
    kept
}

fn http(request: &HttpRequest) -> String {
    let mut line = format!("curl --fail -X {}", request.method);
    for (name, value) in &request.headers {
        let _ = write!(line, " -H {}", shell_quote(&format!("{name}: {}", visible_text(value))));
    }
    if let Some(login) = &request.login {
        let _ = write!(
            line,
            " -u {}",
            shell_quote(&format!("{}:{}", visible_text(&login.user), visible_text(&login.password)))
        );
    }

    if request.ca.as_deref() == Some("insecure") {
        line.push_str(" --insecure");
    }

    let _ = write!(line, " {}", shell_quote(&request.url));
    let body = visible_text(&request.body);
    if !body.is_empty() {
        let _ = write!(line, " --data-binary @- {}", here_document(&body));
    }
    line
}

fn files(op: &FilesWrite, edits: bool, summary: &str) -> String {
    let path = shell_quote(&op.path);
    match &op.want {
        FileWant::File { content, attributes, .. } => {
            let write = match (content, delta::visible(content)) {
                (Content::CopyOf(source), _) => format!("# Copy {} to {}.", describe_source(source), op.path),
                (_, Some(bytes)) => match std::str::from_utf8(&bytes) {
                    Ok(text) if edits => edit(&op.path, summary, text),
                    Ok(text) if text.len() <= MAX_PRINTED_BYTES => format!("cat > {path} {}", here_document(text)),
                    _ => format!("# Write {}: {} bytes, which aren't printed here.", op.path, bytes.len()),
                },
                (_, None) => format!("# Write {}.", op.path),
            };
            // Editing a file keeps its owner and mode.
            if edits { write } else { format!("{write}{}", attribute_commands(attributes, &path)) }
        }
        FileWant::Directory { attributes } => format!("mkdir -p {path}{}", attribute_commands(attributes, &path)),
        FileWant::Link { target } => format!("ln -sfn {} {path}", shell_quote(target)),
        FileWant::Absent => format!("rm -rf {path}"),
        FileWant::AbsentIfEmpty => format!("rmdir {path}"),
        FileWant::Tree { .. } => format!("# Put {} back.", op.path),
    }
}

fn edit(path: &str, summary: &str, text: &str) -> String {
    let text = hide_secrets(text);
    let lines: String =
        text.lines().filter(|line| !line.trim().is_empty()).map(|line| format!("\n#   {line}")).collect();
    let place = if summary.contains(path) { String::new() } else { format!(" in {path}") };
    format!("# With an editor, {summary}{place}:{lines}")
}

fn attribute_commands(attributes: &Attributes, path: &str) -> String {
    let mut lines = String::new();
    let owner = match (&attributes.owner, &attributes.group) {
        (Some(owner), Some(group)) => Some(format!("{owner}:{group}")),
        (Some(owner), None) => Some(owner.clone()),
        (None, Some(group)) => Some(format!(":{group}")),
        (None, None) => None,
    };
    if let Some(owner) = owner {
        let _ = write!(lines, "\nchown {} {path}", shell_quote(&owner));
    }
    if let Some(mode) = attributes.mode {
        let _ = write!(lines, "\nchmod {mode:04o} {path}");
    }
    lines
}

fn kube(op: &KubeWrite) -> String {
    match op {
        KubeWrite::Apply { manifest, .. } => {
            let yaml = runbook_yaml::to_string(manifest).unwrap_or_default();
            format!("kubectl apply --server-side -f - {}", here_document(&yaml))
        }
        KubeWrite::Patch { object, patch_type, patch, subresource } => {
            let kind = match patch_type {
                PatchType::Merge => "merge",
                PatchType::Strategic => "strategic",
                PatchType::JsonPatch => "json",
            };
            let part = subresource.as_ref().map(|part| format!(" --subresource {part}")).unwrap_or_default();
            format!("kubectl patch {}{part} --type {kind} -p {}", kubectl_name(object), shell_quote(&json(patch)))
        }
        KubeWrite::Delete { object, .. } => format!("kubectl delete {}", kubectl_name(object)),
        KubeWrite::Scale { object, replicas } => {
            format!("kubectl scale {} --replicas {replicas}", kubectl_name(object))
        }
        KubeWrite::Evict { pod, .. } => format!("kubectl delete {}", kubectl_name(pod)),
        KubeWrite::Exec { pod, container, argv, stdin, .. } => {
            let words: Vec<String> = argv.iter().map(|argument| shell_quote(argument)).collect();
            let input = std::str::from_utf8(&stdin.0).ok().filter(|text| !text.is_empty());
            let (i, input) = input.map_or(("", String::new()), |text| (" -i", format!(" {}", here_document(text))));
            format!("kubectl exec{i} {}{} -- {}{input}", in_pod(pod), container_option(container), words.join(" "))
        }
        KubeWrite::CopyIn { pod, container, source, path } => {
            let to = format!("{}/{}:{path}", pod.namespace.as_deref().unwrap_or("default"), pod.name);
            format!(
                "# Copies {}.\nkubectl cp {} {}{}",
                describe_source(source),
                shell_quote(&source.path),
                shell_quote(&to),
                container_option(container)
            )
        }
        KubeWrite::PutBack { path, pod, .. } => format!("# Put {path} in {pod} back."),
    }
}

fn json(value: &Value) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

fn container_option(container: &Option<String>) -> String {
    container.as_ref().map(|name| format!(" -c {}", shell_quote(name))).unwrap_or_default()
}

fn in_pod(pod: &ObjectRef) -> String {
    let namespace = pod.namespace.as_ref().map(|name| format!("-n {} ", shell_quote(name))).unwrap_or_default();
    format!("{namespace}{}", shell_quote(&pod.name))
}

fn kubectl_name(object: &ObjectRef) -> String {
    // The group is included, because another kind of the same name may exist.
    let group = if object.kind.group.is_empty() { String::new() } else { format!(".{}", object.kind.group) };
    let namespace = object.namespace.as_ref().map(|name| format!(" -n {}", shell_quote(name))).unwrap_or_default();
    format!("{}{group}/{}{namespace}", object.kind.kind.to_lowercase(), shell_quote(&object.name))
}

fn describe_source(source: &SourceRef) -> String {
    match &source.target {
        Target::Controller | Target::Run => format!("{} of the computer that has the runbook", source.path),
        other => format!("{} of {other}", source.path),
    }
}

/// Hides values that look like secrets but aren't declared as such.
pub(super) fn hide_secrets(text: &str) -> String {
    let lines: String = text.split_inclusive('\n').map(|line| format!(" {line}")).collect();
    hide::secrets(&lines).split_inclusive('\n').filter_map(|line| line.get(1..)).collect()
}

/// Formats text as a here-document.
fn here_document(text: &str) -> String {
    let (head, body) = split_here(text);
    format!("{head}{body}")
}

/// Formats a here-document in two parts: the redirection for the command's line, and the lines below it.
fn split_here(text: &str) -> (String, String) {
    let text = without_tokens(&hide_secrets(text));
    let mut end = "END".to_owned();
    while text.lines().any(|line| line == end) {
        end.push('_');
    }
    let newline = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    (format!("<<'{end}'"), format!("\n{text}{newline}{end}"))
}

/// Quotes a string as one word for a POSIX shell, only if it needs quotes.
pub fn shell_quote(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == MARK || "@%+=:,./-_".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use runbook_model::call::{DeleteOptions, Effect, ResourceKind, Text, TextPart, Undo};

    fn typed(op: WriteOp) -> String {
        lines(&Change { op, effect: Effect { summary: "set the line \"a\"".into(), ..Effect::default() } }, false)
    }

    fn file(content: Content) -> FilesWrite {
        let attributes = Attributes { mode: Some(0o600), owner: Some("app".into()), group: None };
        FilesWrite { path: "/etc/a b".into(), want: FileWant::File { content, attributes, validate: Vec::new() } }
    }

    #[test]
    fn files_are_written_with_their_owner_and_secrets_by_name() {
        let text = Text(vec![TextPart::Plain("END\npw=".into()), TextPart::Secret("pw".into())]);
        let written = "cat > '/etc/a b' <<'END_'\nEND\npw=<pw>\nEND_\nchown app '/etc/a b'\nchmod 0600 '/etc/a b'";
        assert_eq!(typed(WriteOp::Files(file(Content::Text(text)))), written);
        let link = FilesWrite { path: "/a".into(), want: FileWant::Link { target: "/b".into() } };
        assert_eq!(typed(WriteOp::Files(link)), "ln -sfn /b /a");
    }

    #[test]
    fn secrets_that_nobody_declared_are_not_printed() {
        let text = Text(vec![
            TextPart::Plain("user = ann\npassword = hunter2\ntoken = ".into()),
            TextPart::Secret("api".into()),
        ]);
        let typed = typed(WriteOp::Files(file(Content::Text(text))));
        assert!(typed.contains("\nuser = ann\npassword = (hidden)\ntoken = <api>\n"), "{typed}");
        assert!(typed.starts_with("# What is (hidden) here"), "{typed}");
    }

    #[test]
    fn a_file_that_is_edited_is_not_overwritten() {
        let op = WriteOp::Files(file(Content::Text(Text::plain("a\n"))));
        let change = Change { op, effect: Effect { summary: "set the line \"a\"".into(), ..Effect::default() } };
        assert_eq!(lines(&change, true), "# With an editor, set the line \"a\" in /etc/a b:\n#   a");
    }

    #[test]
    fn commands_can_be_pasted() {
        let first = Command {
            argv: vec!["psql".into(), "-f".into(), "{sql}".into()],
            env: vec![
                ("PGPASSWORD".into(), Text(vec![TextPart::Secret("db".into())])),
                ("LC_ALL".into(), Text::plain("C")),
            ],
            files: vec![("sql".into(), Text::plain("select 1;"))],
            ..Command::default()
        };
        let second = Command { argv: vec!["grep".into(), "it's".into()], ..Command::default() };
        let op = SshWrite::Run { pipeline: vec![first, second], done_when: None, undo: Undo::Harmless };
        let typed = typed(WriteOp::Ssh(op));
        let expected =
            "cat > /tmp/sql <<'END'\nselect 1;\nEND\nPGPASSWORD='<db>' psql -f /tmp/sql | grep 'it'\\''s'\nrm /tmp/sql";
        assert_eq!(typed, expected);
    }

    #[test]
    fn objects_have_their_kubectl() {
        let kind = ResourceKind { group: "apps".into(), version: "v1".into(), kind: "Deployment".into() };
        let object = ObjectRef { kind, namespace: Some("home".into()), name: "blog".into() };
        let scale = KubeWrite::Scale { object: object.clone(), replicas: 0 };
        assert_eq!(typed(WriteOp::Kube(scale)), "kubectl scale deployment.apps/blog -n home --replicas 0");
        let delete = KubeWrite::Delete { object, options: DeleteOptions::default() };
        assert_eq!(typed(WriteOp::Kube(delete)), "kubectl delete deployment.apps/blog -n home");
        let apply = KubeWrite::Apply { manifest: json!({ "kind": "Namespace" }), force: false };
        assert_eq!(typed(WriteOp::Kube(apply)), "kubectl apply --server-side -f - <<'END'\nkind: Namespace\nEND");
    }
}
