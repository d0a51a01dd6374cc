//! Carries the repositories of an inventory into the inputs of runbooks and actions.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::expr::secret_reference;
use crate::plan::{InputDef, InputType, Repository, Runbook, is_repository_input};

const FIRST: &str = "repository";
const COPY: &str = "copy_repository";

impl Repository {
    fn copy<'r>(&self, all: &'r [Self]) -> Option<&'r Self> {
        all.iter().find(|it| it.copy_of.as_ref() == Some(&self.name))
    }

    fn secret_name(&self, variable: &str) -> String {
        format!("{}_{}", self.name, variable.to_lowercase())
    }

    fn credentials(&self) -> impl Iterator<Item = InputDef> {
        self.env.iter().map(|(variable, from)| InputDef {
            name: self.secret_name(variable),
            kind: InputType::Secret,
            default: None,
            description: Some(format!("Login of the repository {}", self.name)),
            from: Some(from.clone()),
            choices: Vec::new(),
        })
    }

    /// Gives an action's inputs the addresses and credentials of the repositories that they name, on a step's host.
    ///
    /// The credentials of `NAME_repository` go into `NAME_env`. A copy that a host shares needs none, and is passed to
    /// each action that takes one.
    pub fn fill_in(all: &[Self], schema: &Value, inputs: &mut Value, host: Option<&str>) {
        let takes = |input: &str| schema["properties"].get(input).is_some();
        let named = |inputs: &Value, input: &str| Self::find(all, inputs[input].as_str()?);
        let shared = named(inputs, FIRST).and_then(|it| it.copy(all)).filter(|it| it.host.is_some());
        if let Some(copy) = shared.filter(|_| takes(COPY) && inputs.get(COPY).is_none()) {
            inputs[COPY] = copy.address.as_str().into();
        }
        for (input, env) in [(FIRST, "env"), (COPY, "copy_env")].into_iter().filter(|_| takes("env")) {
            let Some(repository) = named(inputs, input) else { continue };
            let folder = repository.folder().filter(|_| host.is_some() && repository.host.as_deref() == host);
            inputs[input] = folder.unwrap_or(&repository.address).into();
            for variable in repository.env.keys().filter(|_| takes(env)) {
                let table = inputs.as_object_mut().map(|it| it.entry(env).or_insert(json!({})));
                if let Some(Value::Object(table)) = table {
                    table.entry(variable).or_insert(secret_reference(&repository.secret_name(variable)));
                }
            }
        }
    }
}

impl Runbook {
    /// Replaces the names of repositories, in the `given` values and in defaults, by their addresses. Their credentials
    /// become secret inputs, and those of the others don't: a job must not store more than it needs.
    pub fn use_repositories(&mut self, given: &mut BTreeMap<String, String>) {
        let (all, mut used) = (&self.repositories, Vec::<&Repository>::new());
        let steps = self.with_includes().into_iter().flat_map(|level| &level.steps);
        let written = steps.flat_map(|step| [FIRST, COPY].map(|input| step.with[input].as_str()));
        let written = Vec::from_iter(written.filter_map(|text| Repository::find(all, text?)));

        let mut inputs = Vec::from_iter(self.inputs.iter_mut().filter(|it| is_repository_input(&it.name)));
        inputs.sort_by_key(|input| input.name == COPY);
        for input in inputs {
            let value = given.get(&input.name).map(String::as_str).or(input.default.as_ref().and_then(Value::as_str));
            let is_implied = input.name == COPY && value == Some("") && !given.contains_key(COPY);
            let implied = used.first().filter(|_| is_implied).and_then(|first| first.copy(all));
            let Some(repository) = implied.or_else(|| Repository::find(all, value?)) else { continue };
            if is_implied || given.contains_key(&input.name) {
                given.insert(input.name.clone(), repository.address.clone());
            } else {
                input.default = Some(repository.address.as_str().into());
            }
            used.push(repository);
        }
        used.extend(written);

        let password = self.inputs.iter_mut().find(|it| it.name == "password" && it.kind == InputType::Secret);
        if let Some((input, from)) = password.zip(used.iter().find_map(|it| it.password.clone())) {
            input.from = Some(from);
        }
        self.inputs.retain(|input| !all.iter().flat_map(Repository::credentials).any(|it| it.name == input.name));
        self.inputs.extend(all.iter().filter(|it| used.contains(it)).flat_map(Repository::credentials));
    }
}
