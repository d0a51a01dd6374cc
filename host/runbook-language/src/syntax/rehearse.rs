//! The syntax of `[rehearse]`.

use super::node::{Entry, Spanned};
use super::table::table;
use super::values::{ANY, Bool, IdMap, StrList};

table! {
    /// The settings for rehearsals. The names of inputs and steps in it aren't resolved yet.
    struct Rehearse("`rehearse`") {
        /// Other values for inputs.
        inputs: Vec<Entry> = IdMap("an input", ANY),
        /// The ids of steps to skip.
        skip: Vec<Spanned<String>> = StrList,
        /// Absolute paths to copy from the real hosts.
        copy: Vec<Spanned<String>> = StrList,
        /// Debian packages that the machines have from the start.
        packages: Vec<Spanned<String>> = StrList,
        /// Lets the machines reach the internet, but no private address.
        internet: bool = Bool,
        /// Lets the machines run containers.
        containers: bool = Bool,
    }
}
