//! The syntax of `[clusters.NAME]`.

use super::node::{Entry, Spanned, unspanned, unspanned_option};
use super::table::table;
use super::value_type::{Field, ValueType};
use super::values::{Bool, IdMap, RequiredStr, Str, StrList, StrOrList, StrOrTable};
use crate::diagnostic::Diagnostic;
use crate::plan;

table! {
    /// A Kubernetes cluster. The names of hosts and steps in it aren't resolved yet.
    struct Cluster("a cluster") {
        /// The path of a kubeconfig, or a command on a host that prints one.
        kubeconfig: Option<Kubeconfig> = kubeconfig(),
        /// The context of the kubeconfig to use.
        context: Option<Spanned<String>> = Str,
        /// A URL to use instead of the one in the kubeconfig.
        server: Option<Spanned<String>> = Str,
        /// The UID of the kube-system namespace. A cluster with another UID is refused.
        uid: Option<Spanned<String>> = Str,
        /// The name of the host through which the API is reached.
        via: Option<Spanned<String>> = Str,
        /// The id of the step that creates the cluster.
        created_by: Option<Spanned<String>> = Str,
    }
}

table! {
    /// The table form of `kubeconfig`.
    struct KubeconfigCommand("`kubeconfig`") {
        /// The host that runs the command, or a label or list of hosts, which are tried in their order.
        hosts as "host": Vec<Spanned<String>> =
            StrOrList("a string or a list of strings").required("the host that runs the command"),
        /// The program that prints the kubeconfig, and its arguments.
        command: Option<Vec<Spanned<String>>> = StrList.required("program and arguments that print the kubeconfig"),
        /// Runs the command as root, through `become`.
        privileged: bool = Bool,
    }
}

/// The two forms of `kubeconfig`.
#[derive(Debug)]
pub(crate) enum Kubeconfig {
    File(Spanned<String>),
    Command(KubeconfigCommand),
}

impl Cluster {
    /// Converts the cluster to its form in a loaded runbook.
    pub(crate) fn to_plan(&self, name: &str) -> plan::Cluster {
        let kubeconfig = match &self.kubeconfig {
            Some(Kubeconfig::File(path)) => plan::Kubeconfig::File(path.value.clone()),
            Some(Kubeconfig::Command(table)) => plan::Kubeconfig::Host {
                hosts: unspanned(&table.hosts),
                command: unspanned(table.command.as_deref().unwrap_or_default()),
                privileged: table.privileged,
            },
            // The error is already reported. The cluster is kept so that the steps which use it get no error too.
            None => plan::Kubeconfig::File(String::new()),
        };
        plan::Cluster {
            name: name.to_owned(),
            kubeconfig,
            context: unspanned_option(&self.context),
            server: unspanned_option(&self.server),
            via: unspanned_option(&self.via),
            uid: unspanned_option(&self.uid),
            created_by: unspanned_option(&self.created_by),
        }
    }

    /// Returns the hosts that may print the kubeconfig.
    pub(crate) fn kubeconfig_hosts(&self) -> &[Spanned<String>] {
        match &self.kubeconfig {
            Some(Kubeconfig::Command(table)) => &table.hosts,
            Some(Kubeconfig::File(_)) | None => &[],
        }
    }

    /// Returns all strings that may contain expressions.
    pub(crate) fn templates(&self) -> Vec<Spanned<String>> {
        let kubeconfig = match &self.kubeconfig {
            Some(Kubeconfig::File(path)) => std::slice::from_ref(path),
            Some(Kubeconfig::Command(table)) => table.command.as_deref().unwrap_or_default(),
            None => &[],
        };
        kubeconfig.iter().chain(&self.context).chain(&self.server).chain(&self.uid).cloned().collect()
    }
}

/// The value type of `[clusters]`.
pub(super) fn clusters() -> impl ValueType<Output = Vec<Entry<Cluster>>> {
    IdMap("a cluster", Cluster::TABLE)
}

fn kubeconfig() -> impl ValueType<Output = Kubeconfig> {
    const HELP: &str = "a path, or { host = \"NAME\", command = [\"microk8s\", \"config\"] }";
    let string = RequiredStr(HELP).and_then(|_, path| Some(Kubeconfig::File(path)));
    let table = KubeconfigCommand::TABLE.and_then(check_command);
    StrOrTable { string, table, expected: "a path or a table" }.required(HELP)
}

fn check_command(field: Field<'_>, table: KubeconfigCommand) -> Option<Kubeconfig> {
    if table.command.as_ref().is_some_and(Vec::is_empty) {
        field.report(Diagnostic::error("empty", "`command` names no program"));
    }
    Some(Kubeconfig::Command(table))
}
