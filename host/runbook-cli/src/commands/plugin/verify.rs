//! `runbook plugin verify`.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;

use runbook_controller::error::ControllerError;
use runbook_controller::plugin::{self, LawOptions, LawResults};
use runbook_laws::{Breach, Judgement, Law};
use runbook_model::exit_code;

use crate::display::{Styles, print, safe, status};
use crate::{args, frontend};

/// Checks the laws in a plugin's cases, and prints a table of the results.
pub(crate) async fn run(args: &args::Laws) -> Result<u8, ControllerError> {
    Ok(judge(args).await?.0)
}

/// Does the work of [`run`], and also returns the judgements.
pub(super) async fn judge(args: &args::Laws) -> Result<(u8, LawResults), ControllerError> {
    let options = LawOptions {
        plugin: args.plugin.clone(),
        cases: args.cases.clone(),
        case: args.case.clone(),
        laws: args.laws.clone(),
        trial: args.at.clone(),
    };
    let LawResults { laws, rows, cases, uncovered } = plugin::verify(&options, &frontend::plain(), progress).await?;

    let table = LawTable { laws, rows };
    table.print();
    let (held, broken, unjudged) = table.count();
    let again = |case: &str, law: Law, breach: &Breach| repeat_command(&args.plugin, &cases, case, law, breach);
    table.explain(&again);
    if args.case.is_none() && !uncovered.is_empty() {
        print(&format!("not judged, since no case uses it: {}", uncovered.join(", ")));
    }
    let word = match (broken, unjudged) {
        (0, 0) => "kept",
        (0, _) => "incomplete",
        _ => "broken",
    };
    print(&format!("{word}: {held} hold, {unjudged} not judged, {broken} broken"));
    let results = LawResults { laws: table.laws, rows: table.rows, cases, uncovered };
    Ok((if broken > 0 { exit_code::STEP_FAILED } else { exit_code::SUCCESS }, results))
}

/// Returns the command that repeats only the trial which broke a law.
fn repeat_command(plugin: &str, cases: &Path, case: &str, law: Law, breach: &Breach) -> String {
    let at = breach.at.as_ref().map(|at| format!(" --at {at}")).unwrap_or_default();
    let cases = cases.display();
    format!("runbook plugin verify {plugin} --cases {cases} --case {case} --law {}{at}", law.number())
}

fn progress(case: &str, law: Law, judgement: &Judgement) {
    let (word, style) = word(judgement);
    status(&format!("{style}{word}{style:#} {case}, law {}: {law}", law.number()));
}

fn word(judgement: &Judgement) -> (&'static str, anstyle::Style) {
    match judgement {
        Judgement::Holds { .. } => ("ok", Styles::GOOD),
        Judgement::Broken(_) => ("BROKEN", Styles::BAD),
        Judgement::Unjudged(_) => ("-", Styles::PERHAPS),
    }
}

/// The judgements, with a row for each case and a column for each law.
struct LawTable {
    laws: Vec<Law>,
    rows: Vec<(String, Vec<(Law, Judgement)>)>,
}

impl LawTable {
    fn print(&self) {
        const COLUMN: usize = 10;
        let first = self.rows.iter().map(|(name, _)| name.len()).max().unwrap_or_default().max(4);
        let mut out = anstream::stdout().lock();
        let heads: String = self.laws.iter().map(|law| format!("  {:<COLUMN$}", short(*law))).collect();
        let dim = Styles::DIM;
        let _ = writeln!(out, "{dim}{:first$}{heads}{dim:#}", "case");
        for (name, judged) in &self.rows {
            let _ = write!(out, "{name:first$}");
            for (_, judgement) in judged {
                let (word, style) = word(judgement);
                let text = match judgement {
                    Judgement::Holds { trials: trials @ 2.., .. } => format!("{word} ({trials})"),
                    _ => word.to_owned(),
                };
                let _ = write!(out, "  {style}{text:<COLUMN$}{style:#}");
            }
            let _ = writeln!(out);
        }
    }

    /// Counts the judgements that hold, are broken, and weren't judged.
    fn count(&self) -> (usize, usize, usize) {
        let all = || self.rows.iter().flat_map(|(_, judged)| judged).map(|(_, judgement)| judgement);
        let count = |is: fn(&&Judgement) -> bool| all().filter(is).count();
        (
            count(|j| matches!(j, Judgement::Holds { .. })),
            count(|j| matches!(j, Judgement::Broken(_))),
            count(|j| matches!(j, Judgement::Unjudged(_))),
        )
    }

    /// Prints the notes of the judgements, and for each breach the command that repeats it.
    fn explain(&self, again: &dyn Fn(&str, Law, &Breach) -> String) {
        let mut notes: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut out = anstream::stdout().lock();
        for (case, judged) in &self.rows {
            for (law, judgement) in judged {
                let number = law.number();
                match judgement {
                    Judgement::Holds { notes: said, .. } => said.iter().for_each(|note| {
                        notes.entry(format!("law {number}: {}", safe(note))).or_default().push(case.clone());
                    }),
                    Judgement::Unjudged(why) => {
                        notes
                            .entry(format!("law {number} is not judged: {}", safe(why)))
                            .or_default()
                            .push(case.clone());
                    }
                    Judgement::Broken(breach) => {
                        let bad = Styles::BAD;
                        let _ =
                            writeln!(out, "\n{bad}{case} breaks law {number}{bad:#}, {law}\n  {}", safe(&breach.what));
                        if !breach.calls.is_empty() {
                            let _ = writeln!(out, "  the last calls up to there:");
                        }
                        for call in &breach.calls {
                            let _ = writeln!(out, "    {}", safe(call));
                        }
                        let _ = writeln!(out, "  once more: {}", again(case, *law, breach));
                    }
                }
            }
        }
        let dim = Styles::DIM;
        for (note, cases) in notes {
            let _ = writeln!(out, "{dim}{}: {note}{dim:#}", cases.join(", "));
        }
    }
}

fn short(law: Law) -> &'static str {
    match law {
        Law::Pure => "1 pure",
        Law::Predicts => "2 predict",
        Law::Converges => "3 converge",
        Law::Resumes => "4 resume",
        Law::Undoes => "5 undo",
        Law::Notices => "6 notice",
        Law::Contained => "7 contain",
        Law::Preserves => "8 preserve",
    }
}
