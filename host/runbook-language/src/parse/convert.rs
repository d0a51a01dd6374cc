//! Converts a step to its form in a loaded runbook, and loads the runbook that it includes.

use runbook_model::grant::NeedsReceipt;
use serde_json::{Map, Value};

use crate::diagnostic::Diagnostic;
use crate::parse::declarations::Outer;
use crate::parse::load::IncludeContext;
use crate::parse::paths::join_path;
use crate::parse::steps::StepChecker;
use crate::parse::{on, with};
use crate::plan::{Confirm, Require, Step, Uses};
use crate::syntax::node::{Node, table_to_json, unspanned, unspanned_option};
use crate::syntax::{Spanned, Step as RawStep, Uses as RawUses};

/// The keys that aren't allowed on a step with `include`. They belong on the steps of the included runbook.
const NOT_FOR_INCLUDES: [&str; 11] = [
    "as_user",
    "among",
    "serial",
    "retry",
    "timeout",
    "on_unreachable",
    "allow",
    "needs_receipt",
    "quorum_lost",
    "after_change_of",
    "trusted",
];

/// The keys that aren't allowed on a step that only has `let` or `require`.
const NEED_AN_ACTION: [&str; 13] = [
    "with",
    "confirm",
    "cluster",
    "serial",
    "retry",
    "timeout",
    "as_user",
    "allow",
    "needs_receipt",
    "quorum_lost",
    "after_change_of",
    "undo",
    "trusted",
];

impl StepChecker<'_> {
    /// Converts a step, except for its hosts. `lets` holds the vars that steps have defined for it.
    pub(super) fn convert(&self, step: &RawStep, lets: &[&str], above: &mut Vec<String>) -> Step {
        let uses = match &step.uses {
            Some(RawUses::Include(file)) => self.include(step, file, lets, above),
            Some(RawUses::None) => {
                for (key, span) in NEED_AN_ACTION.iter().filter_map(|key| Some((key, step.spans.key(key)?))) {
                    let diagnostic = Diagnostic::error("conflict", format!("`{key}` has no meaning without `uses`"));
                    self.r.report(span, diagnostic.help("this step only has `let` or `require`"));
                }
                Uses::None
            }
            Some(RawUses::Action(uses)) => {
                let (plugin, action) = uses.value.split_once('/').unwrap_or((&uses.value, ""));
                Uses::Action { plugin: plugin.to_owned(), action: action.to_owned() }
            }
            None => Uses::Action { plugin: String::new(), action: String::new() },
        };
        Step {
            id: step.id.value.clone(),
            uses,
            on: Vec::new(),
            cluster: unspanned_option(&step.cluster),
            with: step.with.as_ref().map_or_else(|| Value::Object(Map::new()), Node::to_json),
            needs: step.needs.as_deref().map(unspanned),
            after_change_of: unspanned(&step.after_change_of),
            when: unspanned_option(&step.when),
            unless: unspanned_option(&step.unless),
            lets: table_to_json(&step.lets),
            require: step
                .require
                .iter()
                .map(|it| Require { that: it.that.value.clone(), otherwise: it.otherwise.value.clone() })
                .collect(),
            required_by: Vec::new(),
            parallel: None,
            trusted: step.trusted.is_some(),
            for_each: step.for_each.as_ref().map(Node::to_json),
            key: unspanned_option(&step.key),
            serial: step.serial,
            retry: step.retry,
            timeout_ms: step.timeout_ms,
            on_unreachable: step.on_unreachable,
            on_failure: step.on_failure,
            confirm: step.confirm.as_ref().map(|confirm| Confirm {
                text: confirm.text.value.clone(),
                typed: unspanned_option(&confirm.typed),
                choose: confirm.choose.as_ref().map(Node::to_json),
            }),
            block: step.block.clone(),
            rescues: step.rescues.clone(),
            tags: step.tags.clone(),
            as_user: unspanned_option(&step.as_user),
            needs_receipt: step.needs_receipt.as_ref().map(|receipt| NeedsReceipt {
                kind: receipt.kind.value.clone(),
                subject: unspanned_option(&receipt.subject),
                max_age_ms: receipt.max_age_ms,
                off_host: receipt.off_host,
            }),
            quorum_lost: unspanned_option(&step.quorum_lost),
            undo: step.undo,
            why: unspanned_option(&step.why),
            manual: unspanned_option(&step.manual),
            allow: step.allow.clone(),
            line: u32::try_from(self.r.source.line(step.spans.table.start)).unwrap_or(u32::MAX),
        }
    }

    fn include(&self, step: &RawStep, file: &Spanned<String>, lets: &[&str], above: &mut Vec<String>) -> Uses {
        for key in NOT_FOR_INCLUDES {
            if let Some(span) = step.spans.key(key) {
                let message =
                    format!("`{key}` belongs to the steps of the included runbook, not to the step that includes it");
                self.r.report(span, Diagnostic::error("conflict", message));
            }
        }

        self.check_cluster_exists(step);

        let prefix = self.outer.map_or("", |o| o.path.as_str());
        let on = match &step.on {
            Some(node) => on::resolve_for_include(self.r, step, node, self.hosts),
            None => self.outer.map(|outer| outer.on.clone()).unwrap_or_default(),
        };
        let outer = IncludeContext {
            hosts: self.hosts,
            clusters: self.clusters,
            quorums: self.quorums,
            names: Outer { declared: self.declared, lets },
            on,
            cluster: unspanned_option(&step.cluster).or_else(|| self.outer?.cluster.clone()),
            path: join_path(prefix, &file.value),
        };
        match self.loader.include(self.r, file, &outer, above) {
            Some(runbook) => {
                with::check_include(self.r, step, &runbook.inputs);
                Uses::Include { file: file.value.clone(), runbook: Box::new(runbook), inline: false }
            }
            None => Uses::Action { plugin: String::new(), action: String::new() },
        }
    }
}
