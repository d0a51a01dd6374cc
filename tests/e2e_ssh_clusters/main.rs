//! k3s and Talos come back, on stand-ins with recorded outputs.

mod disks;
mod home;
mod k3s;
mod stored;
mod stories;
mod story;
mod support;
mod talos;
