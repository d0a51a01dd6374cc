//! What stands under `with`, for all actions.

use std::collections::BTreeMap;

use runbook_backup_core::ledger::Answers;
use runbook_backup_core::repository::Key;
use runbook_sdk::prelude::*;

/// What stands under `with` of `look`.
#[derive(Input)]
pub(crate) struct Look {
    /// The restic repository, such as "/mnt/usb/restic", "sftp:nas:/srv/restic", "rest:https://nas:8000/photos" or
    /// "s3:https://s3.home/backups".
    repository: Text,
    /// Password of the repository.
    password: Text,
    /// Additional environment variables for restic, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for a cloud.
    #[input(default)]
    env: BTreeMap<String, Text>,
    /// Name of the backup. restic stores it as the host name of the snapshots.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    pub(crate) name: String,
    /// Only snapshots with all of these tags. `[]` allows any, such as snapshots made by another program.
    #[input(default = ["runbook"])]
    pub(crate) tags: Vec<String>,
    /// ID of a snapshot. If empty, the newest one.
    #[input(default = "", pattern = "^([0-9a-f]{8,64})?$")]
    pub(crate) snapshot: String,
    /// Fails if the newest snapshot is older, such as "2d".
    pub(crate) max_age: Option<Period>,
}

/// What stands under `with` of `save`.
#[derive(Input)]
pub(crate) struct Save {
    /// The restic repository, such as "/mnt/usb/restic", "sftp:nas:/srv/restic", "rest:https://nas:8000/photos" or
    /// "s3:https://s3.home/backups".
    pub(crate) repository: Text,
    /// Password of the repository. Keep a copy of it somewhere else: without it, nobody can read the backup.
    pub(crate) password: Text,
    /// Additional environment variables for restic and the databases, such as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, PGPASSWORD, MYSQL_PWD
    /// or REDISCLI_AUTH.
    #[input(default)]
    pub(crate) env: BTreeMap<String, Text>,
    /// Name of the backup. restic stores it as the host name of the snapshots.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    pub(crate) name: String,
    /// Tags of the snapshot.
    #[input(default = ["runbook"])]
    pub(crate) tags: Vec<String>,
    /// Creates the repository if there has never been one.
    #[input(default = false)]
    pub(crate) create: bool,
    /// Absolute paths of folders and files.
    #[input(default = [])]
    pub(crate) paths: Vec<String>,
    /// Absolute paths of files that describe the data. They are in the snapshot, but `backup/restore` leaves them there.
    #[input(default = [])]
    pub(crate) attach: Vec<String>,
    /// What to leave out, as for restic's `--exclude`, such as "*.tmp" or "/srv/photos/cache".
    #[input(default = [])]
    pub(crate) exclude: Vec<String>,
    /// Docker volumes, with their real names (see `docker volume ls`).
    #[input(default = [])]
    pub(crate) volumes: Vec<String>,
    /// Databases, each saved as a dump: "postgres://CONTAINER/NAME", "mariadb://CONTAINER/NAME", "redis://CONTAINER", "sqlite://VOLUME/FILE".
    /// Without CONTAINER or VOLUME, the database is on the host: "postgres:///app", "redis://", "sqlite:///srv/app/app.db". To use another user
    /// than the server's own, put it in front: "postgres://ann@db/app".
    #[input(default = [])]
    pub(crate) databases: Vec<String>,
    /// Containers to stop while the data are copied. Don't list those of `databases`.
    #[input(default = [])]
    pub(crate) stop_containers: Vec<String>,
    /// systemd services to stop while the data are copied.
    #[input(default = [])]
    pub(crate) stop_services: Vec<String>,
    /// From `backup/check-claims`, which has compared the only path already.
    pub(crate) ledger: Option<String>,
    #[input(flatten)]
    pub(crate) answers: Answers,
}

/// What becomes of data that are there already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Input)]
pub(crate) enum Existing {
    /// Existing data stay, and only what's missing or empty is restored.
    Keep,
    /// The step fails before it changes anything.
    Refuse,
    /// They are moved aside without a question, since an earlier step has asked.
    Replace,
}

/// What stands under `with` of `restore`.
#[derive(Input)]
pub(crate) struct Restore {
    /// The restic repository, as in `backup/save`.
    repository: Text,
    /// Password of the repository.
    password: Text,
    /// Additional environment variables for restic and the databases, as in `backup/save`.
    #[input(default)]
    env: BTreeMap<String, Text>,
    /// Name of the backup. restic stores it as the host name of the snapshots.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    pub(crate) name: String,
    /// Only snapshots with all of these tags. `[]` allows any, such as snapshots made by another program.
    #[input(default = ["runbook"])]
    pub(crate) tags: Vec<String>,
    /// ID of a snapshot. By default, the newest one.
    #[input(pattern = "^[0-9a-f]{8,64}$")]
    pub(crate) snapshot: Option<String>,
    /// Only these folders and files. Without `paths`, `volumes` and `databases`, everything is restored.
    #[input(default = [])]
    pub(crate) paths: Vec<String>,
    /// Only these volumes.
    #[input(default = [])]
    pub(crate) volumes: Vec<String>,
    /// Only these databases, named as in `backup/save`. Their servers must be running.
    #[input(default = [])]
    pub(crate) databases: Vec<String>,
    /// Other places for some of them, such as { "/srv/photos" = "/data/photos", "photos_db" = "photos2_db", "postgres://db/a" =
    /// "postgres://db2/a" }.
    #[input(default)]
    pub(crate) into: BTreeMap<String, String>,
    /// Instead of `into`, if only one folder or file is restored: its place, wherever it was saved from.
    #[input(pattern = "^/")]
    pub(crate) to: Option<String>,
    /// What to do with existing data. By default, they're moved aside, and the step needs a `confirm` with `type`.
    pub(crate) existing: Option<Existing>,
    /// Paths, volumes or databases that are taken as that snapshot has them, although they are suspect or lack files.
    #[input(default = [])]
    pub(crate) accept: Vec<String>,
    /// To restore the same snapshot once more, give any word that you haven't used here before.
    #[input(default = "", pattern = "^[A-Za-z0-9_.-]*$")]
    pub(crate) again: String,
    /// Containers to stop meanwhile. Don't list those of `databases`. If the restore fails, they stay stopped until it's finished or undone.
    #[input(default = [])]
    pub(crate) stop_containers: Vec<String>,
    /// systemd services to stop meanwhile, in the same way.
    #[input(default = [])]
    pub(crate) stop_services: Vec<String>,
}

/// What stands under `with` of `prove`.
#[derive(Input)]
pub(crate) struct Prove {
    /// The restic repository, as in `backup/save`.
    repository: Text,
    /// Password of the repository.
    password: Text,
    /// Additional environment variables for restic and the databases, as in `backup/save`.
    #[input(default)]
    env: BTreeMap<String, Text>,
    /// Name of the backup. restic stores it as the host name of the snapshots.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    pub(crate) name: String,
    /// Only snapshots with all of these tags. `[]` allows any, such as snapshots made by another program.
    #[input(default = ["runbook"])]
    pub(crate) tags: Vec<String>,
    /// ID of a snapshot. By default, the newest one.
    #[input(pattern = "^[0-9a-f]{8,64}$")]
    pub(crate) snapshot: Option<String>,
    /// Only these folders and files. Without `paths`, `volumes` and `databases`, everything is tried.
    #[input(default = [])]
    pub(crate) paths: Vec<String>,
    /// Only these volumes.
    #[input(default = [])]
    pub(crate) volumes: Vec<String>,
    /// Only these databases.
    #[input(default = [])]
    pub(crate) databases: Vec<String>,
    /// Databases for which this host can't start a server. Their dumps are restored, but not loaded.
    #[input(default = [])]
    pub(crate) data_only: Vec<String>,
    /// Each item is restored into a new folder in this one, and removed again. One that is too large for it is only read.
    #[input(default = "/var/lib/runbook-backup")]
    pub(crate) scratch: TargetPath,
    /// A second copy that this host can read. Test restores take turns between the two. By default, that of the inventory.
    pub(crate) copy_repository: Option<Text>,
}

/// The inputs of `prune`.
#[derive(Input)]
pub(crate) struct Prune {
    /// The restic repository, as in `backup/save`.
    repository: Text,
    /// Password of the repository.
    password: Text,
    /// Additional environment variables for restic, as in `backup/save`.
    #[input(default)]
    env: BTreeMap<String, Text>,
    /// Name of the backup. restic stores it as the host name of the snapshots.
    #[input(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]*$")]
    pub(crate) name: String,
    /// Removes nothing unless the repository's disk is full, as is wise after a failed backup.
    #[input(default = false)]
    pub(crate) only_if_full: bool,
    /// Only snapshots with all of these tags. Those that `backup/save` didn't make always stay.
    #[input(default = ["runbook"])]
    pub(crate) tags: Vec<String>,
    /// The backups to keep, such as "7 daily, 4 weekly, 12 monthly". There are also last, hourly and yearly.
    pub(crate) keep: String,
}

impl Save {
    /// Returns the inputs of a night without any items.
    pub(crate) fn of(Key { repository, password, env, name }: Key) -> Self {
        let [paths, attach, exclude, volumes, databases, stop_containers, stop_services] = Default::default();
        let (tags, create, ledger, answers) = (vec!["runbook".to_owned()], false, None, Answers::default());
        Self {
            repository,
            password,
            env,
            name,
            tags,
            create,
            paths,
            attach,
            exclude,
            volumes,
            databases,
            stop_containers,
            stop_services,
            ledger,
            answers,
        }
    }
}

macro_rules! keys {
    ($($type:ident),*) => { $(
        impl $type {
            pub(crate) fn key(&self) -> Key {
                let Self { repository, password, env, name, .. } = self;
                Key { repository: repository.clone(), password: password.clone(), env: env.clone(), name: name.clone() }
            }
        }
    )* };
}

keys!(Look, Save, Restore, Prove, Prune);
