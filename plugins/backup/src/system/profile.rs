//! The description of a host. It's stored as JSON beside the ledger, so a field may be added, but never renamed.

use std::collections::{BTreeMap, BTreeSet};

use runbook_backup_core::ledger::Ledger;
use runbook_backup_core::machine::{Facts, Mount, is_among, is_own_unit};
use runbook_backup_core::paths::{is_in, join, rebase};
use runbook_sdk::prelude::*;

use super::layout::Layout;
use crate::repository::{Backups, Snapshot};

/// The file `ledger.json` of a night.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct SystemNight {
    #[serde(flatten)]
    pub(super) ledger: Ledger,
    pub(super) profile: Profile,
}

impl SystemNight {
    pub(super) fn parse(lines: &[String]) -> Result<Self> {
        serde_json::from_str(&lines.concat()).ok().context("that night has no description of a system")
    }

    pub(super) fn read(backups: &Backups<'_>, night: &Snapshot) -> Result<Self> {
        Self::parse(&backups.site.lines(backups.file_job(&night.id, "ledger.json"))?)
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Profile {
    pub(super) machine: String,
    pub(super) host_name: String,
    pub(super) release: Release,
    /// False for a system of which only the folders come back.
    pub(super) is_rebuildable: bool,
    pub(super) packages: BTreeMap<String, Package>,
    pub(super) users: BTreeMap<String, User>,
    pub(super) groups: BTreeMap<String, u32>,
    /// The units that were active, and all that were enabled.
    pub(super) units: BTreeMap<String, Unit>,
    pub(super) enabled: BTreeSet<String>,
    /// The ports of the services that users run under their own systemd.
    pub(super) user_ports: BTreeSet<String>,
    pub(super) servers: Vec<Server>,
    pub(super) mounts: Vec<Mount>,
    /// The mount points in /etc/fstab whose lines name no disk, as they are written there.
    pub(super) portable_mounts: Vec<String>,
    /// Each is "INTERFACE ADDRESS/LENGTH".
    pub(super) addresses: Vec<String>,
    pub(super) layout: Layout,
    /// The things that the host had, and that a restore doesn't bring back.
    pub(super) gaps: Vec<String>,
}

#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Release {
    pub(super) system: String,
    pub(super) version: String,
    pub(super) code_name: String,
    pub(super) architecture: String,
}

impl std::fmt::Display for Release {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {} on {}", self.system, self.version, self.architecture)
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Package {
    pub(super) version: String,
    pub(super) reason: Reason,
    pub(super) is_held: bool,
}

/// The reason why a package is installed.
#[derive(Default, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Reason {
    #[default]
    Chosen,
    /// It counts as chosen, but installers choose such packages, too.
    Basic,
    Dependency,
    /// A dependency whose name changes with each release.
    Library,
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct User {
    pub(super) id: u32,
    pub(super) group: u32,
    pub(super) home: String,
}

#[derive(Default, Clone, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Unit {
    pub(super) ports: BTreeSet<String>,
    /// True if the user has written it.
    pub(super) is_local: bool,
    /// True if no package has brought its program.
    pub(super) has_local_program: bool,
    /// A device or "Docker", which a test restore doesn't have.
    pub(super) needs: Option<String>,
}

/// A PostgreSQL cluster, or the host's MariaDB or MySQL.
#[derive(Default, Clone, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Server {
    pub(super) engine: String,
    pub(super) version: String,
    pub(super) name: String,
    pub(super) port: String,
    pub(super) folder: String,
    /// All folders with its data, if it has answered. Dumps take their place.
    pub(super) dumped: Vec<String>,
    pub(super) databases: Vec<String>,
    /// The plugins of MariaDB or MySQL, each with its library.
    pub(super) plugins: BTreeMap<String, String>,
}

impl Server {
    /// Returns the start of the addresses of its databases.
    pub(super) fn address(&self) -> String {
        let port = if self.port.is_empty() { String::new() } else { format!(":{}", self.port) };
        format!("{}://{port}/", self.engine)
    }

    pub(super) fn is_postgres(&self) -> bool {
        self.engine == "postgres"
    }

    fn read(facts: &Facts, row: [&str; 5]) -> Self {
        let [engine, version, name, port, folder] = row.map(str::to_owned);
        let own = |kind| facts.rows(kind).filter(|[_, its]| *its == row[3]).map(|[it, _]| it);
        let folder = join("/var/lib/mysql", &folder);
        let dumped = own("files").flat_map(|it| all_paths_of(facts, &join("/", it))).collect();
        let plugins =
            facts.rows("plugin").filter(|_| engine == "mysql").map(|it: [_; 2]| it.map(str::to_owned).into()).collect();
        let server = Self { engine, version, name, port, folder, dumped, plugins, databases: Vec::new() };
        Self {
            databases: own("database")
                .filter(|name| !own("closed").any(|it| it == *name))
                .map(|it| server.address() + it)
                .collect(),
            ..server
        }
    }
}

/// Returns the paths under which bind mounts show a folder, with its own.
fn all_paths_of(facts: &Facts, path: &str) -> BTreeSet<String> {
    let own = facts.rows("mount").filter(|it| is_in(path, it[0])).max_by_key(|it| it[0].len());
    let [point, _, device, root] = own.unwrap_or_default();
    let on_disk = rebase(path, point, root);
    let views = facts.rows::<4>("mount").filter(|it| it[2] == device && is_in(&on_disk, it[3]));
    views.map(|it| rebase(&on_disk, it[3], it[0])).chain([path.to_owned()]).collect()
}

impl Profile {
    /// Describes a host, without its layout.
    pub(super) fn of(facts: &Facts) -> Self {
        let [system, version, code_name, architecture] =
            facts.rows("release").next().unwrap_or_default().map(str::to_owned);
        let user = |[name, id, group, home]: [&str; 4]| {
            Some((name.to_owned(), User { id: id.parse().ok()?, group: group.parse().ok()?, home: home.to_owned() }))
        };
        let is_portable = |[_, source, kind, is_bind]: &[&str; 4]| {
            *is_bind == "1" || source.contains(":/") || is_among("cifs smb3 tmpfs *mergerfs", kind)
        };
        let mounts = facts.mounts();
        let is_mounted = |field: &&str| {
            let place = runbook_backup_core::machine::fstab_place(field);
            mounts.iter().any(|it| it.point == place && !it.is_of_the_system() && !is_among("/run", &place))
        };
        let of_users = facts.rows("port").filter(|[_, _, _, group]| group.contains("/user@"));
        let of_users = BTreeSet::from_iter(of_users.filter_map(|it| it[3].rsplit('/').next()));
        Self {
            machine: facts.one("machine").to_owned(),
            host_name: facts.one("node").to_owned(),
            is_rebuildable: is_among("debian ubuntu raspbian", &system) && facts.has("package") && !facts.has("guests"),
            packages: packages(facts, &architecture),
            release: Release { system, version, code_name, architecture },
            users: facts.rows("user").filter_map(user).collect(),
            groups: facts.rows("group").filter_map(|[name, id]| Some((name.to_owned(), id.parse().ok()?))).collect(),
            units: units(facts),
            enabled: facts.all("enabled").filter(|it| !is_own_unit(it)).map(str::to_owned).collect(),
            user_ports: facts
                .listeners()
                .into_iter()
                .filter(|it| of_users.contains(it.0))
                .flat_map(|it| it.1.ports)
                .collect(),
            servers: facts.rows("server").map(|row| Server::read(facts, row)).collect(),
            portable_mounts: facts
                .rows("fstab")
                .filter(is_portable)
                .map(|it| it[0])
                .filter(is_mounted)
                .map(str::to_owned)
                .collect(),
            mounts: mounts.into_iter().filter(|it| it.is_disk).collect(),
            addresses: facts.all("address").map(str::to_owned).collect(),
            layout: Layout::default(),
            gaps: Vec::new(),
        }
    }
}

fn packages(facts: &Facts, own: &str) -> BTreeMap<String, Package> {
    let automatic = BTreeSet::from_iter(facts.all("automatic"));
    let installed = facts.rows::<6>("package").filter(|[state, ..]| !matches!(state.get(1..2), Some("n" | "c")));
    let package = |[state, name, architecture, version, section, priority]: [&str; 6]| {
        let reason = match (automatic.contains(name), is_among("libs oldlibs", section)) {
            (true, true) => Reason::Library,
            (true, false) => Reason::Dependency,
            (false, is_library) if is_library || is_among("required important standard", priority) => Reason::Basic,
            (false, _) => Reason::Chosen,
        };
        let name =
            if [own, "all"].contains(&architecture) { name.to_owned() } else { format!("{name}:{architecture}") };
        (name, Package { version: version.to_owned(), reason, is_held: state.starts_with('h') })
    };
    installed.map(package).collect()
}

fn units(facts: &Facts) -> BTreeMap<String, Unit> {
    let (all, mut listeners, mut units) = (facts.units(), facts.listeners(), BTreeMap::new());
    let dockers = ["RequiredBy", "WantedBy"].into_iter().filter_map(|it| all.get("docker.service")?.get(it));
    let dockers = Vec::from_iter(dockers.flat_map(|it| it.split(' ')));
    for (name, properties) in all.iter().filter(|(name, _)| !is_own_unit(name)) {
        let get = |property: &str| properties.get(property).copied().unwrap_or_default();
        let of_it = |kind| facts.rows(kind).find(|[unit, _]| unit == name).map(|[_, it]| it.to_owned());
        let mut ports = listeners.remove(name).unwrap_or_default().ports;
        // Resolvers and RPC choose such ports at random.
        let has_tcp = ports.iter().any(|it| it.starts_with("tcp"));
        ports.retain(|it| {
            it.starts_with("tcp") || !name.starts_with("rpc") && (!has_tcp || it.len() <= "udp 999".len())
        });
        // Others only run for a while, or when something asks for them.
        let lasts = match get("UnitFileState") {
            "transient" => false,
            "enabled" | "enabled-runtime" => true,
            "static" | "indirect" | "" => {
                !ports.is_empty()
                    || get("FragmentPath").starts_with("/etc/")
                        && get("TriggeredBy").is_empty()
                        && get("SubState") != "exited"
            }
            _ => !ports.is_empty() || get("TriggeredBy").is_empty() && get("BusName").is_empty(),
        };
        let unit = Unit {
            ports,
            is_local: is_among("/etc /usr/local", get("FragmentPath"))
                || facts.all("unpackaged").any(|it| it.ends_with(name)),
            has_local_program: of_it("program").is_some(),
            needs: dockers.contains(name).then(|| "Docker".to_owned()).or(of_it("device")),
        };
        units.extend(lasts.then(|| ((*name).to_owned(), unit)));
    }
    units
}
