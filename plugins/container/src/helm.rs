//! `helm`: a release of a Helm chart, installed from a machine of the cluster.
//!
//! Whether it is the one that is wanted, its description says: it holds the digest of chart, version and values, which the host computes.
//! A release of which somebody has deleted an object is upgraded, too.

use runbook_sdk::prelude::*;
use runbook_sdk::{Cmd, State};

/// What stands under `with`.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Name of the release.
    #[input(pattern = "^[a-z0-9][a-z0-9.-]*$")]
    name: String,
    /// Its namespace. It's created if it doesn't exist.
    #[input(default = "default", pattern = "^[a-z0-9][a-z0-9-]*$")]
    namespace: String,
    /// Whether it should be installed.
    #[input(default = "present")]
    state: State,
    /// The chart: its name in `repo`, a URL such as "oci://ghcr.io/owner/charts/app", or a folder or archive on the host.
    #[input(pattern = "^[A-Za-z0-9/][^\\s]*$")]
    chart: Option<String>,
    /// URL of the repository with the chart, such as "https://charts.jetstack.io".
    #[input(pattern = "^https?://[^\\s]+$")]
    repo: Option<String>,
    /// Version of the chart. By default, the newest one at the time of installation.
    #[input(pattern = "^[A-Za-z0-9^~][^\\s]*$")]
    version: Option<String>,
    /// Values for the chart, in YAML.
    values: Option<Text>,
    /// More options for `helm upgrade --install`, such as ["--skip-crds"]. If Helm 4 reports a conflict with `kubectl` or another manager,
    /// ["--force-conflicts"] lets the chart win.
    #[input(default)]
    options: Vec<String>,
    /// Kubeconfig on the host. By default, root's own, or the one of k3s, kubeadm or MicroK8s.
    kubeconfig: Option<TargetPath>,
}

/// Called as what it is to do.
pub(crate) const HELM: &str = include_str!("../scripts/helm.sh");

/// The part of `helm history` that counts.
#[derive(Deserialize)]
struct Revision {
    revision: u64,
    status: String,
}

pub(crate) fn converge(wanted: Wanted) -> Result<()> {
    let machine = Machine::target("host")?;
    let (name, namespace) = (&wanted.name, &wanted.namespace);
    let facet = format!("helm:{namespace}/{name}");
    let kubeconfig = wanted.kubeconfig.as_deref().unwrap_or_default();
    let helm = |verb: &str| {
        let cmd = machine.cmd(["sh", "-c", HELM, verb, name, namespace, kubeconfig]);
        cmd.privileged().reads([&facet])
    };
    let history = match helm("history").observe().if_known()? {
        Some(output) => revisions(&machine, &output)?,
        None => Vec::new(),
    };
    let last = history.last();
    let remove = || helm("remove");
    let before = to_go_back_to(&history).map(|revision| revision.to_string());
    let newest = last.map(|last| last.revision.to_string());
    let state = || helm("state").args([newest.clone().unwrap_or_default(), before.clone().unwrap_or_default()]);
    if wanted.state == State::Absent {
        let change = remove().change(format!("uninstall {name} from {namespace}")).done_when(helm("gone"));
        // Without a revision there is nothing to remove, or it is a plan.
        let back = helm("back").args([before.clone().unwrap_or_default()]);
        change.undo(back).guarded_by(state()).alters([&facet]).run()?;
        return Ok(());
    }
    let Some(chart) = &wanted.chart else { invalid!("give `chart`") };
    refuse_ciphertext(&wanted, helm("encrypted"))?;
    if let Some(Revision { revision, status }) = last.filter(|last| last.status.starts_with("pending")) {
        let cure = if *revision == 1 { "uninstall" } else { "rollback" };
        fail!(
            "{name} in {namespace} is {status}: helm is at work on it, or was cut off. If no helm is running, \
             `helm {cure} {name} -n {namespace}` makes it ready again"
        );
    }
    let mut words = vec![chart.clone()];
    words.extend(wanted.repo.iter().map(|repo| format!("--repo={repo}")));
    words.extend(wanted.version.iter().map(|version| format!("--version={version}")));
    words.extend(wanted.options.iter().cloned());
    let folder = chart.starts_with('/').then(|| format!("path:{chart}"));
    let values = wanted.values.clone().unwrap_or_default();
    let spec = Text::plain(words.join("\n")).and("\n").and(values.clone());
    let summary = match (&before, &wanted.version) {
        (Some(_), _) => format!("upgrade {name} in {namespace}"),
        (None, Some(version)) => format!("install {chart} {version} as {name} in {namespace}"),
        (None, None) => format!("install {chart} as {name} in {namespace}"),
    };
    let set = helm("set").args(words).env("RUNBOOK_SPEC", &spec).env("RUNBOOK_VALUES", &values).follow();
    let change = set.change(summary).done_when(helm("same").env("RUNBOOK_SPEC", &spec).reads(folder));
    let change = match &before {
        Some(revision) => change.undo(helm("back").args([revision])),
        None => change.undo(helm("unset")),
    };
    change.guarded_by(state()).alters([&facet]).run()?;
    Ok(())
}

/// Fails if `values`, or a values file in `options`, is still encrypted with sops. `look` prints such files.
fn refuse_ciphertext(wanted: &Wanted, look: Cmd<'_>) -> Result<()> {
    const ADVICE: &str = "Declare an input with `type = \"secret\"` and `from = { sops = \"FILE\" }`, and write \
                          `values = \"{{ inputs.NAME }}\"`";
    if serde_json::to_string(&wanted.values)?.contains("ENC[AES256_GCM,") {
        invalid!("`values` is encrypted with sops, so nothing was installed. {ADVICE}");
    }
    let files = values_files(&wanted.options);
    if !files.is_empty()
        && let Some(found) =
            look.args(&files).reads(files.iter().map(|file| format!("path:{file}"))).observe().if_known()?
        && let Some(file) = found.ok()?.lines().first()
    {
        invalid!("{file} is encrypted with sops, so nothing was installed. {ADVICE}");
    }
    Ok(())
}

/// Returns the files on the host that options such as `--values=FILE` and `-f FILE` name.
fn values_files(options: &[String]) -> Vec<String> {
    let named = options.iter().enumerate().filter_map(|(index, option)| match option.as_str() {
        "-f" | "--values" => options.get(index + 1).map(String::as_str),
        option => ["--values=", "-f=", "-f"].iter().find_map(|start| option.strip_prefix(start)),
    });
    named.flat_map(|files| files.split(',')).filter(|file| !file.contains("://")).map(str::to_owned).collect()
}

/// Returns the revision for an undo: the newest that was deployed, since a failed one is no state to return to. `None` if the release isn't
/// installed.
fn to_go_back_to(history: &[Revision]) -> Option<u64> {
    let mut installed = history.iter().rev().take_while(|revision| revision.status != "uninstalled").peekable();
    let newest = *installed.peek()?;
    Some(installed.find(|revision| revision.status == "deployed").unwrap_or(newest).revision)
}

/// Parses the JSON of `helm history`. Helm has no exit code for a release that isn't installed, so that case is
/// recognised by its message `release: not found`.
fn revisions(machine: &Machine, output: &Output) -> Result<Vec<Revision>> {
    let said = output.text();
    if said.contains("release: not found") {
        return Ok(Vec::new());
    }
    ensure!(output.success(), "helm on {}: {}", machine.name(), said.trim());
    // Warnings may stand before it.
    let json = said.lines().rfind(|line| line.starts_with('[')).unwrap_or_default();
    serde_json::from_str(json).map_err(|_| Error::failed(format!("helm on {}: {}", machine.name(), said.trim())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_files_are_found_in_each_spelling() {
        let options = ["--force", "-f", "/a", "--values=/b,/c", "-f/d", "--values", "secrets:///e"].map(str::to_owned);
        assert_eq!(values_files(&options), ["/a", "/b", "/c", "/d"]);
    }

    #[test]
    fn an_undo_goes_back_to_the_revision_that_worked() {
        for (statuses, expected) in [
            (&[][..], None),
            (&["superseded", "deployed"], Some(2)),
            (&["deployed", "failed", "failed"], Some(1)),
            (&["failed"], Some(1)),
            (&["deployed", "uninstalled"], None),
            (&["deployed", "uninstalled", "failed"], Some(3)),
        ] {
            let history =
                (1..).zip(statuses).map(|(revision, &status)| Revision { revision, status: status.to_owned() });
            assert_eq!(to_go_back_to(&history.collect::<Vec<_>>()), expected, "{statuses:?}");
        }
    }
}
