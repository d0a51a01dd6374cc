//! The syntax of a `[[step]]` that runs an action, includes a runbook, or only has `let` or `require`.

use runbook_model::grant::Allow;
use serde_json::json;

use super::allow::AskedOrList;
use super::node::{Data, Entry, Node, Spanned, unspanned};
use super::on::{AMONG, HOST_SELECTOR};
use super::require::{Require, Requirements};
use super::table::{missing_key, table};
use super::trusted::{BoolOrAmong, Trusted};
use super::value_type::{Field, ValueType};
use super::values::{
    ANY, Bool, Condition, Duration, IdMap, Integer, RequiredStr, Str, StrList, StrOrList, Unchecked, id,
};
use crate::diagnostic::Diagnostic;
use crate::expr::syntax::whole;
use crate::plan::{self, OnUnreachable, StepOnFailure, UndoMode};

table! {
    /// A step. The names in it aren't resolved yet. Its id is empty if `id` is missing or isn't a string.
    struct Step("a step") {
        /// The name of the step, unique in its runbook.
        id: Spanned<String> = id("a step", "give it a short name, such as `id = \"registry\"`"),
        /// The action to run, as "plugin/action".
        action as "uses": Option<Node> = Unchecked(|| Str.schema()),
        /// The path of another runbook, which runs as this step.
        include: Option<Node> = Unchecked(|| Str.schema()),
        /// A question that a person must answer before the step changes anything.
        confirm: Option<Confirm> = Confirm::TABLE.and_then(check_confirm),
        /// The hosts to run on: a host, a label, a list, { label, except }, one expression, or one of these for each
        /// role of the action.
        on: Option<Node> = HOST_SELECTOR,
        /// The hosts from which an expression in `on` may choose.
        among: Option<Node> = AMONG,
        /// The name of the cluster.
        cluster: Option<Spanned<String>> = Str,
        /// The inputs of the action or of the included runbook.
        with: Option<Node> = Unchecked(|| json!({ "type": "object" })),
        /// The steps to wait for. By default, a step waits for all steps above it.
        needs: Option<Vec<Spanned<String>>> = StrList,
        /// Runs the step only after one of these steps changed something on its host. It stays due until it succeeds.
        after_change_of: Vec<Spanned<String>> = StrList.and_then(check_after_change_of),
        /// Runs the step only if this expression is true.
        when: Option<Spanned<String>> = Condition,
        /// Runs the step only if this expression is false.
        unless: Option<Spanned<String>> = Condition,
        /// Named values that this step and later ones use as `vars.NAME`. They can use the outputs of earlier steps.
        lets as "let": Vec<Entry> = IdMap("a var", ANY),
        /// A condition without which the step fails, and the message for that case. A list has several of them.
        require: Vec<Require> = Requirements,
        /// Runs the step once for each element of a list or table, in order.
        for_each: Option<Node> = COLLECTION,
        /// An expression that names each item of `for_each`.
        key: Option<Spanned<String>> = Str,
        /// The largest number of hosts on which the step runs at the same time.
        serial: Option<u32> = Integer::<u32>(1..=10_000),
        /// Retries the step if it fails.
        retry: Option<plan::Retry> = Retry::TABLE.and_then(|_, retry| retry.to_plan()),
        /// The time limit for one attempt.
        timeout_ms as "timeout": Option<u64> = timeout(),
        /// Decides whether the step fails, is skipped or waits if a host doesn't answer.
        on_unreachable: OnUnreachable = Str.one_of(&ON_UNREACHABLE),
        /// Decides whether the run stops or continues if the step fails on a host. With "drop", it continues without
        /// that host or item. With "accept", it continues and can still succeed.
        on_failure: StepOnFailure = on_failure(),
        /// Tags by which `--tags` selects the step.
        tags: Vec<String> = tags(),
        /// The user to run as on the hosts. By default, this is the login user or root.
        as_user: Option<Spanned<String>> = Str.and_then(check_user),
        /// A receipt, such as that of a backup, without which the step changes nothing.
        needs_receipt: Option<NeedsReceipt> = NeedsReceipt::TABLE.and_then(check_needs_receipt),
        /// The name of a lost quorum that this step helps to restore.
        quorum_lost: Option<Spanned<String>> = Str,
        /// With "none", an undo leaves the changes of this step in place.
        undo: UndoMode = Str.one_of(&[("auto", UndoMode::Auto), ("none", UndoMode::None)]),
        /// The reason for the step, for people.
        why: Option<Spanned<String>> = Str,
        /// Instructions for doing the step by hand.
        manual: Option<Spanned<String>> = Str,
        /// Limits the step to these of its granted calls. Inputs that are computed from outputs only grant calls
        /// within this limit.
        allow: Allow = AskedOrList,
        /// Lets the outputs of this step decide what later steps change, and with `among` where they run.
        trusted: Option<Trusted> = BoolOrAmong,
    }
    computed {
        /// The checked value of `uses` or `include`. It is `None` if that is missing or invalid, or if there are both.
        uses: Option<Uses>,
        /// The id of the block whose `do` contains the step.
        block: Option<String>,
        /// The id of the block whose `rescue` contains the step.
        rescues: Option<String>,
    }
}

table! {
    /// The `confirm` of a step.
    struct Confirm("`confirm`") {
        /// The question.
        text: Spanned<String> = RequiredStr("the question that is asked"),
        /// The text that the person must type.
        typed as "type": Option<Spanned<String>> = Str,
        /// The options from which the person picks one. A table also describes each option.
        choose: Option<Node> = COLLECTION.and_then(check_choose),
    }
}

table! {
    /// The `retry` of a step.
    struct Retry("`retry`") {
        /// The total number of attempts.
        attempts: Option<u32> =
            Integer::<u32>(1..=1000).required("how often it is tried in all, such as `attempts = 3`"),
        /// The delay before the second attempt. The default is "5s".
        backoff_ms as "backoff": Option<u64> = Duration,
    }
}

table! {
    /// The `needs_receipt` of a step.
    struct NeedsReceipt("`needs_receipt`") {
        /// The kind of receipt, such as "backup".
        kind: Spanned<String> = RequiredStr("of what sort, such as \"backup\""),
        /// The thing that the receipt must be about.
        subject: Option<Spanned<String>> = Str,
        /// The maximum age of the receipt.
        max_age_ms as "max_age": Option<u64> = Duration,
        /// Requires that the copy isn't stored on a host of the step.
        off_host: bool = Bool,
    }
}

/// The action that a step runs, or the runbook that it includes.
#[derive(Debug)]
pub(crate) enum Uses {
    Action(Spanned<String>),
    Include(Spanned<String>),
    /// The step only has `let` or `require`.
    None,
}

const DEFAULT_BACKOFF_MS: u64 = 5000;

/// A list, a table, or an expression that evaluates to one of these.
pub(super) const COLLECTION: Unchecked = Unchecked(|| json!({ "type": ["array", "object", "string"] }));

const ON_UNREACHABLE: [(&str, OnUnreachable); 3] =
    [("stop", OnUnreachable::Stop), ("skip", OnUnreachable::Skip), ("wait", OnUnreachable::Wait)];

impl Retry {
    fn to_plan(&self) -> Option<plan::Retry> {
        Some(plan::Retry { attempts: self.attempts?, backoff_ms: self.backoff_ms.unwrap_or(DEFAULT_BACKOFF_MS) })
    }
}

/// The value type of one step.
pub(super) fn step() -> impl ValueType<Output = Step> {
    Step::TABLE.and_then(|field, step| Some(Step { uses: check_uses(field, &step), ..step })).with_schema(|| {
        let one_of = ["uses", "include", "let", "require"].map(|key| json!({ "required": [key] }));
        json!({ "anyOf": one_of, "not": { "required": ["uses", "include"] } })
    })
}

fn check_uses(field: Field<'_>, step: &Step) -> Option<Uses> {
    match (&step.action, &step.include) {
        (Some(node), None) => {
            RequiredStr("\"plugin/action\"").read(Field { key: "uses", node, ..field }).map(Uses::Action)
        }
        (None, Some(node)) => {
            RequiredStr("the path of a runbook").read(Field { key: "include", node, ..field }).map(Uses::Include)
        }
        (Some(_), Some(_)) => {
            let diagnostic = Diagnostic::error("conflict", "a step has either `uses` or `include`, not both");
            field.reporter.report(step.spans.key_or_table("include"), diagnostic);
            None
        }
        (None, None) if ["let", "require"].iter().any(|key| step.spans.key(key).is_some()) => Some(Uses::None),
        (None, None) => {
            let help = "say what it does: `uses = \"plugin/action\"`, or `include = \"other.toml\"`";
            field.reject(missing_key(Step::TABLE.what, "uses", help))
        }
    }
}

/// The value type of `tags`, in a step or a block.
pub(super) fn tags() -> impl ValueType<Output = Vec<String>> {
    StrOrList("a list of strings").and_then(|field, tags| {
        for tag in &tags {
            if tag.value.is_empty() || tag.value.contains(|c: char| c == ',' || c.is_whitespace()) {
                let diagnostic = Diagnostic::error("bad-value", format!("{:?} is no tag", tag.value))
                    .help("a tag is one word, by which `--tags` selects steps");
                field.reporter.report(&tag.span, diagnostic);
            }
        }
        Some(unspanned(&tags))
    })
}

fn check_user(field: Field<'_>, user: Spanned<String>) -> Option<Spanned<String>> {
    let is_allowed = |c: char| c.is_alphanumeric() || "_.@-".contains(c);
    if user.value.is_empty() || user.value.starts_with('-') || !user.value.chars().all(is_allowed) {
        let diagnostic = Diagnostic::error("bad-value", format!("{:?} is no name of a user", user.value));
        return field.reject(diagnostic.help("such as `as_user = \"postgres\"`"));
    }
    Some(user)
}

fn check_after_change_of(field: Field<'_>, steps: Vec<Spanned<String>>) -> Option<Vec<Spanned<String>>> {
    if field.node.is_empty_list() {
        let diagnostic = Diagnostic::error("empty", "`after_change_of` names no step");
        field.report(diagnostic.help("name the steps above whose changes make this one necessary"));
    }
    Some(steps)
}

/// The value type of `timeout`, in a step or in defaults.
pub(super) fn timeout() -> impl ValueType<Output = u64> {
    Duration.and_then(check_timeout)
}

fn check_timeout(field: Field<'_>, ms: u64) -> Option<u64> {
    if ms == 0 { field.reject(Diagnostic::error("bad-duration", "`timeout` leaves no time at all")) } else { Some(ms) }
}

/// A keyword of `on_failure`. Those of blocks and runbooks are recognised in a step, to say where they belong.
#[derive(Clone, Copy)]
enum FailureKeyword {
    Step(StepOnFailure),
    BlockOnly,
    RunbookOnly,
}

const ON_FAILURE: [(&str, FailureKeyword); 9] = [
    ("stop", FailureKeyword::Step(StepOnFailure::Stop)),
    ("continue", FailureKeyword::Step(StepOnFailure::Continue)),
    ("drop", FailureKeyword::Step(StepOnFailure::Drop)),
    ("accept", FailureKeyword::Step(StepOnFailure::Accept)),
    ("undo", FailureKeyword::BlockOnly),
    ("release", FailureKeyword::BlockOnly),
    ("hold", FailureKeyword::BlockOnly),
    ("undo_step", FailureKeyword::RunbookOnly),
    ("undo_run", FailureKeyword::RunbookOnly),
];

fn on_failure() -> impl ValueType<Output = StepOnFailure> {
    Str.one_of(&ON_FAILURE).and_then(check_on_failure).with_schema(|| {
        let valid = ON_FAILURE.iter().filter(|(_, keyword)| matches!(keyword, FailureKeyword::Step(_)));
        json!({ "enum": valid.map(|(name, _)| name).collect::<Vec<_>>() })
    })
}

fn check_on_failure(field: Field<'_>, keyword: FailureKeyword) -> Option<StepOnFailure> {
    let (problem, advice) = match keyword {
        FailureKeyword::Step(on_failure) => return Some(on_failure),
        FailureKeyword::BlockOnly => {
            ("belongs to a block of steps", "put it under `[[step.do]]` of a step that has it")
        }
        FailureKeyword::RunbookOnly => {
            ("is said once, at the top of the runbook", "`undo = \"none\"` leaves it out of an undo")
        }
    };
    let message = format!("`on_failure = \"{}\"` {problem}", field.node.as_str()?);
    let help = format!("a step has \"stop\", \"continue\", \"drop\" or \"accept\"; {advice}");
    field.reject(Diagnostic::error("bad-value", message).help(help))
}

fn check_confirm(field: Field<'_>, confirm: Confirm) -> Option<Confirm> {
    let has_choose = confirm.spans.key("choose").is_some();
    if has_choose && let Some(typed) = &confirm.typed {
        let message = "`confirm` has either `type` or `choose`: what is picked is typed anyway";
        field.reporter.report(&typed.span, Diagnostic::error("conflict", message));
        return None;
    }
    let is_valid = !confirm.text.value.is_empty() && has_choose == confirm.choose.is_some();
    is_valid.then_some(confirm)
}

fn check_choose(field: Field<'_>, node: Node) -> Option<Node> {
    if node.is_empty_list() || node.as_table().is_some_and(<[_]>::is_empty) {
        return field.reject(Diagnostic::error("empty", "`choose` gives nothing to choose from"));
    }
    match &node.data {
        Data::String(text) if whole(text).is_some() => Some(node),
        Data::List(_) | Data::Table(_) | Data::Broken => Some(node),
        _ => field.wrong_type("a list, a table, or one whole expression that gives one"),
    }
}

fn check_needs_receipt(_: Field<'_>, receipt: NeedsReceipt) -> Option<NeedsReceipt> {
    (!receipt.kind.value.is_empty()).then_some(receipt)
}
