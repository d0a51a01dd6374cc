//! The state that runs keep on a machine: the lease, the marks of commands, and the notes that steps are due.

pub(crate) mod due;
pub(crate) mod lease;
pub(crate) mod marks;
