//! The real API server and kubectl on machines whose MicroK8s or k3s is a stand-in.

use std::path::PathBuf;

use crate::programs::programs;
use crate::tools::tests_dir;

/// The folders that a machine needs to run `/opt/house/apiserver`, for [`MachineSpec::binds`](crate::MachineSpec::binds).
pub fn apiserver_binds() -> Vec<(PathBuf, PathBuf)> {
    vec![
        (programs("kubernetes"), "/opt/kubernetes".into()),
        (programs("kubectl"), "/opt/kubectl".into()),
        (tests_dir().join("standins/house"), "/opt/house".into()),
    ]
}
