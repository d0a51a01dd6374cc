//! Asks about snapshots that are damaged or have lost data, and goes back to earlier ones.

use runbook_backup_core::time;
use runbook_sdk::prelude::*;

use crate::backup::{Access, Backup, failure, is_about_the_key};
use crate::catalog::Snapshot;
use crate::dates::family;
use crate::history::{Expected, Loss};
use crate::layout::Series;
use crate::paths::{file_name, is_in};
use crate::questions::{Questions, choice};
use crate::survey::{Lack, Survey, read_dumps};
use crate::words::list;

/// The most earlier snapshots that are searched for a whole dump.
const MOST_SEARCHED: usize = 7;

/// The decisions about the nights of a host.
pub(super) struct Nights<'n> {
    name: &'n str,
    pub(super) questions: Questions,
    pub(super) lacks: Vec<Lack>,
    /// The newest snapshot, if the user takes a loss as it is.
    pub(super) accept: String,
    /// The questions that have come up.
    seen: Vec<String>,
}

impl<'n> Nights<'n> {
    pub(super) fn new(name: &'n str, questions: Questions) -> Self {
        Self { name, questions, lacks: Vec::new(), accept: String::new(), seen: Vec::new() }
    }

    fn note(&mut self, snapshot: &Snapshot, found: String, advice: String) {
        self.lacks.push(Lack { what: format!("series {}", snapshot.series), found, advice });
    }

    /// Passes over the snapshots that can't be read. Returns true if there was one.
    pub(super) fn pass_over_damage(
        &mut self,
        backup: &Backup<'_>,
        chosen: &[&Snapshot],
        access: &mut Access,
    ) -> Result<bool> {
        let before = access.pass_over.len();
        for snapshot in chosen.iter().filter(|it| !it.is_add_on()) {
            let Err(error) = failure(backup.tree(snapshot))? else { continue };
            let mut others = backup
                .catalog
                .of_host(self.name)
                .filter(|it| it != snapshot && !it.is_beside_archives && !access.pass_over.contains(&it.id));
            let is_newest = chosen.iter().all(|it| it.time <= snapshot.time || it.is_tree);
            let needs_key = is_about_the_key(&error) && (is_newest || !access.has_secret());
            if others.next().is_none() && !chosen.iter().any(|it| it.is_tree && it != snapshot) || needs_key {
                return Err(error);
            }
            let earlier = backup
                .catalog
                .of_host(self.name)
                .rfind(|it| it.series == snapshot.series && it.time <= snapshot.time && it != snapshot);
            let way = earlier.map_or(choice("skip", "go on without it"), |it| {
                choice("earlier", format!("take {} ({})", backup.name_of(it), it.said(time::now())))
            });
            let text = format!("A snapshot can't be read: {}", error.message().replace('\n', " "));
            self.note(snapshot, format!("{text}. The recovery will {}", way.means), String::new());
            self.questions.ask(format!("damaged@{}", backup.name_of(snapshot)), text, vec![way]);
            access.pass_over.push(snapshot.id.clone());
        }
        Ok(access.pass_over.len() > before)
    }

    /// Takes what has been lost from earlier snapshots. Returns true if anything new has come up.
    pub(super) fn go_back(&mut self, backup: &Backup<'_>, survey: &Survey<'_>, access: &mut Access) -> Result<bool> {
        let (before, expected) = (self.seen.len(), Expected::of(survey.mounted(true)));
        let lacking = Vec::from_iter(survey.mounts().map(|it| &it.2.place).filter(|it| !survey.may_have(it)));
        for (index, series) in survey.series.iter().enumerate().filter(|it| it.1.snapshot.only.is_empty()) {
            let (snapshot, id) = (series.snapshot, format!("increment@{}", series.snapshot.series));
            if series.skipped.get("/").is_some_and(|why| !why.is_empty()) {
                continue;
            }
            if expected.increment(series).is_some() && !self.seen.contains(&id) {
                let text = format!(
                    "{} is incremental, and no archive here has {}",
                    snapshot.handle,
                    list(&series.tree.omitted)
                );
                self.questions.ask(
                    id.clone(),
                    &text,
                    vec![choice("without", "go on without them, as for files that were excluded")],
                );
                self.note(snapshot, text, String::new());
                self.accept.clone_from(&survey.series[0].snapshot.id);
                self.seen.push(id);
            }
            let id_of = |path: &str| {
                format!("night@{}", if snapshot.series.contains('+') { path.to_owned() } else { series.said(path) })
            };
            // Dumps come first, so that the folder around one doesn't go back with it.
            let mut losses = self.lost_dumps(backup, survey, index)?;
            if losses.iter().all(|it| self.seen.contains(&id_of(&it.path))) {
                losses = expected.losses(backup, self.name, series, &|_| true)?;
            }
            for Loss { path, text, good, rings } in losses.into_iter().filter(|it| !it.good.is_empty()) {
                let id = id_of(&path);
                if self.seen.contains(&id) || snapshot.without.iter().any(|it| is_in(&path, it)) {
                    continue;
                }
                let (earlier, newest) = (
                    choice("earlier", "take it from that snapshot"),
                    choice("newest", "take it as the newest snapshot has it"),
                );
                let is_missed =
                    lacking.iter().any(|place| file_name(place) == file_name(path.trim_end_matches("/_data")));
                let question = format!("In the newest snapshot of {}, {text}", snapshot.series);
                let answer = match rings || is_missed {
                    true => self.questions.ask(id.clone(), question, vec![earlier, newest]),
                    false => self.questions.offer(id.clone(), question, vec![newest, earlier]),
                };
                self.seen.push(id.clone());
                if answer == "newest" {
                    self.accept = if rings { survey.series[0].snapshot.id.clone() } else { self.accept.clone() };
                    self.note(snapshot, text, format!("--answer '{id}=earlier' restores that"));
                    continue;
                }
                self.note(
                    snapshot,
                    format!("{text}. It's taken from there, without what was added since"),
                    String::new(),
                );
                if series.tree.get(&series.tonight(&path)).map_or(0, |it| it.files) < series.tree.nearest("/").files {
                    access.earlier.retain(|_, paths| {
                        paths.retain(|it| !is_in(it, &path) || !snapshot.without.contains(it));
                        !paths.is_empty()
                    });
                    access.earlier.entry(good).or_default().push(path);
                } else {
                    let later = backup
                        .catalog
                        .of_host(self.name)
                        .filter(|it| it.series == snapshot.series)
                        .rev()
                        .take_while(|it| it.id != good);
                    access.pass_over.extend(later.map(|it| it.id.clone()));
                    break;
                }
            }
        }
        Ok(self.seen.len() > before)
    }

    /// Looks in earlier snapshots for the dumps that are damaged or gone, while a server depends on dumps.
    fn lost_dumps(&self, backup: &Backup<'_>, survey: &Survey<'_>, index: usize) -> Result<Vec<Loss>> {
        let (own, mut found) = (survey.series[index].snapshot, Vec::<Loss>::new());
        let key = |it: &crate::databases::Dump| if it.server.is_some() { it.name.clone() } else { family(&it.source) };
        let mut known = Vec::from_iter(
            survey
                .dumps
                .iter()
                .filter(|it| it.is_usable() && survey.series[it.series].snapshot.job() == own.job())
                .map(key),
        );
        let is_damaged = survey.dumps.iter().any(|it| it.series == index && !known.contains(&key(it)));
        let count = match survey.loads.iter().any(|it| it.files.is_none()) {
            depends if !survey.starved.is_empty() || depends && is_damaged => MOST_SEARCHED,
            depends => usize::from(depends && !known.is_empty()),
        };
        let earlier =
            backup.catalog.of_host(self.name).filter(|it| it.series == own.series).rev().skip_while(|it| *it != own);
        for snapshot in earlier.skip(1).take(count) {
            let Ok(tree) = failure(backup.tree(snapshot))? else { continue };
            for dump in read_dumps(backup, index, &Series::new(backup.catalog.tool, self.name, snapshot, tree), true)? {
                if dump.is_usable() && !known.contains(&key(&dump)) {
                    known.push(key(&dump));
                    let text = format!(
                        "the dump {} is damaged or gone (the snapshot {} has it: {})",
                        dump.source,
                        backup.name_of(snapshot),
                        snapshot.said(time::now())
                    );
                    found.push(Loss {
                        path: dump.source,
                        text,
                        good: snapshot.id.clone(),
                        rings: is_damaged || !survey.starved.is_empty(),
                    });
                }
            }
            if !found.is_empty() {
                break;
            }
        }
        Ok(found)
    }
}
