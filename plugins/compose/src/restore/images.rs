//! Gets the images that the missing containers ran.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use super::Restore;
use super::containers::Method;
use super::notes::{DONE, NEW, Notes, tags_key};
use crate::catalog::{Container, Image, Stack};
use crate::docker::Docker;
use crate::jobs::{ENTER, Ended, Job, Site, kit};
use crate::project::Config;
use crate::repository::restic_error;

/// A job that gets an image.
pub(super) struct Pull<'a> {
    pub(super) job: Job,
    image: &'a Image,
    pub(super) needs_registry: bool,
    /// The job that tries its registry, if the backup's copy is damaged.
    fallback: Option<Job>,
}

/// Returns the id under which a Docker has exactly this image.
pub(crate) fn exact<'d>(docker: &'d Docker, image: &Image) -> Option<&'d str> {
    let by_id = Some(&image.id).filter(|id| !id.is_empty()).and_then(|id| docker.image(id));
    let by_digest = || docker.image(image.digest.as_ref()?);
    by_id.or_else(by_digest).or_else(|| docker.image(&alias(image))).map(|image| image.id.as_str())
}

/// Returns the name by which a saved image is known in the other image store, where it has another id.
fn alias(image: &Image) -> String {
    format!("runbook-saved:{}", image.id.rsplit(':').next().unwrap_or_default())
}

/// Returns those of the images that no registry gives to root on this host.
pub(crate) fn without_registry<'i>(site: &Site<'_>, images: Vec<&'i Image>) -> Result<Vec<&'i Image>> {
    let jobs = Vec::from_iter(images.iter().filter_map(|it| Some(Job::of("look_registry_has", [it.digest.as_ref()?]))));
    let mut results = site.look(kit::DOCKER, &jobs)?.into_iter();
    Ok(images.into_iter().filter(|it| it.digest.is_none() || results.next().is_none_or(|it| it.code != 0)).collect())
}

fn uses(container: &Container, image: &Image) -> bool {
    // An old backup doesn't say which container has which image.
    container.image.is_empty() || (&container.image, &container.image_id) == (&image.name, &image.id)
}

impl<'a> Restore<'a> {
    /// Returns the images of the containers that are to be created, each with its stack.
    fn needed_images(&self) -> Vec<(&'a Stack, &'a Image)> {
        let of = |stack: &'a Stack| {
            let containers = self.containers_to_create(stack);
            let images = stack.images.iter().filter(move |image| containers.iter().any(|it| uses(it, image)));
            images.map(move |image| (stack, image))
        };
        let mut all: Vec<_> =
            self.catalog.stacks.iter().filter(|it| !self.later.contains(it.name.as_str())).flat_map(of).collect();
        // A tag goes to the image that had it.
        all.sort_by_key(|(_, image)| image.is_superseded);
        all
    }

    /// False if this machine can't run an image.
    pub(super) fn fits(&self, image: &Image) -> bool {
        image.architecture.is_empty() || ["", image.architecture.as_str()].contains(&self.docker.architecture)
    }

    /// Returns the snapshot with an image, if it's of use here.
    fn snapshot_of<'i>(&self, image: &'i Image) -> Option<&'i str> {
        let stored = image.stored.as_ref().filter(|it| self.fits(image) && self.all.find(&it.snapshot).is_some());
        stored.map(|it| it.snapshot.as_str())
    }

    fn image_job(snapshot: &str, image: &Image) -> Job {
        Job::of("load_image", [snapshot, &image.id, &alias(image)])
    }

    /// Has the stacks made from their settings whose images Compose would pull, although they are here: a loaded image
    /// has no digest.
    pub(super) fn avoid_registries(&mut self) {
        for (stack, image) in self.needed_images() {
            let is_nameless =
                !image.has_tag() && (!image.name.contains('@') || self.docker.image(&image.name).is_none());
            let is_open = self.trial.is_none() && !self.edited.contains(stack.name.as_str());
            if is_open && is_nameless && exact(&self.docker, image).is_some() {
                let was = self.methods.insert(&stack.name, Method::Settings);
                if was == Some(Method::Files) && image.name.contains('@') {
                    warn!(
                        "{} is made without Compose, which will need the registry of {} for its next `up`",
                        stack.name, image.name
                    );
                }
            }
        }
    }

    /// Fails if a stack's files name other images than it ran, and did so before anybody corrected them.
    pub(super) fn check_images_in_files(&self, stack: &Stack, config: &Config) -> Result<()> {
        let is_checked = !stack.is_as_its_files && !self.choice.newest_images && !self.has_other_data(stack);
        for saved in stack.containers.iter().filter(|it| is_checked && it.runs && !it.image.is_empty()) {
            let Some(named) = config.image_of(&saved.service).filter(|it| *it != saved.image) else { continue };
            ensure!(
                stack.images.iter().any(|it| uses(saved, it) && exact(&self.docker, it) == Some(named)),
                "{} ran {}, and they name {named}. Name the old image there, or take the new one with `newest_images`",
                saved.name,
                saved.image
            );
        }
        Ok(())
    }

    /// Returns a sentence for each loaded image that a stack's edited files can't find by its digest.
    pub(super) fn advice_on_digests(&self, stack: &Stack) -> String {
        let pinned = stack.images.iter().filter(|it| it.name.contains('@') && self.docker.image(&it.name).is_none());
        let advice = pinned.filter(|_| self.edited.contains(&*stack.name)).filter_map(|image| {
            let id = exact(&self.docker, image)?;
            Some(format!(
                "\nOnly a registry knows {}. To take its saved copy, write `image: {id}`, and resume",
                image.name
            ))
        });
        advice.collect()
    }

    /// Names the containers that run another image than they did. That is a fault if nobody has asked for it.
    pub(super) fn compare_images(&mut self) {
        let is_new = |stack: &Stack| self.trial.is_none() && self.has_changed && !self.is_plan && self.goes_on(stack);
        let containers = self.catalog.containers().filter(|(stack, it)| is_new(stack) && !it.image_id.is_empty());
        for (stack, saved) in Vec::from_iter(containers) {
            let image = stack.images.iter().find(|image| uses(saved, image));
            let Some((image, now)) = image.zip(self.container_now(stack, saved)) else { continue };
            let right = exact(&self.docker, image);
            if right == Some(&now.image_id) {
                continue;
            }
            let is_wanted = self.choice.newest_images
                || self.earlier_containers.contains(&now.id)
                || self.edited.contains(&*stack.name) && now.image != saved.image
                || self.has_other_data(stack);
            let what = format!("{} runs another image of {} than when it was saved", now.name, image.name);
            match right.filter(|_| !is_wanted) {
                Some(id) => {
                    self.block([&stack.name], format!("{what}. `runbook undo` removes it. The saved one is {id}"))
                }
                None => warn!("{what}"),
            }
        }
    }

    /// True if a container can't be made, because its image is nowhere.
    pub(super) fn lacks_image(&self, stack: &Stack, container: &Container) -> bool {
        let docker = self.trial.as_ref().map_or(&self.docker, |trial| trial.outer);
        let is_nowhere = |image: &Image| {
            self.snapshot_of(image).is_none()
                && image.digest.is_none()
                && exact(docker, image).is_none()
                && docker.image(&image.name).is_none()
        };
        !container.image.is_empty() && stack.images.iter().any(|image| uses(container, image) && is_nowhere(image))
    }

    /// Removes the images whose pull was cut off. After a power cut, Docker may list them with empty files.
    pub(super) fn discard_torn_images(&mut self) -> Result<()> {
        let sources =
            |image: &'a Image| [&image.id, image.digest.as_ref().unwrap_or(&image.name)].map(|it| (it, image));
        let images = self.needed_images().into_iter().flat_map(|(_, image)| sources(image));
        let torn = BTreeMap::from_iter(images.filter(|(source, _)| self.notes.is(&format!("image:{source}"), NEW)));
        if torn.is_empty() {
            return Ok(());
        }
        let job =
            |(source, image): (&&String, &&'a Image)| match self.snapshot_of(image).filter(|_| **source == image.id) {
                Some(snapshot) => Job::of("discard_loaded_image", [snapshot]),
                None => Job::of("discard_image", [source]),
            };
        let jobs = Vec::from_iter(torn.iter().map(job));
        let batch = self.repository.site.in_order().long_change(
            "discard the images whose pull was cut off",
            kit::DOCKER,
            &jobs,
        )?;
        for (image, ended) in torn.into_values().zip(self.make(batch.with(|it| it.alters(["container:image"])))?) {
            ended.failure().into_iter().for_each(|why| self.give_up(image, why.to_string()));
        }
        if !self.is_plan {
            self.docker = Docker::read(self.site.look_at(Docker::jobs())?)?;
        }
        Ok(())
    }

    pub(super) fn plan_images(&self) -> Vec<Pull<'a>> {
        let mut pulls: Vec<Pull<'a>> = Vec::new();
        let mut tagged: BTreeSet<&str> = BTreeSet::new();
        for (stack, image) in self.needed_images() {
            let name = stack.name.as_str();
            let has_name = self.docker.image(&image.name).is_some();
            // Data that stay may be newer than the saved image can read.
            let is_todays = self.has_other_data(stack) && (has_name || self.edited.contains(name));
            if is_todays
                || has_name && image.id.is_empty()
                || pulls.iter().any(|it| (&it.image.name, &it.image.id) == (&image.name, &image.id))
            {
                continue;
            }
            let tag = if image.has_tag() && !has_name && tagged.insert(&image.name) { image.name.as_str() } else { "" };
            let newest = if self.choice.newest_images && image.has_tag() { image.name.as_str() } else { "" };
            let pull = image.digest.as_ref().map(|digest| Job::of("pull_image", [digest, newest, tag]));
            let found = exact(&self.docker, image);
            if let Some(snapshot) = self.snapshot_of(image).filter(|_| found.is_none()) {
                let mut job = Self::image_job(snapshot, image).args((!tag.is_empty()).then_some(tag));
                if image.name.contains('@') {
                    job.add("name_by_digest", [&image.name]);
                }
                pulls.push(Pull { job, image, needs_registry: false, fallback: pull });
                continue;
            }
            let job = match (found, pull) {
                (Some(id), _) if !tag.is_empty() => Job::new("tag_image").arg(id).arg(tag),
                (Some(_), _) if has_name || image.has_tag() || image.digest.is_none() || image.stored.is_some() => {
                    continue;
                }
                (_, Some(pull)) => pull,
                _ if has_name || self.methods.get(name) == Some(&Method::Files) || newest.is_empty() => continue,
                _ => Job::new("pull_image").arg(newest).args(["", ""]),
            };
            pulls.push(Pull { job, image, needs_registry: found.is_none(), fallback: None });
        }
        pulls
    }

    pub(super) fn judge_pulls(&mut self, pulls: Vec<Pull<'a>>, mut results: Vec<Ended>) -> Result<()> {
        for (pull, ended) in pulls.iter().zip(&mut results).filter(|(_, ended)| ended.code != 0) {
            let Some(job) = pull.fallback.clone() else { continue };
            let name = &pull.image.name;
            warn!("the backup's copy of the image {name} can't be loaded: {}", restic_error(ended));
            let job = Self::note(DONE, [format!("image:{}", pull.image.id)]).and(job);
            let batch = self.site.long_change(format!("pull {name}"), kit::DOCKER, &[job])?;
            *ended = self.make(batch.with(|it| it.alters(["container:image"])))?.pop().unwrap_or_default();
        }
        for (pull, ended) in pulls.iter().zip(results) {
            let hint = "`newest_images = true` takes what its tag stands for today";
            let hint = if self.choice.newest_images {
                String::new()
            } else {
                format!(". If the registry no longer has it, {hint}")
            };
            if let Some(why) = ended.failure() {
                self.give_up(pull.image, format!("the image {} can't be pulled: {why}{hint}", pull.image.name));
            }
        }
        Ok(())
    }

    /// Drops the containers with this image. Their stacks go on if they weren't running.
    fn give_up(&mut self, image: &Image, problem: String) {
        let mut blocked = Vec::new();
        for stack in self
            .catalog
            .stacks
            .iter()
            .filter(|it| it.images.iter().any(|it| (&it.name, &it.id) == (&image.name, &image.id)))
        {
            for container in self.containers_to_create(stack).into_iter().filter(|it| uses(it, image)) {
                self.dropped.insert(&container.name);
                blocked.extend(container.runs.then_some(&stack.name));
            }
        }
        self.block(blocked, problem);
    }

    /// Returns the ids that a stack's tags stand for, where those aren't its saved images.
    pub(super) fn other_images(&self, stack: &Stack) -> impl Iterator<Item = &str> {
        stack.images.iter().filter_map(|image| {
            Some(&*self.docker.image(&image.name)?.id).filter(|id| exact(&self.docker, image) != Some(id))
        })
    }

    /// Returns the call that notes them, so that a later restore can tell whether the stack has been upgraded.
    pub(super) fn note_tags(&self, stack: &Stack) -> Job {
        let is_due = self.trial.is_none() && !self.has_other_data(stack);
        let stamp = format!("images={}", Vec::from_iter(self.other_images(stack)).join(","));
        Notes::set(DONE, &stamp, is_due.then(|| tags_key(&stack.name)))
    }

    /// Returns the calls that let a stack's tags stand for its saved images, until the job ends.
    pub(super) fn pins(&self, stack: &Stack, containers: &[&Container]) -> Job {
        let mut job = Job::default();
        let images = stack.images.iter().filter(|image| image.has_tag() && !image.id.is_empty());
        for image in images.filter(|image| self.trial.is_none() && containers.iter().any(|it| uses(it, image))) {
            let Some(id) = exact(&self.docker, image) else { continue };
            match self.docker.image(&image.name) {
                None => job = job.then("tag_image").arg(id).arg(&image.name),
                Some(today) if today.id == id || self.has_other_data(stack) => {}
                Some(_) => job = job.then("pin_image").arg(id).arg(&image.name),
            }
        }
        job
    }

    /// Returns the name of the image from which a container is made.
    pub(super) fn image_name(&self, stack: &Stack, container: &Container) -> String {
        let image = stack.images.iter().find(|image| uses(container, image));
        match image {
            Some(image) if self.trial.is_some() => sandbox_tag(image),
            Some(image) if self.docker.image(&image.name).is_none() => {
                exact(&self.docker, image).unwrap_or(&image.name).to_owned()
            }
            _ => container.image.clone(),
        }
    }

    /// Copies the images into the sandbox, which has no route to a registry.
    pub(super) fn lend_images(&mut self) -> Result<()> {
        let Some(trial) = &self.trial else { return Ok(()) };
        let images: BTreeMap<(&String, &String), &'a Image> =
            self.needed_images().into_iter().map(|(_, it)| ((&it.name, &it.id), it)).collect();
        let (saved, images): (Vec<&'a Image>, Vec<&'a Image>) =
            images.into_values().partition(|it| it.stored.is_some());
        let load = |image: &&Image| {
            let snapshot = image.stored.as_ref().map_or("", |it| &it.snapshot);
            let job = Job::of("use_sandbox", [ENTER, trial.folder]).and(Self::image_job(snapshot, image));
            job.arg(sandbox_tag(image)).args(image.has_tag().then_some(&image.name))
        };
        let site = Site { width: 2, ..self.repository.site.clone() };
        let loads = site.long_change(
            "load the saved images into the sandbox",
            kit::DOCKER,
            &Vec::from_iter(saved.iter().map(load)),
        )?;
        let job = |image: &&Image| {
            let present = exact(trial.outer, image);
            let is_by_tag = self.choice.newest_images && image.has_tag();
            let source = present.or(image.digest.as_deref().filter(|_| !is_by_tag)).unwrap_or(&image.name);
            let mut job = Job::new("use_enter_script").arg(ENTER);
            // An image that was built here has no registry, and one of the same name there is another.
            if present.is_none() && (image.digest.is_some() || is_by_tag) {
                job = job.then("borrow_image").arg(trial.folder).arg(source);
            }
            let job = job.then("copy_image").arg(trial.folder).arg(source).arg(sandbox_tag(image));
            job.args(image.has_tag().then_some(&image.name))
        };
        let jobs: Vec<Job> = images.iter().map(job).collect();
        let host = Site { width: 2, ..Site::new(self.site.machine, kit::DOCKER) };
        let batch = host.long_change("copy the images into the sandbox", kit::SANDBOX, &jobs)?.with(|it| it.repeats());
        let results = [self.make(loads.with(|it| it.repeats()))?, self.make(batch)?].concat();
        for (image, ended) in saved.into_iter().chain(images).zip(results) {
            if let Some(why) = ended.failure() {
                self.give_up(image, format!("the image {} can't be had: {why}", image.name));
            }
        }
        Ok(())
    }
}

/// Returns an image's name in the sandbox. A copied image loses its digest, and a tag may have stood for several.
fn sandbox_tag(image: &Image) -> String {
    let unique = image.digest.as_ref().filter(|_| image.id.is_empty()).unwrap_or(&image.id);
    format!("runbook-proof:{}", unique.rsplit(':').next().unwrap_or_default())
}
