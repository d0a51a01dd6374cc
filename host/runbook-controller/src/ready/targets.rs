//! Checks that hosts and clusters accept our login, give the rights that the steps need, and have free space.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::join_all;
use runbook_language::plan::Host;
use runbook_model::call::{Answer, Command, FilesRead, KubeRead, Output, ReadOp, SshRead, Target};
use runbook_model::delta::sha256;
use runbook_model::event::Receipt;
use runbook_traits::backend::Secrets;

use super::{Readiness, ReadyCheck, dependencies, images};
use crate::frontend::Frontend;
use crate::reader::TargetReader;
use crate::session::Session;
use crate::transport;

/// The beginning of each finding about a host that was reached.
pub(super) const LETS_IN: &str = "lets you in";

/// The finding about a cluster that was reached.
pub(super) const ANSWERS: &str = "answers";

/// The time limit for a host or cluster to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// The time limit in an interactive session, where the user may first have to type passwords for other hosts. Each
/// command is still limited by `ANSWER_TIMEOUT`.
const INTERACTIVE_TIMEOUT: Duration = Duration::from_secs(600);

/// The advice for a host that is off, or refuses the login.
pub(super) const NO_LOGIN: &str = "make `ssh` to it work, since runbook logs in the same way";

/// The advice for a host on which the login user doesn't become root.
pub(super) const NO_ROOT: &str = "correct its `become`";

/// The time limit for checking images.
const IMAGES_TIMEOUT: Duration = Duration::from_secs(300);

/// The free space in KiB below which packages and images may not fit.
const MIN_FREE_KIB: u64 = 2 << 20;

/// The clock difference in seconds above which certificates and tokens fail.
const MAX_CLOCK_DIFFERENCE: u64 = 60;

/// Checks the hosts, clusters and images that the steps use. Also returns for each receipt whether its data are gone.
/// `placeholders` are the texts that replace the secrets which weren't read.
pub(super) async fn check(
    session: &Session,
    placeholders: &[String],
    receipts: &[Option<Receipt>],
    frontend: &Frontend,
) -> (Vec<ReadyCheck>, Vec<bool>) {
    let (used, needed_clusters) = (session.used_targets(), session.needed_clusters());
    let named = images::NamedImages::of(session);
    let secrets = Secrets(session.secrets.0.clone());
    let mut inventory = session.inventory.clone();
    let (hosts, clusters) = (inventory.hosts.clone(), inventory.clusters.clone());
    let is_real = |text: &str| !placeholders.iter().any(|placeholder| text.contains(placeholder.as_str()));
    let locked = inventory.drop_passwords(&secrets, is_real);
    let as_root: BTreeSet<&String> = hosts.keys().filter(|host| inventory.becomes_root(host)).collect();
    let reader = TargetReader::new(inventory, secrets, frontend);

    let now = Instant::now();
    let login_timeout = if frontend.prompts.is_interactive() { INTERACTIVE_TIMEOUT } else { ANSWER_TIMEOUT };
    let login_deadline = now + login_timeout;
    let of_hosts = hosts.values().filter(|host| used.hosts.contains(&host.name)).map(|host| {
        let root = if locked.contains(&host.name) {
            RootAccess::Locked
        } else if as_root.contains(&host.name) {
            RootAccess::Wanted
        } else {
            RootAccess::Unused
        };
        check_host(&reader, host, root, login_deadline)
    });
    let of_clusters = clusters.values().filter(|cluster| needed_clusters.contains(&cluster.name)).map(|cluster| {
        let (name, created_by) = (cluster.name.clone(), cluster.created_by.clone());
        let reader = &reader;
        async move {
            let what = format!("cluster {name}");
            if let Some(step) = created_by {
                return ReadyCheck::good(what, format!("the step {step} makes it"));
            }
            match reader.read(&Target::Cluster(name), &ReadOp::Kube(KubeRead::Uid), now + ANSWER_TIMEOUT).await {
                Ok(_) => ReadyCheck::good(what, ANSWERS),
                Err(error) => {
                    ReadyCheck::bad(Readiness::Missing, what, error.to_string(), "check its kubeconfig with kubectl")
                }
            }
        }
    });
    let is_locked = |receipt: &&Receipt| match &receipt.place.target {
        Target::Machine(name) => locked.contains(name),
        Target::Controller | Target::Cluster(_) | Target::Run => false,
    };
    let gone = receipts.iter().map(|receipt| receipt.as_ref().filter(|receipt| !is_locked(receipt)));
    let gone = gone.map(|receipt| is_gone(&reader, receipt, login_deadline));
    let of_images = images::check(&reader, &named, now + IMAGES_TIMEOUT.max(login_timeout));

    let (mut checks, of_clusters, of_images, gone) =
        tokio::join!(join_all(of_hosts), join_all(of_clusters), of_images, join_all(gone));
    checks.extend(of_clusters);
    checks.extend(of_images);
    let is_up =
        |host: &str| checks.iter().any(|it| it.what == format!("host {host}") && it.state != Readiness::Missing);
    let of_dependencies = dependencies::check(session, &reader, &is_up).await;
    checks.extend(of_dependencies);
    reader.close().await;
    (checks, gone)
}

/// Says whether steps become root on a host.
enum RootAccess {
    Unused,
    Wanted,
    /// They do, but with a password that wasn't read.
    Locked,
}

/// True if the data of a receipt are certainly gone or changed.
async fn is_gone(reader: &TargetReader, receipt: Option<&Receipt>, deadline: Instant) -> bool {
    let Some(Receipt { place, read, .. }) = receipt else { return false };
    // A command that needs a key fails without it, so its failure proves nothing.
    let needs_key = read.as_ref().is_some_and(|command| !command.env.is_empty());
    let asked = match read {
        Some(command) => ReadOp::Ssh(SshRead::Observe {
            commands: vec![Command { timeout_ms: command.timeout_ms.or_else(limit), ..Command::clone(command) }],
        }),
        None => ReadOp::Files(FilesRead::Stat { path: place.path.clone() }),
    };
    match reader.read(&place.target, &asked, deadline).await {
        Ok(Answer::Stat(found)) => found.is_none_or(|found| found.size != place.size),
        Ok(Answer::Outputs(outputs)) => outputs.first().is_some_and(|output| match output.exit.success() {
            true => sha256(&output.stdout.0) != place.sha256,
            false => !needs_key,
        }),
        // A host that doesn't answer is reported by its own check.
        Ok(_) | Err(_) => false,
    }
}

/// Returns the time limit of one command in milliseconds.
fn limit() -> Option<u32> {
    u32::try_from(ANSWER_TIMEOUT.as_millis()).ok()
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

async fn check_host(reader: &TargetReader, host: &Host, root: RootAccess, deadline: Instant) -> ReadyCheck {
    let what = format!("host {}", host.name);
    if let Some(step) = &host.created_by {
        return ReadyCheck::good(what, format!("the step {step} makes it"));
    }
    if !transport::runs_commands(host) {
        return ReadyCheck::good(what, "nothing runs on it");
    }

    let target = Target::Machine(host.name.clone());
    let here = jiff::Timestamp::now().as_second();
    let found = reader.read(&target, &observe(&[&["df", "-Pk", "/"], &["date", "+%s"]], false), deadline).await;
    let check = match found {
        Ok(Answer::Outputs(outputs)) => judge_host(what, &outputs, here),
        Ok(_) => {
            return ReadyCheck::bad(Readiness::Missing, what, "an answer of another kind", "log in by ssh and look");
        }
        Err(error) => {
            return ReadyCheck::bad(Readiness::Missing, what, error.to_string(), NO_LOGIN);
        }
    };

    match root {
        RootAccess::Unused => check,
        RootAccess::Wanted => match reader.read(&target, &observe(&[&["true"]], true), deadline).await {
            Ok(_) => check,
            Err(error) => {
                let found = format!("{LETS_IN}, but not as root: {error}");
                ReadyCheck::bad(Readiness::Missing, check.what, found, NO_ROOT)
            }
        },
        RootAccess::Locked => {
            let found = format!("{}; not tried as root: the password isn't known here", check.found);
            ReadyCheck::bad(Readiness::Doubtful, check.what, found, "open the secret that its `become` names")
        }
    }
}

/// Judges the free space and the clock of a host. `here` is the local time in seconds.
fn judge_host(what: String, outputs: &[Output], here: i64) -> ReadyCheck {
    let text = |index: usize| outputs.get(index).map(|output| output.stdout.lossy().into_owned()).unwrap_or_default();
    let free = free(&text(0));
    let room = free.map(|free| format!(", {} GB free", free >> 20)).unwrap_or_default();
    let there: Option<i64> = text(1).trim().parse().ok();
    let apart = there.map_or(0, |there| there.abs_diff(here));
    if apart > MAX_CLOCK_DIFFERENCE {
        let found = format!("{LETS_IN}; its clock is {apart} s away from yours");
        return ReadyCheck::bad(
            Readiness::Doubtful,
            what,
            found,
            "set the clocks: certificates and tokens depend on them",
        );
    }
    match free {
        Some(free) if free < MIN_FREE_KIB => {
            let found = format!("{LETS_IN}; {} MB free on /", free >> 10);
            ReadyCheck::bad(Readiness::Doubtful, what, found, "make room: packages and images need some GB")
        }
        _ => ReadyCheck::good(what, format!("{LETS_IN}{room}")),
    }
}

/// Parses the free KiB from the output of `df -Pk`.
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
        let of = |outputs: &[Output]| judge_host("host a".to_owned(), outputs, 1000);
        let good = of(&[df(50 << 20), output("1003\n")]);
        assert_eq!((good.state, good.found.as_str()), (Readiness::Good, "lets you in, 50 GB free"));
        let full = of(&[df(100 << 10), output("1003\n")]);
        assert_eq!((full.state, full.found.as_str()), (Readiness::Doubtful, "lets you in; 100 MB free on /"));
        let late = of(&[df(50 << 20), output("4600\n")]);
        assert!(late.found.contains("3600 s away"), "{}", late.found);
    }
}
