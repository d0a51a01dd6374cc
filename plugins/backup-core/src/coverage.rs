//! Accounts for each disk, listening service and guest of a machine, and finds what wouldn't survive a reboot.

use runbook_sdk::prelude::*;

use crate::machine::{Facts, Mount, is_among, is_own_unit, mount_of, stem};
use crate::paths::is_in;
use crate::words::{list, size};

/// The start of the name of a host's system backup.
pub const SYSTEM: &str = "system_";

/// The age from which the backup of a host, or of its containers, no longer stands in for a part of the other.
pub const WEEK: i64 = 7 * 86_400;

/// Listening services that keep nothing, and that many installations bring along.
const STATELESS: &str = "avahi-daemon chrony* ntp* openntpd rpcbind rpc-statd cups-browsed exim4";

/// Services whose data another kind of backup saves.
const OF_CLUSTERS: &str = "k3s* kubelet snap.microk8s.* etcd";

/// The verdict on one thing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Output)]
pub enum Protection {
    /// A backup has it.
    Saved,
    /// It's left out on purpose.
    Waived,
    /// Nothing saves it.
    Unprotected,
    /// It runs, but wouldn't start again after a reboot.
    Fragile,
}

/// A line of the output `coverage`, which `init` and `status` show.
#[derive(Debug, Output)]
pub struct Covered {
    /// A path, a service or a guest. It's empty for the machine as a whole.
    pub name: String,
    /// The verdict.
    pub state: Protection,
    /// The details.
    pub text: String,
}

impl Protection {
    /// Returns a line with this verdict.
    pub fn of(self, name: impl Into<String>, text: impl Into<String>) -> Covered {
        Covered { name: name.into(), state: self, text: text.into() }
    }
}

/// Accounts for a machine of which only the containers are saved. `saved` has their paths with their bytes.
pub fn of_containers(facts: &Facts, saved: &[(&str, u64)], waived: &[&str]) -> Vec<Covered> {
    let (mounts, mut lines) = (facts.mounts(), Vec::new());
    for disk in mounts.iter().filter(|it| it.is_disk && !it.is_lent && !it.is_of_the_system()) {
        let is_on_it = |path: &str| mount_of(&mounts, path).is_some_and(|it| it.point == disk.point);
        let bytes = saved.iter().filter(|it| is_on_it(it.0)).map(|it| it.1).fold(0, u64::saturating_add);
        // The system and the images need no backup.
        let slack = if is_on_it("/usr") || is_on_it("/var/lib/docker") { 50_000_000_000 } else { 1_000_000_000 };
        let state = match disk.used.saturating_sub(bytes) < slack {
            _ if waived.iter().any(|it| is_in(&disk.point, it)) => Protection::Waived,
            false if !saved.iter().any(|it| is_in(&disk.point, it.0)) => Protection::Unprotected,
            _ => Protection::Saved,
        };
        lines.push(state.of(&disk.point, format!("the containers have {} of {}", size(bytes), size(disk.used))));
    }
    let bytes = saved.iter().map(|it| it.1).fold(0, u64::saturating_add);
    let mut all = of_machine(facts, bytes, lines, |_| Some("only the containers are saved"));
    all[0].text.push_str(": the containers, and nothing else");
    all
}

/// Adds the sum, the services, the guests and the risks of a reboot to the `lines` about the disks. `gap` says why a
/// service isn't saved.
pub fn of_machine(
    facts: &Facts,
    saved: u64,
    lines: Vec<Covered>,
    gap: impl Fn(&str) -> Option<&'static str>,
) -> Vec<Covered> {
    let mounts = facts.mounts();
    // Subvolumes and lent folders all report the size of their disk.
    let disks = mounts.iter().filter(|it| it.is_disk && !it.is_of_the_system());
    let sizes = std::collections::BTreeMap::from_iter(disks.map(|it| (it.id.split(' ').next(), it.used)));
    let used = sizes.into_values().fold(0, u64::saturating_add).max(saved);
    let mut all = vec![Protection::Saved.of("", format!("{} of {} are saved", size(saved), size(used)))];
    all.extend(lines);
    all.extend(
        mounts.iter().filter(|it| it.is_share()).map(|it| Protection::Waived.of(&it.point, "on another machine")),
    );
    for (name, listener) in facts.listeners() {
        let ports = Some(list(&listener.ports)).filter(|it| !it.is_empty()).unwrap_or("a high port".to_owned());
        all.push(match gap(stem(name)) {
            _ if is_among(OF_CLUSTERS, stem(name)) => continue,
            Some(_) if is_among(STATELESS, stem(name)) => Protection::Waived.of(stem(name), "it keeps no data"),
            Some(why) => Protection::Unprotected.of(stem(name), format!("{ports}; {why}")),
            None => Protection::Saved.of(stem(name), ports),
        });
    }
    all.extend(facts.has("no_ports").then(|| Protection::Unprotected.of("services", "listing them needs iproute2")));
    if facts.has("guests") {
        all.extend(
            guests(facts).unwrap_or_else(|| vec![Protection::Unprotected.of("guests", "pvesh doesn't list them")]),
        );
    }
    all.extend(risks_of_a_reboot(facts, &mounts));
    all
}

/// Proxmox' own list of guests without a backup takes a job that is switched off for one.
fn guests(facts: &Facts) -> Option<Vec<Covered>> {
    let read = |kind| serde_json::from_str::<Vec<Value>>(facts.one(kind)).ok();
    let (guests, jobs, node) = (read("guests")?, read("backup_jobs")?, facts.one("node").split('.').next()?);
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let judge = |guest: &Value| {
        let id = text(&guest["vmid"]);
        let lists_it = |ids: &Value| text(ids).split([',', ';', ' ']).any(|it| it == id);
        let covers = |job: &&Value| match (job.get("pool"), job.get("vmid")) {
            _ if is_among("0 false", &text(&job["enabled"])) || job.get("node").is_some_and(|it| it != node) => false,
            (Some(pool), _) => guest["pool"] == *pool,
            (None, Some(ids)) => lists_it(ids),
            (None, None) => is_among("1 true", &text(&job["all"])) && !lists_it(&job["exclude"]),
        };
        let (name, title) = (format!("guest-{id}"), guest["name"].as_str().unwrap_or("it"));
        match jobs.iter().find(covers) {
            Some(job) => Protection::Saved.of(name, format!("{title} is in Proxmox' job {}", text(&job["id"]))),
            None => Protection::Unprotected.of(name, format!("no backup job of Proxmox covers {title}")),
        }
    };
    Some(guests.iter().filter(|it| it["node"] == node).map(judge).collect())
}

fn risks_of_a_reboot(facts: &Facts, mounts: &[Mount]) -> Vec<Covered> {
    let mut all = Vec::new();
    for (name, unit) in facts.units().into_iter().filter(|(name, _)| !is_own_unit(name)) {
        let is_pulled_in = ["TriggeredBy", "WantedBy", "RequiredBy", "BusName"].iter().any(|it| unit.contains_key(it));
        let is_own = unit.get("FragmentPath").is_some_and(|it| is_in(it, "/etc"));
        let is_for_now = is_own && unit.get("UnitFileState") == Some(&"enabled-runtime");
        if is_for_now
            || !is_pulled_in && unit.get("UnitFileState") != Some(&"enabled") && unit.get("SubState") != Some(&"exited")
        {
            all.push(Protection::Fragile.of(name, "it isn't enabled"));
        }
    }
    let by_hand = facts.listeners().into_keys().filter(|it| facts.has("unit") && stem(it) == *it);
    all.extend(by_hand.map(|it| Protection::Fragile.of(it, "no unit has started it")));
    let is_view = |it: &Mount| {
        !it.is_disk
            && (it.used > 0
                || it.kind == "overlay" && !it.id.ends_with(" /")
                || is_among("tmpfs fuse.mergerfs", &it.kind))
            && !is_among(
                "/run /dev /sys /etc /usr /var/snap /var/lib/lx* /var/lib/incus /var/lib/containers /var/lib/ceph",
                &it.point,
            )
    };
    for it in mounts.iter().filter(|it| is_view(it) || it.is_share() || it.is_disk && !it.is_lent && it.kind != "zfs") {
        let is_automatic = facts.rows("mount").any(|[point, kind]| kind == "autofs" && is_in(&it.point, point));
        let is_managed = it.point == "/" || is_among("/mnt/pve /var/lib/docker", &it.point) || it.is_of_the_system();
        if !it.is_declared && !is_automatic && !is_managed {
            all.push(Protection::Fragile.of(&it.point, "it isn't in /etc/fstab"));
        }
    }
    for [name, _] in facts.rows("container").filter(|[_, policy]| !is_among("always unless-stopped", policy)) {
        all.push(
            Protection::Fragile.of(name.trim_start_matches('/'), "the container's restart policy doesn't start it"),
        );
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(lines: &str, state: Protection) -> String {
        let facts = Facts::parse(lines.lines().chain(["end"]).map(|it| it.trim().replace('|', "\t"))).unwrap();
        let all = of_containers(&facts, &[("/srv/web", 1000), ("/mnt/photos", 1000)], &["/mnt/films"]);
        list(all.iter().filter(|it| it.state == state).map(|it| &it.name))
    }

    #[test]
    fn a_disk_or_a_service_beside_the_containers_is_unprotected() {
        let host = r"mount|/|ext4|8:1|/|a|4096 9000000 8000000 1
            mount|/mnt/my disk|ext4|8:2|/|b|4096 9000000 1 1
            mount|/export|ext4|8:2|/in|b|4096 9000000 1 1
            mount|/mnt/photos|zfs|0:3|/|c|4096 9000000 1 1
            mount|/mnt/films|xfs|8:4|/|d|4096 9000000 1 1
            fstab|/mnt/my\040disk/
            unit|Id=smbd.service|UnitFileState=disabled|WantedBy=
            port|tcp|0.0.0.0:445|smbd|0::/system.slice/smbd.service
            port|tcp|*:22|sshd|0::/system.slice/ssh.service
            port|tcp|*:80|nginx|0::/system.slice/docker-12ab.scope
            container|/web|no
            container|/db|always";
        assert_eq!(names(host, Protection::Unprotected), "/mnt/my disk, smbd");
        assert_eq!(names(host, Protection::Fragile), "smbd.service, /export, /mnt/films, web");
    }

    #[test]
    fn only_a_job_that_runs_on_its_node_covers_a_guest() {
        let guests = r#"[{"vmid":100,"node":"pve"},{"vmid":1001,"node":"pve","pool":"p"},{"vmid":7,"node":"b"}]"#;
        for (jobs, uncovered) in [
            (r#"[{"all":1,"enabled":0},{"all":1,"node":"b"}]"#, "guest-100, guest-1001"),
            (r#"[{"all":1,"exclude":"1001"}]"#, "guest-1001"),
            (r#"[{"pool":"p"}]"#, "guest-100"),
            (r#"[{"vmid":"100,1001","enabled":1}]"#, ""),
            ("", "guests"),
        ] {
            let host = format!("node|pve.home\nguests|{guests}\nbackup_jobs|{jobs}");
            assert_eq!(names(&host, Protection::Unprotected), uncovered);
        }
    }
}
