//! Simulates the inside of pods. Each pod is a [`Machine`] with its PVCs mounted.

use runbook_model::call::{CallError, Exit, ObjectRef, PodOutput};
use serde_json::Value;

use super::Cluster;
use crate::machine::{Invocation, Machine};
use crate::tree::Node;

/// The reason why a command didn't run in a pod.
pub(crate) enum PodExecError {
    /// The simulated world has no rule for the program that the pod should run.
    Program(String),
    Call(CallError),
}

impl Cluster {
    /// Runs `work` on the machine of a running pod, with its volumes mounted.
    pub(crate) fn within<T>(&mut self, pod: &ObjectRef, work: impl FnOnce(&mut Machine) -> T) -> Result<T, CallError> {
        let mounts = match self.get(pod)? {
            None => return Err(CallError::NotFound(format!("{pod} is not there"))),
            Some(live) if live["status"]["phase"] != "Running" => {
                return Err(CallError::Conflict(format!("{pod} does not run")));
            }
            Some(live) => mounts(live),
        };

        let namespace = pod.namespace.clone().unwrap_or_default();
        let name = format!("{namespace}/{}", pod.name);
        let fresh = || Machine { programs: self.programs.clone(), ..Machine::default() };
        let mut machine = self.pods.remove(&name).unwrap_or_else(fresh);
        let places: Vec<String> = mounts.iter().map(|mount| self.place_of(&namespace, &mount.claim)).collect();
        for (Mount { top, .. }, place) in mounts.iter().zip(&places) {
            machine.tree.put(top, Node::directory(0o755));
            for (path, node) in self.volumes.entry(place.clone()).or_default().iter() {
                machine.tree.put(&format!("{top}{path}"), node.clone());
            }
        }

        let done = work(&mut machine);
        for (Mount { top, read_only, .. }, place) in mounts.iter().zip(places) {
            if !read_only {
                self.volumes.insert(place, machine.tree.below(top));
            }
            machine.tree.remove(top);
        }
        self.pods.insert(name, machine);
        Ok(done)
    }

    /// Returns the content of a file in a pod, or `None` if the file doesn't exist.
    pub(crate) fn read(&mut self, pod: &ObjectRef, path: &str) -> Result<Option<Vec<u8>>, CallError> {
        self.within(pod, |machine| machine.tree.read(path).ok().map(<[u8]>::to_vec))
    }

    pub(crate) fn execute(
        &mut self,
        pod: &ObjectRef,
        call: &Invocation,
        killed: bool,
    ) -> Result<PodOutput, PodExecError> {
        let output = self.within(pod, |machine| machine.run(call, killed)).map_err(PodExecError::Call)?;
        let output =
            output.ok_or_else(|| PodExecError::Program(format!("{pod} has no program for {}", call.describe())))?;
        let exit_code = match output.exit {
            Exit::Code(code) => code,
            Exit::Signal(_) => 137,
        };
        Ok(PodOutput { exit_code, stdout: output.stdout, stderr: output.stderr })
    }
}

/// A PVC that a pod has mounted.
struct Mount {
    claim: String,
    top: String,
    read_only: bool,
}

fn mounts(pod: &Value) -> Vec<Mount> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().map(|text| text.trim_end_matches('/').to_owned());
    let mut found = Vec::new();
    for volume in list(&pod["spec"]["volumes"]) {
        let Some(claim) = text(&volume["persistentVolumeClaim"]["claimName"]) else { continue };
        for container in list(&pod["spec"]["containers"]) {
            let mounts = list(&container["volumeMounts"]);
            found.extend(mounts.iter().filter(|mount| mount["name"] == volume["name"]).filter_map(|mount| {
                let (claim, read_only) = (claim.clone(), mount["readOnly"] == true);
                Some(Mount { claim, top: text(&mount["mountPath"])?, read_only })
            }));
        }
    }
    found
}
