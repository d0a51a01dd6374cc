//! Judges whether containers work, and waits until they do.

use std::time::Duration;

use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::docker::Container;
use crate::jobs::{Job, Site};

/// How many times longer a container has to run, once it has crashed.
const AFTER_A_CRASH: f64 = 10.0;

/// The state of a container that should run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Health {
    Well,
    /// It may still become well. The text says what it is now.
    Waiting(String),
    /// It has ended, and Docker won't start it again.
    Dead(String),
}

impl Health {
    pub(crate) fn of(container: &Container) -> Self {
        let Container { name, status, health, exit_code, restart, .. } = container;
        match (status.as_str(), health.as_str()) {
            ("running", "" | "healthy") => Self::Well,
            ("running", health) => Self::Waiting(format!("{name} is {health}")),
            ("exited", _) if matches!(restart.as_str(), "" | "no") => {
                Self::Dead(format!("{name} has ended with exit code {exit_code}"))
            }
            _ => Self::Waiting(format!("{name} is {status}")),
        }
    }

    /// Also requires that it has run for `steady` at the host's time `now`, in seconds since 1970.
    pub(crate) fn after(container: &Container, steady: Period, now: f64) -> Self {
        let health = Self::of(container);
        let fraction = container.started.get(19..).map(|rest| rest.trim_end_matches('Z')).unwrap_or_default();
        let started = time::parse(&container.started).map(|whole| whole as f64 + fraction.parse().unwrap_or(0.0));
        let steady = steady.duration().as_secs_f64() * if container.restarts > 0 { AFTER_A_CRASH } else { 1.0 };
        let is_new = started.is_some_and(|started| (0.0..steady).contains(&(now - started)));
        if health == Self::Well && is_new {
            Self::Waiting(format!("{} has just started", container.name))
        } else {
            health
        }
    }

    pub(crate) fn complaint(&self) -> Option<&str> {
        match self {
            Self::Well => None,
            Self::Waiting(what) | Self::Dead(what) => Some(what),
        }
    }
}

/// True if another container of its project, `all`, only waits for this one to end.
pub(crate) fn is_awaited(container: &Container, all: &[&Container]) -> bool {
    let awaited = (container.service.as_str(), "service_completed_successfully");
    all.iter().any(|other| other.dependencies().any(|dependency| dependency == awaited))
}

/// True if a container has done its work and wasn't meant to stay, such as one that migrates a database.
pub(crate) fn has_done_its_work(container: &Container, all: &[&Container]) -> bool {
    let restarts = matches!(container.restart.as_str(), "always" | "unless-stopped");
    let looks_like_a_server = restarts || !container.health.is_empty() || container.ports > 0;
    container.status == "exited" && container.exit_code == 0 && (is_awaited(container, all) || !looks_like_a_server)
}

/// Repeats a look, often at first and then less often, until it returns `None` or the time is over. `look` returns
/// what is still being waited for. In a plan, it looks only once.
pub(crate) fn poll(timeout: Period, mut look: impl FnMut() -> Result<Option<String>>) -> Result<()> {
    let start = run::now();
    // The sum of the pauses ends the wait where the clock stands still.
    let mut paused = Duration::ZERO;
    while let Some(what) = look()? {
        let waited = run::now().duration_since(start).unwrap_or_default().max(paused);
        if waited >= timeout.duration() {
            break;
        }
        run::doing(&format!("waiting: {what}"));
        let pause = (waited / 10).clamp(Duration::from_millis(400), Duration::from_secs(10));
        run::pause(pause.into()).context(what)?;
        paused += pause;
    }
    Ok(())
}

/// Returns all containers, and the host's time in seconds since 1970.
pub(crate) fn look(site: &Site<'_>) -> Result<(Vec<Container>, f64)> {
    let [mut containers] = site.look_at([Container::job().and(Job::new("look_clock"))])?;
    let now = if containers.code == 0 { containers.lines.pop() } else { None };
    let containers = Container::read(containers)?;
    Ok((containers, now.and_then(|now| now.parse().ok()).context("`date` doesn't tell the time")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(fields: Value) -> Container {
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn a_container_is_well_once_it_has_run_for_a_while() {
        let web = container(json!({ "name": "web", "status": "running", "started": "1970-01-01T00:01:40.5Z" }));
        assert_eq!(Health::after(&web, Period::seconds(5), 105.4), Health::Waiting("web has just started".into()));
        assert_eq!(Health::after(&web, Period::seconds(5), 105.6), Health::Well);
        let crashed = container(json!({ "name": "web", "status": "exited", "exit_code": 3 }));
        assert_eq!(Health::of(&crashed), Health::Dead("web has ended with exit code 3".into()));
    }

    #[test]
    fn a_check_that_cannot_wait_names_what_it_found() {
        let waits = |_: Value| poll(Period::minutes(5), || Ok(Some("web is unhealthy".to_owned())));
        let error = runbook_sdk::fake::World::new().plan(waits, json!({})).outputs.unwrap_err();
        assert!(error.message().starts_with("web is unhealthy: "), "{error}");
    }

    #[test]
    fn a_service_that_only_prepares_something_has_ended_well() {
        let init = |code| container(json!({ "service": "init", "status": "exited", "exit_code": code, "ports": 1 }));
        let web =
            container(json!({ "depends_on": "db:service_healthy:false,init:service_completed_successfully:false" }));
        assert!(has_done_its_work(&init(0), &[&web]));
        assert!(!has_done_its_work(&init(1), &[&web]) && !has_done_its_work(&init(0), &[]));
    }
}
