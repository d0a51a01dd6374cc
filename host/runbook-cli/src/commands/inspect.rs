//! `runbook inspect`.

use std::collections::BTreeSet;

use runbook_controller::error::ControllerError;
use runbook_controller::inspect::{Finding, Findings, InspectRequest, Inspection, Question, Verdict, Written};
use runbook_model::exit_code;
use serde_json::json;

use super::exec::run_part;
use crate::display::{Signs, Styles, Width, print, safe, status};
use crate::{args, frontend, prompts};

/// The number of times that a password is asked for.
const ATTEMPTS: usize = 3;

/// Says what a backup of another tool has, and writes the runbooks that restore and prove it.
pub(crate) async fn run(args: args::InspectBackup) -> Result<u8, ControllerError> {
    let args::InspectBackup { backup, to, on, host, snapshot, password_file, key_file, repository, at, .. } = args;
    let (compose, into, answers) = (args.compose, args.into, args.answer);
    let request = InspectRequest {
        backup,
        to,
        on,
        host,
        snapshot,
        password_file,
        key_file,
        repository,
        at,
        compose,
        into,
        answers,
    };
    let (frontend, asks) = (frontend::plain(), !args.json && prompts::can_ask());
    let mut inspection = Inspection::new(request, &frontend).await?;
    let (mut installed, mut attempts) = (BTreeSet::new(), 0);
    let findings = loop {
        if !args.json {
            status(&format!("reading the backup on {}; a large one takes minutes", safe(inspection.reader())));
        }
        let findings = inspection.look(&frontend).await?;
        let reason = safe(&findings.reason).to_string();
        match (findings.verdict, findings.packages.first()) {
            (Verdict::Inspected, _) if asks && !findings.questions.is_empty() => {
                let mut taken = Vec::new();
                for question in &findings.questions {
                    let answer = ask(question, &taken)?;
                    // The later questions assume the first choice about a night or a stack.
                    let changes_the_rest =
                        question.id.contains('@') && question.choices.first().is_some_and(|it| it.answer != answer);
                    taken.extend(answer.contains(":/").then(|| answer.clone()));
                    inspection.answer(&question.id, answer);
                    if changes_the_rest {
                        break;
                    }
                }
            }
            (Verdict::Inspected, _) => break findings,
            (Verdict::NeedsPackage, Some(package)) if installed.insert(package.clone()) => {
                if !(args.install || asks && frontend.agrees(&format!("{reason}. Install it?"), true)?) {
                    return Err(ControllerError::failed(reason).hint("--install installs it, and --on reads elsewhere"));
                }
                match run_part(inspection.install(package, &frontend).await?, false).await? {
                    exit_code::SUCCESS => {}
                    code => return Ok(code),
                }
            }
            (Verdict::NeedsPackage, _) => return Err(ControllerError::failed(reason)),
            (Verdict::NeedsKey, _) => {
                attempts += 1;
                let may_ask = asks && attempts <= ATTEMPTS;
                let typed = may_ask.then(|| frontend.prompts.ask(&format!("{reason}\nPassword: "), false)).flatten();
                let advice = "give --password-file or --key-file, or set $BACKUP_PASSWORD";
                let typed = typed.filter(|typed| !typed.is_empty());
                inspection.use_password(typed.ok_or_else(|| ControllerError::failed(reason).hint(advice))?, &frontend);
            }
            (Verdict::NeedsName, _) => {
                if args.json {
                    print(&json!(findings).to_string())
                } else {
                    show_series(&findings)
                }
                if !asks {
                    return Err(ControllerError::usage(reason).hint("choose one with --host"));
                }
                inspection.choose_host(choose_host(&findings)?);
            }
        }
    };
    let written = inspection.write(&findings)?;
    if args.json {
        let mut object = json!(findings);
        object["written"] = json!(written);
        print(&object.to_string());
    } else {
        show(&findings);
        show_files(&inspection, &written, findings.questions.is_empty());
    }
    Ok(exit_code::SUCCESS)
}

/// Asks a question, without the choices that are `taken`. There is no default, since it's about data.
fn ask(question: &Question, taken: &[String]) -> Result<String, ControllerError> {
    let (columns, choices) = (
        Width::of(&std::io::stdout()),
        Vec::from_iter(question.choices.iter().filter(|it| !taken.contains(&it.answer))),
    );
    print(&format!("\n{}", columns.wrap(&format!("{}.", safe(&question.text)), 0)));
    for (number, choice) in (1..).zip(&choices) {
        print(&columns.wrap(&format!("{number:3}  {}  ({})", safe(&choice.answer), safe(&choice.means)), 5));
    }
    loop {
        let typed = frontend::plain().ask("Your answer: ")?;
        match typed.parse::<usize>().map(|number| choices.get(number.wrapping_sub(1))) {
            Ok(Some(choice)) => return Ok(choice.answer.clone()),
            Err(_) if typed.contains(['/', '_']) || choices.iter().any(|it| it.answer.eq_ignore_ascii_case(&typed)) => {
                return Ok(typed);
            }
            _ => status("Type a number of the list, or the answer itself."),
        }
    }
}

fn choose_host(findings: &Findings) -> Result<String, ControllerError> {
    loop {
        let answer = frontend::plain().ask("Which host do you want back? ")?;
        if findings.series.iter().any(|series| series.host == answer) {
            return Ok(answer);
        }
        status(&format!("{} isn't among them.", safe(&answer)));
    }
}

/// Prints a title and its rows, each of which has a subject and a text.
fn show_rows(title: &str, sign: &str, rows: &[(String, String)]) {
    const WIDEST_SUBJECT: usize = 26;
    if rows.is_empty() {
        return;
    }
    let widths = rows.iter().map(|(subject, _)| subject.chars().count());
    let width = widths.filter(|width| *width <= WIDEST_SUBJECT).max().unwrap_or_default();
    let (bold, columns) = (Styles::BOLD, Width::of(&std::io::stdout()));
    print(&format!("{bold}{title}{bold:#}"));
    for (subject, text) in rows {
        print(&columns.wrap(&format!("{sign} {:width$}  {}", safe(subject), safe(text)), width + 4));
    }
    print("");
}

fn show_series(findings: &Findings) {
    let rows = findings.series.iter().map(|it| {
        let count =
            if it.snapshots == 1 { "1 backup".to_owned() } else { format!("{} backups, the last", it.snapshots) };
        let size = if it.size.is_empty() { String::new() } else { format!(", {}", it.size) };
        let subject = if it.host.is_empty() { it.series.clone() } else { format!("{}: {}", it.host, it.series) };
        (subject, format!("{count} {} old{size}", it.age))
    });
    show_rows(&format!("Series, read with {}", safe(&findings.tool)), " ", &rows.collect::<Vec<_>>());
}

fn show(findings: &Findings) {
    let row = |Finding { what, found, advice }: &Finding| match advice.as_str() {
        "" => (what.clone(), found.clone()),
        advice => (what.clone(), format!("{found} ({advice})")),
    };
    let style = Styles::PERHAPS;
    show_series(findings);
    show_rows("It has", " ", &findings.found.iter().map(row).collect::<Vec<_>>());
    let sign = format!("{style}{}{style:#}", Signs::PERHAPS);
    show_rows("To look at", &sign, &findings.lacks.iter().map(row).collect::<Vec<_>>());
    let columns = Width::of(&std::io::stdout());
    for Question { id, text, choices } in &findings.questions {
        print(&columns.wrap(&format!("Question: {}.", safe(text)), 2));
        for choice in choices {
            print(&format!("  --answer '{}'", safe(&format!("{id}={}", choice.answer).replace('\'', "'\\''"))));
            print(&columns.wrap(&format!("      {}", safe(&choice.means)), 6));
        }
        print("");
    }
}

fn show_files(inspection: &Inspection, Written { restore, prove, inventory, set_aside }: &Written, is_ready: bool) {
    let (columns, target) = (Width::of(&std::io::stdout()), safe(inspection.target()));
    let mut lines = Vec::from_iter(set_aside.iter().map(|file| format!("an earlier runbook is now {file}")));
    lines.extend(inventory.iter().map(|file| format!("wrote {file}: how to reach {target}")));
    lines.push(format!("wrote {prove}: checks the age, and makes a test restore"));
    lines.push(format!("wrote {restore}: brings all that back to {target}"));
    if !inspection.variables().is_empty() {
        lines.push(format!("they read ${}, or ask for that", inspection.variables().join(" and $")));
    }
    lines.push(match is_ready {
        true => format!("next: runbook exec {restore}"),
        false => "next: run this again with an --answer to each question; until then, both runbooks fail".to_owned(),
    });
    lines.iter().for_each(|line| print(&columns.wrap(line, 2)));
}
