//! `save`: folders, volumes and databases as one snapshot.

use runbook_sdk::Outcome;
use runbook_sdk::prelude::*;

use crate::inputs::Save;
use crate::repository::{self, COMMON, DATABASES, Opened, Repository, check_databases, said};

/// Stops, dumps, copies, starts again.
pub(crate) const SAVE: &str = include_str!("../scripts/save.sh");

/// What is in a snapshot.
#[derive(Debug, PartialEq, Eq, Output)]
pub(crate) struct Part {
    /// A path, the name of a volume, or a database.
    pub(crate) name: String,
    /// Size in bytes.
    pub(crate) size: u64,
    /// Number of files.
    pub(crate) files: u64,
    /// What was found in a database, such as "12 tables with 3456 rows, loaded".
    pub(crate) inside: Option<String>,
}

/// What later steps can refer to. In a plan nobody sees it.
#[derive(Default, Output)]
pub(crate) struct Saved {
    /// ID of the snapshot.
    snapshot: String,
    /// When it was made.
    time: String,
    /// Total size in bytes.
    size: u64,
    /// Bytes that were new to the repository.
    added: u64,
    /// What's in the snapshot.
    parts: Vec<Part>,
}

pub(crate) fn converge(input: Save) -> Result<Saved> {
    let machine = Machine::target("host")?;
    let Save { paths, exclude, volumes, databases, stop_containers, stop_services, tags, name, .. } = &input;
    ensure!(
        !(paths.is_empty() && volumes.is_empty() && databases.is_empty()),
        "nothing to save: give `paths`, `volumes` or `databases`"
    );
    check_databases(databases)?;
    for (what, words) in [("paths", paths), ("exclude", exclude), ("volumes", volumes), ("tags", tags)] {
        check(what, words)?;
    }
    check("attach", &input.attach)?;
    check("stop_containers", stop_containers)?;
    check("stop_services", stop_services)?;
    if let Some(wrong) = paths.iter().chain(&input.attach).find(|path| !path.starts_with('/')) {
        invalid!("paths: {wrong:?} is not absolute");
    }
    let repository = Repository { machine: &machine, key: input.key() };
    if let (Some(Opened::Missing(said)), false) = (repository.open().if_known()?, input.create) {
        fail!("there is no repository yet: {said}\n`create = true` creates it");
    }
    let quiet = [stop_containers.as_slice(), stop_services.as_slice()].concat();
    let summary = summary(name, paths, volumes, databases, &quiet);
    if !quiet.is_empty() {
        repository.release_at_end(&quiet)?;
    }
    let mut save = machine.cmd(["sh", "-e", "-c", SAVE, "save", COMMON, DATABASES, name]).arg(input.create.to_string());
    let lists = [
        ("-paths", paths),
        ("-exclude", exclude),
        ("-volumes", volumes),
        ("-databases", databases),
        ("-containers", stop_containers),
        ("-services", stop_services),
        ("-tags", tags),
        ("-attach", &input.attach),
    ];
    for (word, list) in lists {
        save = save.arg(word).args(list);
    }
    let save = repository.with_key(save).follow().change(summary).harmless().repeats();
    let outcome = save.alters([repository.facet()]).run_unjudged()?;
    let Outcome::Done(output) = outcome else {
        repository.receipt_to_come()?;
        return Ok(Saved::default());
    };
    repository::check(&output, &format!("saving {name}"))?;
    for warning in output.text().lines().filter_map(|line| line.strip_prefix("warning: ")) {
        warn!("{warning}");
    }
    let parts = parts(&output.text());
    let made = output.lines().into_iter().find_map(|line| {
        let (id, added) = line.strip_prefix("snapshot\t")?.split_once('\t')?;
        Some((id.to_owned(), added.parse().unwrap_or_default()))
    });
    let Some((id, added)) = made else { fail!("restic said nothing of a snapshot") };
    let snapshot = repository.snapshot(Some(&id), &[])?;
    repository.receipt(&snapshot, "by the time of the snapshot")?;
    let size = parts.iter().map(|part| part.size).sum();
    Ok(Saved { snapshot: snapshot.id, time: snapshot.time, size, added, parts })
}

/// The lines `item`, `SIZE`, `FILES`, `NAME`, `INSIDE` of a script.
pub(crate) fn parts(text: &str) -> Vec<Part> {
    let part = |line: &str| {
        let mut fields = line.strip_prefix("item\t")?.split('\t');
        let (size, files) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        let (name, inside) = (fields.next()?.to_owned(), fields.next());
        Some(Part { name, size, files, inside: inside.filter(|inside| !inside.is_empty()).map(str::to_owned) })
    };
    text.lines().filter_map(part).collect()
}

/// Scripts read them line by line, between words that begin with a hyphen.
pub(crate) fn check(what: &str, words: &[String]) -> Result<()> {
    let wrong = words.iter().find(|word| word.is_empty() || word.starts_with('-') || word.contains(['\n', '\t']));
    if let Some(wrong) = wrong {
        invalid!("{what}: {wrong:?} cannot be used here");
    }
    Ok(())
}

fn summary(name: &str, paths: &[String], volumes: &[String], databases: &[String], quiet: &[String]) -> String {
    let volumes = volumes.iter().map(|volume| said("volume", volume));
    let all: Vec<String> = paths.iter().cloned().chain(volumes).chain(databases.iter().cloned()).collect();
    let meanwhile = if quiet.is_empty() { String::new() } else { format!("; {} stopped meanwhile", quiet.join(", ")) };
    format!("save {} as {name}{meanwhile}", all.join(", "))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_repository_whose_disk_is_missing_is_not_made_anew() {
        let place = std::env::temp_dir().join(format!("runbook-backup-{}", std::process::id()));
        std::fs::create_dir_all(&place).unwrap();
        let folder = place.to_str().unwrap();
        let common = COMMON.replace("/var/lib/runbook-backup", &format!("{folder}/lib"));
        let restic = format!(
            "restic() {{ case $* in 'cat config'*) [ -e {folder}/repository ] ;; init) : > {folder}/repository ;; \
             backup*) echo '{{\"message_type\":\"summary\",\"snapshot_id\":\"ab12\"}}' ;; esac; }}"
        );
        let save = || {
            let script = format!("{restic}\n{SAVE}");
            let words = ["-e", "-c", &script, "save", &common, DATABASES, "house", "true", "-paths", folder];
            let output = Command::new("sh").args(words).env("RESTIC_REPOSITORY", "/mnt/usb").output().unwrap();
            (output.status.success(), String::from_utf8(output.stderr).unwrap())
        };
        let (is_saved, said) = save();
        assert!(is_saved, "{said}");
        std::fs::remove_file(place.join("repository")).unwrap();
        let (is_saved, said) = save();
        assert!(!is_saved && said.contains("is its disk mounted?"), "{said}");
        std::fs::remove_dir_all(&place).unwrap();
    }

    #[test]
    fn what_a_script_found_is_read() {
        let text = "0 % copied\nitem\t100\t2\t/srv/a b\nitem\t7\t1\tredis://\t2 keys read\nsnapshot\tab12\t5";
        let part = |name: &str, size, files, inside: Option<&str>| Part {
            name: name.to_owned(),
            size,
            files,
            inside: inside.map(str::to_owned),
        };
        assert_eq!(parts(text), [part("/srv/a b", 100, 2, None), part("redis://", 7, 1, Some("2 keys read"))]);
    }
}
