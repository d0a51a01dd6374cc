//! Uncordons the nodes that an undo has cordoned, if it stops halfway.
//!
//! The undo of a block with a cordon begins by cordoning the node again, so that the block's steps are undone on a node without new pods.

use runbook_model::call::Act;
use runbook_model::event::Event;
use runbook_model::history::Entry;

use super::change::Fate;
use super::{Scope, Unwinding, Unwound};
use crate::broker::Pulse;
use crate::journal::JournalError;
use crate::quorum::cordoned_node;

impl Unwinding<'_> {
    /// Redoes the uncordons that were undone. The next undo cordons these nodes again before it goes on.
    pub(super) async fn uncordon(&self, unwound: &mut Unwound) -> Result<(), JournalError> {
        if self.scope.redo {
            return Ok(());
        }
        let history = self.shared.history().await?;
        let scope = Scope { includes: self.scope.includes, spares: &|_| false, force: false, redo: true };
        let redo = Unwinding { shared: self.shared, history: &history, scope };
        for entry in history.stack.iter().rev().filter(|entry| (self.scope.includes)(&entry.instance)) {
            let (Some(node), Some(made)) = (node_of(entry), entry.made()) else { continue };
            // Without the step's own cordon in effect, the undo has finished with this node.
            let mut in_effect = history.in_effect(false).filter(|other| other.instance == entry.instance);
            if !redo.is_due(entry, made) || !in_effect.any(|other| node_of(other).as_ref() == Some(&node)) {
                continue;
            }
            let (instance, call) = (entry.instance.clone(), entry.call);
            let pulse = Pulse::after(history.past(&instance), self.shared.now_ms());
            self.append(Event::TakingBack { instance: instance.clone(), call, summary: format!("cordon Node {node}") })
                .await?;
            let note = match redo.take_back(entry, made, &pulse).await? {
                Ok(Some(Fate::TakenBack(how, _))) => {
                    self.append(Event::TakenBack { instance: instance.clone(), call, how }).await?;
                    unwound.taken_back = unwound.taken_back.saturating_sub(1);
                    format!("Node {node} takes pods again until the undo goes on")
                }
                Ok(Some(Fate::Left(_)) | None) | Err(_) => {
                    format!("Node {node} may still be cordoned: `kubectl uncordon {node}`")
                }
            };
            unwound.notes.push(format!("{instance}: {note}"));
            self.append(Event::UndoNote { instance, call, note }).await?;
        }
        Ok(())
    }
}

/// Returns the node that a change cordons.
fn node_of(entry: &Entry) -> Option<String> {
    match &entry.change()?.act {
        Act::Kube(act) => cordoned_node(act),
        Act::Ssh(_) | Act::Files(_) => None,
    }
}
