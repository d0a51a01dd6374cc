//! The addresses of the pages and of their forms. Only `POST` starts or changes anything.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::sse::{Event, Sse};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use runbook_controller::documents::{self, DocumentFormat};
use runbook_controller::error::{ControllerError, ErrorKind};
use runbook_controller::run;

use crate::guard::Form;
use crate::pages::{self, Regions, Subject};
use crate::site::Site;
use crate::task::{Job, Message, Task};

/// The report has its style inside, and a stricter policy of its own for that.
const REPORT_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'";

type Shared = State<Arc<Site>>;

pub(crate) fn router(site: Arc<Site>) -> Router {
    let file = |kind: &'static str, text: String| get(move || async move { ([(header::CONTENT_TYPE, kind)], text) });
    Router::new()
        .route("/", get(|site| page(site, Subject::Status)))
        .route("/live", get(|site| live(site, Subject::Status)))
        .route("/refresh", post(|State(site)| respond(site, |site| start(site, &Job::Refresh))))
        .route("/nights", post(|State(site)| respond(site, |site| start(site, &Job::Nights))))
        .route("/log/{job}", post(|State(site), Path(job)| respond(site, |site| start(site, &Job::Log { job }))))
        .route("/runbook/{file}", get(runbook).post(start_runbook))
        .route("/run/{run}", get(|site, Path(run)| page(site, Subject::Run(run))).post(act_on_run))
        .route("/run/{run}/live", get(|site, Path(run)| live(site, Subject::Run(run))))
        .route("/run/{run}/report", get(report))
        .route("/task/{id}", get(|site, Path(id)| page(site, Subject::Task(id))).post(act_on_task))
        .route("/task/{id}/live", get(|site, Path(id)| live(site, Subject::Task(id))))
        .route("/style.css", file("text/css; charset=utf-8", pages::style()))
        .route("/live.js", file("text/javascript; charset=utf-8", pages::SCRIPT.to_owned()))
        .route("/icon.svg", file("image/svg+xml", pages::ICON.to_owned()))
        .fallback(|State(site)| respond(site, |_| Err::<(), _>(ControllerError::usage("There is no such page."))))
        .with_state(site)
}

/// Does work that reads files on a thread for that, and turns its error into a page.
async fn respond<T: IntoResponse>(
    site: Arc<Site>,
    work: impl FnOnce(&Site) -> Result<T, ControllerError> + Send + 'static,
) -> Response {
    let answer = tokio::task::spawn_blocking(move || {
        work(&site).map(IntoResponse::into_response).unwrap_or_else(|error| {
            let status = match error.kind {
                ErrorKind::Usage => StatusCode::NOT_FOUND,
                ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
                _ => StatusCode::CONFLICT,
            };
            (status, pages::error(&site, &error).map(Html).map_err(|error| error.message)).into_response()
        })
    });
    answer.await.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

async fn page(State(site): Shared, subject: Subject) -> Response {
    respond(site, move |site| pages::watch(site, &subject).map(Html)).await
}

async fn runbook(State(site): Shared, Path(file): Path<String>) -> Response {
    respond(site, move |site| pages::runbook(site, &file).map(Html)).await
}

async fn report(State(site): Shared, Path(run): Path<String>) -> Response {
    respond(site, move |site| {
        site.runbook_of(&run)?;
        Ok(([(header::CONTENT_SECURITY_POLICY, REPORT_POLICY)], Html(documents::report(&run, DocumentFormat::Html)?)))
    })
    .await
}

/// Sends the regions of a page whenever they have changed.
async fn live(State(site): Shared, subject: Subject) -> Response {
    let shortest = Duration::from_millis(if matches!(subject, Subject::Status) { 2000 } else { 250 });
    let next = move |(last, pause): (Regions, Duration)| {
        let (site, subject) = (Arc::clone(&site), subject.clone());
        async move {
            tokio::time::sleep(pause).await;
            let began = Instant::now();
            let now = tokio::task::spawn_blocking(move || pages::regions(&site, &subject)).await.ok()?.ok()?;
            // The comment shows whether the browser is still there.
            let event = match now == last {
                true => Event::default().comment(""),
                false => Event::default().data(serde_json::to_string(&now).ok()?),
            };
            // A long journal is read less often, so that watching takes little from the run.
            Some((Ok::<_, Infallible>(event), (now, shortest.max(began.elapsed() * 10))))
        }
    };
    let events = futures::stream::unfold((Regions::default(), Duration::ZERO), next);
    // Without this header, nginx holds the events back.
    ([("x-accel-buffering", "no")], Sse::new(events)).into_response()
}

fn start(site: &Site, job: &Job) -> Result<Redirect, ControllerError> {
    Ok(Redirect::to(&format!("{}/task/{}", site.base, Task::start(&site.folder, job)?.id)))
}

fn action(form: &Form) -> &str {
    form.0.get("do").map_or("", String::as_str)
}

fn no_action() -> ControllerError {
    ControllerError::usage("The form doesn't say what to do.")
}

async fn start_runbook(State(site): Shared, Path(file): Path<String>, Extension(form): Extension<Form>) -> Response {
    respond(site, move |site| {
        site.runbook(&file)?;
        let given = form.0.iter().filter(|(_, value)| !value.is_empty());
        let vars = given.filter_map(|(name, value)| Some((name.strip_prefix("input.")?.to_owned(), value.clone())));
        match (action(&form), vars.collect()) {
            ("ready", vars) => start(site, &Job::Ready { file, vars }),
            ("plan", vars) => start(site, &Job::Plan { file, vars }),
            _ => Err(no_action()),
        }
    })
    .await
}

async fn act_on_run(State(site): Shared, Path(run): Path<String>, Extension(form): Extension<Form>) -> Response {
    respond(site, move |site| {
        let file = site.runbook_of(&run)?;
        match action(&form) {
            "resume" if site.has_built(&run) => start(site, &Job::Resume { run }),
            "resume" => site.runbook(&file).and_then(|_| start(site, &Job::Resume { run })),
            "undo" => start(site, &Job::Undo { run }),
            "cancel" => run::cancel(&run).map(|()| Redirect::to(&format!("{}/run/{}", site.base, pages::encode(&run)))),
            _ => Err(no_action()),
        }
    })
    .await
}

async fn act_on_task(State(site): Shared, Path(id): Path<String>, Extension(form): Extension<Form>) -> Response {
    respond(site, move |site| {
        let task = site.task(&id)?;
        let is_open = |number: &u64| task.state.question.as_ref().is_some_and(|open| open.number == *number);
        let number = form.0.get("question").and_then(|number| number.parse().ok()).filter(is_open);
        let answer = form.0.get("answer").cloned().unwrap_or_default();
        task.send(&match (action(&form), number) {
            ("cancel", _) => Message::Cancel,
            ("yes", Some(number)) => Message::Answer { number, text: Some(answer) },
            ("no", Some(number)) => Message::Answer { number, text: None },
            ("yes" | "no", None) => {
                return Err(ControllerError::refused("That question isn't open; nothing was done."));
            }
            _ => return Err(no_action()),
        })?;
        // The next page shouldn't ask the same again.
        let is_still_open =
            || site.task(&id).is_ok_and(|it| it.state.question.is_some_and(|it| Some(it.number) == number));
        (0..100).take_while(|_| is_still_open()).for_each(|_| std::thread::sleep(Duration::from_millis(20)));
        Ok(Redirect::to(&format!("{}/task/{id}", site.base)))
    })
    .await
}
