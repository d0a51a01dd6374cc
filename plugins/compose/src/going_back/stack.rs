//! `set-aside`: takes a stack down, and moves its data aside, so that `restore` brings back an earlier night of it.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::rollback;
use runbook_sdk::prelude::*;

use super::{Comparison, Decision, carry_out};
use crate::catalog::{Place, PlaceKind, Server, Stack};
use crate::docker::{Container, Volume};
use crate::jobs::{Job, NOTES};
use crate::paths::{is_below, is_in, is_own, outermost};
use crate::repository::{TORN_TAG, wanted_with_key};
use crate::restore::containers::{changes_to_settings, further_networks};
use crate::restore::images::{exact, without_registry};
use crate::restore::notes::{DONE, MOVING};
use crate::restore::objects::members;
use crate::survey::stacks::{record, stack_of};
use crate::words::list;

wanted_with_key! {
    /// The backup that the stack goes back to, as in `compose/restore`.
    night: String,
    /// A word for the folder with the present state, such as today's date. A second run with the same one changes nothing.
    #[input(pattern = "^[A-Za-z0-9_-]{1,40}$")]
    label: String,
    /// The name of the stack.
    stack: String,
    /// Paths and volumes that stay as they are. So do those that other stacks share, or that the backup lacks.
    #[input(default)]
    keep: Vec<String>,
    /// As in `compose/restore`.
    #[input(default)]
    accept: Vec<String>,
}

/// The outputs of the step.
#[derive(Output)]
pub(crate) struct SetAside {
    /// The paths that have stayed, for `compose/restore`.
    staying: Vec<String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<SetAside> {
    let decide = |it: &Comparison<'_>| it.decide_on_stack(&wanted);
    carry_out(wanted.key(), &wanted.night, &wanted.accept, (&wanted.label, &wanted.stack), decide)
        .map(|staying| SetAside { staying })
}

impl Comparison<'_> {
    fn decide_on_stack(&self, wanted: &Wanted) -> Result<Decision> {
        let name = &wanted.stack;
        let stack =
            self.catalog.stack(name).context(format!("the backup of {} has no stack {name}", self.night.minute()))?;
        let (own, others): (Vec<_>, Vec<_>) =
            self.docker.containers.iter().partition(|it| stack_of(&self.docker, it) == *name);
        self.check_night(stack, &wanted.accept)?;
        self.check_neighbours(stack, &own, &others)?;

        let places = Vec::from_iter(self.catalog.places.iter().filter(|it| it.stacks.contains(name)));
        let staying = self.staying(stack, &places, &wanted.keep)?;
        let stays = |path: &str| staying.iter().any(|it| is_in(path, it));
        let located = places.iter().map(|it| (*it, self.today(&it.path)));
        let (kept, going): (Vec<_>, Vec<_>) = located.partition(|(_, path)| path.as_deref().is_some_and(stays));
        ensure!(
            !stack.syncs() || kept.is_empty(),
            "{name} syncs data that would stay, and could then delete files on other devices"
        );
        let pattern = stack
            .holes
            .iter()
            .filter(|it| self.today(&it.path).is_some_and(|it| !stays(&it)))
            .find(|it| it.pattern.is_some());
        if let Some(hole) = pattern {
            fail!(
                "the backup of {} lacks {}: keep that folder as it is, with `--keep`",
                self.catalog.describe(&hole.path),
                hole.name(&self.catalog)
            );
        }
        let needs = going.iter().map(|(it, path)| (path.clone().unwrap_or(self.docker.root.clone()), it.stored.bytes));
        let dumps =
            stack.servers.iter().flat_map(Server::stored).map(|it| (NOTES.to_owned(), it.bytes.saturating_mul(2)));
        self.check_room(&Vec::from_iter(needs.chain(dumps)))?;

        let folders = going.iter().filter(|it| it.0.kind == PlaceKind::Folder).filter_map(|it| it.1.as_deref());
        for (path, real) in crate::files::resolve(self.site, &Vec::from_iter(folders))?.iter().filter(|it| it.0 != it.1)
        {
            warn!("{path} leads to {real} today, and was a real folder on that night. Look at both afterwards");
        }

        // An anonymous volume would be left without its container, for the next `docker volume prune`.
        let anonymous = own.iter().flat_map(|it| &it.mounts).filter_map(|it| self.docker.volume(&it.name));
        let anonymous = anonymous.filter(|it| it.is_anonymous() && !stays(it.data())).map(Volume::data);
        let tops = outermost(going.iter().filter_map(|it| it.1.as_deref()).chain(anonymous));
        let disks = tops.iter().flat_map(|top| self.mounts.below(top)).filter(|it| !stays(it));
        let roots = BTreeSet::from_iter(tops.iter().copied().chain(disks));
        let is_named = |it: &&(&Place, _)| self.catalog.volume_of(&it.0.path).is_none_or(|it| it.anonymous.is_none());
        let noted = Vec::from_iter(going.iter().filter(is_named).filter_map(|it| it.1.as_ref()));
        let note = |state| if noted.is_empty() { Job::default() } else { Job::of("note_state", [state]).args(&noted) };

        let (mut prepare, untag, retag) = self.tags(stack, &own, &others);
        prepare = prepare.then("keep_settings").arg(self.folder).args(own.iter().map(|it| &it.name));
        let filters = own
            .iter()
            .map(|it| format!("name={}", it.name))
            .chain(stack.project.iter().map(|it| format!("project={}", it.name)));
        let mut undo =
            Job::of("remove_containers", filters).then("flush_disk_of").arg(format!("{}/containers", self.docker.root));
        let (mut replace, mut asides) = (note(MOVING).and(undo.clone()), BTreeSet::new());
        for root in roots.iter().copied() {
            let (aside, volume) =
                (self.mounts.aside(root, self.name), self.docker.volumes.iter().find(|it| it.data() == root));
            let inside =
                staying.iter().map(String::as_str).chain(roots.iter().copied()).filter(|it| is_below(it, root));
            let there = format!("{aside}{root}");
            replace = replace
                .then("make_private_folder")
                .arg(&aside)
                .then("move_with_logs")
                .args([root, &there])
                .args(inside);
            if let Some(volume) = volume {
                replace.add("make_missing_folders", [root]);
                undo.add("create_volume", [&volume.name]);
            }
            undo.add("move_with_logs", [&there, root]);
            asides.insert(aside);
        }
        asides.iter().for_each(|aside| replace.add("flush_disk_of", [aside]));
        asides.iter().for_each(|aside| undo.add("flush_disk_of", [aside]));

        let urls = stack.servers.iter().flat_map(|server| server.databases.iter().map(|it| server.url(it)));
        let items = going.iter().map(|it| self.catalog.describe(&it.0.path)).chain(urls).chain([name.clone()]);
        let [rolled_back, rolled_forward] = rollback::note(&self.night.id, &Vec::from_iter(items));
        let names = outermost(going.iter().map(|it| &*it.0.path)).into_iter().map(|it| self.catalog.describe(it));
        let databases = stack.servers.iter().map(|it| format!("the databases of {}", it.container));
        let what = list(names.chain(databases).chain(["its containers".to_owned()]));
        asides.insert(self.folder.to_owned());
        Ok(Decision {
            prepare: (format!("keep the settings and images of {name}"), prepare),
            replace: (
                format!("take {name} down, and set aside {what}; {}", self.newer(&tops, &staying)?),
                replace.and(untag).and(rolled_back),
            ),
            undo: undo.and(note(DONE)).and(rolled_forward).and(retag).and(self.recreate(&own)?),
            outcome: format!("the replaced state of {name} is in {}, and `runbook undo` returns to it", list(asides)),
            staying,
        })
    }

    /// Refuses a night from which the stack wouldn't come back.
    fn check_night(&self, stack: &Stack, accept: &[String]) -> Result<()> {
        let (name, other) = (&stack.name, "Nothing was changed: choose another night");
        let mut part = self.catalog.clone().only(std::slice::from_ref(name))?;
        part.suspect = Default::default();
        if let Some(lost) = part.left_out.iter().find(|it| it.is_lost) {
            fail!("the backup lacks {}: {}. {other}", lost.what, lost.why);
        }
        ensure!(
            part.stored_mut().all(|it| self.all.find(&it.snapshot).is_some()),
            "a part of that night is gone. {other}"
        );
        let mut torn = self.all.changes_during(&self.night).into_iter().flat_map(|it| it.values(TORN_TAG));
        let is_torn =
            self.all.was_cut_off(&self.night) || torn.any(|it| stack.containers.iter().any(|own| own.name == it));
        ensure!(
            !is_torn || accept.contains(name),
            "the files of {name} may be torn in that backup. {other}, or add `--accept`"
        );
        if let Some(server) =
            stack.servers.iter().find(|it| it.files().next().is_none() && it.engine != crate::databases::Engine::Redis)
        {
            fail!(
                "{} has its data inside its container, so they couldn't be kept: give it a volume first",
                server.container
            );
        }
        let elsewhere = stack.images.iter().filter(|it| it.stored.is_none() && exact(&self.docker, it).is_none());
        let lost = list(without_registry(self.site, elsewhere.collect())?.iter().map(|it| &it.name));
        ensure!(lost.is_empty(), "neither that night nor a registry has its image of {lost}. {other}");
        if !stack.containers.iter().any(|it| it.runs) {
            warn!("{name} didn't run on that night, so it won't be started");
        }
        Ok(())
    }

    /// Refuses to pull a container from under another stack, and names the databases that are shared.
    fn check_neighbours(&self, stack: &Stack, own: &[&Container], others: &[&Container]) -> Result<()> {
        let meet = |a: &Container, b: &Container| {
            a.networks.keys().any(|it| !matches!(&**it, "none" | "host" | "bridge") && b.networks.contains_key(it))
        };
        let is_server = |it: &Container| self.catalog.servers().any(|server| server.container == it.name);
        let mut warnings = BTreeSet::new();
        for (ours, other) in own.iter().flat_map(|it| others.iter().map(move |other| (it, other))) {
            let (name, theirs) = (&ours.name, stack_of(&self.docker, other));
            let is_inside = record(&self.docker, other, &[], "").needs.contains(name);
            ensure!(
                !is_inside,
                "{} runs in the network or with the volumes of {name}: take {theirs} down first",
                other.name
            );
            ensure!(
                !(meet(ours, other) && is_server(ours) && other.is_running()),
                "{} can reach the databases of {name}, which would all go back. If that is right, stop it meanwhile. \
                 Otherwise, restore one database",
                other.name
            );
            warnings.extend((meet(ours, other) && is_server(other)).then(|| {
                format!(
                    "the databases of {0} stay. If {1} has one there: runbook restore {0}/DATABASE {2:.8}",
                    other.name, stack.name, self.night.id
                )
            }));
        }
        warnings.iter().for_each(|it| warn!("{it}"));
        Ok(())
    }

    /// Returns the paths in and among a stack's places that don't go back, and says why.
    fn staying(&self, stack: &Stack, places: &[&Place], keep: &[String]) -> Result<Vec<String>> {
        let paths = Vec::from_iter(places.iter().filter_map(|it| self.today(&it.path)));
        let is_within = |path: &str| paths.iter().any(|it| is_in(path, it));
        let is_private = |path: &str| {
            let folder = stack.project.as_ref().map(|it| &it.folder).filter(|it| is_own(it));
            stack.is_defined_by(path) || is_in(path, &self.docker.root) || folder.is_some_and(|it| is_in(path, it))
        };
        let mut reasons =
            BTreeMap::from_iter(self.unsaved().into_iter().map(|it| (it, "the backup lacks it".to_owned())));
        for place in &self.catalog.places {
            let other = place.stacks.iter().find(|it| **it != stack.name);
            let is_theirs = !place.stacks.contains(&stack.name)
                || other.and_then(|it| self.catalog.stack(it)).is_some_and(|it| it.is_defined_by(&place.path));
            reasons.extend(self.today(&place.path).zip(other.filter(|_| is_theirs).map(|it| format!("{it} uses it"))));
        }
        for catalog in [&self.catalog, &self.latest] {
            let is_down = |name: &&String| {
                **name != stack.name
                    && self.docker.containers.iter().all(|it| stack_of(&self.docker, it) != **name)
                    && catalog.stack(name).is_some_and(|it| it.as_of.is_none())
            };
            for place in &catalog.places {
                reasons.extend(
                    self.today(&place.path).zip(place.stacks.iter().find(is_down).map(|it| format!("{it} uses it"))),
                );
            }
        }
        if let Some(project) = &stack.project {
            let job = Job::of("look_mounted_by_neighbours", [&project.folder])
                .args(paths.iter().filter(|it| !is_private(it)));
            for (path, file) in self.site.lines(job)?.iter().filter_map(|it| it.split_once('\t')) {
                if !stack.definition.contains_key(file) {
                    reasons.entry(path.to_owned()).or_insert_with(|| format!("{file} mounts it"));
                }
            }
        }
        let (own, others): (Vec<_>, Vec<_>) =
            self.users()?.into_iter().partition(|it| stack_of(&self.docker, it.0) == stack.name);
        for (user, source, writes) in others {
            let inner = paths.iter().filter(|it| writes && is_in(it, &source) && !is_private(it));
            reasons.extend(inner.chain([&source]).map(|it| (it.clone(), format!("{} uses it", user.name))));
        }
        for (_, source, _) in
            own.iter().filter(|it| !is_private(&it.1) && !own.iter().any(|other| other.2 && is_in(&other.1, &it.1)))
        {
            reasons.insert(source.clone(), format!("{} only reads it", stack.name));
        }
        // Docker knows nothing of a stack that is down.
        let inner = stack
            .project
            .as_ref()
            .map(|it| self.site.lines(Job::of("look_inner_projects", [&it.folder])))
            .transpose()?;
        let is_its_own = |folder: &String| {
            paths.iter().any(|it| is_in(it, folder))
                || own.iter().any(|it| is_in(folder, &it.1) || is_in(&it.1, folder))
        };
        let inner = inner.into_iter().flatten().filter(|it| !is_its_own(it));
        reasons.extend(inner.map(|it| (it, "it has a Compose file of its own".to_owned())));
        for word in keep {
            let path = self.docker.volume(word).map_or(word.trim_end_matches('/'), Volume::data);
            ensure!(
                paths.iter().any(|it| it == path),
                "{word} can't be kept: it's no volume or mounted path of {}",
                stack.name
            );
            reasons.insert(path.to_owned(), "you have asked for that".to_owned());
        }
        reasons.retain(|path, _| is_within(path));
        if let Some((file, why)) =
            stack.definition.keys().find_map(|file| Some((file, reasons.iter().find(|it| is_below(file, it.0))?.1)))
        {
            fail!("{file} can't go back with its stack, since it's in a folder that stays: {why}");
        }
        for path in outermost(reasons.keys().map(String::as_str)) {
            warn!("{} stays as it is, since {}", self.catalog.describe(path), reasons[path]);
        }
        Ok(reasons.into_keys().collect())
    }

    /// Returns the jobs that keep today's images, free their tags for the saved ones, and give the tags back.
    fn tags(&self, stack: &Stack, own: &[&Container], others: &[&Container]) -> (Job, Job, Job) {
        let (mut keep, mut untag, mut retag) = (Job::default(), Job::default(), Job::default());
        let is_saved = |id: &str| stack.images.iter().any(|it| exact(&self.docker, it) == Some(id));
        let mut newer = BTreeSet::from_iter(own.iter().map(|it| &it.image_id).filter(|id| !is_saved(id)));
        for image in stack.images.iter().filter(|it| it.has_tag()) {
            let Some(today) = self.docker.image(&image.name).filter(|it| !is_saved(&it.id)) else { continue };
            let next = if others.iter().any(|it| it.image == image.name) {
                "`docker compose up`"
            } else {
                newer.insert(&today.id);
                untag.add("remove_tag", [&image.name]);
                retag.add("tag_image", [&today.id, &image.name]);
                "pull, also one by Watchtower,"
            };
            warn!(
                "{} goes back to an older image. The next {next} updates it again, unless you pin its version",
                image.name
            );
        }
        for id in newer {
            keep.add("tag_image", [id, &format!("runbook-before:{:.12}", id.trim_start_matches("sha256:"))]);
        }
        (keep, untag, retag)
    }

    /// Returns the job that makes these containers again, as they are today.
    fn recreate(&self, own: &[&Container]) -> Result<Job> {
        let mut open = Vec::from_iter(
            own.iter().filter(|it| !it.is_one_off()).map(|it| (*it, record(&self.docker, it, own, self.folder))),
        );
        let (mut job, mut pinned) = (Job::default(), BTreeSet::new());
        while !open.is_empty() {
            let is_open = |name: &String| open.iter().any(|it| it.0.name == *name);
            let first = open.iter().position(|(_, it)| !it.needs.iter().chain(&it.after).any(is_open));
            let (now, saved) = open.remove(first.unwrap_or_default());
            let [mut changes, mut host_changes] = changes_to_settings(&saved);
            let tagged = self.docker.image(&now.image).map(|it| &it.id);
            changes["Image"] = json!(if tagged.is_some() { &now.image } else { &now.image_id });
            if tagged.is_some_and(|id| *id != now.image_id) && pinned.insert(&now.image) {
                job.add("pin_image", [&now.image_id, &now.image]);
            }
            let is_unnamed = |name: &str| {
                self.docker.volume(name).is_some_and(Volume::is_anonymous)
                    && !now.sources.iter().any(|it| it.starts_with(name))
            };
            let unnamed = Vec::from_iter(now.mounts.iter().filter(|it| is_unnamed(&it.name)));
            if !unnamed.is_empty() {
                let text = self.site.lines(Job::of("look_mount_settings", [&now.name]))?.concat();
                let mounts = serde_json::from_str::<Option<Vec<Value>>>(&text)?.into_iter().flatten();
                let named =
                    unnamed.iter().map(|it| json!({ "Type": "volume", "Source": it.name, "Target": it.destination }));
                // Docker lays a repeated list over the first one, entry by entry, so each keeps its position.
                let mut mounts = Vec::from_iter(mounts);
                for new in named {
                    match mounts.iter_mut().find(|it| it["Target"] == new["Target"]) {
                        Some(old) => old["Source"] = new["Source"].clone(),
                        None => mounts.push(new),
                    }
                }
                host_changes["Mounts"] = mounts.into();
            }
            let settings = saved.settings.clone().unwrap_or_default().path;
            job.add("create_container", [&now.name, &settings, &members(&changes), &members(&host_changes)]);
            further_networks(&saved).into_iter().for_each(|words| job.add("connect_network", words));
            if saved.runs {
                job.add("start_containers", [&now.name]);
            }
        }
        Ok(job)
    }
}
