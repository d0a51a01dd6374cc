//! Chooses the stacks that start, among copies, examples and those that no longer ran.

use std::collections::BTreeSet;

use runbook_backup_core::machine::is_among;

use super::{Contents, Survey};
use crate::databases::{Engine, Server};
use crate::paths::{append, below, file_name, is_of_each_host, is_volume, join, overlap, parent, place_at, usual_path};
use crate::questions::choice;
use crate::records::{self, Record};
use crate::shell::NOTES;
use crate::stacks::{Mount, Stack, StackFiles};
use crate::words::{list, plain};

/// The words in the paths of stacks that may never have run.
const SET_ASIDE: &str =
    "src source* example* sample* demo* test* old bak backup* copy archive* disabled downloads vendor dev";

struct Candidate {
    stack: Stack,
    /// Its folder, or its last file if Compose doesn't find that by itself.
    label: String,
    /// Whether it ran, if Docker has records of it.
    ran: Option<bool>,
    /// The last change in its folder.
    changed: String,
    /// The last change of its Compose file, and the name of that.
    written: (String, String),
    is_set_aside: bool,
}

/// True if two stacks can't both be meant to run.
fn are_copies(one: &Stack, other: &Stack) -> bool {
    one.services.iter().any(|own| {
        other
            .services
            .iter()
            .any(|it| one.project == other.project && own.name == it.name || one.is_container(own, &it.container_name))
    })
}

impl Survey<'_> {
    pub(super) fn choose_stacks(&mut self, contents: &Contents<'_>) {
        let mut open =
            Vec::from_iter(contents.stacks.iter().filter_map(|(index, files)| self.candidate(contents, *index, files)));
        let has_files = |record: &&Record| {
            open.iter().any(|it| {
                it.ran.is_some()
                    && it.stack.project == record.label("project")
                    && it.stack.services.iter().any(|it| it.name == record.label("service"))
            })
        };
        let alone = Vec::from_iter(contents.records.iter().filter(|it| !has_files(it)));
        // Tools such as Portainer keep Compose files among their own data, and Docker's records of those are more exact.
        open.retain(|it| {
            !is_volume(&it.stack.folder)
                || !alone
                    .iter()
                    .any(|record| file_name(record.label("project.working_dir")) == file_name(&it.stack.folder))
        });
        let is_likelier =
            |it: &Candidate| (it.stack.is_on_host, it.ran, !it.is_set_aside, it.stack.is_default, it.changed.clone());
        open.sort_by_key(is_likelier);
        while let Some(first) = open.pop() {
            let mut copies = Vec::from_iter(open.extract_if(.., |it| are_copies(&first.stack, &it.stack)));
            copies.retain(|it| it.label != first.label);
            copies.push(first);
            copies.reverse();
            self.choose_among(copies, !contents.records.is_empty());
        }
        for record in alone {
            self.add_container(record, &contents.records);
        }
        self.stacks.sort_by(|a, b| a.folder.cmp(&b.folder));
        for mut stack in std::mem::take(&mut self.stacks) {
            if self.shield_backup(&mut stack, contents.folder.as_deref()) && self.check_redis(&stack) {
                self.stacks.push(stack);
            }
        }
    }

    /// Keeps a stack from writing to the backup, as a container that prunes it would. Returns false if it doesn't start.
    fn shield_backup(&mut self, stack: &mut Stack, backup: Option<&str>) -> bool {
        let (Some(backup), mut is_shielded) = (backup, false) else { return true };
        for service in stack.services.iter_mut().filter(|it| it.is_started()) {
            for mount in service.mounts.clone().into_iter().filter(|it| overlap(&it.place, backup)) {
                let rest = below(backup, &mount.place).unwrap_or_default();
                let (place, target, is_added) =
                    (append(&mount.place, rest), append(&mount.target, rest), !mount.is_read_only);
                service.mounts.retain(|it| it.target != target);
                service.mounts.push(Mount { place, target, is_added, is_read_only: true, is_elsewhere: true, ..mount });
                is_shielded |= is_added;
            }
        }
        let what = format!("stack {}", stack.project);
        if is_shielded && stack.record.is_some() {
            let choices =
                vec![choice("skip", "don't start it"), choice("start", "start it, although it may delete there")];
            let starts = self.questions.ask(
                format!("writer@{}", stack.project),
                format!("{} can write to {backup}", stack.project),
                choices,
            ) == "start";
            stack.services.iter_mut().for_each(|it| it.mounts.retain(|mount| !mount.is_elsewhere));
            self.lack(what, format!("{}it can write to {backup}", if starts { "" } else { "not started, since " }), "");
            return starts;
        } else if is_shielded {
            self.lack(
                what,
                format!("it gets {backup} read-only, since that is the backup"),
                "`docker compose up` ends that",
            );
        }
        true
    }

    /// Asks about a Redis that would ignore its saved file, and then overwrite it. Returns false if its stack doesn't start.
    fn check_redis(&mut self, stack: &Stack) -> bool {
        let logging = stack.started().filter(|it| it.command.join(" ").contains("appendonly yes"));
        let has = |mount: &Mount, name: &str| self.may_have(&format!("{}/{name}", mount.place));
        let is_ignored = |it: &&Mount| has(it, "dump.rdb") && !has(it, "appendonlydir") && !has(it, "appendonly.aof");
        let Some(Mount { place, .. }) = logging.flat_map(|it| &it.mounts).find(is_ignored) else { return true };
        let text = format!("{place} has dump.rdb and no append-only file, so its server would start empty");
        let way = "start it without `appendonly yes`, and run `config set appendonly yes`";
        let choices = vec![
            choice("skip", format!("only restore the stack; then {way}")),
            choice("empty", "start it without its keys"),
        ];
        let starts = self.questions.ask(format!("redis@{}", stack.project), &text, choices) == "empty";
        self.lack(format!("stack {}", stack.project), if starts { text } else { format!("not started: {text}") }, way);
        starts
    }

    fn candidate(&mut self, contents: &Contents<'_>, index: Option<usize>, files: &StackFiles) -> Option<Candidate> {
        let folder = self.folder_of(index, files);
        index.map_or(Some(String::new()), |index| self.layout.place_of(index, &files.paths[0]))?;
        let label =
            if files.is_default { folder.clone() } else { format!("{folder}/{}", file_name(files.paths.last()?)) };
        let is_its =
            |it: &&Record| it.paths("project.config_files").first() == Some(&join(&folder, file_name(&files.paths[0])));
        let records = if files.records.is_empty() {
            contents.records.iter().filter(is_its).cloned().collect()
        } else {
            files.records.clone()
        };
        let mut stack = match self.best_reading(contents, files, &folder, records.first().map(|it| it.label("project")))
        {
            Ok(stack) => Stack { is_on_host: index.is_none(), ..stack },
            Err(why) => {
                let text = format!("The stack in {label} can't be read: {why}");
                self.questions.ask(format!("start@{label}"), &text, vec![choice("skip", "only restore its files")]);
                self.lack(format!("stack {label}"), format!("not started: {why}"), "mend it, and start it yourself");
                return None;
            }
        };
        // It may have been started with `--env-file`.
        let sets_one = |text: &str| {
            stack.unset.union(&stack.defaulted).any(|name| crate::variables::Variables::parse(text).get(name).is_some())
        };
        let others = files
            .texts
            .iter()
            .filter(|(path, text)| parent(path) == files.found_in && path.ends_with(".env") && sets_one(text));
        let mut choices = Vec::from_iter(others.map(|it| choice(file_name(it.0), "start it with that file")));
        if !choices.is_empty() && !stack.has_env && records.is_empty() {
            choices.push(choice("none", "start it without"));
            let answer = self.questions.ask(
                format!("env@{label}"),
                format!("Another file than .env has values for the stack in {label}"),
                choices,
            );
            if answer != "none" {
                let env_files = vec![join(&files.found_in, &answer)];
                return self.candidate(contents, index, &StackFiles { env_files, resolved: None, ..files.clone() });
            }
        }
        let ran = (!records.is_empty()).then(|| records.iter().any(|it| it.ran));
        let mut differing = stack.unset.clone();
        for (record, service) in records
            .iter()
            .filter_map(|it| Some((&it.service, stack.services.iter().find(|own| own.name == it.label("service"))?)))
        {
            differing.extend(
                service
                    .environment
                    .iter()
                    .filter(|(name, it)| record.environment.get(*name) != Some(it))
                    .map(|it| it.0.clone()),
            );
            differing.extend(
                (!service.is_built && service.image != record.image).then(|| format!("the image {}", record.image)),
            );
        }
        let lacks_values =
            !stack.unset.is_empty() || !stack.defaulted.is_empty() && !differing.is_empty() || stack.is_env_encrypted;
        if ran.is_some() && !differing.is_empty() && !(lacks_values && ran == Some(true)) {
            self.lack(
                format!("stack {label}"),
                format!("its files differ from its old containers in {}", list(&differing)),
                "",
            );
        } else if ran == Some(true) && lacks_values {
            let found = format!(
                "its files lack values, such as of {}, so its containers are made from Docker's records",
                list(&differing)
            );
            self.lack(format!("stack {label}"), found, "write them into .env before you run Compose there");
            return None;
        }
        for service in &mut stack.services {
            let Some(record) = records.iter().find(|it| it.label("service") == service.name) else { continue };
            service.ran = (record.ran
                || ran == Some(true) && record.is_stopped_by_hand && Engine::of(service).is_none())
            .then_some(record.ran);
            for real in
                record.service.mounts.iter().filter(|it| !is_of_each_host(&it.place) && self.may_have(&it.place))
            {
                let place = self.follow_links(&place_at(&real.place));
                if !service.mounts.iter().any(|it| it.target == real.target && (it.place == place || it.is_elsewhere)) {
                    service.mounts.retain(|it| it.target != real.target);
                    service.mounts.push(Mount { is_added: true, place, ..real.clone() });
                }
            }
        }
        give_servers_volumes(&mut stack);
        let changes =
            index.into_iter().flat_map(|it| self.series[it].tree.files_in(&files.found_in)).map(|it| &it.1.time);
        let saved_as = files
            .found_in
            .trim_start_matches("/backup")
            .trim_start_matches("/source")
            .trim_start_matches("/mnt/source");
        let is_set_aside = index.is_some()
            && saved_as.to_lowercase().split(|c: char| !c.is_alphabetic()).any(|it| is_among(SET_ASIDE, it));
        let file = files.paths.last()?;
        let written =
            (index.map(|it| self.series[it].tree.nearest(file).time).unwrap_or_default(), file_name(file).to_owned());
        Some(Candidate {
            written,
            changed: changes.max().cloned().unwrap_or_default(),
            stack,
            label,
            ran,
            is_set_aside,
        })
    }

    /// Reads a stack with the home and the project name under which the backup has most of its data.
    fn best_reading(
        &self,
        contents: &Contents<'_>,
        files: &StackFiles,
        folder: &str,
        project: Option<&str>,
    ) -> Result<Stack, String> {
        let home_of = |path: &str| Some(join("/home", path.strip_prefix("/home/")?.split('/').next()?));
        let read = |project: Option<&str>, home: &str| {
            let mut stack = files.read(folder, project, home)?;
            stack
                .services
                .iter_mut()
                .flat_map(|it| &mut it.mounts)
                .for_each(|it| it.place = self.follow_links(&it.place));
            Ok::<_, String>(stack)
        };
        let lacking = |stack: &Stack| stack.mounts().filter(|it| !self.may_have(&it.place)).count();
        let stem = file_name(&files.paths[0])
            .split('.')
            .next()
            .filter(|it| !files.paths[0].contains("compose.") && !it.is_empty());
        let mut best = read(project, &home_of(folder).unwrap_or("/root".to_owned()))?;
        let homes = BTreeSet::from_iter(
            self.layout.parts.iter().filter_map(|it| home_of(&it.place)).chain(["/root".to_owned()]),
        );
        for home in homes.iter().take(if best.home.is_some() { 20 } else { 0 }) {
            best = std::cmp::min_by_key(best, read(project, home)?, lacking);
        }
        let home = best.home.clone().unwrap_or_default();
        if stem.is_some() && project.is_none() && best.project == file_name(folder) {
            best = std::cmp::min_by_key(read(stem, &home)?, best, lacking);
        }
        // A stack that was started with `--project-name` has left that name in those of its volumes.
        let keys = Vec::from_iter(
            best.mounts()
                .filter_map(|it| it.place.strip_prefix(&best.project))
                .filter(|it| it.starts_with('_') && !it.contains('/')),
        );
        let has = |project: &str, key: &&str| self.layout.source_of(&format!("{project}{key}")).is_some();
        let Some(first) = keys.first().filter(|_| project.is_none() && !keys.iter().any(|key| has(&best.project, key)))
        else {
            return Ok(best);
        };
        let is_taken = |name: &str| contents.stacks.iter().any(|(_, it)| file_name(&it.found_in) == name);
        let is_related = |name: &str| {
            name.contains(&best.project)
                || best.project.contains(name)
                || is_volume(folder) && !folder.starts_with(name)
        };
        let names = self.layout.parts.iter().filter_map(|part| part.place.strip_suffix(first));
        match Vec::from_iter(
            names.filter(|it| is_volume(it) && is_related(it) && !is_taken(it) && keys.iter().all(|key| has(it, key))),
        )[..]
        {
            [name] => read(Some(name), &home),
            _ => Ok(best),
        }
    }

    /// Returns the place at which the restored links lead a path.
    pub(super) fn follow_links(&self, place: &str) -> String {
        let step = |place: &String| {
            let mut ways = place.match_indices('/').map(|it| &place[..it.0]).chain([place.as_str()]);
            ways.find_map(|way| {
                let (series, source) = self.layout.source_of(way)?;
                let target = join(parent(&usual_path(way)), self.series[series].tree.get(&source)?.link.as_ref()?);
                Some(place_at(&append(&target, below(place, way)?)))
            })
        };
        std::iter::successors(Some(place.to_owned()), step).take(9).last().unwrap_or_default()
    }

    fn choose_among(&mut self, copies: Vec<Candidate>, has_records: bool) {
        let (first, skip) = (&copies[0], choice("skip", "only restore the files"));
        let is_sure =
            first.stack.is_on_host && !copies[1..].iter().any(|it| it.stack.is_on_host) || first.ran == Some(true);
        let has_data = first
            .stack
            .mounts()
            .any(|it| !it.is_read_only && it.place != first.stack.folder && self.may_have(&it.place));
        let doubt = match first.ran {
            _ if is_sure => None,
            Some(_) => Some("its containers were stopped"),
            None if has_records => Some("Docker has no containers of it"),
            None if first.is_set_aside => Some("its folder has the name of a copy or an example"),
            None => (!has_data && (!first.stack.is_default || is_volume(&first.stack.folder)))
                .then_some("the backup has no data of it"),
        };
        let (id, start) = (format!("start@{}", first.label), choice("start", "restore and start it"));
        let text = format!("The stack in {} may not have been in use: {}", first.label, doubt.unwrap_or("you decide"));
        let answer = match doubt {
            _ if copies.len() > 1 && !is_sure => {
                let all = copies.iter().map(|it| {
                    choice(
                        &it.label,
                        format!(
                            "{} of {:.10}, in a folder last changed on {:.10}",
                            it.written.1, it.written.0, it.changed
                        ),
                    )
                });
                let text =
                    format!("There are {} copies or variants of the stack {}", copies.len(), first.stack.project);
                self.questions.ask(format!("start@{}", first.stack.project), text, all.chain([skip]).collect())
            }
            None => self.questions.offer(id, text, vec![start, skip]),
            Some(_) if has_records && first.ran.is_none() && !has_data => {
                self.questions.offer(id, text, vec![skip, start])
            }
            Some(_) if has_data && !first.is_set_aside => self.questions.ask(id, text, vec![start, skip]),
            Some(_) => self.questions.ask(id, text, vec![skip, start]),
        };
        for (at, Candidate { stack, label, .. }) in copies.into_iter().enumerate() {
            if answer == label || answer == "start" && at == 0 {
                self.stacks.push(stack);
            } else if answer == "skip" || parent(&answer) != label {
                let why = if answer == "skip" { doubt.unwrap_or(super::UNWANTED) } else { "another copy of it starts" };
                self.lack(format!("stack {label}"), format!("not started: {why}"), "");
            }
        }
    }

    /// Adds a container of which there are no Compose files.
    fn add_container(&mut self, record: &Record, all: &[Record]) {
        let (mut service, name) = (record.service.clone(), &record.service.name);
        service.mounts.iter_mut().for_each(|it| it.place = self.follow_links(&place_at(&it.place)));
        service.mounts.retain(|it| !it.is_added || self.may_have(&it.place) || Engine::of(&record.service).is_some());
        if let Some(owner) =
            all.iter().find(|it| service.network_mode == format!("container:{}", file_name(&it.source)))
        {
            service.network_mode = format!("container:{}", owner.service.name);
        }
        let data = list(service.mounts.iter().map(|it| &it.place).filter(|it| self.may_have(it)));
        let (id, text) = (format!("start@{name}"), format!("The container {name} was stopped. It has mounted {data}"));
        let (start, skip) = (choice("start", "start it"), choice("skip", "only restore its data"));
        let answer = match record.ran {
            true => self.questions.offer(id, text, vec![start, skip]),
            false if data.is_empty() => self.questions.offer(id, text, vec![skip, start]),
            false => self.questions.ask(id, text, vec![start, skip]),
        };
        if answer == "skip" {
            return self.lack(format!("container {name}"), "not started, since it was stopped or isn't wanted", "");
        }
        let folder = format!("{NOTES}/containers/{name}");
        records::FILES
            .iter()
            .for_each(|file| self.series[record.series].set(&join(&record.source, file), &join(&folder, file)));
        self.stacks.push(Stack {
            project: plain(name, "-"),
            folder,
            services: vec![service],
            record: Some(record.clone()),
            ..Stack::default()
        });
    }
}

/// Gives a name to the volume that the image of a database server would make without one.
fn give_servers_volumes(stack: &mut Stack) {
    let servers = Server::all(std::slice::from_ref(stack)).into_iter().filter(|it| it.data().is_none());
    for (name, engine) in Vec::from_iter(servers.map(|it| (it.service.name.clone(), it.engine))) {
        let Some(service) = stack.services.iter_mut().find(|it| it.name == name) else { continue };
        let tag = file_name(&service.image).split(':').nth(1).unwrap_or_default().trim_start_matches("pg");
        let is_old = tag.split(['.', '-', '@']).next().and_then(|it| it.parse::<u32>().ok()).is_some_and(|it| it < 18);
        let target = match engine {
            Engine::Postgres if is_old => "/var/lib/postgresql/data",
            Engine::Postgres => "/var/lib/postgresql",
            _ => "/var/lib/mysql",
        };
        let place = format!("{}_{name}_data", stack.project);
        service.mounts.push(Mount { place, target: target.to_owned(), is_added: true, ..Mount::default() });
    }
}
