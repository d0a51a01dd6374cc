//! Brings database servers back in containers without a network, as their recovery would.

use std::collections::BTreeMap;

use runbook_backup_core::paths::outermost;
use runbook_sdk::prelude::*;

use crate::backup::Backup;
use crate::layout::Series;
use crate::logins::Login;
use crate::paths::{append, below, is_in, usual_path};
use crate::selection::Item;
use crate::server::{Revival, Sources, example};
use crate::shell::Job;
use crate::{databases, dates};

/// The age from which a dump fails the test. Some are made weekly.
const STALE: i64 = 8 * dates::DAY;

/// A database server, with the places that its recovery gives to its files.
#[derive(Input)]
pub(crate) struct Trial {
    /// Its service.
    service: String,
    /// The folder of its stack, and Compose's options for it.
    stack: Vec<String>,
    /// The Compose files and variables of the server and its applications.
    #[input(default)]
    texts: Vec<String>,
    /// The volume or folder with its data.
    pub(super) data: String,
    /// Its mounts, by their paths in the container.
    mounts: BTreeMap<String, String>,
    /// Its image, and the words of its command.
    image: Vec<String>,
    /// Its user.
    #[input(default = "")]
    user: String,
    /// Those of its variables that aren't secret.
    #[input(default)]
    environment: BTreeMap<String, String>,
    #[input(flatten)]
    sources: Sources,
}

impl Trial {
    /// Returns the number of its tables. `stage` is a folder for it alone.
    pub(super) fn run(
        &self,
        backup: &Backup<'_>,
        all: &[Series<'_>],
        items: &[Item<'_>],
        stage: &str,
    ) -> Result<usize> {
        let (shell, root) = (backup.shell.without_keys(), format!("{stage}/root"));
        let (container, staged) = (
            format!("runbook-trial-{}", crate::paths::file_name(stage).trim_start_matches(".runbook-")),
            |place: &str| append(&root, &usual_path(place)),
        );
        let series_of = |item: &Item<'_>| all.iter().find(|it| it.snapshot == item.snapshot);
        let newest = |pattern: &str| {
            let family = dates::family(&example(pattern));
            let own = items.iter().filter(|it| is_in(&family, &dates::family(&it.place))).filter_map(|item| {
                let (series, place) =
                    (series_of(item)?, |path: &str| append(&item.place, below(path, &item.source).unwrap_or_default()));
                let files = series
                    .tree
                    .files_in(&item.source)
                    .map(|it| it.0)
                    .chain([&*item.source])
                    .filter(|it| dates::family(&place(it)) == family);
                databases::families(0, series, files).first().map(|it| (it[0].time, place(&it[0].source)))
            });
            own.max().context(format!("the backup has no dump {pattern}"))
        };
        let dumps: Vec<_> =
            self.sources.dumps.iter().map(|(name, pattern)| Ok((name, newest(pattern)?))).collect::<Result<_>>()?;
        let night = all.iter().map(|it| it.snapshot.time).max().unwrap_or_default();
        for (_, (made, place)) in dumps.iter().filter(|it| self.sources.files.is_none() && it.0 != crate::server::ROLES)
        {
            ensure!(
                night - made < STALE,
                "{place} is {} older than the backup: has its job stopped?",
                runbook_backup_core::time::age(night - made)
            );
        }
        let mounts = self.mounts.values().filter(|it| **it != self.data || self.sources.files.is_some());
        let places = outermost(
            mounts.chain(&self.texts).chain(dumps.iter().map(|it| &it.1.1)).map(|it| it.trim_end_matches("/toc.dat")),
        );

        let clean = Job::of("remove_trial_container", [&container]).then("remove_paths").arg(stage);
        shell.change(&format!("remove the copy of {}", self.data), clean.clone(), |it| it.repeats().at_step_end())?;
        let (mut job, mut fetched) = (clean.clone().then("make_private_folder").arg(stage), Vec::new());
        for (number, series) in all.iter().enumerate() {
            let pairs = items.iter().filter(|it| it.snapshot == series.snapshot).flat_map(|item| {
                places.iter().filter_map(|place| match below(place, &item.place) {
                    Some(rest) => Some((append(&item.source, rest), usual_path(place))),
                    None => is_in(&item.place, place).then(|| (item.source.clone(), usual_path(&item.place))),
                })
            });
            let (pairs, folder) =
                (Vec::from_iter(pairs.filter(|it| !series.tree.lacks(&it.0))), format!("{stage}/{number}"));
            if !pairs.is_empty() {
                let bytes: u64 = pairs.iter().map(|it| series.tree.nearest(&it.0).bytes).sum();
                job = job
                    .and(backup.choose(series.snapshot))
                    .then("fetch_into")
                    .args([&folder, &bytes.to_string()])
                    .args(pairs.iter().map(|it| &it.0));
            }
            pairs.iter().for_each(|(source, path)| job.add("stage_for_trial", [&folder, source, &root, path]));
            fetched.extend(pairs.into_iter().map(|it| it.1));
        }
        if self.sources.files.is_none() {
            job.add("make_empty", [&root, &usual_path(&self.data)]);
            job.add("open_to_all", [staged(&self.data)]);
        }
        self.mounts.values().for_each(|it| job.add("check_inside", [&root, &(usual_path(it) + "/x")]));
        // Compose files that the backup doesn't have are read where they are.
        let moved = |stack: &[String]| {
            let is_fetched = |folder: &String| self.texts.iter().any(|it| is_in(&usual_path(it), folder));
            Vec::from_iter(stack.iter().map(|it| if is_fetched(it) { append(&root, it) } else { it.clone() }))
        };
        let is_there =
            |place: &str| *place == self.data || fetched.iter().any(|it| crate::paths::overlap(it, &usual_path(place)));
        let job = job
            .then("look_at_variables")
            .args(moved(&self.stack))
            .then("look_at_server")
            .args([&self.sources.engine, &container]);
        let job = (job.then("start_trial_server").args([&self.service, &format!("--user={}", self.user)]))
            .args(self.environment.iter().map(|(name, value)| format!("--env={name}={value}")))
            .args(
                self.mounts
                    .iter()
                    .filter(|it| is_there(it.1))
                    .map(|(target, place)| format!("--volume={}:{target}", staged(place))),
            )
            .arg("--")
            .args(&self.image);
        backup
            .shell
            .change(&format!("start a copy of {} without a network", self.service), job, |it| it.repeats())?
            .unwrap_or_default()
            .ok()?;

        let login = |it: &Login| match it.stack.is_empty() {
            true => {
                Login { variable: format!("{}/{}", self.service, it.variable), stack: moved(&self.stack), ..it.clone() }
            }
            false => Login { stack: moved(&it.stack), ..it.clone() },
        };
        let (logins, engine) = (self.sources.logins.iter().map(login).collect(), self.sources.engine.clone());
        let sources = Sources { logins, engine, files: self.sources.files, dumps: BTreeMap::new() };
        let copies = dumps.iter().map(|(name, (time, place))| (*name, vec![(*time, staged(place))])).collect();
        let server =
            Revival { shell: &shell, container, data: staged(&self.data), sources: &sources, copies, is_test: true };
        let tables = server.run()?;
        server.change("give the copy an address of its own", Job::new("add_trial_address"))?;
        server.try_logins()?;
        server.change("remove that copy", clean).map(|_| tables)
    }
}
