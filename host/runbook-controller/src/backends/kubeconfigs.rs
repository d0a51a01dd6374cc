//! Fetches the kubeconfigs of the inventory's clusters.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use runbook_kube::{ClusterAccess, KubeconfigSource, Origin, join_kubeconfigs};
use runbook_language::plan::Kubeconfig;
use runbook_language::prepare;
use runbook_model::call::{Answer, CallError, Command, ReadOp, SshRead, Target};
use runbook_traits::backend::CallContext;

use super::machines::Machines;
use crate::files;
use crate::inventory::Inventory;

/// Reads kubeconfigs from local files, or from the output of a command on a host.
pub(super) struct Kubeconfigs {
    pub(super) inventory: Arc<Inventory>,
    pub(super) machines: Arc<Machines>,
}

#[async_trait]
impl KubeconfigSource for Kubeconfigs {
    async fn kubeconfig(&self, cluster: &str, ctx: &CallContext) -> Result<ClusterAccess, CallError> {
        let known = self.inventory.clusters.get(cluster);
        let known = known.ok_or_else(|| CallError::Invalid(format!("there is no cluster {cluster}")))?;
        let (kubeconfig, origin) = match &known.kubeconfig {
            Kubeconfig::File(path) => self.read_files(cluster, path)?,
            Kubeconfig::Host { hosts, command, privileged } => {
                self.ask_hosts(cluster, hosts, command, *privileged, ctx).await?
            }
        };
        Ok(ClusterAccess {
            kubeconfig,
            origin,
            context: known.context.clone(),
            server: known.server.clone(),
            uid: known.uid.clone(),
            via: known.via.clone().and_then(|host| self.machines.tunnel(host)),
        })
    }
}

impl Kubeconfigs {
    /// Reads a kubeconfig file, or merges a list of them that is separated by colons.
    fn read_files(&self, cluster: &str, path: &str) -> Result<(String, Origin), CallError> {
        let absolute =
            |path: &str| PathBuf::from(prepare::absolute(path, &self.inventory.folder, &self.inventory.home));
        let read = |path: &Path| {
            files::read_text(path).map_err(|error| {
                CallError::Invalid(format!("the kubeconfig of {cluster} cannot be read: {}: {error}", path.display()))
            })
        };
        let whole = absolute(path);
        if path.contains(':') && !whole.exists() {
            // As kubectl does with $KUBECONFIG, files of the list that don't exist are skipped.
            let files = path.split(':').filter(|path| !path.is_empty()).map(absolute);
            let files: Vec<PathBuf> = files.filter(|path| path.exists()).collect();
            let first = files.first().cloned().unwrap_or(whole);
            let texts = if files.is_empty() { vec![first.clone()] } else { files };
            let texts: Result<Vec<(PathBuf, String)>, CallError> =
                texts.into_iter().map(|path| Ok((path.clone(), read(&path)?))).collect();
            Ok((join_kubeconfigs(&texts?)?, Origin::File(first)))
        } else {
            Ok((read(&whole)?, Origin::File(whole)))
        }
    }

    /// Runs the command on one host after another, and returns the first output of a successful run.
    async fn ask_hosts(
        &self,
        cluster: &str,
        hosts: &[String],
        argv: &[String],
        privileged: bool,
        ctx: &CallContext,
    ) -> Result<(String, Origin), CallError> {
        let command = Command { argv: argv.to_vec(), privileged, timeout_ms: Some(60_000), ..Command::default() };
        let read = ReadOp::Ssh(SshRead::Observe { commands: vec![command] });
        let mut failed = Vec::new();
        for host in hosts {
            match self.machines.backend().read(&Target::Machine(host.clone()), &read, ctx).await {
                Ok(Answer::Outputs(outputs)) => match outputs.into_iter().next() {
                    Some(output) if output.exit.success() => {
                        let text = output.stdout.lossy().into_owned();
                        return Ok((text, Origin::Machine(host.clone())));
                    }
                    Some(output) => {
                        let stderr = output.stderr.lossy();
                        let tail = stderr.trim().lines().last().unwrap_or_default();
                        failed.push(format!("{host}: {}: {tail}", output.exit));
                    }
                    None => failed.push(format!("{host}: no answer")),
                },
                Ok(_) => failed.push(format!("{host}: an answer of another kind")),
                Err(error) => failed.push(format!("{host}: {error}")),
            }
        }
        Err(CallError::Unreachable(format!(
            "the kubeconfig of {cluster} could not be got by `{}`: {}",
            argv.join(" "),
            failed.join("; ")
        )))
    }
}
