//! Collects the diagnostics of a file.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;

use super::node::{Data, Node};
use crate::diagnostic::{Diagnostic, Source};

/// Reports diagnostics at positions in one file.
pub(crate) struct Reporter<'o> {
    /// The file.
    pub(crate) source: Arc<Source>,
    /// The diagnostics of all files. They are sorted by position at the end, so the order of reporting only matters
    /// between diagnostics with the same span.
    pub(crate) out: &'o RefCell<Vec<Diagnostic>>,
}

impl Reporter<'_> {
    /// Reports a diagnostic at a span of this file.
    pub(crate) fn report(&self, span: &Range<usize>, diagnostic: Diagnostic) {
        self.out.borrow_mut().push(diagnostic.at(&self.source, span.clone()));
    }

    /// Reports a value of the wrong type, unless a syntax error was already reported for it.
    pub(crate) fn wrong_type(&self, key: &str, expected: &str, node: &Node) {
        if !matches!(node.data, Data::Broken) {
            let message = format!("`{key}` must be {expected}, not {}", node.kind());
            self.report(&node.span, Diagnostic::error("wrong-type", message).label(format!("expected {expected}")));
        }
    }
}
