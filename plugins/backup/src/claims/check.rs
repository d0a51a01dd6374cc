//! `check-claims`: waits for the repository, and compares each PVC with its last good backup before it's saved again.

use std::collections::BTreeMap;

use runbook_backup_core::Trouble;
use runbook_backup_core::claim::{ACCEPTED_TAG, PASSWORDS_TAG, SUSPECT_TAG};
use runbook_backup_core::ledger::{Answers, Ledger};
use runbook_backup_core::snapshots::Snapshots;
use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

use super::history::{self, Backup, Histories};
use super::nodes::Folder;
use super::record::{self, CLAIM, items, split, text};
use super::stage::claims_on;
use super::usage::Usage;
use super::{loss, secrets, workloads};
use crate::store::{self, Login, Store};

/// The inputs of `check-claims`.
#[derive(Input)]
pub(crate) struct CheckInput {
    #[input(flatten)]
    login: Login,
    /// The namespace.
    #[input(pattern = "^[a-z0-9-]+$")]
    namespace: String,
    /// Its PVCs, from `volume/locate`. Those of other nodes are passed over.
    claims: Vec<Value>,
    /// PVCs that are right as they are, each as NAMESPACE/NAME. They aren't compared.
    #[input(default = [])]
    accept: Vec<String>,
    /// PVCs whose files come and go. The repository remembers this, until a name is given with `!` in front.
    #[input(default = [])]
    volatile: Vec<String>,
    /// Only compares the PVCs of which `backup/copy-claims` has left copies on the host.
    #[input(default = false)]
    copies: bool,
}

/// The outputs of `check-claims`.
#[derive(Default, Output)]
pub(crate) struct Checked {
    /// True if the host has copies to save. `paths` says of which PVCs.
    has_copies: bool,
    /// The tags for `backup/save`, by the name of the PVC.
    tags: BTreeMap<String, Vec<String>>,
    /// The folders to save, by the name of the PVC. Symbolic links are followed.
    paths: BTreeMap<String, String>,
    /// The input `ledger` of `backup/save`, by the name of the PVC.
    ledgers: BTreeMap<String, String>,
}

pub(crate) fn converge(input: CheckInput) -> Result<Checked> {
    let (machine, cluster, namespace) = (Machine::target("host")?, Cluster::target()?, &input.namespace);
    let has_copies =
        input.copies && store::look(&machine, &["has-copies", namespace]).observe()?.ok_if(&[0, 1])?.success();
    let is_due = |claim: &&Value| if claim["through_pod"] == true { input.copies } else { has_copies || !input.copies };
    let due = Vec::from_iter(claims_on(&machine, &input.claims).filter(is_due));
    if input.copies && due.is_empty() {
        return Ok(Checked::default());
    }
    let store = Store { machine: &machine, login: &input.login };
    let snapshots = wait_for_snapshots(store).if_known()?.unwrap_or_default();
    let all = cluster.list(&Selector::new(CLAIM).namespace(namespace))?;
    let night = Night { cluster: &cluster, store, snapshots: &snapshots, saved: history::of(&snapshots.0), all };

    let mut checked = Checked { has_copies: input.copies, ..Checked::default() };
    for located in due {
        let name = text(located, "/name");
        let key = format!("{namespace}/{name}");
        let folder = Folder { machine: &machine, path: text(located, "/path").to_owned() }.resolved();
        let folder = folder.context(format!("the PVC {key}"))?;
        // `save` fails for a copy that wasn't made, and that says nothing about the PVC's data.
        let (is_missing, path) = (input.copies && !folder.exists()?, folder.path);
        let own = |words: &[String]| words.iter().filter(|it| it.trim_start_matches('!') == key).cloned().collect();
        let (answers, mut ledger) =
            (Answers { accept: own(&input.accept), volatile: own(&input.volatile) }, Ledger::default());
        let judged = if is_missing { Ok(Vec::new()) } else { night.judge(&key, &path, &answers, &mut ledger) };
        checked.paths.insert(name.to_owned(), path);
        let more = match judged {
            Err(doubt) if matches!(doubt.kind(), Kind::Failed | Kind::TimedOut) => {
                warn!(
                    "{key} {}. Its earlier backups stay. Restore it, or, if it's right, save with --var 'accept={}'",
                    doubt.message().trim_end_matches(": is its disk mounted?"),
                    json!([key])
                );
                ledger.items.values_mut().for_each(|it| it.suspect = Some(doubt.message().to_owned()));
                vec![SUSPECT_TAG.to_owned()]
            }
            other => other?,
        };
        checked.ledgers.insert(name.to_owned(), serde_json::to_string(&ledger)?);
        let tags = items(located, "/tags").iter().filter_map(Value::as_str);
        checked.tags.insert(name.to_owned(), tags.map(str::to_owned).chain(more).collect());
    }
    Ok(checked)
}

/// Waits until the host reaches the place of the repository, which needn't exist yet.
fn wait_for_snapshots(store: Store<'_>) -> Result<Snapshots> {
    wait_until("the repository", Period::minutes(3), Period::seconds(3), || match store.trouble()? {
        None => Ok(Probe::Ready(store.list()?)),
        Some((Trouble::Missing, _)) => Ok(Probe::Ready(Snapshots::default())),
        Some((Trouble::NoSession | Trouble::Refused | Trouble::Other, said)) => Ok(Probe::NotYet(said)),
        Some(trouble) => Err(store.error(&trouble)),
    })
}

/// The facts that tonight's judgements rest on.
struct Night<'a> {
    cluster: &'a Cluster,
    store: Store<'a>,
    snapshots: &'a Snapshots,
    saved: Histories<'a>,
    /// The PVCs of the namespace.
    all: Vec<Value>,
}

impl Night<'_> {
    /// Fills in the ledger, and returns further tags. An error continues the name of a PVC that is suspect.
    fn judge(&self, key: &str, folder: &str, answers: &Answers, ledger: &mut Ledger) -> Result<Vec<String>> {
        let live = self.all.iter().find(|it| record::key(it) == key).context("is gone")?;
        let own = self.saved.get(key).into_iter().flatten().filter(|it| history::is_of(it, live, folder));
        let own = Vec::from_iter(own.copied());
        let restored = history::unconfirmed_restore(&self.saved, live);
        let live = &loss::with_last_restore(self.store.machine, live, folder)?;
        let (good, is_accepted) =
            (restored.map(|it| it.1).or_else(|| history::last_good(&own)), !answers.accept.is_empty());
        if let Some(good) = good {
            match loss::record_of(self.store, good, live) {
                Err(error) if is_accepted && error.kind() == Kind::Failed => {}
                record => {
                    drop(ledger.items.insert(key.to_owned(), record.context("can't be compared with its backup")?))
                }
            }
            let later = history::last_good(&own).filter(|it| it.id != good.id && !is_accepted);
            if let Some((night, record)) = later.zip(ledger.items.get_mut(key)) {
                // Its damage may be the reason for the restore.
                let later = match loss::record_of(self.store, night, live) {
                    Err(error) if error.kind() == Kind::Failed => record.clone(),
                    later => later?,
                };
                record.go_back_from(later, night);
            }
            ledger.items.values_mut().filter(|_| loss::is_copy(folder)).for_each(loss::forget_place);
            *ledger = std::mem::take(ledger).inherited(good, self.snapshots);
        }
        let last = self.saved.get(key).and_then(|all| all.last()).filter(|it| it.may_lack_data() && !is_accepted);
        if let Some(night) = last {
            let later = match self.store.backups(&night.host).ledger(night) {
                Err(error) if error.kind() == Kind::Failed => None,
                later => later?.items.into_values().next(),
            };
            ledger.items.entry(key.to_owned()).or_default().continue_from(later, night);
        }

        let before = good.map_or(0, |it| it.number(PASSWORDS_TAG));
        let passwords = if is_accepted {
            Ok(0)
        } else if let Some((source, snapshot)) = restored {
            let backup = Backup::open(self.store, source, &self.saved[source], &[&snapshot.id])?;
            self.ensure_is_recovered(&backup, key).map(|()| before)
        } else if let Some(good) = good {
            let backup = Backup::open(self.store, key, &own, &[&good.id])?;
            self.has_new_password(&backup).map(|is_new| before.saturating_add(is_new.into()))
        } else if let Some(earlier) = self.saved.get(key).and_then(|all| history::predecessor(all, live)) {
            Err(Error::failed(format!("was made anew after its backup of {}, and not restored", earlier.minute())))
        } else {
            Ok(0)
        };
        let (site, item) = (self.store.backups("").repository.site, loss::item(live, folder));
        match &passwords {
            Ok(_) => ledger.add_night(&site, &[item], answers)?,
            Err(doubt) => ledger.add_suspect(&site, &item, doubt.message())?,
        }
        let passwords = passwords?;
        if let Some(why) = ledger.items.values().find_map(|record| record.suspect.as_ref()) {
            fail!("{why}");
        }
        let passwords = (passwords > 0).then(|| format!("{PASSWORDS_TAG}{passwords}"));
        Ok(passwords.into_iter().chain(is_accepted.then(|| ACCEPTED_TAG.to_owned())).collect())
    }

    /// True if a Secret of the PVC's app has other values than were saved. Fails if it has lost a key.
    fn has_new_password(&self, backup: &Backup<'_>) -> Result<bool> {
        let (key, snapshot) = (backup.key, backup.snapshot);
        let mut has_changed = false;
        for (secret, saved) in backup.passwords(key) {
            let Some(live) = self.cluster.get::<Value>(&record::reference("Secret", &secret))? else { continue };
            if let Some(lost) = saved.lost_key(&live) {
                fail!("may need the key {lost}, which the Secret {secret} has lost");
            }
            if !secrets::is_as_saved(self.store, &snapshot.id, key, &live, saved)? {
                warn!("the Secret {secret} has changed. The backup of {key} of {} stays", snapshot.minute());
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    /// Fails if an app doesn't get at the data that were restored for it.
    fn ensure_is_recovered(&self, backup: &Backup<'_>, target: &str) -> Result<()> {
        let workloads = &workloads::list(self.cluster, split(target).0)?;
        let passwords = backup.passwords(target);
        let usage = Usage { cluster: self.cluster, store: self.store, backup, target, workloads, passwords };
        if let Some(difference) = usage.other_folder() {
            fail!("was restored, but {difference}");
        }
        if let Some(secret) = usage.changed_password()?.or(usage.displaced_password()?.map(|it| it.0)) {
            fail!("was restored, but its app has other values than the saved Secret {secret}");
        }
        let new = usage.successors(&Vec::from_iter(&self.all), &self.saved).unwrap_or_default();
        ensure!(new.is_empty(), "was restored, but nothing uses it, and these are new: {}", new.join(", "));
        Ok(())
    }
}
