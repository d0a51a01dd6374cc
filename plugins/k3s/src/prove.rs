//! `prove`: checks that a restored server has the earlier cluster, and that its machine reports to it.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

pub(crate) const CLUSTER: &str = include_str!("../scripts/cluster.sh");
/// The facet of the objects in the cluster.
pub(crate) const OBJECTS: &str = "k3s";

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// k3s' data folder on the server.
    #[input(default = "/var/lib/rancher/k3s")]
    data: TargetPath,
    /// How long the API server may take to be ready, and then the machine to report to it.
    #[input(default = "10m")]
    timeout: Period,
}

/// The times that a server reports, in UTC. As strings of the same form, they can be compared.
#[derive(Debug)]
pub(crate) struct Report {
    node: String,
    restored: String,
    /// The time of the restored backup, if it had a file with objects.
    saved: Option<String>,
    /// True if k3s has written to the restored folder.
    is_used: bool,
    /// The creation of the namespace kube-system.
    created: String,
    /// The last renewal of the node's lease.
    reported: Option<String>,
}

impl Report {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
        let is_time = |time: &&str| time.starts_with(|first: char| first.is_ascii_digit()) && time.contains('T');
        let time = |key: &str| value(key)?.get(.."2026-01-31T03:00:00".len()).filter(is_time).map(str::to_owned);
        Ok(Self {
            node: value("node").filter(|node| is_name(node)).context("the server doesn't tell its name")?.to_owned(),
            restored: time("restored").context("no backup was restored on the server")?,
            saved: time("saved"),
            is_used: value("used").is_some(),
            created: time("created").context("the cluster doesn't tell when it was created")?,
            reported: time("reported"),
        })
    }

    /// Refuses a cluster that k3s has created because it found no data, or that it has from somewhere else.
    pub(crate) fn require_earlier_cluster(&self) -> Result<()> {
        ensure!(
            self.created < self.restored,
            "k3s runs, but with a new, empty cluster: it was created at {} UTC, after the restore. The backup or the database has no \
             objects, or the service has options that lead k3s to other data",
            self.created
        );
        ensure!(
            self.is_used,
            "k3s runs, but not with the restored data: it hasn't written to their folder. See if its service names another one"
        );
        if let Some(saved) = self.saved.as_ref().filter(|saved| **saved < self.created) {
            fail!(
                "k3s runs, but with another cluster: it was created at {} UTC, and the backup is of {saved} UTC. If an external \
                 database has that cluster, start a new run with --var replace=true",
                self.created
            );
        }
        Ok(())
    }

    /// True if the node has reported since the restore. An earlier report is part of the backup.
    pub(crate) fn is_alive(&self) -> bool {
        self.reported.as_ref().is_some_and(|reported| *reported >= self.restored)
    }
}

/// True if a string can be the name of a node, or the key of a taint.
pub(crate) fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric()) && !text.contains(char::is_whitespace)
}

pub(crate) fn converge(Wanted { data, timeout }: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let wait = |what: &str, is_enough: fn(&Report) -> bool| {
        wait_until(what, timeout, Period::seconds(3), || {
            let output = machine.cmd(["sh", "-c", CLUSTER, "report", &data]).privileged().observe()?;
            if !output.success() {
                return Ok(Probe::NotYet(output.stderr_text()));
            }
            let report = Report::parse(&output.text())?;
            report.require_earlier_cluster()?;
            let silence = format!("{} hasn't reported since the restore; see `journalctl -u k3s`", report.node);
            Ok(if is_enough(&report) { Probe::Ready(report) } else { Probe::NotYet(silence) })
        })
    };
    let report = wait("the API server to be ready", |_| true)?;
    if !report.is_alive() {
        // The cluster remembers a password of the earlier machine, and refuses a new one with the same name.
        let forget = machine.cmd(["sh", "-e", "-c", CLUSTER, "forget-password", &report.node]).privileged();
        let forget = forget.change(format!("let the cluster forget the password of the node {}", report.node));
        forget.harmless().alters([OBJECTS]).run()?;
        wait("the machine to report to its cluster", Report::is_alive)?;
    }
    Ok(())
}
