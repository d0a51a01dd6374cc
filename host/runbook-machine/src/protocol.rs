//! The protocol between the controller and a helper shell: the text that is sent, and the parsers for the answers.
//! Nothing here talks to a machine.

pub(crate) mod file_answer;
pub(crate) mod file_query;
pub(crate) mod flush;
pub(crate) mod frame;
pub(crate) mod item;
pub(crate) mod lines;
pub(crate) mod mark_spec;
pub(crate) mod output;
pub(crate) mod path;
pub(crate) mod prepare;
pub(crate) mod quote;
pub(crate) mod script;
pub(crate) mod secrets;
mod spool;
pub(crate) mod worker;
