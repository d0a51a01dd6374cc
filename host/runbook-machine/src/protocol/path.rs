//! Validates the paths that file operations get.

use runbook_model::call::CallError;

/// A validated path on the target: absolute, normalised, and without `..`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CheckedPath {
    pub(crate) whole: String,
    /// The directory that contains the path.
    pub(crate) parent: String,
    /// The last component. Empty for the root directory.
    pub(crate) name: String,
}

impl CheckedPath {
    pub(crate) fn new(path: &str) -> Result<Self, CallError> {
        if path.contains('\0') {
            return Err(CallError::Invalid(format!("a NUL byte in the path {path:?}")));
        }
        if !path.starts_with('/') {
            return Err(CallError::Invalid(format!("the path {path:?} is not absolute")));
        }
        let components: Vec<&str> = path.split('/').filter(|c| !c.is_empty() && *c != ".").collect();
        if components.contains(&"..") {
            return Err(CallError::Denied(format!("`..` in the path {path:?}")));
        }
        let (name, parents) = components.split_last().unwrap_or((&"", &[]));
        let parent = format!("/{}", parents.join("/"));
        Ok(Self { whole: format!("/{}", components.join("/")), parent, name: (*name).to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_absolute_and_do_not_climb() {
        let path = CheckedPath::new("//etc/./ssh//sshd_config/").expect("absolute");
        assert_eq!(
            (path.whole.as_str(), path.parent.as_str(), path.name.as_str()),
            ("/etc/ssh/sshd_config", "/etc/ssh", "sshd_config")
        );
        let root = CheckedPath::new("/").expect("absolute");
        assert_eq!((root.whole.as_str(), root.parent.as_str(), root.name.as_str()), ("/", "/", ""));
        assert!(matches!(CheckedPath::new("/etc/../x"), Err(CallError::Denied(_))));
        assert!(matches!(CheckedPath::new("etc"), Err(CallError::Invalid(_))));
        assert!(matches!(CheckedPath::new("/a\0b"), Err(CallError::Invalid(_))));
        assert!(CheckedPath::new("/etc/..x").is_ok());
    }
}
