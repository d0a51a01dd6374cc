//! `directory`, `file`, `link` and `absent`.

use runbook_sdk::prelude::*;
use runbook_sdk::template::render;
use serde_json::Map;

use crate::links;
use crate::rights::{self, Rights};

/// What stands under `with` of `directory`.
#[derive(Input)]
pub(crate) struct DirectoryInput {
    /// Absolute path on the host.
    #[input(pattern = "^/")]
    path: TargetPath,
    /// Permissions, such as "0755" or "u=rwx,go=rx". By default, they don't change, and a new directory gets the system's default.
    mode: Option<Mode>,
    /// Name or number of the owner. By default, it doesn't change.
    #[input(min_length = 1)]
    owner: Option<String>,
    /// Name or number of the group. By default, it doesn't change.
    #[input(min_length = 1)]
    group: Option<String>,
    /// Also changes everything below it: `mode` applies to folders, and `file_mode` to files.
    #[input(default = false)]
    recurse: bool,
    /// With `recurse`: permissions of the files, such as "0644".
    file_mode: Option<Mode>,
}

pub(crate) fn directory(input: DirectoryInput) -> Result<()> {
    let DirectoryInput { path, mode, owner, group, recurse, file_mode } = input;
    if file_mode.is_some() && !recurse {
        invalid!("`file_mode` needs `recurse = true`");
    }
    let machine = Machine::target("host")?;
    let ensure =
        |path: &str| machine.files().directory(path).mode(mode).owner(owner.clone()).group(group.clone()).ensure();
    links::through(&machine, &path, ensure)?;
    if recurse {
        rights::converge(&machine, &path, &Rights { folders: mode, files: file_mode, owner, group })?;
    }
    Ok(())
}

/// What stands under `with` of `file`.
#[derive(Input)]
#[input(rules = r#"{ "oneOf": [
    { "required": ["content"] },
    { "required": ["source"] },
    { "required": ["template"] },
    {
        "anyOf": [{ "required": ["mode"] }, { "required": ["owner"] }, { "required": ["group"] }],
        "not": { "anyOf": [{ "required": ["content"] }, { "required": ["source"] }, { "required": ["template"] }] }
    }
] }"#)]
pub(crate) struct FileInput {
    /// Absolute path on the host. The folder that contains it must exist.
    #[input(pattern = "^/")]
    path: TargetPath,
    /// The content, as text. Give either this, `source` or `template`. With none of them, the file must exist, and keeps its
    /// content.
    content: Option<Text>,
    /// File on this computer to copy, of any size.
    source: Option<ControllerPath>,
    /// Template on this computer, in Jinja's language. It's rendered with `vars`, and a name that isn't defined is an error.
    #[input(template = "vars")]
    template: Option<ControllerPath>,
    /// Variables for `template`. Secrets can only be inserted unchanged.
    #[input(default, secret)]
    vars: Map<String, Value>,
    /// Permissions, such as "0644". By default, they don't change, and a new file gets the system's default.
    mode: Option<Mode>,
    /// Name or number of the owner. By default, it doesn't change.
    #[input(min_length = 1)]
    owner: Option<String>,
    /// Name or number of the group. By default, it doesn't change.
    #[input(min_length = 1)]
    group: Option<String>,
    /// A command that checks the new file before it replaces the old one. `{}` stands for the path of the new file.
    #[input(default, min_items = 1)]
    validate: Vec<String>,
    /// Doesn't change the content of an existing file.
    #[input(default = false)]
    create_only: bool,
}

/// Mode and owner of a file that is there; its content stays.
pub(crate) fn set_rights(
    machine: &Machine,
    path: &str,
    mode: Option<Mode>,
    owner: Option<String>,
    group: Option<String>,
) -> Result<()> {
    if mode.is_none() && owner.is_none() && group.is_none() {
        return Ok(());
    }
    let (files, summary) = (machine.files(), format!("set mode and owner of {path}"));
    let file = |path: &str| files.file(path).mode(mode).owner(owner.clone()).group(group.clone()).summary(&summary);
    match files.source(path).if_known()? {
        Some(source) => links::through(machine, path, |path| file(path).copy_of(&source).ensure())?,
        // In a plan, before it is there: nobody knows what it will contain.
        None if files.stat(path).if_known()?.is_none() => file(path).text("").ensure()?,
        None => return Ok(()),
    };
    Ok(())
}

pub(crate) fn file(input: FileInput) -> Result<()> {
    let machine = Machine::target("host")?;
    let files = machine.files();
    let has_content = input.content.is_some() || input.source.is_some() || input.template.is_some();
    // In a plan, before somebody can look, it is shown.
    if !has_content || (input.create_only && files.exists(&input.path).if_known()? == Some(true)) {
        // This action may replace a link, so the host wouldn't refuse that.
        let has_rights = input.mode.is_some() || input.owner.is_some() || input.group.is_some();
        let path = if has_rights { links::follow(&machine, &input.path)? } else { input.path.to_string() };
        return set_rights(&machine, &path, input.mode, input.owner, input.group);
    }
    let file = files.file(input.path).mode(input.mode).owner(input.owner).group(input.group).validate(input.validate);
    match (input.content, input.source, input.template) {
        (Some(content), None, None) => file.text(content).ensure()?,
        (None, Some(source), None) => {
            let source = Tree::controller().source(&source)?;
            file.copy_of(&source).ensure()?
        }
        (None, None, Some(template)) => {
            let text = Tree::controller().read_text(&template)?;
            file.text(render(&template, &text, &Value::Object(input.vars))?).ensure()?
        }
        _ => invalid!("give exactly one of `content`, `source` and `template`"),
    };
    Ok(())
}

/// What stands under `with` of `link`.
#[derive(Input)]
pub(crate) struct LinkInput {
    /// Absolute path of the link on the host.
    #[input(pattern = "^/")]
    path: TargetPath,
    /// Where the link points, exactly as it's written into the link. A relative path starts at the link's folder.
    #[input(min_length = 1)]
    target: String,
}

pub(crate) fn link(input: LinkInput) -> Result<()> {
    Machine::target("host")?.files().link(input.path, input.target).ensure()?;
    Ok(())
}

/// What stands under `with` of `absent`.
#[derive(Input)]
pub(crate) struct AbsentInput {
    /// Absolute path on the host. A directory is removed with everything in it. System directories such as /etc are refused, and so is a path of which a part comes out empty.
    #[input(pattern = "^/", removed)]
    path: TargetPath,
}

pub(crate) fn absent(input: AbsentInput) -> Result<()> {
    ensure_may_go(&input.path)?;
    Machine::target("host")?.files().absent(input.path).ensure()?;
    Ok(())
}

/// A variable that came out empty must not take the system with it.
pub(crate) fn ensure_may_go(path: &str) -> Result<()> {
    const TOP: [&str; 20] = [
        "bin", "boot", "dev", "etc", "home", "lib", "lib32", "lib64", "media", "mnt", "opt", "proc", "root", "run",
        "sbin", "srv", "sys", "tmp", "usr", "var",
    ];
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty() && *part != ".").collect();
    match parts.as_slice() {
        [] => invalid!("{path:?} is the whole system: it is not removed"),
        [top] if TOP.contains(top) => invalid!("{path} is a directory of the system: it is not removed"),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_system_is_not_removed() {
        for path in ["/", "//", "/.", "", "/etc", "/etc/", "/./var"] {
            assert_eq!(ensure_may_go(path).unwrap_err().kind(), Kind::Invalid, "{path}");
        }
        for path in ["/etc/motd", "/data", "/var/lib/old/"] {
            assert!(ensure_may_go(path).is_ok(), "{path}");
        }
    }
}
