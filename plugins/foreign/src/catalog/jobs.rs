//! Corrects the series by the contents of their snapshots: jobs may share a name, and an archive may be an increment.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use super::{CONTAINER, Catalog, Snapshot, Tool, series_name};
use crate::dates::{self, DAY};
use crate::history::LARGE;
use crate::layout::is_movable;
use crate::paths::{overlap, parent};
use crate::tree::Tree;
use crate::words::{plain, telling};

/// Follows the name of a series, for an earlier snapshot that stands in with some paths.
pub(super) const EARLIER: &str = "#earlier";

/// The longest chain of increments that is followed.
const LONGEST_CHAIN: usize = 400;

/// Lists a snapshot, or returns `None` for one that can't be read.
type List<'l> = &'l dyn Fn(&Snapshot) -> Result<Option<Tree>>;

/// The snapshots of one job, the newest first, with the files of the newest that isn't empty.
struct Job {
    members: Vec<usize>,
    tree: Tree,
}

/// True for a snapshot without files. One with only borgmatic's dumps has no roots either, but isn't empty.
fn is_empty(tree: &Tree) -> bool {
    tree.roots().is_empty() && tree.nearest("/").files == 0
}

fn is_about_increments(word: &str) -> bool {
    ["inc", "incr", "incremental", "diff", "differential", "level"]
        .contains(&word.trim_end_matches(|c: char| c.is_ascii_digit()))
}

/// True if the name of an archive says that it only has changes.
pub(crate) fn is_increment(name: &str) -> bool {
    telling(&dates::stem(name)).iter().any(|it| is_about_increments(it) && !it.starts_with("level"))
}

impl Catalog {
    /// Joins the hosts and series whose names only differ by chance.
    pub(crate) fn join_names(&mut self) {
        let has_increments =
            self.snapshots.iter().any(|it| telling(&it.series).iter().any(|word| is_about_increments(word)));
        for it in self.snapshots.iter_mut().filter(|it| it.member.is_none() && !it.is_tree) {
            if it.host.len() == 12 && it.host.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                (it.series, it.host) = (it.series.replace(&it.host, CONTAINER), CONTAINER.to_owned());
            }
            // A dump that is piped into restic, or a folder that is made for one night.
            let is_passing = |path: &String| {
                parent(path) == "/" && path.contains('.') || path.contains("/tmp/") || path.contains(".sql")
            };
            if it.paths.iter().all(|path| is_passing(path) || dates::family(path) == *path) && self.tool == Tool::Restic
            {
                let parts = it.series.split('+').map(|path| {
                    if it.paths.contains(&format!("/{path}")) { dates::family(path) } else { path.to_owned() }
                });
                it.series = series_name(&Vec::from_iter(parts).join("+").replace('*', ""), "all");
            } else if has_increments && self.tool == Tool::Tar {
                let words = telling(&it.series).into_iter().filter(|word| !is_about_increments(word));
                it.series = series_name(&Vec::from_iter(words).join("-"), "all");
            }
        }
    }

    /// Returns the places of the snapshots that [`Self::choose`] returns.
    fn heads(&self, name: &str, wanted: &str) -> Result<Vec<usize>> {
        let chosen =
            self.choose(name, wanted)?.into_iter().filter(|it| it.member.is_none() && !it.is_tree && !it.is_ours);
        Ok(chosen.filter_map(|it| self.snapshots.iter().position(|other| other == it)).collect())
    }

    /// Gives each increment the archives that it builds on, whatever their names are.
    pub(crate) fn link_increments(&mut self, name: &str, wanted: &str, list: List<'_>) -> Result<()> {
        let is_due = self.tool == Tool::Tar && self.snapshots.len() > 1;
        let mut heads = if is_due { self.heads(name, wanted)? } else { Vec::new() };
        heads.sort_unstable();
        for head in heads.into_iter().rev() {
            let own = self.snapshots[head].clone();
            let Some(tree) =
                list(&own)?.filter(|it| (!it.omitted.is_empty() || is_increment(&own.handle)) && !own.is_passed_over)
            else {
                continue;
            };
            let shape = |it: &Snapshot| it.series.replace(|c: char| !c.is_alphabetic(), "");
            let (mut chain, mut omitted) = (vec![head], tree.omitted.clone());
            for at in (0..head).rev().filter(|at| !self.snapshots[*at].is_tree).take(LONGEST_CHAIN) {
                let earlier = &self.snapshots[at];
                // One that can't be read stays in the chain, and so fails it.
                let files = list(earlier)?.unwrap_or_default();
                let knows = |path: &String| files.has(path) || files.omitted.contains(path);
                let is_near = shape(earlier) == shape(&own)
                    || omitted.iter().all(|it| !is_movable(it)) && tree.nearest("/").is_implied;
                if earlier.series == own.series || is_near && omitted.iter().any(knows) {
                    chain.insert(0, at);
                    omitted = files.omitted;
                    if omitted.is_empty() && !(tree.omitted.is_empty() && is_increment(&earlier.handle)) {
                        break;
                    }
                }
            }
            let handles = Vec::from_iter(chain.iter().map(|at| self.snapshots[*at].handle.clone()));
            let linked = BTreeSet::from_iter(chain.iter().map(|at| self.snapshots[*at].series.clone()));
            self.snapshots[..head]
                .iter_mut()
                .filter(|it| linked.contains(&it.series))
                .for_each(|it| it.is_passed_over = true);
            for (count, at) in chain.into_iter().enumerate() {
                (self.snapshots[at].others, self.snapshots[at].series) =
                    (handles[..count].to_vec(), own.series.clone());
            }
        }
        Ok(())
    }

    /// Splits each series whose snapshots don't cover the same things.
    pub(crate) fn split_jobs(&mut self, name: &str, wanted: &str, list: List<'_>) -> Result<()> {
        for head in self.heads(name, wanted)? {
            let own = self.snapshots[head].clone();
            let is_its = |it: &Snapshot| (&it.host, &it.series) == (&own.host, &own.series) && !it.is_passed_over;
            let all = Vec::from_iter((0..=head).rev().filter(|at| is_its(&self.snapshots[*at])));
            let is_known = self.tool == Tool::Restic && (own.is_location || !own.paths.iter().all(|it| is_movable(it)));
            let jobs = if all.len() < 2 || is_known { Vec::new() } else { self.find_jobs(&all, list)? };
            if jobs.len() < 2 {
                continue;
            }
            let tags = Vec::from_iter(jobs.iter().map(|it| self.snapshots[it.members[0]].tags.clone()));
            let roots = Vec::from_iter(
                jobs.iter().map(|it| plain(&dates::family(it.tree.roots().first().unwrap_or(&"")), "-")),
            );
            let names = [tags, roots].into_iter().find(|it| BTreeSet::from_iter(it).len() == jobs.len());
            let names = names.unwrap_or_else(|| (1..=jobs.len()).rev().map(|it| it.to_string()).collect());
            self.snapshots[head].is_named = own.handle == wanted;
            for at in all {
                match jobs.iter().position(|it| it.members.contains(&at)) {
                    Some(job) => self.snapshots[at].series.extend(["#", &names[job]]),
                    None => self.snapshots[at].is_passed_over = at < jobs[0].members[0],
                }
            }
        }
        Ok(())
    }

    /// Goes back through a series until no new job has appeared for a while.
    fn find_jobs(&self, newest_first: &[usize], list: List<'_>) -> Result<Vec<Job>> {
        let (mut jobs, mut known, newest) = (Vec::<Job>::new(), 0, &self.snapshots[newest_first[0]]);
        let (mut tags, mut empty) = (BTreeSet::new(), Vec::new());
        for &at in newest_first {
            let it = &self.snapshots[at];
            // borgmatic gives a weekly job the name of a daily one.
            let is_far = known >= jobs.len().max(1) * if self.tool == Tool::Borg { 8 } else { 3 };
            let is_costly = it.packed >= LARGE && newest.time - it.time > DAY / 4;
            if !(tags.len() < 200 && tags.insert(&it.tags)) && (is_far || is_costly) {
                continue;
            }
            let Some(tree) = list(it)? else { continue };
            if is_empty(&tree) {
                empty.push((at, tree));
                continue;
            }
            let rated = jobs.iter_mut().filter_map(|job| Some((self.likeness(job, it, &tree)?, job)));
            if let Some((_, job)) = rated.max_by_key(|it| it.0) {
                job.members.push(at);
                known += 1;
            } else {
                jobs.push(Job { members: vec![at], tree });
                known = 0;
            }
        }
        for (at, tree) in empty.into_iter().rev() {
            let rated = jobs.iter_mut().filter_map(|job| Some((self.distance(job, &self.snapshots[at])?, job)));
            match rated.min_by_key(|it| it.0) {
                Some((_, job)) => job.members.insert(job.members.partition_point(|it| *it > at), at),
                None => jobs.push(Job { members: vec![at], tree }),
            }
        }
        jobs.sort_by_key(|it| Reverse(it.members[0]));
        Ok(jobs)
    }

    /// Rates how far an empty snapshot is from a job's schedule, since it has no files to tell its job by: first by the
    /// time of day, then by when the job was due. Returns `None` if the job has other tags, or another snapshot of that run.
    fn distance(&self, job: &Job, empty: &Snapshot) -> Option<(i64, i64)> {
        let times = Vec::from_iter(job.members.iter().map(|at| self.snapshots[*at].time));
        let mut gaps = Vec::from_iter(times.windows(2).map(|it| it[0] - it[1]));
        gaps.sort_unstable();
        let interval = gaps.get(gaps.len() / 2).copied().unwrap_or(DAY);
        let nearest = times.iter().map(|it| (empty.time - it).abs()).min()?;
        let hours_off = (nearest % DAY).min(DAY - nearest % DAY) / 3600;
        let may_be_its = self.snapshots[job.members[0]].tags == empty.tags && nearest > (interval / 2).min(DAY / 4);
        may_be_its.then_some((hours_off, (nearest - interval).abs()))
    }

    /// Rates how well an earlier snapshot fits a job. Returns `None` if it's of another one.
    fn likeness(&self, job: &Job, earlier: &Snapshot, tree: &Tree) -> Option<(bool, usize, Reverse<u64>)> {
        let (newest, roots) =
            (&self.snapshots[job.members[0]], |it: &Tree| Vec::from_iter(it.roots().into_iter().map(dates::family)));
        let (ours, theirs) = (roots(&job.tree), roots(tree));
        let meet = ours.iter().any(|one| theirs.iter().any(|other| overlap(one, other) && one != "/etc"));
        let is_kept = |(path, old): &(&str, &crate::tree::Entry)| {
            job.tree.get(path).is_some_and(|it| (it.bytes, &it.time) == (old.bytes, &old.time))
        };
        let (kept, is_tagged_alike) = (tree.files_in("/").filter(is_kept).count(), newest.tags == earlier.tags);
        let is_loose = !tree.nearest("/").is_implied || theirs.iter().all(|it| is_movable(it));
        let is_same = match is_loose {
            true if !is_tagged_alike => 2 * kept > tree.files_in("/").count() && kept > 9,
            true => {
                kept > 0
                    || newest.time - earlier.time > DAY / 4 && (meet || self.tool != Tool::Borg)
                    || meet && self.tool == Tool::Tar
            }
            // A job whose folders are gone still has borgmatic's dumps, and no roots.
            false => meet || ours.is_empty() || ours == theirs,
        };
        is_same.then_some((
            is_tagged_alike,
            kept,
            Reverse(tree.nearest("/").bytes.abs_diff(job.tree.nearest("/").bytes)),
        ))
    }

    /// Lets earlier snapshots stand in with some paths, which are listed by the snapshots' IDs.
    pub(crate) fn take_earlier(&mut self, earlier: &BTreeMap<String, Vec<String>>) -> Result<()> {
        for (number, (id, paths)) in earlier.iter().enumerate() {
            let old = self
                .snapshots
                .iter()
                .find(|it| it.id == *id)
                .context(format!("earlier: the backup has no snapshot {id}"))?
                .clone();
            self.snapshots
                .iter_mut()
                .filter(|it| it.series == old.series)
                .for_each(|it| it.without.extend(paths.clone()));
            let series = old.series.clone() + &EARLIER.repeat(number + 1);
            self.snapshots.push(Snapshot {
                series,
                only: paths.clone(),
                without: Vec::new(),
                is_passed_over: false,
                ..old
            });
        }
        self.snapshots.sort_by_key(|it| it.time);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Splits borg archives of one name. Each is `HOUR=FOLDER`, and is empty without a folder. Returns the newest of
    /// each job.
    fn jobs_of(archives: &str) -> String {
        let snapshot = |text: &str| Snapshot {
            id: text.to_owned(),
            handle: text.to_owned(),
            series: "job".to_owned(),
            time: 3600 * text.split('=').next().unwrap().parse::<i64>().unwrap(),
            ..Snapshot::default()
        };
        let list = |it: &Snapshot| match it.handle.split_once('=').unwrap().1 {
            "" => Tree::parse("d 0 0 t /\nend").map(Some),
            name => Tree::parse(&format!("d 9 1 t /\nd 9 1 t /{name}\nf 9 1 t /{name}/file\nend")).map(Some),
        };
        let snapshots = archives.split(' ').map(snapshot).collect();
        let mut catalog = Catalog { tool: Tool::Borg, snapshots, has_key_file: false };
        catalog.split_jobs("", "", &list).unwrap();
        let chosen = catalog.choose("", "").unwrap().into_iter().map(|it| format!("{} {}", it.series, it.handle));
        Vec::from_iter(chosen).join(", ")
    }

    #[test]
    fn an_empty_night_is_no_job_of_its_own() {
        assert_eq!(jobs_of("0=lib 24=lib 48="), "job 48=");
        assert_eq!(jobs_of("0=lib 24= 48=lib"), "job 48=lib");
    }

    #[test]
    fn an_archive_with_only_dumps_is_no_empty_night() {
        assert_eq!(jobs_of("0=borgmatic 24=lib"), "job#lib 24=lib, job#backup 0=borgmatic");
    }

    #[test]
    fn an_empty_night_hides_no_other_job() {
        assert_eq!(jobs_of("0=mail 24=lib 48="), "job#lib 48=, job#mail 0=mail");
        assert_eq!(jobs_of("0=lib 1=pics 24=lib 25=pics 48= 49=pics"), "job#pics 49=pics, job#lib 48=");
    }

    #[test]
    fn an_empty_night_goes_to_the_job_that_was_due() {
        for (archives, jobs) in [
            ("0=mail 24=lib 25= 48=lib", "job#lib 48=lib, job#mail 25="),
            ("0=mail 132=lib 156=lib 168= 180=lib", "job#lib 180=lib, job#mail 168="),
            ("0=lib 24=lib 25=mail 48= 72=", "job#lib 72=, job#mail 25=mail"),
            ("0=lib 1=pics 24= 25=", "job#pics 25=, job#lib 24="),
            ("0=mail 24=lib 48= 72=lib", "job#lib 72=lib, job#mail 0=mail"),
            ("1=lib 2=lib 3=", "job 3="),
            ("0=lib 1= 24=lib 25=", "job#backup 25=, job#lib 24=lib"),
        ] {
            assert_eq!(jobs_of(archives), jobs, "{archives}");
        }
    }

    #[test]
    fn many_empty_nights_hide_no_job() {
        let nights = Vec::from_iter((1..30).map(|night| format!("{}=", 24 * night))).join(" ");
        assert_eq!(jobs_of(&format!("0=lib {nights} 697=mail")), "job#mail 697=mail, job#lib 696=");
    }
}
