//! The stack of sent and deferred changes, which an undo works through from the top.

use crate::call::{Change, Prior, Request, Response};
use crate::event::{Diff, Instance};
use crate::state::CallId;

/// A change that was sent or deferred.
#[derive(Debug, Clone)]
pub struct StackEntry {
    /// The step instance that made the call.
    pub instance: Instance,
    /// The number of the call.
    pub call: u32,
    /// The number of the `Intended` or `Deferred` record.
    pub record: u64,
    /// The change and its target.
    pub request: Request,
    /// The granted path that allowed the change.
    pub jail: Option<String>,
    /// An encrypted value. For a sent change it is the prior with file contents. For a deferred change it is the
    /// request, if `request` hides some of its values.
    pub kept: Option<String>,
    /// Says whether the change was sent, or only deferred to the end of its step or block.
    pub kind: StackEntryKind,
}

/// The two kinds of stack entry.
#[derive(Debug, Clone)]
pub enum StackEntryKind {
    /// The change was sent to its target.
    Change(Box<SentChange>),
    /// The change was deferred. It may have been carried out or dropped since.
    Deferred,
}

/// A change that was sent to its target.
#[derive(Debug, Clone)]
pub struct SentChange {
    /// The state before the change, without file contents.
    pub prior: Prior,
    /// The difference that the change made.
    pub diff: Diff,
    /// The number of the instance's call that this change undid.
    pub undoes: Option<u32>,
    /// True if the change is part of an undo: it reverts a change that a step or a redo made.
    pub is_undo: bool,
    /// The answer. `None` while the change is in doubt.
    pub response: Option<Response>,
    /// A person's statement on a change in doubt: true if it was carried out.
    pub resolved: Option<bool>,
}

impl StackEntry {
    /// Returns the id of the entry's call.
    pub fn id(&self) -> CallId {
        (self.instance.clone(), self.call)
    }

    /// Returns the change in the entry's request.
    pub fn change(&self) -> Option<&Change> {
        match &self.request.call {
            crate::call::Call::Change(change) => Some(change),
            crate::call::Call::Read(_) | crate::call::Call::Note(_) => None,
        }
    }

    /// Returns the details of a sent change. `None` for a deferred one.
    pub fn sent(&self) -> Option<&SentChange> {
        match &self.kind {
            StackEntryKind::Change(sent) => Some(sent),
            StackEntryKind::Deferred => None,
        }
    }
}
