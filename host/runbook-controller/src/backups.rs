//! The backups of a folder, for `backup`, `snapshots` and `restore`. Plugins read them.

mod listing;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use runbook_language::plan::{InputType, Repository, Runbook, Uses, is_repository_input};
use runbook_model::delta::sha256;
use runbook_model::event::{StepOutcome, Verb};
use runbook_model::manifest::Action;
use serde_json::{Value, json};

use crate::error::{ControllerError, ErrorKind};
use crate::frontend::Frontend;
use crate::inputs::InputValues;
use crate::known_inputs::known_inputs;
use crate::load::{self, FileCheck};
use crate::session::{self, Session, SessionRequest, StepSelection};
use crate::setup::{self, Setup, SetupBuilder};
use crate::steps::walk;
use crate::{clock, run_folders, status};

pub use listing::{BackupEntry, BackupListing, BackupQuery, ListedNight, Recipe};

/// Returns the inputs with which a runbook removes no old backups.
pub(crate) fn keep_all(runbook: &Runbook) -> impl Iterator<Item = (String, String)> {
    let retention = runbook.inputs.iter().filter(|it| matches!(&*it.name, "keep" | "copy_keep"));
    retention.map(|it| (it.name.clone(), if it.kind == InputType::String { "" } else { "0" }.to_owned()))
}

/// A runbook that saves, or in a folder without one, that restores.
struct BackupRunbook {
    file: PathBuf,
    session: Session,
    values: InputValues,
    saves: bool,
}

/// A repository, with the inputs that open it on each of its hosts.
struct Source {
    name: String,
    runbook: usize,
    hosts: BTreeMap<String, Value>,
}

/// The repositories of a folder, with their secrets.
pub struct Backups {
    runbooks: Vec<BackupRunbook>,
    sources: Vec<Source>,
    /// A sentence for each runbook that can't be used.
    pub failures: Vec<String>,
}

fn has_backups(action: &Action) -> bool {
    action.backup_at.is_some() && action.protects.is_some()
}

/// Returns the action that reads a backup, with its inputs. A plugin whose backups aren't the core's brings its own.
fn reader(session: &Session, inputs: &Value, query: &BackupQuery) -> (String, Value) {
    let (mut action, mut with) = ("repository/nights".to_owned(), json!(query));
    walk(&session.runbook, &mut |step| {
        if let Uses::Action { plugin, .. } = &step.uses
            && session.catalog.action_of(&step.uses).is_some_and(has_backups)
            && session.catalog.find(plugin, "nights").is_some()
        {
            action = format!("{plugin}/nights");
            ["name", "key"].into_iter().filter(|it| !inputs[it].is_null()).for_each(|it| with[it] = inputs[it].clone());
        }
    });
    (action, with)
}

/// Refuses to start on top of a restore that has stopped halfway today. Only that one's undo has the original data.
fn refuse_second_attempt(name: &str, what: &str) -> Result<(), ControllerError> {
    let Some(run) = run_folders::names()?.into_iter().find(|run| run.contains(name)) else { return Ok(()) };
    let is_recent = run_folders::read(&run)?.last().is_some_and(|it| clock::now_ms().abs_diff(it.at) < 86_400_000);
    let history = run_folders::history(&run)?;
    if is_recent
        && !history.is_complete()
        && history.verb != Some(Verb::Undo)
        && history.in_effect(false).next().is_some()
    {
        return Err(ControllerError::refused(format!("an earlier restore of {what} has stopped halfway"))
            .hint(format!("runbook resume {run} finishes it"))
            .hint(format!("runbook undo {run} returns to the state before it")));
    }
    Ok(())
}

impl Backups {
    /// Finds them. `other` is the name of a second copy, or an address, to use in place of the usual repository.
    pub async fn of(folder: &Path, other: Option<&str>, frontend: &Frontend) -> Result<Self, ControllerError> {
        let (mut found, mut included) = (Vec::new(), BTreeSet::new());
        let mut all = Self { runbooks: Vec::new(), sources: Vec::new(), failures: Vec::new() };
        for (file, values) in status::usual_inputs(folder)? {
            let (loaded, mut kinds) = (load::load(&file, FileCheck::Skip, frontend)?, BTreeSet::new());
            walk(&loaded.runbook, &mut |step| {
                kinds.extend(loaded.catalog.action_of(&step.uses).filter(|it| has_backups(it)).map(status::saves))
            });
            let levels = loaded.runbook.with_includes().into_iter().filter(|it| it.file != loaded.runbook.file);
            included.extend(levels.filter_map(|it| Path::new(&it.file).canonicalize().ok()));
            found.extend(kinds.last().map(|saves| (file, values, loaded, *saves)));
        }
        for (file, mut values, loaded, saves) in
            found.into_iter().filter(|it| !it.0.canonicalize().is_ok_and(|it| included.contains(&it)))
        {
            let (declared, inputs) = (&loaded.runbook.repositories, &loaded.runbook.inputs);
            if let Some(other) = other {
                let Some(input) = inputs.iter().find(|it| is_repository_input(&it.name)) else { continue };
                let usual = values
                    .given
                    .get(&input.name)
                    .map(String::as_str)
                    .or(input.default.as_ref().and_then(Value::as_str));
                let first =
                    |name| Repository::find(declared, name).map(|it| it.copy_of.clone().unwrap_or(it.name.clone()));
                if first(other).is_some_and(|it| Some(it) != usual.and_then(first)) {
                    continue;
                }
                values.given.insert(input.name.clone(), other.to_owned());
            }
            match session::prepare_loaded(loaded, &values, StepSelection::default(), &file, frontend).await {
                Ok(session) => all.add(BackupRunbook { file, session, values, saves }),
                Err(error) if error.kind == ErrorKind::Cancelled => return Err(error),
                Err(error) => all.failures.push(error.message),
            }
        }
        match (all.runbooks.is_empty(), all.failures.first()) {
            (false, _) => Ok(all),
            (true, Some(why)) => Err(ControllerError::invalid(why.clone())),
            (true, None) => Err(ControllerError::usage("no runbook in this folder makes a backup")
                .hint("go to the folder in which you ran `runbook init`. If that is lost: runbook recover REPOSITORY")),
        }
    }

    fn add(&mut self, mut runbook: BackupRunbook) {
        for (name, (_, hosts)) in status::uses(&runbook.session, has_backups) {
            self.sources.push(Source { name, runbook: self.runbooks.len(), hosts });
        }
        runbook.values.secrets.clone_from(&runbook.session.secrets.0);
        self.runbooks.push(runbook);
    }

    /// Asks each repository, through the first of its hosts that answers.
    pub async fn list(&self, query: &BackupQuery, frontend: &Frontend) -> Result<BackupListing, ControllerError> {
        let (mut all, mut asked) =
            (BackupListing { failures: self.failures.clone(), ..Default::default() }, BTreeSet::new());
        for source in self.sources.iter().filter(|it| asked.insert(&it.name)) {
            let (session, mut result) =
                (&self.runbooks[source.runbook].session, Err((StepOutcome::Failed, String::new())));
            for host in &source.hosts {
                let (action, with) = reader(session, host.1, query);
                result = setup::ask(session, host, (&action, &with), frontend).await?;
                if !matches!(result, Err((StepOutcome::Unreachable, _))) {
                    break;
                }
            }
            match result {
                Ok(own) => all.add(own, &source.name),
                Err((_, why)) if self.sources.len() == 1 => all.failures.push(why),
                Err((_, why)) => all.failures.push(format!("{}: {why}", source.name)),
            }
        }
        Ok(all)
    }

    /// Finds the one thing that a query means, and the way to restore it.
    pub async fn find(&self, query: &BackupQuery, frontend: &Frontend) -> Result<Recipe, ControllerError> {
        let BackupListing { mut recipes, notes, failures, .. } =
            self.list(&BackupQuery { restore: true, ..query.clone() }, frontend).await?;
        let names = Vec::from_iter(recipes.iter().map(|it| it.what.clone())).join(", ");
        match (recipes.pop(), recipes.is_empty()) {
            (Some(_), false) => Err(ControllerError::usage(format!("{} can mean {names}: name one", query.what))),
            (Some(it), true) if failures.is_empty() || it.what == query.what => Ok(it),
            (Some(_), true) => {
                Err(ControllerError::failed(failures.join("\n")).hint(format!("if you mean {names}, name that")))
            }
            (None, _) if !failures.is_empty() => Err(ControllerError::failed(failures.join("\n"))),
            (None, _) => Err(notes
                .iter()
                .fold(ControllerError::failed(format!("no such backup has {}", query.what)), ControllerError::hint)),
        }
    }

    /// Returns the source, the host and the inputs of the step that makes a recipe's backup.
    fn origin(&self, recipe: &Recipe, on: Option<&str>) -> Result<(&Source, String, Value), ControllerError> {
        let (mut named, mut possible) = (Vec::new(), Vec::new());
        for source in self.sources.iter().filter(|it| it.name == recipe.source) {
            let session = &self.runbooks[source.runbook].session;
            walk(&session.runbook, &mut |step| {
                let Some(action) = session.catalog.action_of(&step.uses).filter(|it| has_backups(it)) else { return };
                let inputs = known_inputs(step, action, Some(&session.scope()));
                for host in
                    step.hosts().into_iter().filter(|it| source.hosts.contains_key(it) && on.is_none_or(|on| on == it))
                {
                    let is_whole = step.with["name"].as_str().is_some_and(|it| it.starts_with(status::SYSTEM));
                    let usual = format!("{}{host}", if is_whole { status::SYSTEM } else { "" });
                    let is_named = inputs["name"].as_str().unwrap_or(&usual) == recipe.name;
                    // The backup of a host that has left the inventory must not land on another one unasked.
                    let is_possible = on.is_some() || recipe.recovery.is_some() || step.for_each.is_some();
                    if is_named || is_possible {
                        if is_named { &mut named } else { &mut possible }.push((source, host, inputs.clone()));
                    }
                }
            });
        }
        let mut all = if named.is_empty() { possible } else { named };
        all.sort_by_key(|it| !self.runbooks[it.0.runbook].saves);
        all.dedup_by(|a, b| a.1 == b.1 || recipe.recovery.is_some());
        all.pop().filter(|_| all.is_empty()).ok_or_else(|| {
            ControllerError::usage(format!("it isn't clear which host gets {}", recipe.what))
                .hint("name one that saves into this repository: --on HOST")
        })
    }

    /// Prepares the run of a recipe. `on` names another host than the saved one.
    pub async fn restore(
        &self,
        recipe: &Recipe,
        on: Option<&str>,
        frontend: &Frontend,
    ) -> Result<Setup, ControllerError> {
        let (source, host, saved_with) = self.origin(recipe, on)?;
        let (runbook, login) = (&self.runbooks[source.runbook], &source.hosts[&host]);
        if let Some(name) = &recipe.recovery {
            let (file, mut vars) =
                (runbook.file.with_file_name(format!("{name}.toml")), Vec::from_iter(recipe.vars.clone()));
            if !file.exists() {
                return Err(ControllerError::usage(format!("there is no {name}.toml"))
                    .hint(format!("runbook new --from {name}")));
            }
            vars.extend(login["repository"].as_str().map(|it| ("repository".to_owned(), it.to_owned())));
            let request = SessionRequest { file, vars, ..SessionRequest::default() };
            return Ok(Setup { session: session::prepare(&request, frontend).await?, file: request.file });
        }
        let (mut builder, mut before) = (SetupBuilder::new(&runbook.session), String::new());
        let name = format!("restore-{:.4}", sha256(recipe.what.as_bytes()));
        builder.become_root_on(&host);
        for step in &recipe.steps {
            let mut with = builder.with_login(login, &step.with);
            with.extend(step.inherits.iter().filter_map(|it| Some((it.clone(), builder.value(saved_with.get(it)?)))));
            for name in &step.takes {
                builder.set("trusted", true.into());
                with.insert(name.clone(), format!("{{{{ steps.{before}.outputs.{name} }}}}").into());
            }
            let condition = format!("steps.{before}.outcome != 'failed'");
            before = builder.step(&step.id, &step.uses, &host, with);
            if !step.takes.is_empty() {
                refuse_second_attempt(&name, &recipe.what)?;
                builder.set("when", condition.into());
            }
            builder.set("timeout", "24h".into());
        }
        // A resume reads the file again, so each restore has its own.
        builder.finish(&format!("{name}{:04x}", rand::random::<u16>()), frontend).await
    }

    /// Prepares the runs that save now, and remove nothing: of all, or of the host that has a recipe's item.
    pub async fn save(
        &self,
        of: Option<&Recipe>,
        answers: &[(&str, &[String])],
        frontend: &Frontend,
    ) -> Result<Vec<Setup>, ControllerError> {
        let (origin, mut runs) = (of.and_then(|it| self.origin(it, None).ok()), Vec::new());
        let answers = answers.iter().filter(|it| !it.1.is_empty());
        for (name, words) in answers.clone().filter(|it| it.0 != "accept") {
            words.iter().try_for_each(|word| self.check_path(name, word))?;
        }
        let is_meant = |at: usize| origin.as_ref().is_none_or(|it| it.0.runbook == at);
        for (_, BackupRunbook { file, values, .. }) in
            self.runbooks.iter().enumerate().filter(|(at, it)| it.saves && is_meant(*at))
        {
            let (loaded, mut values) = (load::load(file, FileCheck::Exists, frontend)?, values.clone());
            let wishes = answers.clone().map(|(name, words)| (*name, json!(words).to_string()));
            let known = wishes.filter(|(name, _)| loaded.runbook.inputs.iter().any(|it| it.name == *name));
            values.given.extend(known.map(|(name, value)| (name.to_owned(), value)).chain(keep_all(&loaded.runbook)));
            let session = session::prepare_loaded(loaded, &values, StepSelection::default(), file, frontend).await?;
            runs.push(Setup {
                session: origin.iter().fold(session, |session, it| session.only_on(&it.1)),
                file: file.clone(),
            });
        }
        if runs.is_empty() { Err(ControllerError::usage("no runbook in this folder makes a backup")) } else { Ok(runs) }
    }

    /// Fails unless a runbook takes an answer of the form `[HOST:]PATH` for that host.
    fn check_path(&self, input: &str, word: &str) -> Result<(), ControllerError> {
        let host = word.split_once(':').map(|it| it.0).filter(|it| !it.contains('/'));
        let takes_it = |it: &Source| {
            let inputs = &self.runbooks[it.runbook].session.runbook.inputs;
            inputs.iter().any(|it| it.name == input) && host.is_none_or(|host| it.hosts.contains_key(host))
        };
        if self.sources.iter().any(takes_it) {
            return Ok(());
        }
        Err(ControllerError::usage(format!("{word} is on no host that is saved as a whole"))
            .hint("`runbook init --system HOST` sets that up"))
    }

    /// Prepares the runs that accept an item of the backup that a query names. Other hosts may have that path, too.
    pub async fn accept(&self, of: &BackupQuery, item: String, to: &Frontend) -> Result<Vec<Setup>, ControllerError> {
        let name = of.what.split(':').next().unwrap_or_default();
        let recipe = |it: &Source| Recipe { source: it.name.clone(), name: name.to_owned(), ..Recipe::default() };
        let is_of_a_host = |it: &Recipe| {
            self.origin(it, None).is_ok_and(|(_, host, _)| host == name.trim_start_matches(status::SYSTEM))
        };
        self.save(self.sources.iter().map(recipe).find(is_of_a_host).as_ref(), &[("accept", &[item])], to).await
    }
}
