//! `names`: what the databases of a stack are called on this host. Compose's first version says photos_db_1, later ones say photos-db-1.

use std::collections::BTreeMap;

use runbook_backup_core::address::Address;
use runbook_sdk::prelude::*;

use crate::docker::Container;
use crate::jobs::{Job, Site, kit};

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The stack's project name.
    #[input(pattern = "^[a-z0-9][a-z0-9_-]*$")]
    project: String,
    /// Databases, named as in the output of `compose/look`, even from another host.
    databases: Vec<String>,
}

/// What later steps can refer to.
#[derive(Output)]
pub(crate) struct Named {
    /// Databases that have another name here. For `into` in `backup/restore`.
    into: BTreeMap<String, String>,
}

pub(crate) fn converge(wanted: Wanted) -> Result<Named> {
    let machine = Machine::target("host")?;
    // A plan asks before the containers are there, and goes by how they will be called.
    let site = Site { reads: vec!["package".to_owned()], ..Site::new(&machine, kit::DOCKER) };
    let [plugin, containers] = site.look_at([Job::new("look_has_compose_plugin"), Container::job()])?;
    let between = if plugin.failure().is_none() { "-" } else { "_" };
    let here: Vec<String> =
        Container::read(containers)?.into_iter().filter(|it| it.is_of(&wanted.project)).map(|it| it.name).collect();
    let into = wanted.databases.iter().filter_map(|url| {
        let container = server_of(url)?;
        let new = renamed(container, &wanted.project, between, &here)?;
        Some((url.clone(), url.replacen(container, &new, 1)))
    });
    Ok(Named { into: into.collect() })
}

/// The container in KIND://USER@CONTAINER/NAME.
fn server_of(url: &str) -> Option<&str> {
    Address::parse(url).filter(|it| !it.is_file() && !it.container.is_empty()).map(|it| it.container)
}

fn renamed(container: &str, project: &str, between: &str, here: &[String]) -> Option<String> {
    if here.iter().any(|here| here == container) {
        return None;
    }
    let plain = |name: &str| name.replace('_', "-");
    if let Some(found) = here.iter().find(|here| plain(here) == plain(container)) {
        return Some(found.clone());
    }
    let (service, number) = container.strip_prefix(project)?.strip_prefix(['-', '_'])?.rsplit_once(['-', '_'])?;
    number.parse::<u32>().ok()?;
    let new = [project, service, number].join(between);
    (new != container).then_some(new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_are_found_under_the_names_that_they_have_here() {
        let here = ["photos-db-1".to_owned(), "cache".to_owned()];
        let renamed = |container, here| renamed(container, "photos", "-", here);
        assert_eq!(renamed("photos_db_1", &here).as_deref(), Some("photos-db-1"));
        assert_eq!(renamed("cache", &here), None);
        // Before there are any.
        assert_eq!(renamed("photos_my_db_1", &[]).as_deref(), Some("photos-my_db-1"));
        assert_eq!(renamed("photos-db-1", &[]), None);
        assert_eq!(renamed("postgres", &[]), None);
        assert_eq!(server_of("postgres://ann@photos_db_1/app"), Some("photos_db_1"));
        assert_eq!(server_of("sqlite://photos_db_1/x.db"), None);
    }
}
