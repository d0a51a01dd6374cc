//! What the tests of runbook stand on: real components, brought up by the labs of this crate.
//!
//! - [`TestEnv`] runs the built `runbook` in a world of its own and looks at what came out.
//! - [`component`] builds the guest programs of `components/`.
//! - [`Tree`] is a directory as it was, to compare with what it is.
//! - [`SshLab`] starts OpenSSH servers, each of them on a [`Machine`] with a file system of its own.
//! - [`Lan`] is a network of their own for such machines, which can be given other addresses there.
//! - [`DockerLab`] has hosts on such a network, with Docker, Compose and images of databases.
//! - [`Wire`] is a long way to one of them, and counts what goes over it: round trips, bytes.
//! - [`Registry`], [`Microk8s`], [`PulumiProject`]: what the microk8s and pulumi plugins act upon.
//! - [`programs`] installs current versions of Kubernetes, Helm, Compose, restic and databases.
//! - [`Cluster`] is the Kubernetes that `tests/kube-lab/lab` brought up.
//!
//! Everything here panics where it cannot do its work: it runs in tests alone.

mod apiserver;
mod cache;
mod cluster;
mod component;
mod cuts;
mod disk;
mod docker;
mod docker_host;
mod env;
mod fixture;
mod gateway;
mod images;
mod jobs;
mod lan;
mod machine;
mod microk8s;
mod outcome;
mod program;
mod programs;
mod pulumi;
mod registry;
mod restic;
mod served;
mod soak;
mod sops;
mod sshd;
mod system;
mod terminal;
mod tools;
mod tree;
mod wire;

pub use apiserver::apiserver_binds;
pub use cluster::Cluster;
pub use component::component;
pub use cuts::{cuts, every_cut};
pub use docker::Docker;
pub use docker_host::{DockerHost, DockerLab, DockerProcesses, LAB_REGISTRY};
pub use env::{TestEnv, behind, shared_cache, target_dir};
pub use fixture::Fixture;
pub use gateway::{Gateway, Mishap};
pub use images::publish as publish_image;
pub use jobs::lend_plugins_to_jobs;
pub use lan::{Lan, Renderer};
pub use machine::{Machine, MachineSpec};
pub use microk8s::{Generation, Microk8s};
pub use outcome::{Outcome, Running, filtered};
pub use programs::{install_programs, programs};
pub use pulumi::PulumiProject;
pub use registry::{Image, Registry, cri_pull};
pub use restic::{cheapen_restic_key, create_restic_repository, install_restic};
pub use served::{Served, request};
pub use soak::{seed, soak_cases, soak_seeds};
pub use sshd::{LOGIN_FREE, LOGIN_PASSWORD, LOGIN_PLAIN, PASSWORD, SshHost, SshLab};
pub use system::System;
pub use tools::{free_port, tests_dir, wait_until};
pub use tree::Tree;
pub use wire::{Fault, Traffic, Way, Wire};
