//! Expressions: `{{ ... }}` in texts, and the bare ones of `when`, `unless` and `key`.
//!
//! The syntax is minijinja's, strict: an undefined name is an error. Special in a text are `{{ ... }}` and statements such as
//! `{% for ... %}`; any other `{%`, and `{#`, are plain characters, since shell scripts contain them. Substitution is one pass, and
//! results are never rendered again, so what a host answers is data for ever.
//!
//! Three things are decided here for the whole program: when a value is *unknown* in a plan (conservatively, by the names that
//! an expression uses), which inputs are *computed* from outputs (grants treat them otherwise), and that the value of a
//! *secret* is never seen: in expressions a mark stands for it, afterwards a reference.

mod context;
mod convert;
mod eval;
mod facts;
mod filters;
mod scope;
mod secret;
pub mod syntax;
mod wanted;

pub(crate) use eval::SECRET_HELP;
pub use eval::{ExprError, Item, Items, Rendered, Unknown, condition, items, key, on_hosts, render, text, uses_only};
pub use facts::{FACTS, Needs, SCRIPT as FACTS_SCRIPT, needs_facts, read_facts, read_system, uses_facts};
pub use filters::{filter_names, function_names, method_names, test_names};
pub use scope::{HostView, InstanceView, Outputs, RunView, Scope};
pub use secret::{SECRET, TEXT, is_reference, is_reserved, reference as secret_reference};
pub use wanted::wanted_steps;

#[cfg(test)]
mod tests;
