//! Finds the files that Compose files name with `env_file`, `include`, `extends` and `build`.
//!
//! No version of Compose lists all of them, and the files may have secrets. So a script passes on only the values of
//! these keys, and this module picks the paths out of them.

use std::collections::{BTreeMap, BTreeSet};

use runbook_sdk::prelude::*;

use crate::jobs::{Job, Site, kit};
use crate::paths::{is_own, is_usable, join, parent};
use crate::project::Project;

/// The number of levels to which includes are followed.
const DEPTH: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Another Compose file, which may name more.
    ComposeFile,
    EnvFile,
    BuildFolder,
}

/// A Compose file of a stack.
struct Source<'p> {
    stack: &'p str,
    project: &'p Project,
    file: String,
}

/// Returns the paths that each stack's files may name. Not all of them exist.
pub(super) fn find(site: &Site<'_>, projects: &[(&str, &Project)]) -> Result<BTreeMap<String, BTreeSet<String>>> {
    let mut found: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut sources = Vec::new();
    for &(stack, project) in projects {
        sources.extend(project.files.iter().map(|file| Source { stack, project, file: file.clone() }));
    }
    for _ in 0..DEPTH {
        let jobs: Vec<Job> = sources.iter().map(|source| Job::new("look_named_files").arg(&source.file)).collect();
        let results = site.look(kit::DOCKER, &jobs)?;
        let mut named: Vec<_> =
            results.iter().map(|ended| ended.lines.iter().flat_map(|line| paths_in(line)).collect()).collect();
        interpolate(site, &sources, &mut named)?;

        let mut next = Vec::new();
        for (source, named) in sources.iter().zip(named) {
            let all = found.entry(source.stack.to_owned()).or_default();
            // A path begins at the project's folder, or in an included file at the folder of that.
            let folders = [source.project.folder.clone(), parent(&source.file)];
            for ((role, path), folder) in named.iter().flat_map(|named| folders.iter().map(move |it| (named, it))) {
                let path = join(folder, path);
                let is_wanted = is_usable(&path) && (*role != Role::BuildFolder || is_own(&path));
                if is_wanted && all.insert(path.clone()) && *role == Role::ComposeFile {
                    all.insert(join(&parent(&path), ".env"));
                    next.push(Source { file: path, ..*source });
                }
            }
        }
        sources = next;
    }
    Ok(found)
}

/// Lets Compose put in the values of the variables in the paths.
fn interpolate(site: &Site<'_>, sources: &[Source<'_>], named: &mut [Vec<(Role, String)>]) -> Result<()> {
    let has_variables =
        |(_, named): &(&Source<'_>, &mut Vec<(Role, String)>)| named.iter().any(|(_, it)| it.contains('$'));
    let due: Vec<_> = sources.iter().zip(named).filter(has_variables).collect();
    let job = |(source, named): &(&Source<'_>, &mut Vec<(Role, String)>)| {
        let labels: BTreeMap<String, &String> =
            named.iter().enumerate().map(|(at, (_, path))| (format!("p{at}"), path)).collect();
        let file = json!({ "services": { "x": { "image": "x", "labels": labels } } });
        Job::new("look_interpolated").arg(file.to_string()).args(source.project.options(false))
    };
    let results = site.look(kit::DOCKER, &due.iter().map(job).collect::<Vec<_>>())?;
    for ((_, named), ended) in due.into_iter().zip(results) {
        let config: Value = runbook_yaml::from_str(&ended.lines.join("\n")).unwrap_or_default();
        for (at, (_, path)) in named.iter_mut().enumerate() {
            if let Some(value) = config["services"]["x"]["labels"][format!("p{at}")].as_str() {
                value.clone_into(path);
            }
        }
    }
    Ok(())
}

/// Picks the paths out of a line of `look_named_files`: a key, a tab, and a piece of YAML.
fn paths_in(line: &str) -> Vec<(Role, String)> {
    let (key, yaml) = line.split_once('\t').unwrap_or_default();
    let role = match key {
        "include" | "extends" => Role::ComposeFile,
        "env_file" => Role::EnvFile,
        _ => Role::BuildFolder,
    };
    let path = |piece: &str| {
        let mut piece = piece.trim().trim_start_matches("- ").trim_start_matches(['[', '{', ' ']);
        let mut role = role;
        if let Some((inner, value)) = piece.split_once(": ").or(piece.strip_suffix(':').map(|inner| (inner, ""))) {
            match inner {
                "path" | "file" => {}
                "env_file" => role = Role::EnvFile,
                _ => return None,
            }
            piece = value.trim_start_matches(['[', ' ']);
        }
        // A brace at the end may close a variable.
        let closes_a_map = piece.matches('}').count() > piece.matches('{').count();
        let piece =
            if closes_a_map { piece.trim_end().trim_end_matches([']', ' ']).trim_end_matches('}') } else { piece };
        let piece = piece.trim_end_matches([']', ' ']).trim_matches(['"', '\'']);
        (!piece.is_empty()).then(|| (role, piece.to_owned()))
    };
    yaml.split(" #").next().unwrap_or_default().split(',').filter_map(path).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::run_here;

    const FILE: &str = r#"include:
  - ../a/compose.yaml # the first
  - path: [b.yaml, "c d.yaml"]
    env_file: b.env
services:
  one:
    env_file: ${COMMON}/common.env
    environment:
      PASSWORD: geheim
    build:
      context: ../one
      args: { TOKEN: geheim }
    extends:
      file: base.yaml
      service: base
  two: { image: x, env_file: ['e.env', "${F}"], environment: { PW: geheim }, build: { context: two, args: [A=geheim] } }
  three:
    env_file:
    - { path: g.env, required: false }
    # - old.env
    - path: h.env
      required: false
    build: three
    command: geheim
  four: { build: "https://geheim@git.home/four.git" }
"#;

    #[test]
    fn files_are_found_in_each_notation_and_secrets_stay_out() {
        let path = std::env::temp_dir().join(format!("runbook-named-{}.yaml", std::process::id()));
        for text in [FILE.to_owned(), format!("\u{feff}{}", FILE.replace('\n', "\r\n"))] {
            std::fs::write(&path, text).unwrap();
            let lines =
                run_here("look", "", &[Job::new("look_named_files").arg(path.to_str().unwrap())]).remove(0).lines;
            assert!(!lines.concat().contains("geheim"), "{lines:?}");
            let named: Vec<(Role, String)> = lines.iter().flat_map(|line| paths_in(line)).collect();
            let of = |role| named.iter().filter(|it| it.0 == role).map(|it| it.1.as_str()).collect::<Vec<_>>();
            assert_eq!(of(Role::ComposeFile), ["../a/compose.yaml", "b.yaml", "c d.yaml", "base.yaml"]);
            assert_eq!(of(Role::EnvFile), ["b.env", "${COMMON}/common.env", "e.env", "${F}", "g.env", "h.env"]);
            assert_eq!(of(Role::BuildFolder), ["../one", "two", "three"]);
        }
        std::fs::remove_file(path).unwrap();
    }
}
