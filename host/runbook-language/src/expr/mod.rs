//! Expressions: `{{ ... }}` in strings, and those without braces in `when`, `unless` and `key`.
//!
//! The syntax is minijinja's, in strict mode: an undefined name is an error. Only `{{ ... }}` and statements such as
//! `{% for ... %}` are special. Any other `{%`, and `{#`, are plain characters, since shell scripts contain them.
//! Results are never rendered again, so output from a host can't become an expression.
//!
//! This module makes three decisions for the whole program. A value is *unknown* in a plan if any name in its
//! expression is unknown. An input is *computed* if it depends on outputs of steps, and grants treat it differently.
//! The value of a *secret* is never visible: a marker replaces it in expressions, and a reference in their results.

mod context;
mod convert;
mod eval;
mod facts;
mod filters;
mod for_each;
mod referenced_steps;
mod scope;
mod secret;
pub mod syntax;
mod trust;

pub(crate) use eval::SECRET_HELP;
pub use eval::{ExprError, Rendered, Unknown, condition, on_hosts, render, text, uses_only};
pub use facts::{FACTS, Needs, SCRIPT as FACTS_SCRIPT, needs_facts, read_facts, read_system, uses_facts};
pub use filters::{filter_names, function_names, method_names, test_names};
pub use for_each::{Item, Items, items, key};
pub use referenced_steps::wanted_steps;
pub use scope::{HostView, InstanceView, Outputs, RunView, Scope};
pub use secret::{SECRET, TEXT, is_reference, is_reserved, reference as secret_reference};
pub use trust::{Trust, trust_in};

#[cfg(test)]
mod tests;
