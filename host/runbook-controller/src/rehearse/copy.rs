//! Copies the paths that the runbook lists from the real hosts to their machines, without keys.

use std::path::Path;
use std::time::{Duration, Instant};

use runbook_model::call::{Answer, Command, ReadOp, SshRead, Target};

use crate::frontend::Frontend;
use crate::reader::TargetReader;
use crate::session::Session;
use crate::{files, transport};

/// Patterns of the files that a rehearsal must not get. With the real `.ssh`, a machine would also refuse our login.
const EXCLUDED: &str = "*.key *.pem *.p12 *.pfx *.jks *.keytab *_key id_* .ssh .gnupg .kube kubeconfig *.kubeconfig \
    .env *.env .netrc .pgpass shadow shadow- gshadow *secret* *password* *credential*";

/// The time limit for one host.
const COPY_TIMEOUT: Duration = Duration::from_secs(600);

/// Saves an archive of each host's paths in its machine's folder. A host that doesn't answer is skipped with a hint,
/// since its loss may be the reason for the rehearsal.
pub(super) async fn from_real_hosts(session: Session, paths: &[String], folder: &Path, frontend: &Frontend) {
    let hosts = session.inventory.hosts.clone();
    let reader = TargetReader::new(session.inventory, session.secrets, frontend);
    let mut argv: Vec<String> = ["tar", "-C", "/", "--ignore-failed-read"].map(str::to_owned).to_vec();
    argv.extend(EXCLUDED.split_whitespace().map(|name| format!("--exclude={name}")));
    argv.extend(["-czf".to_owned(), "-".to_owned()]);
    argv.extend(paths.iter().map(|path| path.trim_start_matches('/').to_owned()));

    for host in hosts.values().filter(|host| transport::runs_commands(host) && host.created_by.is_none()) {
        let command = Command { argv: argv.clone(), privileged: true, ..Command::default() };
        let read = ReadOp::Ssh(SshRead::Observe { commands: vec![command] });
        let archive = match reader.read(&Target::Machine(host.name.clone()), &read, Instant::now() + COPY_TIMEOUT).await
        {
            // The exit code is ignored: if some paths are missing, tar exits with 2 but archives the others.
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
            archive.and_then(|archive| files::write_private(&file, &archive).map_err(|error| error.to_string()));
        if let Err(why) = written {
            frontend.hint(&format!("nothing was copied from {}: {why}", host.name));
        }
    }
    reader.close().await;
}
