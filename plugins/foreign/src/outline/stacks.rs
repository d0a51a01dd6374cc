//! Writes the steps that start the stacks, and the servers that a test restore tries.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::order::waves;
use runbook_sdk::prelude::*;

use super::ADDED;
use super::toml::{Steps, data};
use crate::databases::{Dump, Engine};
use crate::paths::{file_name, is_of_each_host, is_volume_name, join, usual_path};
use crate::stacks::{Network, Stack};
use crate::survey::{Load, Survey};
use crate::words::plain;

fn networks(stack: &Stack) -> impl Iterator<Item = &Network> {
    stack.started().flat_map(|it| &it.networks)
}

/// Adds the step that compares the machine with what the containers need, and makes the networks that no stack makes.
pub(super) fn add_preparation(steps: &mut Steps, survey: &Survey<'_>) {
    let needs = |stack: &Stack| {
        let ports = stack.started().flat_map(|it| &it.published).filter(|it| !it.1.starts_with('/'));
        let ports = Vec::from_iter(
            ports.map(|(address, port)| if address.is_empty() { port.clone() } else { format!("{address}:{port}") }),
        );
        let devices = Vec::from_iter(stack.started().flat_map(|it| &it.devices));
        let name = stack.record.as_ref().map_or(&stack.project, |it| &it.service.name);
        (
            name.clone(),
            data(
                json!({ "ports": ports, "devices": devices, "gpu": stack.started().any(|it| it.needs_gpu).then_some(true) }),
            ),
        )
    };
    let stacks = Value::from_iter(survey.stacks.iter().map(needs).filter(|it| it.1 != json!({})));
    let networks = Value::from_iter(survey.networks.iter().map(|(name, subnet)| (name.clone(), data(json!(subnet)))));
    if stacks != json!({}) || !survey.networks.is_empty() {
        steps.add(
            "machine",
            "compose/prepare",
            &[("on_failure", json!("continue"))],
            &[("stacks", stacks), ("networks", networks)],
        );
    }
}

/// Adds each stack after those whose networks, containers and databases it uses. Returns the condition that one has failed.
pub(super) fn add_all(steps: &mut Steps, survey: &Survey<'_>) -> Value {
    let all = &survey.stacks;
    let meet = |a: usize, b: usize, fits: &dyn Fn(&Network, &Network) -> bool| {
        networks(&all[a]).any(|own| networks(&all[b]).any(|it| it.name == own.name && fits(own, it)))
    };
    let needs = |a: &usize, b: &usize| {
        let mut owners = all[*a].started().filter_map(|it| it.network_mode.strip_prefix("container:"));
        meet(*a, *b, &|own, it| own.is_external && !it.is_external)
            || owners.any(|name| all[*b].started().any(|it| all[*b].is_container(it, name)))
    };
    let logs_in = |a: &usize, b: &usize| {
        survey.loads.iter().any(|it| it.stack == *b && it.logins.iter().any(|it| it.stack == all[*a].options()))
    };
    let may_take_address =
        |a: &usize, b: &usize| meet(*a, *b, &|own, it| own.address.is_empty() && !it.address.is_empty());
    let has_server = |at: &usize| survey.loads.iter().any(|it| it.stack == *at);
    let may_use = |a: &usize, b: &usize| has_server(b) && !has_server(a);
    let due = (0..all.len()).filter(|at| all[*at].started().next().is_some() || all[*at].names_other_files);
    let mut last = BTreeMap::<usize, Vec<String>>::new();
    for at in waves(due.collect(), &[&needs, &logs_in, &may_take_address, &may_use]).concat() {
        let earlier = last.iter().filter(|it| logs_in(&at, it.0)).flat_map(|it| it.1.clone()).collect();
        last.insert(at, add_stack(steps, survey, at, earlier));
    }
    any_failed(&Vec::from_iter(last.into_values().flatten()))
}

fn any_failed(ids: &[String]) -> Value {
    json!(Vec::from_iter(ids.iter().map(|it| format!("steps.{it}.outcome in ['failed', 'skipped']"))).join(" or "))
}

fn sources(load: &Load, is_exact: bool) -> [(&'static str, Value); 6] {
    [
        ("service", json!(load.service)),
        ("engine", json!(if load.engine == Engine::Postgres { "postgres" } else { "mysql" })),
        ("data", json!(load.data)),
        ("files", json!(load.files)),
        (
            "dumps",
            load.dumps
                .iter()
                .map(|(name, (_, place))| {
                    (
                        name.clone(),
                        if is_exact { runbook_backup_core::paths::literal(place) } else { Dump::pattern(place) },
                    )
                })
                .collect(),
        ),
        ("logins", json!(load.logins)),
    ]
}

/// Adds the steps of a stack, and returns the last one. If one fails, the rest of that stack is skipped, and the others go on.
fn add_stack(steps: &mut Steps, survey: &Survey<'_>, at: usize, mut earlier: Vec<String>) -> Vec<String> {
    let (stack, loads) = (&survey.stacks[at], Vec::from_iter(survey.loads.iter().filter(|it| it.stack == at)));
    let mut add = |suffix: &str, uses: &str, with: &[(&str, Value)]| {
        let keys = [
            ("on_failure", json!("continue")),
            ("unless", any_failed(&earlier)),
            ("timeout", json!((uses == "foreign/load").then_some("24h"))),
        ];
        let with = Vec::from_iter(with.iter().map(|(name, value)| (*name, data(value.clone()))));
        earlier = vec![steps.add(&format!("{}{suffix}", plain(&stack.project, "_")), uses, &keys, &with)];
    };
    let (folder, added) = (usual_path(&stack.folder), added_mounts(stack));
    let (action, start) = match (&stack.record, &stack.services[..]) {
        (Some(_), [it]) => {
            let networks =
                it.networks.iter().map(|it| json!({ "name": it.name, "address": it.address, "aliases": it.aliases }));
            let volumes = it.mounts.iter().filter(|it| it.is_added).map(|it| (it.target.clone(), it.place.clone()));
            let shared = json!(it.network_mode.strip_prefix("container:"));
            let own = [
                ("name", json!(it.name)),
                ("image", json!(it.image)),
                ("records", json!(folder)),
                ("network_of", shared),
            ];
            ("compose/adopt", [&own[..], &[("volumes", volumes.collect()), ("networks", networks.collect())]].concat())
        }
        _ => {
            let files = stack.files.iter().map(String::as_str).chain(added.as_ref().map(|_| ADDED));
            let with = vec![
                ("path", json!(folder)),
                ("project", json!(Some(&stack.project).filter(|it| *it != file_name(&folder)))),
                ("files", files.filter(|_| !stack.is_default || added.is_some()).collect()),
                ("env_files", json!(stack.env_files)),
                ("unset", json!(survey.without_values.contains(&stack.project).then_some(&stack.unset))),
                ("env", json!({ "HOME": stack.home })),
                (
                    "new_volumes",
                    json!(BTreeSet::from_iter(
                        stack.mounts().map(|it| &it.place).filter(|it| survey.empty.contains(*it))
                    )),
                ),
            ];
            ("compose/up", with)
        }
    };
    let only = |names: Vec<&String>| ("services", json!(stack.record.is_none().then_some(names)));
    if let Some(text) = added.filter(|_| stack.record.is_none()) {
        add("_mounts", "core/file", &[("path", json!(join(&folder, ADDED))), ("content", json!(text))]);
    }
    if !loads.is_empty() {
        let more = [only(loads.iter().map(|it| &it.service).collect()), ("check_health", json!(false))];
        add("_servers", action, &[&start[..], &more].concat());
    }
    for load in loads {
        let own = [
            ("project", json!(stack.project)),
            ("exact", json!(survey.is_fixed.then_some(true))),
            ("is_container", json!(stack.record.as_ref().map(|_| true))),
        ];
        add(
            &format!("_{}_data", plain(&load.service, "_")),
            "foreign/load",
            &[&own[..], &sources(load, survey.is_fixed)].concat(),
        );
    }
    let differs = stack.services.iter().any(|it| it.is_started() == it.has_profile);
    add("", action, &[start, vec![only(stack.started().filter(|_| differs).map(|it| &it.name).collect())]].concat());
    earlier
}

/// Returns a Compose file with the mounts that the stack's own files don't name.
fn added_mounts(stack: &Stack) -> Option<String> {
    let (mut services, mut volumes) = (BTreeMap::<_, BTreeMap<_, Vec<_>>>::new(), BTreeMap::new());
    for (service, mount) in
        stack.started().flat_map(|it| it.mounts.iter().map(move |mount| (it, mount))).filter(|it| it.1.is_added)
    {
        let source = if is_volume_name(&mount.place) { mount.place.clone() } else { usual_path(&mount.place) };
        let line =
            format!("{source}:{}{}", mount.target, if mount.is_read_only { ":ro" } else { "" }).replace('$', "$$");
        services.entry(&service.name).or_default().entry("volumes").or_default().push(line);
        volumes.extend(is_volume_name(&source).then(|| (source, json!({ "external": true }))));
    }
    runbook_yaml::to_string(&json!({ "services": services, "volumes": volumes })).ok().filter(|_| !services.is_empty())
}

/// Returns the input `servers` of a test restore.
pub(super) fn trials(survey: &Survey<'_>) -> Value {
    let trial = |load: &Load| {
        let stack = &survey.stacks[load.stack];
        let service = stack.services.iter().find(|it| it.name == load.service && !it.image.is_empty())?;
        let is_involved =
            |it: &&Stack| it.folder == stack.folder || load.logins.iter().any(|login| login.stack == it.options());
        let texts = survey.stacks.iter().filter(is_involved).filter(|it| !it.is_on_host).flat_map(|it| &it.texts);
        let is_needed = |it: &&crate::stacks::Mount| {
            it.place == load.data
                || !is_of_each_host(&it.place) && !["backup", "dump"].iter().any(|word| it.target.contains(word))
        };
        let names = ["POSTGRES_USER", "POSTGRES_DB", "PGDATA", "MYSQL_DATABASE", "MARIADB_DATABASE"];
        let command = service.command.iter().filter(|_| !service.command.concat().to_lowercase().contains("password="));
        let own = [
            ("stack", json!(stack.options())),
            ("texts", json!(BTreeSet::from_iter(texts))),
            (
                "mounts",
                service.mounts.iter().filter(is_needed).map(|it| (it.target.clone(), it.place.clone())).collect(),
            ),
            ("image", [&service.image].into_iter().chain(command).cloned().collect()),
            ("user", json!(service.user)),
            ("environment", names.into_iter().filter_map(|it| Some((it, service.variable(it)?))).collect()),
        ];
        // Without Compose files, a test doesn't know the password of MySQL's root.
        let can_log_in = stack.record.is_none() || load.engine == Engine::Postgres || load.files.is_none();
        can_log_in.then(|| {
            (
                format!("{}-{}", stack.project, service.name),
                Value::from_iter(sources(load, false).into_iter().chain(own)),
            )
        })
    };
    data(survey.loads.iter().filter_map(trial).collect())
}
