//! A restic repository, as one host reaches it.

use std::collections::BTreeMap;

use runbook_sdk::prelude::*;

use crate::jobs::{Ended, Job, Site};
use crate::measure::Amount;
use crate::proof::{self, Findings, Grade, Proof, Test};
use crate::retention::CONSEQUENCE;
use crate::snapshots::{INCOMPLETE_TAG, Snapshot, Snapshots};
use crate::{Trouble, time};

/// Returns the folder with a backup's catalog and dumps, on the host and in the snapshot.
pub fn data_folder(name: &str) -> String {
    format!("/var/lib/runbook-backup/{name}/data")
}

/// The free bytes below which a repository's disk counts as full. restic writes several packs of 16 MB at a time.
pub const LEAST_ROOM: u64 = 128_000_000;

/// The inputs that say which repository is meant, and which backups in it.
#[derive(Clone)]
pub struct Key {
    /// Its address.
    pub repository: Text,
    /// Its password.
    pub password: Text,
    /// Further variables for restic.
    pub env: BTreeMap<String, Text>,
    /// The name of the backup, which is the host name of its snapshots.
    pub name: String,
}

/// Declares an action's `Wanted`, with the inputs of a [`Key`] before its own.
#[macro_export]
macro_rules! wanted_with_key {
    ($($own:tt)*) => {
        /// What stands under `with`.
        #[derive(Input)]
        pub(crate) struct Wanted {
            /// The restic repository, such as "/mnt/usb/restic", "sftp:nas:/srv/restic" or "rest:https://nas:8000/a".
            repository: Text,
            /// Password of the repository. Keep a copy of it somewhere else: without it, nobody can read the backup.
            password: Text,
            /// Additional environment variables for restic, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
            #[input(default)]
            env: std::collections::BTreeMap<String, Text>,
            /// Name of the backup, usually that of the host. restic stores it as the host name of the snapshots.
            #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
            name: String,
            $($own)*
        }

        impl Wanted {
            fn key(&self) -> $crate::repository::Key {
                let (repository, password) = (self.repository.clone(), self.password.clone());
                $crate::repository::Key { repository, password, env: self.env.clone(), name: self.name.clone() }
            }
        }
    };
}

/// restic's summary of a snapshot that it has just made.
#[derive(Debug)]
pub struct BackupSummary {
    /// The snapshot's id, which is a short one before restic 0.15.
    pub id: String,
    /// The bytes that were new to the repository.
    pub added: u64,
    /// The number of files, if restic has said it.
    pub files: Option<u64>,
}

impl BackupSummary {
    /// Finds the line of `back_up` in a job's output.
    pub fn read(lines: &[String]) -> Result<Self> {
        let line = lines.iter().find_map(|line| line.strip_prefix("snapshot ")).unwrap_or_default();
        match Vec::from_iter(line.split(' '))[..] {
            [id, added, files] if id.len() >= 8 => {
                Ok(Self { id: id.to_owned(), added: added.parse().unwrap_or_default(), files: files.parse().ok() })
            }
            _ => fail!("restic said nothing of a snapshot"),
        }
    }
}

/// The backups of one name in a repository.
#[derive(Clone)]
pub struct Repository<'a> {
    /// The host, with the key in its environment. Arguments are visible to all of its users.
    pub site: Site<'a>,
    /// The key.
    pub key: Key,
    /// For the second copy, which the host can only read: the first one, with the records of test restores.
    first: Option<Box<(Self, Snapshots)>>,
}

impl<'a> Repository<'a> {
    /// The kit of `host` must have `restic.sh`.
    pub fn new(host: &Site<'a>, key: Key) -> Self {
        let mut site = host.clone();
        site.env.extend(key.env.clone());
        site.env.insert("RESTIC_REPOSITORY".to_owned(), key.repository.clone());
        site.env.insert("RESTIC_PASSWORD".to_owned(), key.password.clone());
        Self { site, key, first: None }
    }

    /// Returns the one of the two copies whose test restore is due.
    pub fn in_turn(self, copy: Option<&Text>) -> Result<Self> {
        let Some(copy) = copy.filter(|it| !it.is_empty()) else { return Ok(self) };
        let [listed] = self.site.look_at([Self::snapshots_job()])?;
        let all = self.snapshots(&listed)?;
        if !proof::is_turn_of_copy(&all.markers(&self.key.name)) {
            return Ok(self);
        }
        warn!("this test restore is of the second copy: {copy}");
        let second = Self::new(&self.site, Key { repository: copy.clone(), ..self.key.clone() });
        Ok(Self { first: Some(Box::new((self, all))), ..second })
    }

    /// Returns the free bytes on its disk. Only folders and SFTP servers tell them.
    pub fn free_room(&self) -> Result<Option<u64>> {
        Ok(self.site.lines(Job::new("look_repository_room")).context("measuring the room")?.concat().parse().ok())
    }

    /// True if its disk is known to be full.
    pub fn is_full(&self) -> Result<bool> {
        match self.free_room() {
            Err(error) if error.kind() == Kind::Failed => Ok(false),
            free => Ok(free?.is_some_and(|free| free < LEAST_ROOM)),
        }
    }

    /// True for an SFTP server, and for a secret address.
    pub fn may_be_on_sftp(&self) -> bool {
        ["sftp:", "<secret "].iter().any(|it| self.key.repository.to_string().starts_with(it))
    }

    /// True if it has the empty files that a power cut of an SFTP server leaves, since restic doesn't flush there. If the
    /// server doesn't list them, the nightly check still finds them.
    fn has_unflushed_files(&self) -> Result<bool> {
        if !self.may_be_on_sftp() {
            return Ok(false);
        }
        let looked = self.site.look_at([Job::new("look_unflushed_files")]).if_known()?;
        Ok(looked.is_some_and(|[ended]| !ended.lines.is_empty()))
    }

    /// Removes such files. A host still has them in its cache, so its next backup would rely on data that never arrived.
    pub fn clean_up_after_power_cut(&self) -> Result<()> {
        if !self.has_unflushed_files()? {
            return Ok(());
        }
        warn!("the repository has empty files, as after a power cut of its server. They are removed");
        let jobs = [Job::new("remove_unflushed_files")];
        let batch = self.site.long_change("remove empty files from the repository", self.site.kit, &jobs)?;
        batch.with(|change| change.repeats().alters([self.facet()])).run_all().map(drop)
    }

    /// Returns the repository as a new machine sees it: without the host's cache, which would hide damage.
    pub fn without_cache(mut self) -> Self {
        self.site.env.insert("RESTIC_CACHE_DIR".to_owned(), "/dev/null".into());
        self
    }

    /// Returns the facet that changes with the repository.
    pub fn facet(&self) -> String {
        format!("backup:{}", self.key.name)
    }

    /// True in a plan in which an earlier step may make a backup of this name.
    pub fn is_about_to_change(&self) -> Result<bool> {
        Ok(self.site.machine.cmd(["false"]).reads([self.facet()]).observe().if_known()?.is_none())
    }

    /// Returns its folder, if it's on the host.
    pub fn folder(&self) -> Option<&str> {
        self.key.repository.as_plain().map(|it| it.trim_start_matches("local:")).filter(|it| it.starts_with('/'))
    }

    /// Returns the look that lists all snapshots, without their paths.
    pub fn snapshots_job() -> Job {
        Job::new("look_snapshots")
    }

    /// Reads the snapshots, or returns `None` if there is no repository.
    pub fn snapshots_if_any(&self, ended: &Ended) -> Result<Option<Snapshots>> {
        let host = self.site.machine.name();
        match (ended.code, Trouble::of(Some(ended.code), &ended.errors())) {
            (0, _) => Snapshots::parse(&ended.lines, time::now()).map(Some),
            (127, _) if self.site.reads == ["elsewhere"] => Err(Error::unknown("restic isn't installed yet")),
            (127, _) => fail!("restic is missing on {host}: install it, such as with core/package"),
            (_, Trouble::Missing) => Ok(None),
            (_, trouble) => fail!("{}", trouble.explain(&host, &restic_error(ended))),
        }
    }

    /// Reads the snapshots of a repository that has to exist.
    pub fn snapshots(&self, ended: &Ended) -> Result<Snapshots> {
        self.snapshots_if_any(ended)?.context(Trouble::Missing.explain("", &restic_error(ended)))
    }

    /// Returns the look that prints a file of a snapshot's [`data_folder`].
    pub fn file_job(&self, id: &str, file: &str) -> Job {
        Job::new("look_in_snapshot").arg(id).arg(format!("{}/{file}", data_folder(&self.key.name)))
    }

    /// Counts the files of a snapshot. Each counts for the innermost of the paths.
    pub fn amounts(&self, id: &str, paths: &[&str]) -> Result<Vec<Amount>> {
        let lines = self.site.lines(Job::new("look_saved_amounts").arg(id).args(paths));
        Amount::parse_all(&lines.context("listing the snapshot")?, paths.len())
    }

    /// Lists the entries of some folders of a snapshot, and those folders themselves.
    pub fn entries(&self, id: &str, folders: &[impl AsRef<str>]) -> Result<Vec<String>> {
        let lines = self.site.lines(Job::new("look_listing").arg(id).args(folders))?;
        Ok(lines.into_iter().filter(|line| line.starts_with('/')).collect())
    }

    /// Tags a snapshot that lacks something, so that it never takes the place of a whole one.
    pub fn mark_incomplete(&self, id: &str) -> Result<()> {
        let tag = Job::of("tag_snapshot", [id, INCOMPLETE_TAG]);
        let batch = self.site.change("mark the snapshot as incomplete", self.site.kit, &[tag])?;
        for ended in batch.with(|change| change.repeats()).run()?.iter().flatten().filter(|it| it.code != 0) {
            warn!("the snapshot {id:.8} is incomplete, and can't be marked so: {}", restic_error(ended));
        }
        Ok(())
    }

    /// Returns a look that succeeds as long as a snapshot is there.
    fn evidence(&self, id: &str) -> Result<Cmd<'a>> {
        let job = Job::new("look_snapshot_exists").arg(id).args(self.folder());
        // Other runs may not have the key, and a folder can be asked without it.
        let site =
            if self.folder().is_some() { Site::new(self.site.machine, self.site.kit) } else { self.site.clone() };
        site.look_command(site.kit, &[job])
    }

    /// Returns a look that always succeeds.
    fn no_evidence(&self) -> Result<Cmd<'a>> {
        Ok(Site::new(self.site.machine, self.site.kit).look_command(self.site.kit, &[])?.reads(["elsewhere"]))
    }

    /// Issues the receipt of a good night. `made` is its time.
    pub fn receipt(&self, id: &str, made: &str) -> Result<()> {
        ensure!(!self.has_unflushed_files()?, "the repository's server has lost files meanwhile: repeat the backup");
        self.evidence(id)?.prove("backup", &self.key.name, made, "by the time of the snapshot")
    }

    /// In a plan, tells later steps that there will be a receipt.
    pub fn receipt_to_come(&self) -> Result<()> {
        self.no_evidence()?.prove("backup", &self.key.name, &time::now().to_string(), "planned")
    }

    /// Tells `runbook status` why the last night is suspect.
    pub fn report_suspect(&self, reasons: &[String]) -> Result<()> {
        self.no_evidence()?.prove(run::BACKUP_FAULT, &self.key.name, &time::now().to_string(), &reasons.join("; "))
    }

    /// Ends the test restore of a night: records it in the repository, and issues its receipt. Fails unless it has passed.
    pub fn conclude_test(
        &self,
        all: &Snapshots,
        night: &Snapshot,
        proof: Proof,
        findings: Result<Findings>,
    ) -> Result<()> {
        let (evidence, no_evidence) = (self.evidence(&night.id)?, self.no_evidence()?);
        let (markers, mut later) =
            (all.markers(&self.key.name), all.0.iter().skip_while(|it| it.id != night.id).skip(1));
        let is_before_failure =
            proof::open_failure(&markers).is_some_and(|it| later.any(|night| night.is(&it.proof.of)));
        let test = Test {
            subject: &self.key.name,
            made: &night.time,
            is_whole: proof.is_whole,
            is_before_failure,
            evidence,
            no_evidence,
        };
        test.conclude(findings, |grade| match grade {
            Grade::Failed => self.record(all, night, Proof { has_failed: true, ..Proof::default() }),
            grade => self.record(all, night, Proof { is_whole: grade == Grade::Whole, ..proof }),
        })
    }

    /// In a plan, takes the place of [`Self::conclude_test`].
    pub fn plan_test(&self, all: &Snapshots, night: &Snapshot, proof: Proof) -> Result<()> {
        let is_whole = proof.is_whole;
        self.record(all, night, proof)?;
        if is_whole { self.receipt_to_come() } else { Ok(()) }
    }

    /// Writes a marker, or warns that it can't.
    fn record(&self, all: &Snapshots, night: &Snapshot, proof: Proof) -> Result<()> {
        if let Some((first, all)) = self.first.as_deref() {
            return first.record(all, night, Proof { is_of_copy: true, ..proof });
        }
        let options = Proof { of: night.lasting_id().to_owned(), ..proof }.options(&self.key.name);
        let number = format!("--tag={}", all.next_tag(&proof::host(&self.key.name)));
        let job = Job::new("record_proof").args(options).arg(number);
        let batch = self.site.long_change("record the test restore in the repository", self.site.kit, &[job])?;
        let results = batch.with(|change| change.repeats().alters([self.facet()])).run()?;
        for ended in results.iter().flatten().filter(|ended| ended.code != 0) {
            let why = restic_error(ended);
            warn!(
                "the test restore isn't recorded in the repository, so pruning and other computers don't know of it: {why}"
            );
        }
        Ok(())
    }

    /// Removes snapshots for good.
    pub fn forget(&self, summary: String, ids: &[&str]) -> Result<()> {
        let site = &self.site;
        let job = Job::new("forget_snapshots").arg(&self.key.name).args(ids);
        let are_gone = site.look_command(site.kit, &[Job::new("look_snapshots_are_gone").args(ids)])?;
        let batch = site.long_change(summary, site.kit, &[job])?;
        let batch = batch.with(|change| change.done_when(are_gone).irreversible(CONSEQUENCE).alters([self.facet()]));
        for ended in batch.run()?.unwrap_or_default() {
            ended.pass_on_warnings();
            ensure!(ended.code == 0, "old backups can't be removed: {}", restic_error(&ended));
        }
        Ok(())
    }
}

/// Returns restic's complaint, which newer versions wrap in JSON.
pub fn restic_error(ended: &Ended) -> String {
    let message = |line: &str| {
        let json: Value = serde_json::from_str(line).ok()?;
        let text = json["message"].as_str().or(json["error"]["message"].as_str())?;
        Some(json["item"].as_str().map_or(text.to_owned(), |item| format!("{item}: {text}")))
    };
    let said = ended.failure().unwrap_or_default();
    said.lines().map(|line| message(line).unwrap_or_else(|| line.to_owned())).collect::<Vec<_>>().join("\n")
}
