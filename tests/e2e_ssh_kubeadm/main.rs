//! A control plane behind one address: etcd and keepalived are real.

mod ha;
mod house;
mod real;
mod restore;
#[path = "../e2e_ssh_clusters/story.rs"]
mod story;
mod third;
