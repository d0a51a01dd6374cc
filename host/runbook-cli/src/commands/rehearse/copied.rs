//! What the machines have of the real hosts: the paths that the runbook lists, without keys.

use std::path::Path;
use std::time::{Duration, Instant};

use runbook_language::plan::Transport;
use runbook_model::call::{Answer, Command, ReadOp, SshRead, Target};

use crate::display::hint;
use crate::looks::Looks;
use crate::runs_dir;
use crate::session::Session;

/// Names of what a rehearsal must not have. With the real `.ssh`, a machine wouldn't let it in either.
const KEYS: &str = "*.key *.pem *.p12 *.pfx *.jks *.keytab *_key id_* .ssh .gnupg .kube kubeconfig *.kubeconfig \
    .env *.env .netrc .pgpass shadow shadow- gshadow *secret* *password* *credential*";

/// How long a host may take.
const PATIENCE: Duration = Duration::from_secs(600);

/// Copies the paths of each host to where its machine finds them. A host that doesn't answer has none: that may be the reason for the rehearsal.
pub(super) async fn from_the_real_hosts(session: Session, paths: &[String], folder: &Path) {
    let hosts = session.inventory.hosts.clone();
    let looks = Looks::new(session.inventory, session.secrets);
    let mut argv: Vec<String> = ["tar", "-C", "/", "--ignore-failed-read"].map(str::to_owned).to_vec();
    argv.extend(KEYS.split_whitespace().map(|name| format!("--exclude={name}")));
    argv.extend(["-czf".to_owned(), "-".to_owned()]);
    argv.extend(paths.iter().map(|path| path.trim_start_matches('/').to_owned()));
    for host in hosts.values().filter(|host| host.transport != Transport::None && host.created_by.is_none()) {
        let command = Command { argv: argv.clone(), privileged: true, ..Command::default() };
        let read = ReadOp::Ssh(SshRead::Observe { commands: vec![command] });
        let archive = match looks.read(&Target::Machine(host.name.clone()), &read, Instant::now() + PATIENCE).await {
            // Where some paths aren't there, its exit code is 2, and the others are in it.
            Ok(Answer::Outputs(outputs)) => match outputs.into_iter().next() {
                Some(output) if !output.stdout.0.is_empty() => Ok(output.stdout.0),
                Some(output) => {
                    Err(output.stderr.lossy().trim().lines().last().unwrap_or("tar said nothing").to_owned())
                }
                None => Err("tar said nothing".to_owned()),
            },
            Ok(_) => Err("an answer of another kind".to_owned()),
            Err(error) => Err(error.to_string()),
        };
        let file = folder.join("machines").join(&host.name).join("copied.tar.gz");
        let written =
            archive.and_then(|archive| runs_dir::write_private(&file, &archive).map_err(|error| error.to_string()));
        if let Err(why) = written {
            hint(&format!("nothing was copied from {}: {why}", host.name));
        }
    }
    looks.close().await;
}
