//! The objects that belong to the data of Kubernetes PVCs. `save` and `restore` move the data themselves.
//!
//! A backup runs `check`, which notices a `loss`, then `stage`, which writes each PVC's `record` and `secrets` for its
//! snapshot, `copy`, and at last `confirm`. A restore runs `survey`, which decides everything and changes nothing, then
//! `prepare`, and after the data, `finish`.

pub(crate) mod check;
pub(crate) mod confirm;
pub(crate) mod copy;
pub(crate) mod finish;
mod history;
mod loss;
pub(crate) mod lost;
mod nodes;
pub(crate) mod pod;
pub(crate) mod prepare;
mod record;
mod secrets;
mod selection;
pub(crate) mod stage;
mod storage;
pub(crate) mod survey;
mod usage;
pub(crate) mod watch;
mod work;
mod workloads;
