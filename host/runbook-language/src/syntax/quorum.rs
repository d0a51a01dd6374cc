//! The syntax of `[quorum.NAME]`.

use super::node::{Node, Spanned, unspanned, unspanned_option};
use super::on::HOST_SELECTOR;
use super::table::table;
use super::value_type::{Field, ValueType};
use super::values::{Duration, Str, StrList};
use crate::diagnostic::Diagnostic;
use crate::plan;

table! {
    /// A quorum. Its hosts aren't resolved yet.
    struct Quorum("a quorum") {
        /// The members: a label, or a list of hosts.
        hosts: Option<Node> = HOST_SELECTOR.required("its members: a label, or a list of hosts"),
        /// A read-only command that exits with 0 on a healthy member.
        healthy: Vec<String> =
            StrList.required("a command with exit code 0 on a member that takes part").and_then(check_healthy),
        /// The resources whose change takes a member down, such as "service:etcd" or "path:/var/lib/etcd".
        alters: Vec<Spanned<String>> = StrList,
        /// The path at which a member keeps its data.
        data: Option<Spanned<String>> = Str,
        /// The longest time to wait for the other members to be healthy again.
        within_ms as "within": Option<u64> = Duration,
    }
}

impl Quorum {
    /// Converts the quorum to its form in a loaded runbook, given its resolved members.
    pub(crate) fn to_plan(&self, name: &str, hosts: Vec<String>) -> plan::Quorum {
        plan::Quorum {
            name: name.to_owned(),
            hosts,
            healthy: self.healthy.clone(),
            alters: unspanned(&self.alters),
            data: unspanned_option(&self.data),
            within_ms: self.within_ms,
        }
    }
}

/// The value type of one quorum. A quorum without `hosts` is left out.
pub(super) fn quorum() -> impl ValueType<Output = Quorum> {
    Quorum::TABLE.and_then(|_, quorum| quorum.hosts.is_some().then_some(quorum))
}

fn check_healthy(field: Field<'_>, argv: Vec<Spanned<String>>) -> Option<Vec<String>> {
    if argv.is_empty() {
        field.report(Diagnostic::error("empty", "`healthy` names no program"));
    }
    for argument in argv.iter().filter(|argument| argument.value.contains("{{")) {
        field.reporter.report(&argument.span, Diagnostic::error("bad-value", "`healthy` cannot hold an expression"));
    }
    Some(unspanned(&argv))
}
