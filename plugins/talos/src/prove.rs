//! `prove`: checks that a cluster is healthy, and that it has the data from which it was recovered.

use std::net::IpAddr;

use runbook_sdk::prelude::*;

use crate::talosctl::Talosctl;

/// The end of the last line of a `talosctl health` that has passed, from Talos 0.14 to 1.14.
const LAST_CHECK: &str = "all k8s nodes to report schedulable: OK";

/// The `with` of the step.
#[derive(Input)]
pub(crate) struct Wanted {
    /// Address of a control-plane node.
    #[input(min_length = 1)]
    node: String,
    /// The revision that etcd must have reached, such as `plan.revision` of `talos/keep`. With 0, it isn't checked.
    #[input(default = 0)]
    revision: u64,
    /// The UID that the namespace kube-system must have, such as `cluster` of `datastore/fetch`. If empty, it isn't checked.
    #[input(default = "", pattern = "^[0-9a-f-]*$")]
    cluster: String,
    /// Settings file for talosctl. By default, its usual one.
    #[input(pattern = "^(/.*)?$")]
    talosconfig: Option<String>,
    /// How long the cluster may take to become healthy.
    #[input(default = "20m")]
    timeout: Period,
}

pub(crate) fn converge(Wanted { node, revision, cluster, talosconfig, timeout }: Wanted) -> Result<()> {
    let talosctl = Talosctl::new(talosconfig)?;
    let seconds = timeout.duration().as_secs().max(1).to_string();
    let health = talosctl.question("health", &node, &[&seconds]).follow().observe()?;
    if !has_passed(&health) {
        fail!("{}", describe_failure(&talosctl, &health)?);
    }
    if revision > 0 || !cluster.is_empty() {
        let uid = Vec::from_iter([cluster.as_str()].into_iter().filter(|it| !it.is_empty()));
        let answer = talosctl.ask("revision", &node, &uid)?.ok()?;
        require_revision(&answer.text(), revision)?;
        ensure!(
            cluster.is_empty() || answer.lines().contains(&format!("has {cluster}")),
            "etcd has another cluster than the backup: it was bootstrapped anew. To give that up, run `talosctl reset \
             --graceful=false --reboot --system-labels-to-wipe EPHEMERAL` for each control-plane node, and start this \
             anew. To keep it, save it with --var 'accept=[\"datastore\"]'"
        );
    }
    Ok(())
}

/// True if all checks have passed. talosctl also ends with exit code 0 if the node cancels them halfway.
fn has_passed(output: &Output) -> bool {
    output.success() && output.lines().iter().any(|line| line.ends_with(LAST_CHECK))
}

/// Returns the addresses in the last list that follows these words, as in `discovered nodes: ["10.0.0.11" "10.0.0.12"]`.
fn addresses_after<'a>(text: &'a str, words: &str) -> Vec<&'a str> {
    let list = text.rsplit_once(words).and_then(|(_, rest)| rest.split_once(']')).map_or("", |(list, _)| list);
    list.split('"').filter(|word| word.parse::<IpAddr>().is_ok()).collect()
}

/// Describes a failed check, and names the nodes that the cluster still lists although they don't answer.
fn describe_failure(talosctl: &Talosctl, output: &Output) -> Result<String> {
    let (text, lines) = (output.text(), output.lines());
    let end = lines[lines.len().saturating_sub(5)..].join("\n");
    let mut message = match output.success() {
        true => format!("`talosctl health` has ended before its last check:\n{end}"),
        false => format!("the cluster isn't healthy ({} of `talosctl health`):\n{end}", output.exit),
    };
    // Discovery lists a node for a while after it has gone. After that, only Kubernetes does.
    let mut silent = addresses_after(&end, "unexpected nodes with IPs");
    for address in addresses_after(&text, "discovered nodes:") {
        if talosctl.tag(address)?.is_err() {
            silent.push(address);
        }
    }
    if !silent.is_empty() {
        message = format!(
            "{message}\nThe cluster still lists {}, which it doesn't reach. If a node is gone for good, find its name with `kubectl \
             get nodes -o wide`, run `kubectl delete node NAME`, and resume. Talos forgets it 30 minutes after it went off",
            silent.join(" and ")
        );
    }
    Ok(message)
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
        let passes = |code, text: &str| has_passed(&Output::new("", Exit::Code(code), text, ""));
        let first = "waiting for etcd to be healthy: OK\n";
        let all = format!("{first}waiting for all k8s nodes to report schedulable: OK\n");
        assert_eq!([passes(0, &all), passes(1, &all), passes(0, first), passes(0, "")], [true, false, false, false]);
        let gone =
            "waiting for all k8s nodes to report: unexpected nodes with IPs [\"10.0.0.13\" \"fd00::3\"]\n\"::1\"";
        assert_eq!(addresses_after(gone, "unexpected nodes with IPs"), ["10.0.0.13", "fd00::3"]);

        let info = "snapshot info: hash c25fd181, revision 4193, total keys 1287, total size 3035136";
        assert_eq!([4193, 4194].map(|wanted| require_revision(info, wanted).is_ok()), [true, false]);
        assert!(require_revision("", 1).is_err());
    }
}
