//! Describes a backup for `runbook ready` and `runbook print`, without touching the host.

mod databases;
mod script;
mod sheet;

pub(crate) use runbook_backup_core::check::Check;
use runbook_backup_core::proof::{Marker, open_failure};
use runbook_backup_core::retention::CLOCK_SKEW;
use runbook_backup_core::time;

pub(crate) use self::sheet::by_hand;
use crate::catalog::{Absence, Catalog};
use crate::docker::repository_of;
use crate::repository::{INCOMPLETE_TAG, Snapshot, Snapshots, backups};
use crate::words::list;

const SAVE: &str = "runbook exec compose-save.toml";
const PROVE: &str = "runbook exec compose-prove.toml";

/// A kind of service that people need during a recovery.
struct Essential {
    what: &'static str,
    /// Words that give it away anywhere in an image's name.
    words: &'static [&'static str],
    /// Words that only do so as the whole last part of the name.
    names: &'static [&'static str],
    advice: &'static str,
}

const ESSENTIALS: [Essential; 2] = [
    Essential {
        what: "password manager",
        words: &["vaultwarden", "bitwarden", "bitwardenrs", "passbolt", "psono", "openbao"],
        names: &["vault", "vault-enterprise"],
        advice: "keep the repository's password and your SSH key somewhere else, too, such as on paper or a stick",
    },
    Essential {
        what: "DNS server",
        words: &["pihole", "adguardhome", "technitium", "unbound", "blocky", "dnsmasq", "bind9"],
        names: &["bind", "pi-hole", "adguard-home"],
        advice: "give your network a second DNS server, and use addresses in hosts.toml and for the repository",
    },
];

/// Words in the names of images that only work with such a service.
const TOOLS: [&str; 6] = ["backup", "cli", "exporter", "sync", "ui", "webhook"];

impl Essential {
    fn is_in(&self, image: &str) -> bool {
        let path = repository_of(image).to_ascii_lowercase();
        // The name of a registry says nothing about its images.
        let path = path.split_once('/').filter(|(first, _)| first.contains(['.', ':'])).map_or(&*path, |it| it.1);
        let has = |words: &[&str]| path.split(['/', '-', '_']).any(|word| words.contains(&word));
        self.names.contains(&crate::paths::file_name(path)) || has(self.words) && !has(&TOOLS)
    }
}

/// Judges each stack of a backup, and warns about the services that would be lost with the host.
pub(crate) fn checks(all: &Snapshots, backup: &Snapshot, catalog: &Catalog, now: i64) -> Vec<Check> {
    let is_newest = backups(all, &backup.host).next_back() == Some(backup);
    let judge = Judge { backup, is_newest, catalog, markers: all.markers(&backup.host), now };
    let mut checks: Vec<Check> = catalog.stack_names().into_iter().map(|name| judge.check(Some(name))).collect();
    if checks.is_empty() {
        checks.push(judge.check(None));
    }
    for alarm in catalog.ledger.alarms(all) {
        checks.push(Check::new("suspect data", alarm, "restore them, or name them in `accept` of compose-save.toml"));
    }
    if let Some(failure) = open_failure(&judge.markers) {
        let found = format!("one failed {} ago, and none has passed since", time::age(now - failure.seconds));
        checks.push(Check::missing("test restore", found, &format!("correct the cause, and then: {PROVE}")));
    }
    for essential in &ESSENTIALS {
        let stacks = catalog.stacks.iter().filter(|it| it.images.iter().any(|image| essential.is_in(&image.name)));
        let stacks = list(stacks.map(|stack| &stack.name));
        let found = format!("{stacks} runs on {}, so it's down when you need this recovery", backup.host);
        checks.extend((!stacks.is_empty()).then(|| Check::new(essential.what, found, essential.advice)));
    }
    checks
}

struct Judge<'a> {
    backup: &'a Snapshot,
    is_newest: bool,
    catalog: &'a Catalog,
    markers: Vec<Marker>,
    now: i64,
}

/// A part of a check's evidence, with the advice if it's a reason for doubt.
type Finding = (String, Option<&'static str>);

impl Judge<'_> {
    /// Judges a stack, or else a backup that only has volumes.
    fn check(&self, stack: Option<&String>) -> Check {
        let what = stack.map_or("volumes".to_owned(), |name| format!("stack {name}"));
        let lost = self.catalog.left_out.iter().filter(|it| it.is_lost && stack.is_some_and(|s| it.stacks.contains(s)));
        let lost = list(lost.map(|it| format!("{} ({})", it.what, it.why)));
        if !lost.is_empty() {
            let found = format!("the backup of {} lacks {lost}", self.backup.minute());
            return Check::missing(what, found, SAVE);
        }
        let mut findings = vec![self.age_of_backup(stack)];
        findings.extend(self.backup.has_tag(INCOMPLETE_TAG).then(|| ("that night failed in part".into(), Some(SAVE))));
        findings.push(self.age_of_proof(stack));

        let mut advice: Vec<&str> = findings.iter().filter_map(|(_, advice)| *advice).collect();
        advice.dedup();
        let found = Vec::from_iter(findings.iter().map(|(found, _)| found.as_str())).join("; ");
        let test_age = self.last_proof(stack).map(|marker| self.now.saturating_sub(marker.seconds));
        let check = Check { test_age, ..Check::new(what, found, &advice.join("; ")) };
        check.of_backup(&self.backup.host, self.now.saturating_sub(self.backup.seconds()))
    }

    fn age_of_backup(&self, stack: Option<&String>) -> Finding {
        if let Some(saved) = stack.and_then(|name| self.catalog.stack(name))
            && let Some(time) = &saved.as_of
        {
            let advice = "restore it, or add it to `except` of compose-save.toml";
            return match saved.absence {
                Some(Absence::Removed) => (format!("removed from the host, last backup {time}"), None),
                _ => (format!("gone from the host, last backup {time}"), Some(advice)),
            };
        }
        let age = self.now.saturating_sub(self.backup.seconds());
        if age < -CLOCK_SKEW {
            let advice = "correct the clock";
            return (format!("backup dated {}, in the future", self.backup.minute()), Some(advice));
        }
        let which = if self.is_newest { "last backup" } else { "chosen backup" };
        (format!("{which} {} ago", time::age(age)), None)
    }

    fn last_proof(&self, stack: Option<&String>) -> Option<&Marker> {
        self.markers.iter().rfind(|it| stack.map_or(it.proof.is_whole, |name| it.proof.covers(name)))
    }

    fn age_of_proof(&self, stack: Option<&String>) -> Finding {
        let Some(Marker { seconds, proof, .. }) = self.last_proof(stack) else {
            return ("no test restore yet".to_owned(), Some(PROVE));
        };
        let age = self.now.saturating_sub(*seconds);
        let limit = if stack.is_some_and(|name| proof.data_only.contains(name)) { ", of its data only" } else { "" };
        (format!("test restore {} ago{limit}", time::age(age)), None)
    }
}

#[cfg(test)]
mod tests {
    use runbook_backup_core::proof::TAG;
    use runbook_sdk::prelude::*;

    use super::*;
    use crate::repository::TAGS;

    /// Returns the checks as lines, five hours after the backup and `days` later.
    fn lines(catalog: Value, tags: &[&str], days: i64) -> Vec<String> {
        let backup = Snapshot::of("bb", "2026-12-24T03:00:00Z", "nas", &[&TAGS[..], tags].concat());
        let marker = |host, tags: &[&str]| Snapshot::of("cc", "2026-12-22T03:00:00Z", host, tags);
        let all = Snapshots(vec![
            marker("nas.proof", &[TAG, "of=aa", "stack=a", "data=b"]),
            marker("attic.proof", &[TAG, "of=dd", "whole", "stack=c"]),
            backup.clone(),
        ]);
        let now = backup.seconds() + 5 * 3600 + days * 86_400;
        let checks = checks(&all, &backup, &serde_json::from_value(catalog).unwrap(), now);
        checks.iter().map(|it| format!("{} {:?}: {} | {}", it.what, it.state, it.found, it.advice)).collect()
    }

    #[test]
    fn each_stack_has_the_age_of_its_backup_and_of_its_test_restore() {
        let lost = json!([{ "what": "the stack e", "why": "no snapshot", "is_lost": true, "stacks": ["e"] }]);
        let stacks = json!([{ "name": "a" }, { "name": "b" }, { "name": "c" }, { "name": "d", "as_of": "2026-12-01" }]);
        let lines = lines(json!({ "stacks": stacks, "left_out": lost }), &[], 0);
        assert_eq!(lines[0], "stack a Good: last backup 5 hours ago; test restore 2 days ago | ");
        assert_eq!(lines[1], "stack b Good: last backup 5 hours ago; test restore 2 days ago, of its data only | ");
        assert_eq!(lines[2], format!("stack c Doubtful: last backup 5 hours ago; no test restore yet | {PROVE}"));
        assert!(lines[3].starts_with("stack d Doubtful: gone from the host, last backup 2026-12-01"), "{}", lines[3]);
        assert!(lines[4].starts_with("stack e Missing: "), "{}", lines[4]);
    }

    #[test]
    fn incomplete_and_misdated_backups_are_doubtful() {
        let line = |tags, days| lines(json!({ "stacks": [{ "name": "a" }] }), tags, days).remove(0);
        assert!(line(&[], 1).starts_with("stack a Good"));
        assert!(line(&[INCOMPLETE_TAG], 0).ends_with(&format!("| {SAVE}")));
        assert!(line(&[], -1).contains("in the future"));
        assert!(lines(json!({}), &[], 0)[0].starts_with("volumes Doubtful"));
    }

    #[test]
    fn password_managers_and_dns_servers_are_known_by_their_images() {
        let kind = |image| ESSENTIALS.iter().position(|essential| essential.is_in(image));
        for image in ["vaultwarden/server:1", "ghcr.io/bitwarden/self-host", "hashicorp/vault", "psono/psono-combo"] {
            assert_eq!(kind(image), Some(0), "{image}");
        }
        for image in ["pihole/pihole", "adguard/adguardhome", "technitium/dns-server", "mvance/unbound-rpi:1@sha256:1"]
        {
            assert_eq!(kind(image), Some(1), "{image}");
        }
        for image in ["ttionya/vaultwarden-backup", "ekofr/pihole-exporter", "a/photo-vault", "pihole-1.lan:5000/app"] {
            assert_eq!(kind(image), None, "{image}");
        }
        let stacks = json!([{ "name": "a", "images": [{ "name": "ubuntu/bind9" }] }]);
        assert!(lines(json!({ "stacks": stacks }), &[], 0)[1].starts_with("DNS server Doubtful: a runs on nas"));
    }
}
