//! Asks about what is left over on both sides: mounts without data, and data without a place.

use std::collections::BTreeSet;

use runbook_backup_core::loss::has_collapsed;
use runbook_backup_core::machine::{is_among, is_own_unit, stem};
use runbook_backup_core::measure::is_transient;

use super::matching::Spare;
use super::{Contents, Survey, UNWANTED};
use crate::layout::Series;
use crate::paths::{file_name, is_in, is_volume, join, overlap, parent, said};
use crate::questions::choice;
use crate::words::list;

/// The names of archives and of their checksums.
const ARCHIVES: &str = "*.tar *.tar.* *.tgz* *.tbz* *.txz* *.tzst* *.sha256 *.md5";

/// The services that nearly each host has.
const BASIC: &str = "docker containerd cron anacron rsyslog unattended-upgrades chrony ntp* avahi* dmesg ua-* ubuntu-* snap* lxd* \
    pollinate secureboot* apport sysstat";

/// True for a plain folder whose files are all read as snapshots of their own.
pub(crate) fn has_only_archives(series: &Series<'_>, path: &str) -> bool {
    let is_read = |file: &str| {
        file.matches('/').count() + usize::from(series.snapshot.handle != ".") <= 3 && is_among(ARCHIVES, file)
    };
    let own = series.tree.nearest(path).is_file.then_some(path);
    series.snapshot.is_beside_archives && series.tree.files_in(path).map(|it| it.0).chain(own).all(is_read)
}

impl Survey<'_> {
    /// Returns the size of a path, and some names in it.
    fn glimpse(&self, series: usize, source: &str) -> String {
        let tree = &self.series[series].tree;
        let names = list(tree.children(source).into_iter().take(3).map(file_name));
        format!(
            "{}, such as {}",
            tree.nearest(source).amount(),
            if names.is_empty() { file_name(source) } else { &names }
        )
    }

    /// Asks where a newer series has much less at a place than an older one, and names the files that only the older has.
    pub(super) fn choose_among_rivals(&mut self) {
        for old in self.layout.superseded.clone() {
            let Some((index, source)) = self.layout.source_of(&old.place).filter(|it| it.0 != old.series) else {
                continue;
            };
            let (before, now) = (&self.series[old.series], &self.series[index]);
            let (older, newer) = (before.said(&old.source), now.said(&source));
            let files = Vec::from_iter(before.tree.files_in(&old.source).map(|it| before.place_of(it.0)));
            let gone = Vec::from_iter(files.iter().filter(|it| !self.may_have(it) && !it.split('/').any(is_transient)));
            let is_far_less =
                has_collapsed(before.tree.nearest(&old.source).amount(), now.tree.nearest(&source).amount());
            let choices = vec![
                choice("older", format!("{older}: {}", self.glimpse(old.series, &old.source))),
                choice("newer", format!("{newer}: {}", self.glimpse(index, &source))),
            ];
            let text =
                format!("Two series have {}, and the newer one lacks most of the other's files", said(&old.place));
            if (is_far_less || 2 * gone.len() > files.len())
                && self.questions.ask(format!("copy@{older}"), text, choices) == "older"
            {
                self.series[index].skipped.insert(source, UNWANTED);
            } else if !gone.is_empty() {
                self.lack(
                    older,
                    format!("{newer} replaces it, and lacks {}", list(gone)),
                    "to have both, give it another place with --into",
                );
            }
        }
    }

    /// The only folder of an archive may be the place where a container saw a mount, or the only entry of that mount.
    pub(super) fn ask_about_top_folders(&mut self) {
        for part in self.layout.parts.clone() {
            let (series, name) = (&self.series[part.series], file_name(&part.source));
            let Some((.., mount)) = self.mounts().find(|it| it.2.place == part.place) else { continue };
            let is_clear = is_among("*volume* source* src from _data backup*", name)
                || mount.target == part.source
                || file_name(&part.place) == name;
            let is_alone = series.snapshot.packed > 0
                && series.snapshot.member.is_none()
                && series.tree.children("/") == [&part.source];
            if is_alone && !is_clear && series.snapshot.only.is_empty() && series.tree.nearest("/").is_implied {
                let text = format!(
                    "{} has only the folder {name}, with {}",
                    series.snapshot.handle,
                    self.glimpse(part.series, &part.source)
                );
                let seen_in = |folder: &str| format!("the container had those in {folder}");
                let mut choices =
                    vec![choice("strip", seen_in(&mount.target)), choice("keep", seen_in(&join(&mount.target, name)))];
                // PostgreSQL has a folder for its version.
                choices.rotate_left(usize::from(name.parse::<u32>().is_ok()));
                if self.questions.ask(format!("top@{}", series.snapshot.series), text, choices) == "keep" {
                    self.series[part.series].places.remove(&part.source);
                    self.series[part.series].set("/", &part.place);
                }
            }
        }
    }

    /// Returns the folders that have been offered for mounts.
    pub(super) fn account_for_mounts(&mut self) -> Vec<Spare> {
        let (spares, mut offered) = (self.spares(), Vec::new());
        let loaded = Vec::from_iter(
            self.lacking().into_iter().filter(|place| self.loads.iter().any(|it| is_in(place, &it.data))),
        );
        // Spare files of such a server may have more than its dumps.
        let is_loaded = |place: &String| {
            loaded.contains(place) && self.candidates(&spares, place).iter().all(|it| it.engine.is_none())
        };
        for place in
            BTreeSet::from_iter(self.lacking().into_iter().filter(|it| !is_loaded(it)).chain(self.starved.clone()))
        {
            let Some((stack, service, mount)) = self.mounts().find(|it| it.2.place == place) else { continue };
            let is_setting = mount.is_read_only || file_name(&place).contains('.') || place == stack.folder;
            if stack.is_on_host && mount.is_relative && is_setting {
                continue;
            }
            let (what, candidates) = (format!("stack {}", stack.project), self.candidates(&spares, &place));
            let mut choices = Vec::from_iter(
                candidates
                    .iter()
                    .map(|it| choice(self.series[it.series].said(&it.source), self.glimpse(it.series, &it.source))),
            );
            let finding = match self.layout.source_of(&place).filter(|it| self.series[it.0].tree.has(&it.1)) {
                _ if self.starved.contains(&place) => {
                    format!("the backup has neither the files nor a dump of a database in {}", said(&place))
                }
                Some(_) => format!("{} is empty in the backup", said(&place)),
                None => format!("the backup lacks {}", said(&place)),
            };
            let text = format!("{} of {} mounts {}, and {finding}", service.name, stack.project, mount.target);
            let has_dumps = loaded.contains(&place) && !self.starved.contains(&place);
            choices.push(if has_dumps {
                choice("dumps", "only load its dumps")
            } else {
                choice("empty", "start without those data")
            });
            choices.extend(
                (!is_volume(&place)).then(|| choice("there", "the new host has them, as on a disk that has survived")),
            );
            let is_passing = is_transient(&place) && !self.starved.contains(&place) && candidates.is_empty();
            let asked = self.questions.open.len();
            let answer = if is_passing {
                self.questions.offer(place.clone(), text, choices)
            } else {
                self.questions.ask(place.clone(), text, choices)
            };
            if self.questions.open.len() > asked {
                offered.extend(candidates.into_iter().cloned());
            } else if answer == "there" {
                self.loads.retain(|it| it.data != place);
                self.present.insert(place);
            } else if answer == "empty" {
                self.lack(what, format!("{finding}, so it starts without"), "");
                self.empty.insert(place);
            }
        }
        offered
    }

    /// Asks about the parts whose places are only guessed, and sets aside those that are no data.
    pub(super) fn account_for_sources(&mut self, offered: &[Spare], backup: Option<&str>) {
        for series in self.series.iter_mut().filter(|it| it.snapshot.is_tree) {
            let has = |folder: &str, name: &str| series.tree.has(&join(folder, name));
            let is_repository = |it: &&str| {
                has(it, "data") && (has(it, "snapshots") && has(it, "keys") || has(it, "README") && has(it, "data/0"))
            };
            for folder in Vec::from_iter(
                series.tree.named(|it| it == "config").map(parent).filter(is_repository).map(str::to_owned),
            ) {
                series.skipped.insert(folder, "a repository of restic or borg: inspect that folder itself");
            }
        }
        for part in crate::layout::Layout::of(&self.series).parts {
            let series = &self.series[part.series];
            let (entry, id) = (series.tree.nearest(&part.source), series.said(&part.source));
            let root = series.guessed.iter().find(|it| is_in(&part.source, it));
            let has_stack = root.is_some_and(|root| {
                self.stacks.iter().any(|it| !it.is_on_host && is_in(&it.folder, &series.place_of(root)))
            });
            let is_guess = root
                .is_some_and(|root| !series.places.keys().any(|it| it.len() > root.len() && is_in(&part.source, it)));
            let has_dump = self.dumps.iter().any(|it| it.series == part.series && is_in(&it.source, &part.source));
            let folders = series.tree.children(&part.source).into_iter().filter(|it| series.tree.nearest(it).is_folder);
            let is_flat =
                entry.is_file || part.source == "/" && folders.into_iter().all(|it| has_only_archives(series, it));
            let why = match series.snapshot.is_tree && self.series.len() + series.skipped.len() > 1 {
                _ if backup.is_some_and(|it| is_in(&part.place, it) || entry.files == 0 && is_in(it, &part.place)) => {
                    "the backup itself is there"
                }
                _ if !is_guess || has_stack || has_dump || self.is_used(part.series, &part.source) => continue,
                _ if entry.files == 0 || has_only_archives(series, &part.source) => "",
                _ if offered.iter().any(|it| it.series == part.series && overlap(&it.source, &part.source)) => continue,
                true if is_flat => "no stack uses that",
                _ => {
                    let text = format!(
                        "The backup doesn't say where {id} belongs. It has {}",
                        self.glimpse(part.series, &part.source)
                    );
                    let there = choice(&part.place, "restore it there; any other path or volume will do, too");
                    self.questions.ask(id, text, vec![there, choice("skip", "don't restore it")]);
                    continue;
                }
            };
            let paths = if part.source == "/" && !why.is_empty() && !entry.is_partial {
                series.tree.children("/")
            } else {
                vec![&*part.source]
            };
            let paths = Vec::from_iter(paths.into_iter().map(|it| {
                (it.to_owned(), if has_only_archives(series, it) && !it.contains(".tar.") { "" } else { why })
            }));
            self.series[part.series].skipped.extend(paths);
        }
    }

    /// Accounts for networks, other disks and the host's own services.
    pub(super) fn account_for_host(&mut self, contents: &Contents<'_>) {
        let all = Vec::from_iter(self.stacks.iter().flat_map(|it| it.started()).flat_map(|it| it.networks.clone()));
        for name in BTreeSet::from_iter(
            all.iter().map(|it| &it.name).filter(|name| all.iter().all(|it| it.name != **name || it.is_external)),
        ) {
            let fixed = Vec::from_iter(
                all.iter().filter(|it| it.name == *name).filter_map(|it| it.address.rsplit_once('.')).map(|it| it.0),
            );
            let subnet = match fixed.first() {
                Some(first) if fixed.iter().all(|it| it == first) => format!("{first}.0/24"),
                first => {
                    first.and_then(|it| it.rsplit_once('.')).map(|it| format!("{}.0.0/16", it.0)).unwrap_or_default()
                }
            };
            let choices = vec![
                choice("there", "you create it first, with `docker network create`"),
                choice("bridge", format!("create it as a bridge {subnet}")),
            ];
            let text = format!("The network {name} was made by hand, and may be a macvlan on your LAN");
            let is_plain = !name.contains("vlan") && (subnet.is_empty() || subnet.starts_with("172."));
            if is_plain || self.questions.ask(format!("network@{name}"), text, choices) == "bridge" {
                self.networks.insert(name.clone(), subnet);
            }
        }
        for line in contents.fstab.lines().filter(|it| !it.trim_start().starts_with('#')) {
            let [source, point, kind, ..] = Vec::from_iter(line.split_whitespace())[..] else { continue };
            let has_files = self.series.iter().any(|it| it.tree.has_data(point));
            if point.starts_with('/')
                && !has_files
                && !is_among("/boot /proc /sys /dev /media/cdrom*", point)
                && kind != "tmpfs"
            {
                self.lack(
                    point,
                    format!("it was mounted from {source}, and its data aren't here"),
                    "mount that in its place in the old disk, or on the new host",
                );
            }
        }
        self.known = self
            .stacks
            .iter()
            .flat_map(|it| {
                [
                    it.record.as_ref().map_or(it.project.as_str(), |it| it.label("project")),
                    it.services.first().map_or("", |it| &it.container_name),
                ]
            })
            .map(str::to_owned)
            .collect();
        self.known.remove("");
        let unsaved = list(crate::prove::unsaved(&contents.running, &self.known));
        if !unsaved.is_empty() {
            let text = format!("These run on the host with data, and wouldn't come back from this backup: {unsaved}");
            self.questions.ask(
                "unsaved@host".to_owned(),
                &text,
                vec![choice("waive", "they need no backup, or have another")],
            );
            self.lack("other stacks", text, "");
        }
        self.known.extend(contents.running.clone());
        for path in &contents.unread {
            self.lack(path, "it can't be read, so a stack may be missing, or may mount other data", "");
        }
        self.account_for_services(contents.folder.as_deref());
    }

    fn account_for_services(&mut self, backup: Option<&str>) {
        let enabled = |it: &Series<'_>| {
            let units = it.tree.children("/etc/systemd/system/multi-user.target.wants").into_iter().map(file_name);
            Vec::from_iter(
                units
                    .filter(|it| it.ends_with(".service") && !is_own_unit(it))
                    .map(stem)
                    .filter(|it| !is_among(BASIC, it)),
            )
            .join(", ")
        };
        let Some(series) = self.series.iter().find(|it| it.tree.has("/etc/systemd/system/multi-user.target.wants"))
        else {
            return;
        };
        let (names, is_disk) = (
            enabled(series),
            series.snapshot.is_tree && ["/var/lib/dpkg/status", "/usr/bin"].iter().all(|it| series.tree.has(it)),
        );
        let restore =
            choice("restore", "bring back its packages, users, settings and data; this needs a fresh installation");
        let (text, skip) =
            (format!("The old host also ran {names}"), choice("skip", "only restore its containers and folders"));
        let answer = match is_disk {
            true if names.is_empty() => self.questions.offer("services".to_owned(), text, vec![skip, restore]),
            true => self.questions.ask("services".to_owned(), text, vec![restore, skip]),
            false => skip.answer,
        };
        if answer == "restore" {
            self.system = backup.map(|it| join(it, &series.snapshot.handle));
            let dumps = self.loads.iter().flat_map(|it| it.dumps.values()).map(|it| &it.1);
            let needed = Vec::from_iter(
                self.mounts()
                    .map(|it| &it.2.place)
                    .chain(self.stacks.iter().map(|it| &it.folder))
                    .chain(dumps)
                    .cloned(),
            );
            let others = self
                .layout
                .parts
                .extract_if(.., |it| !is_volume(&it.place) && !needed.iter().any(|place| overlap(place, &it.place)));
            self.layout.left_out.extend(Vec::from_iter(others.map(|it| (it, ""))));
            self.databases.retain(|it| self.layout.place_of(it.series, &it.source).is_some());
        } else if !names.is_empty() {
            self.lack(
                "the host's own services",
                format!("not restored: {names}"),
                "their data may be in /var/lib and /etc, which --into fetches",
            );
        }
    }
}
