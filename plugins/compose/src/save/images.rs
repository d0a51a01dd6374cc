//! Saves each image as a snapshot of its own, once. Later nights refer to it.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use crate::catalog::{Catalog, Image, SavedImages, Stored};
use crate::jobs::{Job, Site, kit};
use crate::repository::{PART_TAG, Repository, Snapshots, restic_error};
use crate::restore::images::without_registry;
use crate::survey::Picture;
use crate::words::{count, list, size};

const FILE: &str = "/image.tar";

/// Returns the images of tonight's stacks that aren't in the repository, by their ids.
fn unsaved(catalog: &Catalog) -> BTreeMap<&String, &Image> {
    let images = catalog.stacks.iter().filter(|it| it.as_of.is_none()).flat_map(|stack| &stack.images);
    images.filter(|it| it.stored.is_none() && !it.id.is_empty()).map(|it| (&it.id, it)).collect()
}

pub(super) fn save(
    repository: &Repository<'_>,
    all: &Snapshots,
    earlier: Option<&Catalog>,
    picture: &mut Picture,
) -> Result<()> {
    let (wish, facet) = (picture.catalog.saved_images, repository.facet());
    let before = earlier.iter().flat_map(|it| &it.stacks).flat_map(|stack| &stack.images);
    for (stack, old) in picture.catalog.stacks.iter().filter_map(|it| Some((it, earlier?.stack(&it.name)?))) {
        let new =
            stack.images.iter().filter(|it| !old.images.is_empty() && old.images.iter().all(|old| old.id != it.id));
        picture.updates.extend(new.map(|image| format!("{}={:.60}", stack.name, crate::paths::file_name(&image.name))));
    }
    // An image that a recovery has loaded has no digest.
    for image in picture.catalog.stacks.iter_mut().flat_map(|it| &mut it.images).filter(|it| it.digest.is_none()) {
        image.digest = before.clone().find(|it| it.id == image.id).and_then(|it| it.digest.clone());
    }
    let before =
        before.filter_map(|it| Some((it.id.clone(), it.stored.clone().filter(|it| all.find(&it.snapshot).is_some())?)));
    refer(&mut picture.catalog, &before.filter(|_| wish != Some(SavedImages::None)).collect());

    let mut due = Vec::from_iter(unsaved(&picture.catalog).into_values());
    match wish {
        Some(SavedImages::All) => {}
        Some(SavedImages::Local) => due = without_registry(&repository.site, due)?,
        Some(SavedImages::None) | None => {
            let warning = advice(&due, wish.is_none());
            picture.warnings.extend(warning);
            return Ok(());
        }
    }
    let was_down = |name: &str| earlier.and_then(|it| it.stack(name)).is_some_and(|it| it.containers.is_empty());
    let down = list(
        picture.catalog.stacks.iter().filter(|it| it.containers.is_empty() && !was_down(&it.name)).map(|it| &it.name),
    );
    picture
        .warnings
        .extend((!down.is_empty()).then(|| format!("stacks that are down are saved without their images: {down}")));
    let job = |image: &&Image| {
        let host = format!("--host={}._images", repository.key.name);
        Job::of("save_image", [&image.id, &host, &format!("--tag={PART_TAG}"), &format!("--tag=image={}", image.id)])
    };
    let summary = format!("save {} with {}", count(due.len(), "image"), size(due.iter().map(|it| it.bytes).sum()));
    // Images share layers, and restic only finds those that an earlier one has stored.
    let site = Site { width: 1, ..repository.site.clone() };
    let batch = site.long_change(summary, kit::DOCKER, &Vec::from_iter(due.iter().map(job)))?;
    let (mut made, mut failed) = (BTreeMap::new(), Vec::new());
    for (image, ended) in due.into_iter().zip(batch.with(|it| it.repeats().alters([facet])).run()?.unwrap_or_default())
    {
        match ended.lines.last().filter(|id| ended.code == 0 && id.len() >= 8) {
            Some(id) => drop(made.insert(image.id.clone(), Stored { snapshot: id.clone(), ..Stored::at(FILE) })),
            None => failed.push((image, restic_error(&ended))),
        }
    }
    let needed =
        failed.iter().map(|(image, _)| *image).filter(|it| picture.catalog.stacks.iter().any(|own| own.runs(it)));
    let lost = without_registry(&repository.site, needed.collect())?;
    for (image, why) in failed {
        match lost.contains(&image) {
            true => {
                picture.problems.push(format!("the image {} isn't saved, and no registry has it: {why}", image.name))
            }
            false => picture.warnings.push(format!("not saved: the image {} ({why})", image.name)),
        }
    }
    refer(&mut picture.catalog, &made);
    Ok(())
}

fn refer(catalog: &mut Catalog, stored: &BTreeMap<String, Stored>) {
    for image in catalog.stacks.iter_mut().flat_map(|stack| &mut stack.images).filter(|it| it.stored.is_none()) {
        image.stored = stored.get(&image.id).cloned();
    }
}

/// Returns a warning about the images that aren't saved, unless the user has chosen that and registries have them all.
fn advice(images: &[&Image], is_undecided: bool) -> Option<String> {
    let local = BTreeSet::from_iter(images.iter().filter(|it| it.digest.is_none()).map(|it| &it.name));
    let which = match (local.is_empty(), is_undecided && !images.is_empty()) {
        (false, _) => format!("the images, although no registry has {}", list(local)),
        (true, true) => "the images, so a recovery needs their registries".to_owned(),
        (true, false) => return None,
    };
    let bytes = size(images.iter().map(|it| it.bytes).sum());
    Some(format!("not saved: {which}. Choose once: `--var images=all` ({bytes}), `local` or `none`"))
}
