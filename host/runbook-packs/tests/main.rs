//! The tests of packs, in one program.

mod dishonest;
mod foreign;
mod layout;
mod lock;
mod packs;
mod read;
mod sshsig;
