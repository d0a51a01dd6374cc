//! Renders the pages. Every value is escaped, as in reports.

use std::collections::BTreeMap;

use minijinja::Value;
use minijinja::value::Serde;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use runbook_controller::error::ControllerError;
use runbook_controller::frontend::Frontend;
use runbook_controller::load::{self, FileCheck};
use runbook_controller::run_folders::{self, RunSummary};
use runbook_controller::{run, status};
use runbook_language::plan::{InputDef, InputType};
use runbook_model::event::{Event, Verb};
use runbook_model::history::History;
use runbook_report::{page, status as overview};
use serde_json::json;

use crate::site::Site;
use crate::steps::Steps;
use crate::task::Task;

pub(crate) const SCRIPT: &str = include_str!("pages/live.js");
pub(crate) const ICON: &str = include_str!("pages/icon.svg");

const TEMPLATES: [(&str, &str); 7] = [
    ("page", include_str!("pages/page.html.j2")),
    ("error", include_str!("pages/error.html.j2")),
    ("runbook", include_str!("pages/runbook.html.j2")),
    ("open", include_str!("pages/open.html.j2")),
    ("head", include_str!("pages/head.html.j2")),
    ("question", include_str!("pages/question.html.j2")),
    ("steps", include_str!("pages/steps.html.j2")),
];

/// The thing that a page watches.
#[derive(Clone)]
pub(crate) enum Subject {
    Status,
    Run(String),
    Task(String),
}

/// The HTML of a page's parts, from top to bottom. Each is replaced on its own, so that typing isn't disturbed.
pub(crate) type Regions = Vec<String>;

pub(crate) fn style() -> String {
    [page::STYLE, overview::STYLE, include_str!("pages/serve.css")].concat()
}

/// Encodes a name as one part of a path.
pub(crate) fn encode(name: &str) -> String {
    const SPECIAL: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    utf8_percent_encode(name, SPECIAL).to_string()
}

/// Renders a template. `html` has regions that were rendered before.
fn render(site: &Site, name: &str, values: &serde_json::Value, html: &[String]) -> Result<String, ControllerError> {
    let render = || {
        let mut env = page::environment()?;
        let source = TEMPLATES.iter().find(|(known, _)| *known == name).map_or("", |(_, source)| source);
        env.add_template("template", source)?;
        let html = Vec::from_iter(html.iter().cloned().map(Value::from_safe_string));
        env.get_template("template")?.render(BTreeMap::from([
            ("it", Value::from(Serde(values))),
            ("html", Value::from(html)),
            ("base", Value::from(site.base.as_str())),
            ("csrf", Value::from(site.csrf.as_str())),
            ("may_act", Value::from(!site.is_read_only)),
        ]))
    };
    render().map_err(|error: minijinja::Error| ControllerError::internal(format!("the template {name}: {error}")))
}

fn whole(site: &Site, title: &str, live: Option<String>, regions: &[String]) -> Result<String, ControllerError> {
    let folder = site.folder.file_name().unwrap_or_default().to_string_lossy();
    render(site, "page", &json!({ "title": title, "live": live, "folder": folder }), regions)
}

pub(crate) fn error(site: &Site, error: &ControllerError) -> Result<String, ControllerError> {
    let text = render(site, "error", &json!({ "message": error.message, "hints": error.hints }), &[])?;
    whole(site, "Not possible", None, &[text])
}

/// Renders the page of a runbook, with a field for each input that the user gives.
pub(crate) fn runbook(site: &Site, file: &str) -> Result<String, ControllerError> {
    let (loaded, diagnostics) = load::check(&site.runbook(file)?, FileCheck::Skip, &Frontend::unattended())?;
    let Some(runbook) = loaded.map(|loaded| loaded.runbook) else {
        let error = ControllerError::invalid(format!("{file} has mistakes; `runbook validate {file}` shows where."));
        return Err(diagnostics.iter().fold(error, |error, diagnostic| error.hint(&diagnostic.message)));
    };
    let text = |value: &serde_json::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let field = |input: &InputDef| {
        // An address may have a password in it.
        let default = input.default.as_ref().map(text).filter(|default| !default.contains('@'));
        json!({
            "name": input.name, "description": input.description, "is_required": input.default.is_none(),
            "default": default.unwrap_or_default(), "choices": Vec::from_iter(input.choices.iter().map(text)),
        })
    };
    let inputs = runbook.inputs.iter().filter(|input| input.from.is_none() && input.kind != InputType::Secret);
    let inputs = Vec::from_iter(inputs.map(field));
    let values = json!({ "file": file, "path": encode(file), "description": runbook.description, "inputs": inputs });
    whole(site, file, None, &[render(site, "runbook", &values, &[])?])
}

/// Renders a page that follows its subject.
pub(crate) fn watch(site: &Site, subject: &Subject) -> Result<String, ControllerError> {
    let (title, live) = match subject {
        Subject::Status => ("Status".to_owned(), "/live".to_owned()),
        Subject::Run(run) => (run.clone(), format!("/run/{}/live", encode(run))),
        Subject::Task(id) => (site.task(id)?.state.title, format!("/task/{id}/live")),
    };
    whole(site, &title, Some(live), &regions(site, subject)?)
}

pub(crate) fn regions(site: &Site, subject: &Subject) -> Result<Regions, ControllerError> {
    let works_on = |task: &Task, run: &str| task.is_live && task.state.run.as_deref() == Some(run);
    let (task, run) = match subject {
        Subject::Status => return status_regions(site),
        Subject::Run(run) => (site.tasks()?.into_iter().find(|task| works_on(task, run)), Some(run.clone())),
        Subject::Task(id) => {
            site.task(id).map(|task| (task.state.run.clone(), task)).map(|(run, it)| (Some(it), run))?
        }
    };
    let is_live = task.as_ref().is_some_and(|task| task.is_live);
    let run = run.map(|run| describe_run(site, &run, is_live)).transpose()?;
    let task = task.map(|task| json!({ "id": task.id, "is_live": task.is_live, "state": task.state }));
    let values = json!({ "task": task, "run": run });
    ["head", "question", "steps"].into_iter().map(|name| render(site, name, &values, &[])).collect()
}

fn status_regions(site: &Site) -> Result<Regions, ControllerError> {
    let open = site.tasks()?.into_iter().filter(|task| task.is_live);
    let open = open.map(|it| json!({ "id": it.id, "title": it.state.title, "asks": it.state.question.is_some() }));
    let status = status::gather(&site.folder)?;
    let remote = status.jobs.iter().filter(|it| it.fetched.is_some() && it.schedule.starts_with("on "));
    let jobs = Vec::from_iter(remote.map(|it| (encode(&it.name), it.name.splitn(3, '-').last())));
    let overview = overview::fragment(&status, true).map_err(ControllerError::internal)?;
    // Quotes in values are escaped, so this only finds real links.
    let overview = overview.replace("href=\"/", &format!("href=\"{}/", site.base));
    let part = |tasks: serde_json::Value| render(site, "open", &json!({ "tasks": tasks, "jobs": jobs }), &[]);
    Ok(vec![part(open.collect())?, overview, part(serde_json::Value::Null)?])
}

fn describe_run(site: &Site, run: &str, has_live_task: bool) -> Result<serde_json::Value, ControllerError> {
    let file = site.runbook_of(run)?;
    // This is asked first: the journal of a run that has ended is then complete.
    let is_running = has_live_task || run::running()?.contains(run);
    let (records, mut steps) = (run_folders::read(run)?, Steps::default());
    records.iter().for_each(|record| steps.read(&record.event));
    let has_ended = matches!(records.last().map(|record| &record.event), Some(Event::RunFinished { .. }));
    let summary = RunSummary::of(&records);
    let history = History::of(records).map_err(ControllerError::invalid)?;
    let may_go_on = !is_running && !history.state.is_abandoned();
    let (outcome, shade) = match (is_running, has_ended) {
        (true, _) => ("running", "change"),
        (false, false) if may_go_on => ("broken off", "bad"),
        (false, false) => ("abandoned", "bad"),
        (false, true) => (summary.outcome.as_str(), if summary.is_ok() { "good" } else { "bad" }),
    };
    Ok(json!({
        "name": run, "path": encode(run), "file": file, "file_path": (!site.has_built(run)).then(|| encode(&file)),
        "steps": steps,
        "outcome": outcome, "shade": shade, "is_running": is_running,
        "is_stuck": may_go_on && !history.stuck.is_empty(),
        "may_resume": may_go_on && !history.is_complete() && !matches!(history.verb, Some(Verb::Undo | Verb::Redo)),
        "may_undo": may_go_on && (summary.is_open || history.in_effect(false).next().is_some()),
    }))
}

#[cfg(test)]
mod tests {
    use runbook_model::event::Instance;

    use super::*;

    #[test]
    fn a_copy_has_a_bar_while_it_runs() {
        let site = Site { folder: "/".into(), base: String::new(), csrf: String::new(), is_read_only: false };
        let (instance, mut steps) = (Instance { step: "photos".into(), host: None, item: None }, Steps::default());
        let (message, unit) = ("copying <a>".to_owned(), "bytes".to_owned());
        steps.read(&Event::Progress { instance, message, done: 1_500_000, total: Some(6_000_000), unit });
        let page = |is_running: bool| {
            let values = json!({ "task": null, "run": { "steps": steps, "is_running": is_running } });
            render(&site, "steps", &values, &[]).expect("the template is right")
        };
        assert!(page(true).contains("copying &lt;a&gt; 1.5 MB of 6.0 MB"), "{}", page(true));
        assert!(page(true).contains("<progress value=\"1500000\" max=\"6000000\""));
        assert!(page(false).contains("broken off") && !page(false).contains("<progress"));
    }
}
