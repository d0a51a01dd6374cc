//! Hosts and clusters: whether they let us in, with the rights that the steps need, and have room.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::join_all;
use runbook_language::plan::{Host, Transport};
use runbook_model::call::{Answer, Command, FilesRead, KubeRead, Output, ReadOp, SshRead, Target};
use runbook_model::delta::sha256;
use runbook_model::event::Receipt;
use runbook_ssh::r#become::Become;

use super::{Check, State, images};
use crate::gate::can_ask;
use crate::looks::Looks;
use crate::session::Session;

/// How long a host or a cluster may take.
const PATIENCE: Duration = Duration::from_secs(30);

/// The same at a terminal: others may have to be logged in to with passwords before it. What runs there still has no more than `PATIENCE`.
const OF_PEOPLE: Duration = Duration::from_secs(600);

/// The same where registries are asked.
const OF_IMAGES: Duration = Duration::from_secs(300);

/// KiB: with less free space, packages and images don't fit.
const LITTLE: u64 = 2 << 20;

/// Seconds: certificates and tokens fail where clocks differ more.
const CLOCKS: u64 = 60;

/// Looks at each host and cluster that the steps use, and which of the receipts name something that is gone. `stand_ins`: texts in place of
/// secrets that nobody has opened.
pub(super) async fn looked_at(
    session: Session,
    stand_ins: &[String],
    receipts: &[Option<Receipt>],
) -> (Vec<Check>, Vec<bool>) {
    let used = session.used();
    let named = images::Named::of(&session);
    let secrets = session.secrets;
    let mut inventory = session.inventory;
    let (hosts, clusters) = (inventory.hosts.clone(), inventory.clusters.clone());
    let is_open = |text: &str| !stand_ins.iter().any(|stand_in| text.contains(stand_in.as_str()));
    // No host is to count wrong passwords.
    inventory.passwords.retain(|_, password| is_open(&password.0));
    let mut locked = BTreeSet::new();
    for (host, by) in &mut inventory.elevation {
        let secret = match &*by {
            Become::Sudo { password: Some(secret) } | Become::Su { password: Some(secret) } => secret,
            Become::None | Become::Doas | Become::Sudo { password: None } | Become::Su { password: None } => continue,
        };
        if secrets.0.get(secret).is_none_or(|password| !is_open(password)) {
            locked.insert(host.clone());
            *by = Become::None;
        }
    }
    let elevation = inventory.elevation.clone();
    let looks = Looks::new(inventory, secrets);
    let now = Instant::now();
    let of_people = if can_ask() { OF_PEOPLE } else { PATIENCE };
    let entering = now + of_people;
    let of_hosts = hosts.values().filter(|host| used.hosts.contains(&host.name)).map(|host| {
        let root = match elevation.get(&host.name) {
            _ if locked.contains(&host.name) => Root::Locked,
            None | Some(Become::None) => Root::Unused,
            Some(_) => Root::Wanted,
        };
        look_at_host(&looks, host, root, entering)
    });
    let of_clusters = clusters.values().filter(|cluster| used.clusters.contains(&cluster.name)).map(|cluster| {
        let (name, created_by) = (cluster.name.clone(), cluster.created_by.clone());
        let looks = &looks;
        async move {
            let what = format!("cluster {name}");
            if let Some(step) = created_by {
                return Check::good(what, format!("the step {step} makes it"));
            }
            match looks.read(&Target::Cluster(name), &ReadOp::Kube(KubeRead::Uid), now + PATIENCE).await {
                Ok(_) => Check::good(what, "answers"),
                Err(error) => Check::bad(State::Missing, what, error.to_string(), "check its kubeconfig with kubectl"),
            }
        }
    });
    let is_locked = |receipt: &&Receipt| match &receipt.place.target {
        Target::Machine(name) => locked.contains(name),
        Target::Controller | Target::Cluster(_) | Target::Run => false,
    };
    let gone = receipts.iter().map(|receipt| receipt.as_ref().filter(|receipt| !is_locked(receipt)));
    let gone = gone.map(|receipt| is_gone(&looks, receipt, entering));
    let of_images = images::looked_at(&looks, &named, now + OF_IMAGES.max(of_people));
    let (mut checks, of_clusters, of_images, gone) =
        tokio::join!(join_all(of_hosts), join_all(of_clusters), of_images, join_all(gone));
    checks.extend(of_clusters);
    checks.extend(of_images);
    looks.close().await;
    (checks, gone)
}

/// Whether steps become root on a host.
enum Root {
    Unused,
    Wanted,
    /// They do, by a password that nobody has opened.
    Locked,
}

/// Whether what a receipt is a proof of is certainly not there any more.
async fn is_gone(looks: &Looks, receipt: Option<&Receipt>, deadline: Instant) -> bool {
    let Some(Receipt { place, read, .. }) = receipt else { return false };
    // Without its key, a repository says nothing.
    let needs_key = read.as_ref().is_some_and(|command| !command.env.is_empty());
    let asked = match read {
        Some(command) => ReadOp::Ssh(SshRead::Observe {
            commands: vec![Command { timeout_ms: command.timeout_ms.or_else(limit), ..Command::clone(command) }],
        }),
        None => ReadOp::Files(FilesRead::Stat { path: place.path.clone() }),
    };
    match looks.read(&place.target, &asked, deadline).await {
        Ok(Answer::Stat(found)) => found.is_none_or(|found| found.size != place.size),
        Ok(Answer::Outputs(outputs)) => outputs.first().is_some_and(|said| match said.exit.success() {
            true => sha256(&said.stdout.0) != place.sha256,
            false => !needs_key,
        }),
        // A host that doesn't answer has a check of its own.
        Ok(_) | Err(_) => false,
    }
}

/// For one command.
fn limit() -> Option<u32> {
    u32::try_from(PATIENCE.as_millis()).ok()
}

fn observe(commands: &[&[&str]], privileged: bool) -> ReadOp {
    let commands = commands.iter().map(|argv| Command {
        argv: argv.iter().map(|word| (*word).to_owned()).collect(),
        privileged,
        timeout_ms: limit(),
        ..Command::default()
    });
    ReadOp::Ssh(SshRead::Observe { commands: commands.collect() })
}

async fn look_at_host(looks: &Looks, host: &Host, root: Root, deadline: Instant) -> Check {
    let what = format!("host {}", host.name);
    if let Some(step) = &host.created_by {
        return Check::good(what, format!("the step {step} makes it"));
    }
    if host.transport == Transport::None {
        return Check::good(what, "nothing runs on it");
    }
    let target = Target::Machine(host.name.clone());
    let here = jiff::Timestamp::now().as_second();
    let found = looks.read(&target, &observe(&[&["df", "-Pk", "/"], &["date", "+%s"]], false), deadline).await;
    let check = match found {
        Ok(Answer::Outputs(outputs)) => judged(what, &outputs, here),
        Ok(_) => return Check::bad(State::Missing, what, "an answer of another kind", "log in by ssh and look"),
        Err(error) => {
            let cure = "switch it on; then make `ssh` to it work, since runbook logs in the same way";
            return Check::bad(State::Missing, what, error.to_string(), cure);
        }
    };
    match root {
        Root::Unused => check,
        Root::Wanted => match looks.read(&target, &observe(&[&["true"]], true), deadline).await {
            Ok(_) => check,
            Err(error) => {
                let found = format!("lets you in, but not as root: {error}");
                Check::bad(State::Missing, check.what, found, "correct its `become`")
            }
        },
        Root::Locked => {
            let found = format!("{}; not tried as root: the password isn't known here", check.found);
            Check::bad(State::Doubtful, check.what, found, "open the secret that its `become` names")
        }
    }
}

fn judged(what: String, outputs: &[Output], here: i64) -> Check {
    let text = |index: usize| outputs.get(index).map(|output| output.stdout.lossy().into_owned()).unwrap_or_default();
    let free = free(&text(0));
    let room = free.map(|free| format!(", {} GB free", free >> 20)).unwrap_or_default();
    let there: Option<i64> = text(1).trim().parse().ok();
    let apart = there.map_or(0, |there| there.abs_diff(here));
    if apart > CLOCKS {
        let found = format!("lets you in; its clock is {apart} s away from yours");
        return Check::bad(State::Doubtful, what, found, "set the clocks: certificates and tokens depend on them");
    }
    match free {
        Some(free) if free < LITTLE => {
            let found = format!("lets you in; {} MB free on /", free >> 10);
            Check::bad(State::Doubtful, what, found, "make room: packages and images need some GB")
        }
        _ => Check::good(what, format!("lets you in{room}")),
    }
}

/// KiB that are free, from the output of `df -Pk`.
fn free(df: &str) -> Option<u64> {
    df.lines().nth(1)?.split_whitespace().nth(3)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use runbook_model::call::Exit;

    use super::*;

    fn output(stdout: &str) -> Output {
        Output { exit: Exit::Code(0), stdout: stdout.into(), stderr: "".into() }
    }

    #[test]
    fn a_host_is_judged_by_what_the_steps_will_need() {
        let df = |free: u64| {
            let head = "Filesystem 1024-blocks Used Available Capacity Mounted on";
            output(&format!("{head}\n/dev/sda1 9 9 {free} 9% /\n"))
        };
        let of = |outputs: &[Output]| judged("host a".to_owned(), outputs, 1000);
        let good = of(&[df(50 << 20), output("1003\n")]);
        assert_eq!((good.state, good.found.as_str()), (State::Good, "lets you in, 50 GB free"));
        let full = of(&[df(100 << 10), output("1003\n")]);
        assert_eq!((full.state, full.found.as_str()), (State::Doubtful, "lets you in; 100 MB free on /"));
        let late = of(&[df(50 << 20), output("4600\n")]);
        assert!(late.found.contains("3600 s away"), "{}", late.found);
    }
}
