//! Takes one row through plan, run, second run and undo, on a fresh host.

use std::net::Ipv4Addr;

use runbook_model::event::{Event, StepOutcome};
use runbook_tests::{
    Cluster, DockerLab, LOGIN_FREE, MachineSpec, Outcome, Renderer, SshHost, SshLab, System, TestEnv, free_port,
    install_programs,
};

use crate::table::{Expectation, HostKind, Row, Table};

/// The exit code of an undo that finds somebody else's change.
const CONFLICT: i32 = 5;

/// The path of the table's script `within` on the host.
const WITHIN: &str = "/run/within.sh";

/// Starts the row's host, and tries the row there. Panics if something is wrong.
pub(crate) fn try_row(table: &Table, row: &Row) {
    let judge = |host: &SshHost, inventory: String, namespace: &str| {
        let (env, port) = (TestEnv::new(), free_port(Ipv4Addr::LOCALHOST));
        Trial { table, row, host, inventory, env, port, namespace }.judge();
    };
    let on_lan = |lab: SshLab| {
        let (host, key) = (lab.host("h1"), lab.identity());
        let (address, fingerprint) = (host.address(), host.fingerprint());
        let login = format!("user = \"{LOGIN_FREE}\"\nbecome = \"sudo\"\nidentity_file = {key:?}");
        judge(host, format!("[hosts.h1]\naddress = \"{address}\"\n{login}\nhost_key = \"{fingerprint}\"\n"), "");
    };
    let spec = MachineSpec { disk: true, ..System::Debian12.into() };
    match row.host.unwrap_or(table.host) {
        HostKind::Plain => {
            let lab = SshLab::start_with(1, spec);
            if table.action == "system/npm" {
                install_programs(lab.host("h1"), "node", &["node", "npm"]);
            }
            judge(lab.host("h1"), lab.inventory(LOGIN_FREE, "become = \"sudo\""), "");
        }
        HostKind::Lan => on_lan(SshLab::start_on_lan_as(1, Renderer::Netplan, &spec)),
        HostKind::Systemd => on_lan(SshLab::start_on_lan_with_systemd(1, Renderer::Netplan, spec)),
        HostKind::Docker => {
            let lab = DockerLab::start(1, &spec);
            let _docker = lab.start_docker("h1");
            judge(lab.host("h1"), lab.inventory("h1", "h1"), "");
        }
        HostKind::Cluster => {
            let (lab, cluster) = (SshLab::start_with(1, spec), Cluster::join());
            let (host, kubeconfig) = (lab.host("h1"), cluster.kubeconfig());
            // The namespace of the context is the default of kubectl, Helm and the actions.
            let file = format!("--kubeconfig={}", kubeconfig.display());
            cluster.kubectl(&[&file, "config", "set", "contexts.lab.namespace", cluster.namespace()]);
            install_programs(host, "kubectl", &["kubectl", "helm"]);
            host.machine().put("/root/.kube/config", std::fs::read(&kubeconfig).expect("the cluster is up"), 0o600);
            let hosts = lab.inventory(LOGIN_FREE, "become = \"sudo\"");
            judge(host, format!("{hosts}\n[clusters.lab]\nkubeconfig = {kubeconfig:?}\n"), cluster.namespace());
        }
    }
}

struct Trial<'a> {
    table: &'a Table,
    row: &'a Row,
    host: &'a SshHost,
    inventory: String,
    env: TestEnv,
    /// A free port of the host's loopback, for a server of the row.
    port: u16,
    /// The row's namespace in the cluster, or empty without a cluster.
    namespace: &'a str,
}

impl Trial<'_> {
    fn judge(&self) {
        let before = self.arrange();
        let plan = self.env.run(&["plan", "x.toml", "--json"]);
        assert_eq!(self.observe(), before, "the plan has changed something");
        self.sh("sync -f /");
        let run = self.env.run(&["exec", "x.toml", "--yes", "--verbose"]);
        if run.code == Some(0) {
            self.assert_is_on_disk();
        }
        let printed = [&run.stdout, &run.stderr].map(|text| text.split_whitespace().collect::<Vec<_>>().join(" "));
        assert!(printed.join(" ").contains(&self.row.says), "it doesn't say {:?}: {run}", self.row.says);

        match self.row.expect {
            Expectation::Refused | Expectation::Failed => self.judge_failure(&before, &plan, &run),
            Expectation::Unchanged => {
                assert_eq!(planned(&plan), StepOutcome::Unchanged, "{run}");
                let steps = if self.table.within.is_some() { 2 } else { 1 };
                run.ok().stdout_has(&format!(" 0 changed, {steps} unchanged,"));
                assert_eq!(self.observe(), before, "\"unchanged\" has changed something");
                self.sh(&self.row.then);
            }
            Expectation::Changed | Expectation::Always | Expectation::Temporary => {
                assert!(planned(&plan).is_ok() && planned(&plan) != StepOutcome::Unchanged, "{plan}\n{run}");
                run.ok().stdout_has(" 1 changed,");
                if self.row.expect == Expectation::Temporary {
                    self.judge_temporary_change(&before);
                } else {
                    self.judge_change(&before);
                }
            }
        }
    }

    /// Checks that a power cut now would lose nothing, apart from the end of the run's lock, and the logs of looks.
    fn assert_is_on_disk(&self) {
        let mut lost = self.unflushed();
        // An idle PostgreSQL or MariaDB adds to its log by itself, and on a busy computer, it flushes that only seconds later.
        for _ in 0..5 {
            if !lost.is_empty() && lost.iter().all(|line| line.contains("/pg_wal/") || line.contains("/ib_logfile")) {
                std::thread::sleep(std::time::Duration::from_secs(1));
                lost = self.unflushed();
            }
        }
        assert_eq!(lost, Vec::<String>::new(), "a power cut would lose this");
    }

    fn unflushed(&self) -> Vec<String> {
        let mut lost = self.host.machine().unflushed(&[
            "boot",
            "etc",
            "home",
            "mnt",
            "opt",
            "root",
            "srv",
            "usr",
            "var/lib",
            "var/spool",
        ]);
        lost.retain(|line| {
            !["/var/lib/runbook", "/var/lib/: ", "/.local", "/.npm/", "/var/lib/systemd/"]
                .iter()
                .any(|it| line.contains(it))
        });
        lost
    }

    /// Brings the host into the starting state, writes the runbook, and returns what is observed.
    fn arrange(&self) -> String {
        if let Some(within) = &self.table.within {
            let script = self.with_prelude(&format!("exec > /run/within\n{within}"));
            self.host.machine().put(WITHIN, script, 0o644);
        }
        self.sh(&self.table.prepare);
        self.sh(&self.row.given);
        for inputs in &self.row.earlier {
            self.write_runbook(inputs);
            self.env.run(&["exec", "x.toml", "--yes"]).ok();
        }
        self.sh(&self.row.later);
        self.write_runbook(&self.row.with);
        self.observe()
    }

    fn judge_failure(&self, before: &str, plan: &Outcome, run: &Outcome) {
        assert!(matches!(run.code, Some(1..=3)), "{run}");
        let is_refused = self.row.expect == Expectation::Refused;
        assert!(!is_refused || matches!(plan.code, Some(1..=3)), "the plan doesn't refuse it: {run}");
        if is_refused || self.row.then.is_empty() {
            assert_eq!(self.observe(), before, "the failure has left something: {run}");
        }
        self.sh(&self.row.then);
    }

    fn judge_change(&self, before: &str) {
        let first = self.env.last_run();
        self.sh(&self.row.then);
        let after = self.observe();
        assert_ne!(after, before, "the real tool sees no change");
        if self.row.expect == Expectation::Changed {
            self.env.run(&["exec", "x.toml", "--yes", "--verbose"]).ok().stdout_has(" 0 changed, 1 unchanged,");
            assert_eq!(self.observe(), after, "the second run has changed something");
        }
        if self.row.no_undo.is_some() {
            return;
        }

        self.sh(&self.row.meanwhile);
        let disturbed = self.observe();
        let undo = self.env.run(&["undo", &first.file_name().unwrap_or_default().to_string_lossy()]);
        if !self.row.undone.is_empty() {
            undo.ok();
            self.sh(&self.row.undone);
        } else if self.row.meanwhile.is_empty() {
            assert_eq!(self.observe(), before, "the undo hasn't restored it: {undo}");
            undo.ok();
        } else {
            assert_eq!(self.observe(), disturbed, "the undo has touched somebody else's change: {undo}");
            undo.code(CONFLICT);
        }
    }

    fn judge_temporary_change(&self, before: &str) {
        let has_ended = |run: &str| {
            assert_eq!(self.observe(), before, "the change of the {run} run has outlasted its block");
            self.sh(&self.row.then);
        };
        let first = self.env.last_run();
        has_ended("first");
        self.sh("rm /run/within");
        self.env.run(&["exec", "x.toml", "--yes"]).ok().stdout_has(" 1 changed,");
        has_ended("second");
        if self.row.no_undo.is_none() {
            let undo = self.env.run(&["undo", &first.file_name().unwrap_or_default().to_string_lossy()]).ok();
            assert_eq!(self.observe(), before, "the undo has changed something: {undo}");
        }
    }

    fn write_runbook(&self, inputs: &toml::Table) {
        let mut with = self.table.with.clone();
        with.retain(|name, _| !self.row.without.iter().any(|left_out| left_out == name));
        with.extend(inputs.clone());
        let mut step = if self.table.action.starts_with("core/kube-") {
            toml::toml! { id = "it" cluster = "lab" }
        } else {
            toml::toml! { id = "it" on = "h1" }
        };
        step.extend([("uses".to_owned(), self.table.action.clone().into()), ("with".to_owned(), with.into())]);
        step.extend(self.row.step.clone());
        if self.table.within.is_some() {
            let within = toml::toml! {
                id = "within"
                uses = "core/command"
                on = "h1"
                with = { argv = ["bash", "-euo", "pipefail", WITHIN], changed_when = "never" }
            };
            step = toml::Table::from_iter([
                ("id".to_owned(), "block".into()),
                ("do".to_owned(), vec![step, within].into()),
            ]);
        }
        let steps = toml::Table::from_iter([("step".to_owned(), vec![step].into())]);
        let text = format!("schema = 1\nname = \"x\"\n{}\n{steps}", self.inventory);
        self.env.write("x.toml", text.replace("@PORT@", &self.port.to_string()).replace("@NAMESPACE@", self.namespace));
    }

    fn observe(&self) -> String {
        self.sh(&self.table.observe)
    }

    /// Runs a script as root on the host, and returns its output. The first command that fails is a failure of the row.
    fn sh(&self, script: &str) -> String {
        if script.is_empty() {
            return String::new();
        }
        let output = self.host.run(&["bash", "-euo", "pipefail", "-c", &self.with_prelude(script)]);
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{script}\nfailed: {stdout}{}", String::from_utf8_lossy(&output.stderr));
        stdout.into_owned()
    }

    fn with_prelude(&self, script: &str) -> String {
        format!("PORT={} NAMESPACE={}\n{PRELUDE}\n{}\n{script}", self.port, self.namespace, self.table.shell)
    }
}

const PRELUDE: &str = include_str!("prelude.sh");

/// Returns the outcome of the first step of a plan.
fn planned(plan: &Outcome) -> StepOutcome {
    let outcome = plan.events().into_iter().find_map(|event| match event {
        Event::StepFinished { outcome, .. } => Some(outcome),
        _ => None,
    });
    outcome.unwrap_or_else(|| panic!("the step wasn't planned: {plan}"))
}
