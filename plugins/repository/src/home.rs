//! `keep-home` and `home`: the text from which `runbook recover` learns a home's machines, runbooks and jobs.

use std::collections::BTreeMap;

use runbook_backup_core::coverage::SYSTEM;
use runbook_backup_core::jobs::Job;
use runbook_backup_core::proof;
use runbook_sdk::prelude::*;

use crate::nights::contents::Contents;
use crate::store::{COPY, KIT, Login, options, record};

/// The host name of its snapshots. Unlike the plugin's records, they are pulled into the second copy.
const HOME: &str = "_home";

/// The `with` of `keep-home`.
#[derive(Input)]
pub(crate) struct Keep {
    #[input(flatten)]
    login: Login,
    /// The description, on one line.
    text: String,
}

/// The `with` of `home`.
#[derive(Input)]
pub(crate) struct Read {
    #[input(flatten)]
    login: Login,
    /// The number of newer descriptions to pass over.
    #[input(default = 0)]
    skip: u32,
}

/// The outputs of `home`.
#[derive(Output)]
pub(crate) struct Home {
    /// The description, if there is one.
    text: Option<String>,
    /// True if the repository is a second copy.
    is_copy: bool,
    /// The names of the Docker hosts, with those that serve DNS or storage first.
    order: Vec<String>,
    /// The last night and the stacks of each, and the last night of each system_HOST.
    backups: BTreeMap<String, String>,
}

pub(crate) fn keep(Keep { login, text }: Keep) -> Result<()> {
    let machine = Machine::target("host")?;
    let store = login.open(&machine)?;
    let (all, site) = (store.list()?, &store.0.site);
    let job = Job::of("store_home", ["{home}"]).args(options(HOME, &[proof::TAG.to_owned(), all.next_tag(HOME)]));
    let job = job.then("drop_records").args(all.0.iter().filter(|it| it.host == HOME).map(|it| &it.id));
    let command = site.change_command(KIT, &[job])?.temporary_file("home", text);
    let batch = site.batch("store the inventory, the runbooks and the schedules", command, 1);
    batch.with(|change| change.repeats().alters([store.0.facet()])).run_all().map(drop)
}

pub(crate) fn read(Read { login, skip }: Read) -> Result<Home> {
    let machine = Machine::target("host")?;
    let store = login.open(&machine)?;
    let all = store.list()?;
    let home = all.0.iter().filter(|it| it.host == HOME).nth_back(skip as usize);
    let text = home.map(|it| store.0.site.lines(Job::of("look_home", [&it.id]))).transpose()?.map(|it| it.concat());

    let (mut ranked, mut backups) = (Vec::new(), BTreeMap::new());
    for (name, night) in BTreeMap::from_iter(all.0.iter().filter(|it| it.has_tag("compose")).map(|it| (&it.host, it))) {
        let (rank, stacks) = match Contents::read(&store, night) {
            Ok(it) => ((!it.listens(&["53"]), !it.listens(&["445", "2049", "3260"])), it.stack_names()),
            Err(error) => ((true, true), error.message().to_owned()),
        };
        ranked.push((rank, name.clone()));
        backups.insert(name.clone(), format!("{}: {stacks}", night.minute()));
    }
    ranked.sort();
    for night in all.0.iter().filter(|it| it.host.starts_with(SYSTEM) && it.has_tag("runbook")) {
        backups.insert(night.host.clone(), format!("{}: its system", night.minute()));
    }
    Ok(Home {
        text,
        is_copy: record(&all, COPY).is_some(),
        order: ranked.into_iter().map(|it| it.1).collect(),
        backups,
    })
}
