//! The syntax of `[rehearse]`.

use super::node::{Entry, Spanned};
use super::table::table;
use super::values::{ANY, Bool, IdMap, Str, StrList};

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
        /// Lets Docker on the machines pull images from public registries.
        images: bool = Bool,
        /// The input that names a restic repository, which the machines can read with `--real-backup`.
        backup: Option<Spanned<String>> = Str,
        /// The secrets that keep their real values with `--real-backup`.
        real_secrets: Vec<Spanned<String>> = StrList,
        /// The reason why the runbook can't be rehearsed.
        why_not: Option<Spanned<String>> = Str,
    }
}
