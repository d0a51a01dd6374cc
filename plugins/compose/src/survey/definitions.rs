//! Finds the files that define each stack, checks that they make its containers, and finds the stacks that are down.

mod named_files;

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use super::Survey;
use crate::catalog::Stack;
use crate::docker::Container;
use crate::jobs::{Job, kit};
use crate::paths::{self, is_in, is_own, join, parent};
use crate::project::{Config, Defaults, Hashes, Project};
use crate::words::list;

/// The folders in which people keep stacks.
const USUAL_FOLDERS: [&str; 5] = ["/docker", "/home", "/opt", "/root", "/srv"];

impl Survey<'_> {
    pub(super) fn read_definitions(&mut self) -> Result<()> {
        let candidates = self.compare_with_files()?;
        self.add_stacks_that_are_down(candidates)?;

        let stacks = &self.picture.catalog.stacks;
        let projects: Vec<(&str, &Project)> =
            stacks.iter().filter_map(|it| Some((it.name.as_str(), it.project.as_ref()?))).collect();
        let named = named_files::find(self.site, &projects)?;
        for (stack, project) in projects {
            let own = project.files.iter().chain(&project.env_files).cloned().chain([join(&project.folder, ".env")]);
            let folder = is_own(&project.folder).then(|| project.folder.clone());
            for path in own.chain(folder).chain(named.get(stack).into_iter().flatten().cloned()) {
                self.defining.entry(path).or_default().insert(stack.to_owned());
            }
        }
        Ok(())
    }

    /// Asks Compose whether each project's files make its containers. Also returns the folders with Compose files.
    fn compare_with_files(&mut self) -> Result<BTreeSet<String>> {
        let projects: Vec<Project> = self.picture.catalog.stacks.iter().filter_map(|it| it.project.clone()).collect();
        let mut jobs: Vec<Job> = projects.iter().map(Project::hashes_job).collect();
        let parents = projects
            .iter()
            .map(|project| parent(&project.folder))
            .filter(|it| is_own(it) || it.matches('/').count() == 1 && !paths::is_system(it));
        let searched: BTreeSet<String> = parents.chain(USUAL_FOLDERS.map(str::to_owned)).collect();
        let searched = searched.iter().filter(|folder| self.mounts.share_of(folder).is_none());
        jobs.push(Job::new("look_for_compose_files").args(searched));
        let mut results = self.site.look(kit::DOCKER, &jobs)?;
        let found = results.split_off(projects.len()).pop().map(|ended| ended.ok()).transpose()?.unwrap_or_default();

        let mut hashes: BTreeMap<&str, Hashes> = BTreeMap::new();
        for (project, ended) in projects.iter().zip(results) {
            if let Ok(read) = Hashes::read(ended) {
                hashes.insert(&project.name, read);
            }
        }
        let differs =
            |project: &&Project| hashes.get(project.name.as_str()).is_some_and(|it| !self.all_match(&project.name, it));
        let doubtful: Vec<&Project> = projects.iter().filter(differs).collect();
        let jobs: Vec<Job> = doubtful.iter().map(|project| project.resolved_hashes_job()).collect();
        for (project, ended) in doubtful.iter().zip(self.site.look(kit::DOCKER, &jobs)?) {
            hashes.entry(&project.name).or_default().add(&ended.ok().unwrap_or_default());
        }

        let same: BTreeSet<&str> =
            hashes.iter().filter(|(name, it)| self.all_match(name, it)).map(|(name, _)| *name).collect();
        let mut different = Vec::new();
        for stack in self.picture.catalog.stacks.iter_mut().filter(|stack| stack.project.is_some()) {
            let has_one_image_per_name = stack.images.windows(2).all(|pair| pair[0].name != pair[1].name);
            stack.is_as_its_files = same.contains(stack.name.as_str()) && has_one_image_per_name;
            stack.unset = hashes.get(stack.name.as_str()).map(|hashes| hashes.unset.clone()).unwrap_or_default();
            different.extend((!stack.is_as_its_files && !stack.containers.is_empty()).then_some(stack.name.as_str()));
        }
        if !different.is_empty() {
            self.picture.warnings.push(format!(
                "the Compose files of {} are elsewhere, have been edited, or need variables from a shell. A recovery \
                 makes their containers exactly as they run, without Compose",
                list(different)
            ));
        }
        Ok(found.iter().filter(|file| paths::is_usable(file)).map(|file| parent(file)).collect())
    }

    fn all_match(&self, project: &str, hashes: &Hashes) -> bool {
        // Compose puts the id of another container into the hash of one that shares its namespaces or volumes.
        let has_no_fixed_hash = |it: &Container| it.namespace_owners().next().is_some() || !it.volumes_from.is_empty();
        let matches = |it: &Container| {
            hashes.matches(it) || has_no_fixed_hash(it) && hashes.unset.is_empty() && hashes.of(&it.service).is_some()
        };
        self.docker.containers.iter().filter(|container| container.is_of(project)).all(matches)
    }

    /// Adds the projects that have no containers. `found` are the folders with Compose files.
    fn add_stacks_that_are_down(&mut self, found: BTreeSet<String>) -> Result<()> {
        let earlier =
            self.wishes.earlier.iter().flat_map(|catalog| &catalog.stacks).filter_map(|it| it.project.clone());
        let known: Vec<Project> =
            earlier.filter(|it| !self.docker.containers.iter().any(|container| container.project == it.name)).collect();
        let in_use: Vec<&str> = self.docker.containers.iter().map(|container| container.folder.as_str()).collect();
        let taken: Vec<&str> = in_use.iter().copied().chain(known.iter().map(|it| it.folder.as_str())).collect();
        let taken: Vec<String> =
            crate::files::resolve(self.site, &Vec::from_iter(taken.into_iter().filter(|it| paths::is_usable(it))))?
                .into_iter()
                .flat_map(<[String; 2]>::from)
                .collect();
        // A file below a stack's folder is a part of that stack.
        let is_taken = |folder: &str| taken.iter().any(|it| it == folder || is_own(it) && is_in(folder, it));
        let unknown = found.into_iter().filter(|folder| !is_taken(folder));
        let projects: Vec<Project> =
            known.iter().cloned().chain(unknown.map(|folder| Project { folder, ..Project::default() })).collect();

        let jobs: Vec<Job> = projects.iter().flat_map(|it| [Defaults::job(&it.folder), it.config_job(true)]).collect();
        let mut results = self.site.look(kit::DOCKER, &jobs)?.into_iter();
        for mut project in projects {
            let (Some(defaults), Some(config)) = (results.next(), results.next()) else { break };
            let (Ok(defaults), config) = (Defaults::read(defaults), Config::read(config)) else { continue };
            let is_known = !project.name.is_empty();
            if !is_known {
                project.name = config.as_ref().ok().and_then(|it| it.name.clone()).unwrap_or_else(|| defaults.name());
                project.files = defaults.files();
            }
            let has_volumes = self.docker.volumes.iter().any(|volume| volume.project() == Some(&project.name));
            let is_in_a_home = is_in(&project.folder, "/home") || is_in(&project.folder, "/root");
            let is_beside_others = in_use.iter().any(|it| parent(it) == parent(&project.folder) && is_own(&parent(it)));
            if self.wishes.except.contains(&project.name) || is_known && config.is_err() && defaults.files().is_empty()
            {
                continue;
            }
            // People keep the sources of other projects in their homes.
            if is_in_a_home && !(is_known || has_volumes || is_beside_others) {
                self.leave_out(
                    &project.folder,
                    "a Compose project in a home, without containers or volumes",
                    &BTreeSet::new(),
                );
            } else {
                self.add_stack_that_is_down(project, config);
            }
        }
        Ok(())
    }

    fn add_stack_that_is_down(&mut self, project: Project, config: Result<Config>) {
        let is_taken = |name: &str| self.picture.catalog.stack(name).is_some();
        let names =
            (1..).map(|number| if number == 1 { project.name.clone() } else { format!("{}.{number}", project.name) });
        let name = names.take(10_000).find(|name| !is_taken(name)).unwrap_or_default();
        let mut unset = BTreeSet::new();
        match config {
            Ok(config) => {
                let services = config.started_by(&[]);
                for path in config.binds(&services).into_iter().chain(config.secret_files().cloned()) {
                    self.wanted.entry(path).or_default().insert(name.clone());
                }
                for volume in config.volumes(&project.name, &services) {
                    self.down_volumes.entry(volume.name).or_default().insert(name.clone());
                }
                unset = config.unset;
                if !unset.is_empty() {
                    let why = format!("it's down, and they may depend on {}, which have no value", list(&unset));
                    self.leave_out(format!("mounts of {name} outside of its folder"), why, &[name.clone()].into());
                }
            }
            Err(error) => {
                let why = format!("it's down, and Compose can't read its files: {}", error.message());
                self.leave_out(format!("mounts of {name} outside of its folder"), why, &[name.clone()].into());
            }
        }
        self.picture.catalog.stacks.push(Stack {
            name,
            project: Some(project),
            is_as_its_files: true,
            unset,
            ..Stack::default()
        });
    }
}
