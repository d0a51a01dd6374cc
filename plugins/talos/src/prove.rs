//! `prove`: checks that a cluster is healthy, and that it has the data from which it was recovered.

use runbook_sdk::prelude::*;

use crate::talosctl::Talosctl;

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Address of a control-plane node.
    #[input(min_length = 1)]
    node: String,
    /// The revision that etcd must have reached, such as `plan.revision` of `talos/keep`. With 0, it isn't checked.
    #[input(default = 0)]
    revision: u64,
    /// Settings file for talosctl. By default, its usual one.
    #[input(pattern = "^(/.*)?$")]
    talosconfig: Option<String>,
    /// How long the cluster may take to become healthy.
    #[input(default = "20m")]
    timeout: Period,
}

pub(crate) fn converge(Wanted { node, revision, talosconfig, timeout }: Wanted) -> Result<()> {
    let talosctl = Talosctl::new(talosconfig)?;
    let seconds = timeout.duration().as_secs().max(1).to_string();
    require_health(&talosctl.question("health", &node, &[&seconds]).follow().observe()?)?;
    if revision > 0 {
        require_revision(&talosctl.ask("revision", &node, &[])?.ok()?.text(), revision)?;
    }
    Ok(())
}

fn require_health(output: &Output) -> Result<()> {
    let lines = output.lines();
    if output.success() && lines.iter().any(|line| line.ends_with(": OK")) {
        return Ok(());
    }
    let end = lines[lines.len().saturating_sub(5)..].join("\n");
    let advice = match end.contains("unexpected nodes") {
        true => "\nKubernetes still lists a node that is gone: `kubectl delete node NAME`, and try again",
        false => "",
    };
    fail!("the cluster isn't healthy ({} of `talosctl health`):\n{end}{advice}", output.exit)
}

/// Reads the line "snapshot info: hash c25fd181, revision 4193, total keys 1287, total size 3035136".
fn require_revision(text: &str, wanted: u64) -> Result<()> {
    let info = text.lines().find_map(|line| line.strip_prefix("snapshot info:")).unwrap_or_default();
    let found = info.split(',').find_map(|part| part.trim().strip_prefix("revision ")?.parse::<u64>().ok());
    let found = found.context("`talosctl etcd snapshot` names no revision, so the data couldn't be checked")?;
    ensure!(found >= wanted, "the cluster runs with other data: it has revision {found}, and the copy has {wanted}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use runbook_sdk::Exit;

    use super::*;

    #[test]
    fn only_a_check_that_was_made_and_passed_counts() {
        let health = |code, text: &str| require_health(&Output::new("", Exit::Code(code), text, ""));
        let passed = "waiting for etcd to be healthy: OK\n";
        assert_eq!(health(0, passed), Ok(()));
        assert!(health(0, "").is_err());
        let gone = format!("{passed}waiting for all k8s nodes to report: unexpected nodes with IPs [\"10.0.0.13\"]");
        assert!(health(1, &gone).unwrap_err().message().contains("kubectl delete node"));

        let info = "snapshot info: hash c25fd181, revision 4193, total keys 1287, total size 3035136";
        assert_eq!([4193, 4194].map(|wanted| require_revision(info, wanted).is_ok()), [true, false]);
        assert!(require_revision("", 1).is_err());
    }
}
