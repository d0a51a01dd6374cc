//! Fetches the results of jobs that run on another host or in a cluster. It only reads there.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use futures::future::join_all;
use runbook_model::call::CallError;
use runbook_report::status::one_line;

use super::export::{JobResults, MAX_RUNS};
use super::schedules::{self, FetchedJob};
use super::verdict::Verdict;
use super::{cronjobs, outline, repositories};
use crate::clock;
use crate::error::{ControllerError, ErrorKind};
use crate::frontend::Frontend;
use crate::reader::TargetReader;
use crate::session::{self, Session};
use crate::status_store::{self, Contact, JobPlace, StoredJob};

/// The most bytes of results that are taken from a host.
const MAX_BYTES: usize = 2 << 20;

/// Prints the state of the timer `$2`, and then the results of the runbook `$3`, through the job's wrapper `$1`.
const SCRIPT: &str = r#"
wrapper=$1 timer=$2 file=$3 limit=$4 as_root=
[ "$(id -u)" = 0 ] || as_root="sudo -n"
$as_root true || exit
$as_root test -x "$wrapper" || { echo removed; exit; }
if systemctl is-active --quiet "$timer" && systemctl is-enabled --quiet "$timer"; then echo active; else echo stopped; fi
$as_root "$wrapper" status --export "$file" | head -c "$limit"
"#;

/// Fetches and stores the results of the folder's remote jobs, and opens its repositories. A failure is stored too, and
/// is no error.
pub async fn refresh(folder: &Path, frontend: &Frontend) -> Result<(), ControllerError> {
    let sessions = fetch_jobs(folder, frontend).await?;
    Box::pin(repositories::refresh(folder, &sessions, frontend)).await
}

/// Returns the end of the log of a job on another host.
pub async fn job_log(folder: &Path, name: &str, frontend: &Frontend) -> Result<String, ControllerError> {
    let jobs = schedules::all(&outline::canonical(folder)?, &mut Verdict::new(folder, clock::now_ms()))?;
    let job = jobs.into_iter().map(|it| it.stored).find(|it| it.name == name);
    let Some(StoredJob { place: JobPlace::Host { host, .. }, file, vars, .. }) = job else {
        return Err(ControllerError::usage(format!("{name} is no job on another host")));
    };
    let reader = TargetReader::of(&session::prepare_logins(&file, &vars, frontend).await?, frontend);
    let output = reader
        .script(&host, &[repositories::SCRIPT, "journalctl", "--no-hostname", "-n", "200", "-u", name], true)
        .await;
    reader.close().await;
    let output = output.map_err(ControllerError::failed)?;
    Ok(format!("{}{}", output.stdout.lossy(), output.stderr.lossy()))
}

/// Returns the session of each runbook whose job has answered.
async fn fetch_jobs(folder: &Path, frontend: &Frontend) -> Result<BTreeMap<PathBuf, Session>, ControllerError> {
    // Files that can't be read are reported by the status itself.
    let jobs = schedules::all(&outline::canonical(folder)?, &mut Verdict::new(folder, clock::now_ms()))?;
    let mut prepared = Vec::new();
    for job in jobs {
        let Some(fetched) = job.fetched else { continue };
        match session::prepare_logins(&job.stored.file, &job.stored.vars, frontend).await {
            Err(error) if error.kind == ErrorKind::Cancelled => return Err(error),
            session => prepared.push((job.stored, fetched, session)),
        }
    }
    let fetches = prepared.into_iter().map(|(job, mut fetched, session)| async move {
        (fetched.tried_at, fetched.contact) = (clock::now_ms(), None);
        let result = match session {
            Ok(session) => fetch(&job, &session, &mut fetched, frontend).await.map(|()| session),
            Err(error) => Err(error.message),
        };
        fetched.error = result.as_ref().err().map(|why| one_line(why));
        let (path, runs) = (job.path("fetched")?, &mut fetched.results.runs);
        runs.sort_by_key(|run| run.started);
        runs.drain(..runs.len().saturating_sub(MAX_RUNS));
        status_store::try_write(&path, &fetched)
            .map_err(|error| ControllerError::internal(format!("{}: {error}", path.display())))?;
        Ok(result.ok().map(|session| (job.file, session)))
    });
    join_all(fetches).await.into_iter().filter_map(Result::transpose).collect()
}

async fn fetch(job: &StoredJob, session: &Session, into: &mut FetchedJob, frontend: &Frontend) -> Result<(), String> {
    let reader = TargetReader::of(session, frontend);
    let result = match &job.place {
        JobPlace::Host { host, wrapper } => from_host(job, host, wrapper, &reader, into).await,
        JobPlace::Cluster => cronjobs::fetch(&job.name, session, &reader, into).await,
        JobPlace::Local { .. } => Ok(()),
    };
    reader.close().await;
    result
}

async fn from_host(
    job: &StoredJob,
    host: &str,
    wrapper: &str,
    reader: &TargetReader,
    into: &mut FetchedJob,
) -> Result<(), String> {
    let (timer, limit) = (format!("{}.timer", job.name), MAX_BYTES.to_string());
    let file = format!("./{}", job.file.file_name().unwrap_or_default().to_string_lossy());
    let output = reader.script(host, &[SCRIPT, wrapper, &timer, &file, &limit], true).await;
    let down = output.as_ref().err().filter(|it| matches!(it, CallError::Unreachable(_) | CallError::TimedOut(_)));
    if output.is_ok() || down.is_some() {
        into.contact = Some(Contact { target: format!("host {host}"), error: down.map(ToString::to_string) });
    }
    let output = output.map_err(|error| error.to_string())?;
    if output.stdout.0.len() >= MAX_BYTES {
        return Err(format!("its answer has more than {MAX_BYTES} bytes"));
    }
    let text = output.stdout.lossy();
    let (state, results) = text.split_once('\n').unwrap_or_default();
    if state == "removed" {
        into.stopped = Some("it isn't installed any more".to_owned());
    } else {
        into.results = serde_json::from_str::<JobResults>(results)
            .map_err(|error| format!("its answer isn't understood ({error}): {}", output.stderr.lossy().trim()))?;
        into.stopped = (state != "active").then(|| "its timer is stopped or disabled".to_owned());
        let runs = &into.results.runs;
        let first = runs.iter().map(|run| run.started).min().filter(|_| runs.len() >= MAX_RUNS);
        into.covered = vec![(first.unwrap_or(0), into.tried_at)];
    }
    into.at = Some(into.tried_at);
    Ok(())
}
