//! `save`: copies the newest backup of the controller to another machine, once it has opened and isn't much emptier.

use runbook_backup_core::loss::{self, Verdict};
use runbook_backup_core::measure::Measure;
use runbook_backup_core::words::count;
use runbook_sdk::prelude::*;

use crate::archive::{self, Collections};
use crate::backup::{Backup, DAY, INDEX};
use crate::devices::{self, Login};
use crate::facts::{Site, Survey, machine, names};

const AUTOBACKUP: &str = "/var/lib/unifi/backup/autobackup";
const ADVICE: &str = "let the controller make one each day, in Settings > System > Backups";
const SUBJECT: &str = "network-controller";

/// The collections that a person fills, each with the word for its documents. A new controller has next to nothing there.
const SETTINGS: [(&str, &str); 3] = [("device", "device"), ("networkconf", "network"), ("wlanconf", "Wi-Fi network")];

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// The folder for the copies. Only its owner can read it.
    folder: TargetPath,
    /// How many backups to keep there. 0 keeps all.
    #[input(default = 30)]
    keep: u32,
    /// The step fails if the newest backup is older.
    #[input(default = "2d")]
    max_age: Period,
    /// Opens the backup, checks its contents, and compares them with the last one's. That counts as its test restore.
    #[input(default = true)]
    test: bool,
    /// Takes the backup although most devices or networks are gone. Give this for one run only.
    #[input(default = false)]
    accept: bool,
    #[input(flatten)]
    login: Login,
    /// How long to wait for a controller that is starting.
    #[input(default = "2m")]
    timeout: Period,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let Wanted { folder, keep, max_age, test, accept, login, timeout } = wanted;
    let (machines, store) = (Machine::targets("machines"), Machine::target("backup")?);
    let home = machine(&machines, &find_running(&Survey::read(&machines, timeout)?)?)?;
    let (host, from, to) = (home.name(), home.files(), store.files());

    let backup = Backup::list(&from, AUTOBACKUP)?.pop().context(format!("{host} has no backup: {ADVICE}"))?;
    let (name, age) = (&backup.name, backup.age(run::now())?);
    ensure!(age < max_age.duration(), "the newest backup on {host} is {} days old: {ADVICE}", age.as_secs() / DAY);
    let content = from.source(&format!("{AUTOBACKUP}/{name}"))?;
    let is_whole = content.size() > 0 && backup.listed_size(&from, AUTOBACKUP)? == Some(content.size());
    ensure!(is_whole, "{name} on {host} isn't whole: is the disk full?");

    if host == store.name() {
        warn!("{host} runs the controller and keeps its backups, so both are lost with that machine");
    }
    let earlier = Backup::list(&to, &folder)?;
    let path = format!("{folder}/{name}");
    to.directory(&*folder).mode(0o700).ensure()?;
    let (made, is_tested) = (backup.made.to_string(), test && content.size() <= archive::LARGEST);
    if test && !is_tested {
        warn!("{name} isn't tested, since it has more than 32 MiB. Let the controller back up its settings only");
    }
    if is_tested {
        let is_new = !accept && !earlier.contains(&backup);
        let last = if is_new { last_readable(&to, &folder, &earlier)? } else { Collections::new() };
        if let Err(fault) = judge(from.read_up_to(&format!("{AUTOBACKUP}/{name}"), archive::LARGEST)?, &last) {
            let (fault, aside) = (format!("{name} {}", fault.message()), format!("{folder}/suspect.unf"));
            to.file(&aside).copy_of(&content).mode(0o600).ensure()?;
            run::receipt_of(
                run::BACKUP_FAULT,
                SUBJECT,
                &content,
                &runbook_backup_core::time::now().to_string(),
                &fault,
            )?;
            fail!("{fault}. It's kept as {aside}, and the earlier backups stay");
        }
    }
    to.file(&path).copy_of(&content).mode(0o600).summary(format!("copy {name} from {host}")).ensure()?;
    let index = from.source(&format!("{AUTOBACKUP}/{INDEX}"))?;
    to.file(format!("{folder}/{INDEX}")).copy_of(&index).mode(0o600).ensure()?;
    if let Some(copy) = to.source(&path).if_known()? {
        ensure!(copy.sha256() == content.sha256(), "{path} on {} differs from the backup on {host}", store.name());
        run::receipt_of("backup", SUBJECT, &copy, &made, "by the file's name")?;
        if is_tested {
            run::receipt_of("backup", SUBJECT, &copy, &made, run::TEST_RESTORE)?;
        }
    }

    if login.is_given() {
        let text = devices::to_text(&devices::list(home, &login)?);
        // The list beside a backup stays as it is, so that a restore can tell which devices came later.
        if !to.exists(&format!("{path}.devices"))? {
            to.file(format!("{path}.devices")).text(text.clone()).mode(0o600).ensure()?;
        }
        to.file(format!("{folder}/devices")).text(text).mode(0o600).ensure()?;
    }
    for old in expired(&earlier, &backup, keep) {
        let paths = ["", ".devices"].map(|end| format!("{folder}/{}{end}", old.name));
        let remove = store.cmd(["rm", "-f"]).args(&paths).privileged().change(format!("remove {}", old.name));
        remove.harmless().alters(paths.map(|path| format!("path:{path}"))).run()?;
    }
    Ok(())
}

/// Returns the collections of the newest earlier backup that opens. Older versions have copied them unchecked.
fn last_readable(files: &Tree, folder: &str, oldest_first: &[Backup]) -> Result<Collections> {
    for Backup { name, .. } in oldest_first.iter().rev().take(3) {
        match files.read_up_to(&format!("{folder}/{name}"), archive::LARGEST).and_then(archive::open) {
            Err(error) if matches!(error.kind(), Kind::Failed | Kind::Invalid) => {
                warn!("the backup isn't compared with {name}: {}", error.message());
            }
            result => return result,
        }
    }
    Ok(Collections::new())
}

/// Fails if a backup doesn't open, or has lost most of what the `last` one had. The error continues its name.
fn judge(file: Vec<u8>, last: &Collections) -> Result<()> {
    let now = archive::open(file).context("doesn't open")?;
    let mut found = Vec::new();
    for (collection, noun) in SETTINGS {
        let [before, now] = [last, &now].map(|all| all.get(collection).copied().unwrap_or_default());
        let measure = |rows| Measure { tables: [(collection.to_owned(), rows)].into(), ..Measure::default() };
        if matches!(loss::of_rows(&measure(before), &measure(now)), Verdict::Suspect(_)) {
            fail!(
                "has {}, and the last one had {before}. If that is right, run once with accept=true",
                count(now, noun)
            );
        }
        found.push(count(now, noun));
    }
    info!("the backup opens, and has {}", found.join(", "));
    Ok(())
}

/// Returns the name of the machine that runs the controller. After a move, the old one still has its last backups.
fn find_running(survey: &Survey) -> Result<String> {
    let running = names(&survey.those(Site::is_running));
    if let [only] = &running[..] {
        return Ok(only.clone());
    }
    let found = if running.is_empty() { "none".to_owned() } else { running.join(" and ") };
    let silent: Vec<String> =
        survey.silent.iter().map(|(name, why)| format!("; {name} doesn't answer: {why}")).collect();
    fail!("exactly one machine must run the controller, not {found}{}", silent.concat())
}

/// Returns the oldest backups, so that `keep` are left with the newest. That one always stays.
pub(crate) fn expired<'a>(oldest_first: &'a [Backup], newest: &Backup, keep: u32) -> Vec<&'a Backup> {
    let Some(others) = keep.checked_sub(1) else { return Vec::new() };
    oldest_first.iter().rev().filter(|backup| backup.name != newest.name).skip(others as usize).collect()
}
