//! `save`: copies the newest backup of the controller to another machine.

use runbook_sdk::prelude::*;

use crate::backup::{Backup, DAY, INDEX};
use crate::devices::{self, Login};
use crate::facts::{Site, Survey, machine, names};

const AUTOBACKUP: &str = "/var/lib/unifi/backup/autobackup";
const ADVICE: &str = "let the controller make one each day, in Settings > System > Backups";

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
    #[input(flatten)]
    login: Login,
    /// How long to wait for a controller that is starting.
    #[input(default = "2m")]
    timeout: Period,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let Wanted { folder, keep, max_age, login, timeout } = wanted;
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
    to.file(&path).copy_of(&content).mode(0o600).summary(format!("copy {name} from {host}")).ensure()?;
    let index = from.source(&format!("{AUTOBACKUP}/{INDEX}"))?;
    to.file(format!("{folder}/{INDEX}")).copy_of(&index).mode(0o600).ensure()?;
    if let Some(copy) = to.source(&path).if_known()? {
        ensure!(copy.sha256() == content.sha256(), "{path} on {} differs from the backup on {host}", store.name());
        run::receipt_of("backup", "network-controller", &copy, &backup.made.to_string(), "by the file's name")?;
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
