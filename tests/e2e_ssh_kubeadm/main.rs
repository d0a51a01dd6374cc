//! A control plane behind one address: etcd and keepalived are real.

mod ha;
mod house;
mod real;
mod restore;
mod third;
