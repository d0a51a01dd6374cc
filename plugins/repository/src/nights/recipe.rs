//! The steps that bring an item back. The program runs them as a runbook.

use runbook_backup_core::browse::{BESIDE, Query, Recipe};
use runbook_backup_core::paths::{file_name, is_in, join, outermost, rebase};
use runbook_backup_core::time;
use runbook_backup_core::words::list;
use runbook_sdk::prelude::*;

use super::Found;
use super::contents::{ItemKind, each, text};

impl Found<'_> {
    pub(super) fn recipe(&self, wanted: &Query) -> Result<Recipe> {
        let Self { night, item, path, contents, .. } = self;
        let (id, is_whole) = (format!("{:.8}", night.id), *path == item.path);
        let mut recipe =
            Recipe { name: night.host.clone(), what: self.address(), time: self.time(), id, ..Recipe::default() };
        let stamp = night.minute().replace(' ', "-").replace(':', "");
        let is_beside = wanted.beside || !wanted.to.is_empty();
        ensure!(
            wanted.keep.is_empty() || item.kind == ItemKind::Stack && !is_beside,
            "`--keep` is for a stack that goes back in place"
        );
        let leaf = file_name(if is_whole { &item.name } else { path });
        let to = match item.kind {
            _ if !wanted.to.is_empty() => join(&wanted.to, leaf),
            _ if !is_beside => String::new(),
            ItemKind::Path => format!("{path}.{stamp}"),
            ItemKind::Volume if !is_whole => format!("{path}.{stamp}"),
            _ => format!("{BESIDE}/{leaf}.{stamp}"),
        };

        let mut accept = Vec::from_iter(contents.suspects(item, path).into_iter().filter(|_| wanted.accept));
        accept.extend(
            (wanted.accept && (item.kind == ItemKind::Stack || contents.catalog.is_null())).then_some(&item.name),
        );
        let step = |id: &str, uses: &str, mut with: Value| {
            with[if uses.starts_with("compose/") { "night" } else { "snapshot" }] = json!(night.id);
            (with["name"], with["accept"]) = (json!(night.host), json!(accept));
            json!({ "id": id, "uses": uses, "with": with })
        };
        let label = time::format(time::now()).replace(['-', ':'], "");
        let fetch = |path: &str, to: &str| {
            step("restore", "compose/restore-path", json!({ "path": path, "to": to, "label": label }))
        };
        let existing = if is_beside { "refuse" } else { "replace" };
        let mut with = json!({ "tags": [], "existing": existing, "again": label });
        match (item.kind, contents.catalog.is_null()) {
            (ItemKind::Stack, _) if is_beside => {
                recipe.steps.extend(self.parts().iter().map(|(path, name)| fetch(path, &format!("{to}/{name}"))));
            }
            (ItemKind::Stack, _) => {
                let mut restore = step("restore", "compose/restore", json!({ "only": [item.name] }));
                restore["takes"] = json!(["staying"]);
                recipe.steps = vec![
                    step(
                        "set_aside",
                        "compose/set-aside",
                        json!({ "stack": item.name, "keep": wanted.keep, "label": label }),
                    ),
                    restore,
                ];
            }
            (ItemKind::Database, false) if !is_beside => {
                let stacks = each(&contents.catalog, "stacks").filter(|it| it["name"] == *item.stack);
                let clients = stacks
                    .flat_map(|it| each(it, "containers"))
                    .filter(|it| it["has_database"] != true && it["runs"] == true);
                (with["databases"], with["stop_containers"]) =
                    (json!([item.name]), clients.map(|it| it["name"].clone()).collect());
                recipe.steps.push(step("restore", "backup/restore", with));
            }
            (_, false) => recipe.steps.push(fetch(path, &to)),
            (ItemKind::Claim, true) if !is_beside => {
                ensure!(
                    is_whole,
                    "a part of a PVC only comes back beside it: add `--beside`, and then use `kubectl cp`"
                );
                recipe.recovery = Some("claims-restore".to_owned());
                recipe.vars =
                    [("claim".to_owned(), item.name.clone()), ("snapshot".to_owned(), night.id.clone())].into();
            }
            (kind, true) => {
                let (key, name, other) = match kind {
                    ItemKind::Claim | ItemKind::Path => ("paths", path, to),
                    _ if !is_whole || !wanted.to.is_empty() => {
                        fail!("{} only comes back whole: in its place, or with `--beside`", item.name)
                    }
                    ItemKind::Volume => ("volumes", &item.name, format!("{}_{stamp}", item.name)),
                    _ => ("databases", &item.name, format!("{}_{}", item.name, stamp.replace('-', ""))),
                };
                (with[key], with["into"]) = (json!([name]), if is_beside { json!({ name: other }) } else { json!({}) });
                ensure!(is_beside || path != "/etc", "/etc only comes back in parts, or with `--beside`");
                // Dumps have taken the place of these files.
                let dumped =
                    contents.items.iter().filter_map(|it| Some((&it.name, it.name.strip_prefix("sqlite://")?)));
                let dumped = Vec::from_iter(dumped.filter(|it| kind == ItemKind::Path && is_in(it.1, path)));
                if !dumped.is_empty() {
                    with["databases"] = dumped.iter().map(|it| json!(it.0)).collect();
                }
                for (address, file) in dumped.into_iter().filter(|_| is_beside) {
                    with["into"][address] = json!(format!("sqlite://{}", rebase(file, path, &other)));
                }
                let is_system = !contents.system["profile"].is_null();
                if is_system && !is_beside {
                    let skipped = each(&contents.system["profile"]["layout"], "skipped").filter_map(Value::as_str);
                    let inner = list(skipped.filter(|it| is_in(it, path)));
                    ensure!(
                        inner.is_empty(),
                        "this backup of {path} lacks {inner}: name a part of it, or add `--beside`"
                    );
                    with["stop_services"] = json!(contents.services_of(name.trim_start_matches("sqlite://")));
                }
                let mut restore = step("restore", "backup/restore", with);
                restore["inherits"] =
                    if is_beside || is_system { json!([]) } else { json!(["stop_containers", "stop_services"]) };
                recipe.steps.push(restore);
            }
        }
        ensure!(recipe.recovery.is_some() || !recipe.steps.is_empty(), "{} has no files", item.name);
        Ok(recipe)
    }

    /// Returns the paths and dumps of a stack, each with a name for its copy.
    fn parts(&self) -> Vec<(&str, String)> {
        let (catalog, stack) = (&self.contents.catalog, &self.item.name);
        let servers = each(catalog, "stacks").flat_map(|it| each(it, "servers"));
        let dumped = Vec::from_iter(servers.flat_map(|it| each(it, "folders")).filter_map(Value::as_str));
        let places =
            each(catalog, "places").filter(|it| it["is_excluded"] != true && each(it, "stacks").any(|it| it == stack));
        let paths =
            outermost(places.map(|it| text(it, "/path")).filter(|path| !dumped.iter().any(|it| is_in(path, it))));
        let dumps = self.contents.items.iter().filter(|it| it.stack == *stack).map(|it| &*it.path);
        let name = |path: &str| {
            let name = self.contents.items.iter().find(|it| it.path == path).map_or(path, |it| &it.name);
            name.trim_start_matches('/').replace("://", "-").replace('/', "-")
        };
        paths.into_iter().chain(dumps).map(|path| (path, name(path))).collect()
    }
}
