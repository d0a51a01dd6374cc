//! Facets: the parts of a target that changes alter and reads depend on. They tell a plan which answers it can't know
//! yet.

use crate::call::{Command, KubeRead, ObjectRef, ReadOp, SshRead, Target};

/// A whole target, or a part of it named by a word and an optional `:name`, such as "path:/etc", "service:containerd"
/// or "version".
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facet {
    /// The target that the facet belongs to.
    pub target: Target,
    /// The name of the part. `None` means the whole target.
    pub part: Option<String>,
}

impl Facet {
    /// Returns the facet for a whole target.
    pub fn all(target: &Target) -> Self {
        Self { target: target.clone(), part: None }
    }

    /// Returns the facet for one part of a target, with paths and unit names normalised.
    pub fn part(target: &Target, part: impl Into<String>) -> Self {
        let part = part.into();
        let part = part.strip_prefix("path:").map(|path| format!("path:{}", normalize_path(path))).unwrap_or(part);
        // For systemd, `etcd` and `etcd.service` are the same unit.
        let part = match part.strip_prefix("service:").map(|rest| rest.split_at(rest.find(':').unwrap_or(rest.len()))) {
            Some((unit, rest)) => format!("service:{}{rest}", unit.trim_suffix(".service")),
            None => part,
        };
        Self { target: target.clone(), part: Some(part) }
    }

    /// Returns the facet for a path.
    pub fn path(target: &Target, path: &str) -> Self {
        Self::part(target, format!("path:{path}"))
    }

    /// Returns the facet for one object of a cluster.
    pub fn object(target: &Target, object: &ObjectRef) -> Self {
        let ObjectRef { kind, namespace, name } = object;
        let namespace = namespace.as_deref().unwrap_or_default();
        Self::part(target, format!("objects:{}.{}/{namespace}/{name}", kind.kind, kind.group))
    }

    /// Returns the facet for the files and processes in a pod.
    pub fn pod(target: &Target, pod: &ObjectRef) -> Self {
        let namespace = pod.namespace.as_deref().unwrap_or_default();
        Self::part(target, format!("pod:{namespace}/{}", pod.name))
    }

    /// True if the facet is a path strictly below `path`.
    pub fn is_below(&self, path: &str) -> bool {
        let below = self.part.as_deref().and_then(|part| part.strip_prefix("path:"));
        below.is_some_and(|below| below != path && at_or_below(below, path))
    }

    /// True if two facets overlap: one path is at or below the other, both are the same word, or one is `word` and the
    /// other `word:name`.
    pub fn overlaps(&self, other: &Self) -> bool {
        if self.target != other.target {
            return false;
        }
        let (Some(a), Some(b)) = (&self.part, &other.part) else { return true };
        match (a.strip_prefix("path:"), b.strip_prefix("path:")) {
            (Some(a), Some(b)) => at_or_below(a, b) || at_or_below(b, a),
            (None, None) => {
                a == b
                    || a.strip_prefix(b.as_str()).is_some_and(|rest| rest.starts_with(':'))
                    || b.strip_prefix(a.as_str()).is_some_and(|rest| rest.starts_with(':'))
            }
            _ => false,
        }
    }
}

/// The files that map the names of users and groups to numeric ids.
pub const ACCOUNTS: [&str; 3] = ["/etc/passwd", "/etc/group", "/etc/nsswitch.conf"];

/// Removes doubled slashes, trailing slashes and `.` from an absolute path. A relative path is returned unchanged.
pub fn normalize_path(path: &str) -> String {
    if !path.starts_with('/') {
        return path.to_owned();
    }
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty() && *part != ".").collect();
    format!("/{}", parts.join("/"))
}

/// True if `path` is `top` or below it. Both must be normalised.
pub fn at_or_below(path: &str, top: &str) -> bool {
    let top = top.trim_end_matches('/');
    path == top || path.strip_prefix(top).is_some_and(|rest| rest.starts_with('/'))
}

/// A value of [`Command::reads`]: the command queries something outside its host, so no planned change on the host
/// affects the answer.
const ELSEWHERE: &str = "elsewhere";

/// Returns the facets that a read-only command depends on.
pub fn of_command(target: &Target, command: &Command) -> Vec<Facet> {
    match command.reads.as_slice() {
        [] => vec![Facet::all(target)],
        [only] if only == ELSEWHERE => Vec::new(),
        parts => parts.iter().map(|part| Facet::part(target, part)).collect(),
    }
}

/// Returns the facets that a read depends on.
pub fn reads(target: &Target, read: &ReadOp) -> Vec<Facet> {
    match read {
        ReadOp::Ssh(SshRead::Facts) => ["facts", "hostname"].map(|part| Facet::part(target, part)).into(),
        ReadOp::Ssh(SshRead::Observe { commands }) => {
            commands.iter().flat_map(|command| of_command(target, command)).collect()
        }
        // Open ports and DNS answers may depend on anything on the machine.
        ReadOp::Ssh(SshRead::Http { .. } | SshRead::Tcp { .. } | SshRead::Resolve { .. }) => vec![Facet::all(target)],
        ReadOp::Files(read) => vec![Facet::path(target, read.path())],
        ReadOp::Kube(KubeRead::Exec { pod, .. } | KubeRead::CopyOut { pod, .. } | KubeRead::Logs { pod, .. }) => {
            vec![Facet::pod(target, pod)]
        }
        ReadOp::Kube(KubeRead::Get { object } | KubeRead::Wait { object, .. }) => vec![Facet::object(target, object)],
        ReadOp::Kube(
            KubeRead::Uid
            | KubeRead::Namespace { .. }
            | KubeRead::Check { .. }
            | KubeRead::CheckCreate { .. }
            | KubeRead::CheckDelete { .. }
            | KubeRead::List { .. }
            | KubeRead::WaitNone { .. },
        ) => {
            vec![Facet::part(target, "objects")]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlap_follows_paths_and_words() {
        let machine = Target::Machine("n1".into());
        let cases = [
            ("path:/etc", "path:/etc/hosts", true),
            ("path:/etc/hosts", "path:/etc", true),
            ("path:/etc", "path:/etcetera", false),
            ("service:a", "service:b", false),
            ("service:a", "service", true),
            ("service:a", "service:a.service:active", true),
            ("service:a.service", "service:a", true),
            ("service:a", "service:a.timer", false),
            ("version", "version", true),
            ("path:/etc", "version", false),
        ];
        for (a, b, expect) in cases {
            assert_eq!(Facet::part(&machine, a).overlaps(&Facet::part(&machine, b)), expect, "{a} {b}");
        }
        assert!(Facet::all(&machine).overlaps(&Facet::part(&machine, "version")));
        assert!(!Facet::all(&machine).overlaps(&Facet::all(&Target::Machine("n2".into()))));
    }
}
