//! Checks the names in expressions before anything runs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_json::Value;

use crate::diagnostic::{Diagnostic, did_you_mean, name_help};
use crate::expr::syntax::{Analysis, Reference, Segment, Use, analyse, bare, is_template, uses};
use crate::expr::{FACTS, SECRET_HELP, filter_names, function_names, is_reserved, method_names, test_names};
use crate::parse::declarations::Declarations;
use crate::parse::lets::{Lets, Position};
use crate::parse::string_span::StringInFile;
use crate::plan::{Host, InputType};
use crate::syntax::node::{Data, Node};
use crate::syntax::{Block, Reporter};

/// The properties of a step that matter to expressions in other steps.
#[derive(Default)]
pub(super) struct StepInfo<'k> {
    pub(super) id: String,
    /// The schema of the outputs. It is `None` if the action is unknown, and then output names aren't checked.
    pub(super) outputs: Option<&'k Value>,
    /// The names of the secret outputs.
    pub(super) secret_outputs: BTreeSet<String>,
    pub(super) is_include: bool,
    /// True if the step has `uses`. Only such a step has outputs.
    pub(super) has_action: bool,
    /// The hosts on each of which the step runs. It is `None` if the step doesn't run once per host, or if an
    /// expression selects its hosts.
    pub(super) hosts: Option<Vec<String>>,
    pub(super) fans_out: bool,
    pub(super) for_each: bool,
    /// True if the step has `confirm.choose`.
    pub(super) chooses: bool,
}

/// All steps of the runbook, from the point of view of the current one.
#[derive(Clone, Copy)]
pub(super) struct StepNames<'k> {
    pub(super) all: &'k [StepInfo<'k>],
    /// The indices into `all`, by id. For a duplicate id, this is the first step.
    pub(super) indices: &'k BTreeMap<&'k str, usize>,
    /// The block with `for_each` that each step is in.
    pub(super) loops: &'k [Option<&'k Block>],
    pub(super) lets: &'k Lets,
    pub(super) at: Position<'k>,
}

/// The names that are available to the expressions of one key.
#[derive(Clone)]
pub(super) struct Names<'k> {
    pub(super) declared: &'k Declarations<'k>,
    /// The number of vars that are available. A var can only use those above it.
    pub(super) vars: usize,
    /// The steps. It is `None` for a value that is needed before the run begins.
    pub(super) steps: Option<StepNames<'k>>,
    /// The hosts that `host` may refer to. It is `None` if `host` isn't available.
    pub(super) host: Option<Vec<&'k Host>>,
    pub(super) item: bool,
    /// True if `chosen`, the answer to the step's `confirm.choose`, is available.
    pub(super) chosen: bool,
    /// All hosts. It is `None` for a value that is needed before they are resolved.
    pub(super) hosts: Option<&'k [Host]>,
}

impl<'k> Names<'k> {
    /// Returns the names for values that are needed before the run begins: vars, hosts and clusters.
    pub(super) fn of_values(declared: &'k Declarations<'k>, vars: usize) -> Self {
        Self { declared, vars, steps: None, host: None, item: false, chosen: false, hosts: None }
    }

    /// Checks all strings and keys in a value. If `secret_ok` is true, the strings may pass secrets on.
    pub(super) fn check_value(&self, r: &Reporter<'_>, node: &Node, secret_ok: bool) {
        check_keys(r, node);
        node.visit_strings("", &mut |_, at, text| self.check_text(r, text, &at.span, secret_ok));
    }

    /// Checks the expressions in a template.
    pub(super) fn check_text(&self, r: &Reporter<'_>, text: &str, span: &Range<usize>, secret_ok: bool) {
        if !is_template(text) {
            return;
        }
        let string = StringInFile { r, span, text };
        match uses(text) {
            Err(error) => string.syntax(0, error),
            Ok(all) => all.iter().for_each(|(found, offset)| self.check_names(&string, found, *offset, secret_ok)),
        }
    }

    /// Checks an expression that needs no braces, such as that of `when`.
    pub(super) fn check_condition(&self, r: &Reporter<'_>, text: &str, span: &Range<usize>) {
        let string = StringInFile { r, span, text };
        match bare(text) {
            Err(error) => string.syntax(0, error),
            Ok((expr, offset)) => match analyse(expr) {
                Err(error) => string.syntax(offset, error),
                Ok(found) => self.check_names(&string, &found, offset, false),
            },
        }
    }

    fn check_names(&self, string: &StringInFile<'_>, analysis: &Analysis, offset: usize, secret_ok: bool) {
        self.check_uses(string, offset, analysis);
        for reference in &analysis.references {
            let range = reference.range.start + offset..reference.range.end + offset;
            if let Some(diagnostic) = self.check_reference(reference, analysis) {
                string.report(range, diagnostic);
            } else if self.is_secret(reference)
                && !(secret_ok && reference.passed_on && !(reference.root == "inputs" && reference.path.len() > 1))
            {
                let message = if secret_ok {
                    format!("`{}` is a secret: it can only be passed on, not computed with", reference.display())
                } else {
                    format!("`{}` is a secret, which cannot stand here", reference.display())
                };
                string.report(range, Diagnostic::error("secret", message).help(SECRET_HELP));
            }
        }
    }

    fn check_uses(&self, string: &StringInFile<'_>, offset: usize, analysis: &Analysis) {
        let unknown = |used: &Use, what: &str, whats: &str, known: &[&str]| {
            if !known.contains(&used.name.as_str()) {
                let diagnostic = Diagnostic::error("undefined-name", format!("there is no {what} `{}`", used.name))
                    .maybe_help(name_help(&used.name, whats, known.iter().copied()));
                string.report(used.range.start + offset..used.range.end + offset, diagnostic);
            }
        };
        analysis.filters.iter().for_each(|f| unknown(f, "filter", "filters", filter_names()));
        analysis.tests.iter().for_each(|t| unknown(t, "test", "tests", test_names()));

        for function in &analysis.functions {
            unknown(function, "function", "functions", function_names());
            if let (true, Some(label), Some(_)) = (function.name == "hosts", &function.text, self.hosts)
                && !self.labels().any(|known| known == label)
            {
                let diagnostic = Diagnostic::error("undefined-host", format!("no host has the label `{label}`"))
                    .maybe_help(name_help(label, "labels", self.labels().collect::<BTreeSet<_>>()));
                string.report(function.range.start + offset..function.range.end + offset, diagnostic);
            }
            if function.name == "hosts" && self.steps.is_none() {
                let message = "`hosts(...)` cannot be used here: its hosts are resolved later";
                string.report(
                    function.range.start + offset..function.range.end + offset,
                    Diagnostic::error("undefined-name", message),
                );
            }
        }

        for method in analysis.methods.iter().filter(|method| !method_names().contains(&method.name.as_str())) {
            let diagnostic = Diagnostic::error("undefined-name", format!("values have no method `{}`", method.name))
                .help(format!(
                    "filters are written with a bar, such as `x | {}`",
                    did_you_mean(&method.name, filter_names().iter().copied()).unwrap_or("lower")
                ));
            string.report(method.range.start + offset..method.range.end + offset, diagnostic);
        }
    }

    fn check_reference(&self, reference: &Reference, analysis: &Analysis) -> Option<Diagnostic> {
        let undefined = |message: String| Diagnostic::error("undefined-name", message);
        let key = reference.key(0);
        match (reference.root.as_str(), key) {
            ("inputs", Some(name)) => {
                let Some(input) = self.declared.use_input(name) else {
                    let names = self.declared.all_inputs().map(|i| i.name.as_str());
                    return Some(
                        undefined(format!("there is no input `{name}`")).maybe_help(name_help(name, "inputs", names)),
                    );
                };
                let inner = reference.key(1).filter(|_| !matches!(input.kind, InputType::List | InputType::Map))?;
                let article = if input.kind == InputType::Integer { "an" } else { "a" };
                Some(undefined(format!("input `{name}` is {article} {}, which has no `{inner}`", input.kind.word())))
            }
            ("vars", Some(name)) => self.check_var(name),
            ("inputs", None) if matches!(reference.path.first(), Some(Segment::Dynamic)) => {
                self.declared.inputs.iter().for_each(|input| _ = self.declared.use_input(&input.name));
                None
            }
            ("vars", None) if matches!(reference.path.first(), Some(Segment::Dynamic)) => None,
            ("inputs" | "vars", None) => Some(undefined(format!("`{0}` needs a name: `{0}.NAME`", reference.root))),
            ("run", Some("id" | "dir")) => None,
            ("run", _) => Some(undefined("`run` has the names `run.id` and `run.dir`".to_owned())),
            ("item", _) if self.item => None,
            ("item", _) => Some(undefined("`item` is known only in a step or block with `for_each`".to_owned())),
            ("chosen", None) if self.chosen => None,
            ("chosen", _) if !self.chosen => {
                Some(undefined("`chosen` is known only in `with` of a step with `confirm.choose`".to_owned()))
            }
            ("chosen", _) => Some(undefined("`chosen` is a string, which has no parts".to_owned())),
            ("host", _) => self.check_host(reference, analysis),
            ("hosts", _) => self.check_named_host(reference, analysis),
            ("steps", _) => self.check_step(reference),
            (root, _) => Some(self.check_root(root)),
        }
    }

    fn check_var(&self, name: &str) -> Option<Diagnostic> {
        let undefined = |message: String| Diagnostic::error("undefined-name", message);
        if let Some(at) = self.declared.vars.iter().position(|var| var.key == name) {
            let further_down = || undefined(format!("the var `{name}` is defined further down"));
            return (at >= self.vars).then(|| further_down().help("a var may use the vars above it"));
        }
        if let Some(StepNames { all, lets, at, .. }) = self.steps
            && let Some(checked) = lets.check(name, at, |step| all[step].id.clone())
        {
            return checked.err().map(|diagnostic| *diagnostic);
        }
        if self.declared.inherit_var(name) {
            return None;
        }

        let lets = self.steps.map(|steps| steps.lets.known_at(steps.at)).unwrap_or_default();
        let help = name_help(name, "vars", self.declared.var_names().chain(lets));
        Some(undefined(format!("there is no var `{name}`")).maybe_help(help))
    }

    fn labels(&self) -> impl Iterator<Item = &'k str> {
        self.hosts.into_iter().flatten().flat_map(|host| host.labels.iter().map(String::as_str))
    }

    /// Returns the hosts that have this name or this label.
    pub(super) fn hosts_named(&self, name: &str) -> Vec<&'k Host> {
        let is_named = |host: &&Host| host.name == name || host.labels.iter().any(|label| label == name);
        self.hosts.into_iter().flatten().filter(is_named).collect()
    }

    /// Checks `hosts.NAME`.
    fn check_named_host(&self, reference: &Reference, analysis: &Analysis) -> Option<Diagnostic> {
        let undefined = |message: String| Diagnostic::error("undefined-name", message);
        let Some(all) = self.hosts else {
            let diagnostic = undefined("`hosts` cannot be used here: its hosts are resolved later".to_owned());
            return Some(diagnostic.help("define the value with `let` in a step"));
        };
        if reference.path.is_empty() {
            return Some(undefined("`hosts` needs a name: `hosts.NAME`, or `hosts(\"LABEL\")`".to_owned()));
        }

        let name = reference.key(0)?;
        let hosts = self.hosts_named(name);
        match (hosts.len(), reference.key(1)) {
            (0, _) => {
                let known: BTreeSet<&str> = all.iter().map(|host| host.name.as_str()).chain(self.labels()).collect();
                let diagnostic = Diagnostic::error("undefined-host", format!("there is no host or label `{name}`"));
                Some(diagnostic.maybe_help(name_help(name, "hosts and labels", known)))
            }
            (1, None | Some("name" | "address" | "labels")) => None,
            (1, Some("vars")) => check_host_var(&hosts, reference.key(2)?, analysis),
            (1, Some(fact)) if FACTS.contains(&fact) => Some(
                undefined(format!("`{fact}` is a fact, which only a step on that host knows"))
                    .help(format!("use `host.{fact}` in a step with `on = \"{name}\"`")),
            ),
            (1, Some(other)) => Some(undefined(format!("`hosts.{name}` has no `{other}`")).maybe_help(name_help(
                other,
                "names in it",
                ["name", "address", "labels", "vars"],
            ))),
            (count, _) => Some(
                Diagnostic::error("ambiguous", format!("{count} hosts have the label `{name}`"))
                    .help(format!("name one of them, or use the list `hosts(\"{name}\")`")),
            ),
        }
    }

    /// Builds the error for a reference whose first name doesn't exist.
    fn check_root(&self, root: &str) -> Diagnostic {
        let mut help = None;
        if self.declared.all_inputs().any(|i| i.name == root) {
            help = Some(format!("did you mean `inputs.{root}`?"));
        } else if self.declared.var_names().any(|name| name == root) {
            help = Some(format!("did you mean `vars.{root}`?"));
        } else if self.steps.as_ref().is_some_and(|s| s.all.iter().any(|i| i.id == root)) {
            help = Some(format!("did you mean `steps.{root}`?"));
        } else if let Some(best) = did_you_mean(root, ["inputs", "vars", "host", "steps", "item", "run"]) {
            help = Some(format!("did you mean `{best}`?"));
        }
        let help = help.unwrap_or_else(|| {
            "names begin with `inputs`, `vars`, `host`, `steps`, `item` or `run`; a string stands in quotes; \
             for the characters `{{` themselves write {{ \"{{\" }}"
                .to_owned()
        });
        Diagnostic::error("undefined-name", format!("`{root}` is not defined")).help(help)
    }

    fn check_host(&self, reference: &Reference, analysis: &Analysis) -> Option<Diagnostic> {
        let undefined = |message: String| Diagnostic::error("undefined-name", message);
        let Some(hosts) = &self.host else {
            return Some(undefined("`host` is not known here: this does not belong to one host".to_owned()));
        };
        match reference.key(0) {
            Some("name" | "address" | "labels") => None,
            Some(name) if FACTS.contains(&name) => None,
            Some("vars") => check_host_var(hosts, reference.key(1)?, analysis),
            Some(other) => Some(undefined(format!("`host` has no `{other}`")).maybe_help(name_help(
                other,
                "names in it",
                ["name", "address", "labels", "vars"].into_iter().chain(FACTS),
            ))),
            None => Some(undefined(
                "`host` needs a name: `host.name`, `host.address`, `host.os`, `host.vars.NAME`".to_owned(),
            )),
        }
    }

    fn check_step(&self, reference: &Reference) -> Option<Diagnostic> {
        let undefined = |message: String| Diagnostic::error("undefined-name", message);
        let Some(steps) = &self.steps else {
            return Some(undefined(
                "outputs of steps cannot be used here: the value is needed before the first step".to_owned(),
            ));
        };
        let Some(id) = reference.key(0) else {
            return Some(undefined("`steps` needs the id of a step: `steps.ID.outputs.NAME`".to_owned()));
        };
        let own_loop = steps.loops[steps.at.step].map(|block| &block.id.value);
        let of_block = StepInfo { id: id.to_owned(), for_each: true, ..StepInfo::default() };
        let (index, step) = match steps.indices.get(id) {
            Some(&index) => match steps.loops[index].map(|block| &block.id.value) {
                Some(block) if own_loop != Some(block) => {
                    let message = format!("step `{id}` runs once for each item of the block `{block}`");
                    let help = format!("outside of it, `steps.{block}.outcome` and `steps.{block}.all` are known");
                    return Some(Diagnostic::error("ambiguous", message).help(help));
                }
                _ => (index, &steps.all[index]),
            },
            None => match steps.loops.iter().rposition(|block| block.is_some_and(|block| block.id.value == id)) {
                Some(last) => (last, &of_block),
                None => {
                    let diagnostic = Diagnostic::error("undefined-step", format!("there is no step `{id}`"));
                    return Some(diagnostic.maybe_help(name_help(
                        id,
                        "steps",
                        steps.all.iter().map(|s| s.id.as_str()),
                    )));
                }
            },
        };

        let current = &steps.all[steps.at.step].id;
        if index >= steps.at.step {
            let message = format!("step `{current}` uses `{id}`, which does not run before it");
            return Some(Diagnostic::error("needs-order", message).help(format!("move `{id}` above `{current}`")));
        }
        if !steps.at.before.contains(index) {
            let message = format!("step `{current}` uses `{id}`, but does not wait for it");
            return Some(Diagnostic::error("needs-order", message).help(format!("add \"{id}\" to `needs`")));
        }
        self.check_step_path(reference, step)
    }

    fn check_step_path(&self, reference: &Reference, step: &StepInfo<'_>) -> Option<Diagnostic> {
        let undefined = |message: String| Diagnostic::error("undefined-name", message);
        let id = &step.id;
        let parts = ["outcome", "outcome_here", "outputs", "on", "all"];
        let (mut part, mut output) = (reference.key(1), 2);
        if part == Some("on") {
            match (reference.key(2), &step.hosts) {
                (Some(host), Some(hosts)) if !step.for_each && !hosts.iter().any(|h| h == host) => {
                    return Some(undefined(format!("step `{id}` does not run on `{host}`")).maybe_help(name_help(
                        host,
                        "hosts",
                        hosts.iter().map(String::as_str),
                    )));
                }
                (None, _) if reference.path.len() < 3 => {
                    return Some(undefined(format!("say which: `steps.{id}.on[\"NAME\"].outputs`")));
                }
                _ => {}
            }
            (part, output) = (reference.key(3), 4);
        }

        match part {
            Some("outcome") => None,
            Some("outcome_here") if reference.key(1) == part => self.check_same_host(step),
            Some("all") if reference.key(1) == part => None,
            Some("outputs") if step.is_include => Some(
                undefined(format!("step `{id}` includes a runbook, which has no outputs"))
                    .help(format!("`steps.{id}.outcome` is known")),
            ),
            Some("outputs") if !step.has_action => Some(
                undefined(format!("`{id}` has no action, and so no outputs"))
                    .help(format!("`steps.{id}.outcome` is known; the values of `let` are `vars.NAME`")),
            ),
            Some("outputs") => {
                if reference.key(1) == Some("outputs")
                    && let Some(diagnostic) = self.check_same_host(step)
                {
                    return Some(diagnostic);
                }
                let schema = step.outputs?;
                let name = reference.key(output)?;
                if step.chooses && name == "chosen" {
                    return None;
                }
                let known = schema.get("properties").and_then(Value::as_object);
                let closed = schema.get("additionalProperties") == Some(&Value::Bool(false));
                let names: Vec<&str> = known.map(|k| k.keys().map(String::as_str).collect()).unwrap_or_default();
                (closed && !names.contains(&name)).then(|| {
                    undefined(format!("step `{id}` has no output `{name}`"))
                        .maybe_help(name_help(name, "outputs", names))
                })
            }
            Some(other) => Some(undefined(format!("`steps.{id}` has no `{other}`")).maybe_help(name_help(
                other,
                "names in it",
                parts,
            ))),
            None => Some(undefined(format!("say what of it: `steps.{id}.outcome` or `steps.{id}.outputs.NAME`"))),
        }
    }

    /// Checks that `steps.ID.outputs` is unambiguous: it means the instance on the same host, or else the only one.
    fn check_same_host(&self, step: &StepInfo<'_>) -> Option<Diagnostic> {
        let id = &step.id;
        if step.for_each {
            let message = format!("step `{id}` runs once for each item, so its outputs could be any of them");
            return Some(
                Diagnostic::error("ambiguous", message)
                    .help(format!("name one by its key: `steps.{id}.on[\"KEY\"].outputs`")),
            );
        }

        let hosts = step.hosts.as_ref().filter(|h| step.fans_out && h.len() > 1)?;
        let mine = self.host.as_ref();
        if mine.is_some_and(|mine| mine.iter().all(|m| hosts.contains(&m.name))) {
            return None;
        }
        let message = format!("step `{id}` runs on {} hosts, so its outputs could be any of them", hosts.len());
        Some(
            Diagnostic::error("ambiguous", message)
                .help(format!("name one: `steps.{id}.on[\"{}\"].outputs`", hosts[0])),
        )
    }
}

/// Checks that all these hosts have a var, unless the expression expects that it may be missing.
fn check_host_var(hosts: &[&Host], name: &str, analysis: &Analysis) -> Option<Diagnostic> {
    let is_guarded = analysis.filters.iter().any(|f| f.name == "default" || f.name == "d")
        || analysis.tests.iter().any(|t| t.name == "defined" || t.name == "undefined");
    let without = hosts.iter().find(|host| !host.vars.contains_key(name)).filter(|_| !is_guarded)?;
    let diagnostic = Diagnostic::error("undefined-name", format!("host `{}` has no var `{name}`", without.name));
    Some(diagnostic.maybe_help(name_help(name, "vars", without.vars.keys().map(String::as_str))))
}

/// Reports keys that contain an expression, and the two keys that are reserved for secrets.
fn check_keys(r: &Reporter<'_>, node: &Node) {
    match &node.data {
        Data::List(nodes) => nodes.iter().for_each(|n| check_keys(r, n)),
        Data::Table(entries) => {
            for entry in entries {
                if is_template(&entry.key) {
                    let diagnostic =
                        Diagnostic::error("bad-value", "a key cannot hold an expression, only a value can");
                    r.report(&entry.key_span, diagnostic);
                }
                if is_reserved(&entry.key) {
                    let diagnostic = Diagnostic::error("bad-value", format!("the key `{}` is reserved", entry.key))
                        .help("write a secret as `{{ inputs.NAME }}`");
                    r.report(&entry.key_span, diagnostic);
                }
                check_keys(r, &entry.value);
            }
        }
        _ => {}
    }
}
