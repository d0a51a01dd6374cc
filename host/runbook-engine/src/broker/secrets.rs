//! The secrets that a step holds: those it was given, and those that it has seen.

use std::collections::BTreeSet;
use std::sync::Arc;

use runbook_model::call::Response;
use runbook_model::redact;
use runbook_traits::backend::Secrets;

use crate::broker::StepBroker;
use crate::shared::lock;

/// The secrets that a step holds.
#[derive(Clone)]
pub(super) struct Held {
    pub(super) names: BTreeSet<String>,
    values: Arc<Secrets>,
}

impl Held {
    pub(super) fn new(names: BTreeSet<String>, all: &Secrets) -> Self {
        let values = names.iter().filter_map(|name| Some((name.clone(), all.0.get(name)?.clone()))).collect();
        Self { names, values: Arc::new(Secrets(values)) }
    }
}

impl StepBroker {
    /// The secrets that the step holds.
    pub(crate) fn held(&self) -> Arc<Secrets> {
        Arc::clone(&lock(&self.secrets).values)
    }

    /// Takes the secrets out of an answer. Those that stood in it, the step may write back to where it may write.
    pub(crate) fn redact(&self, response: Response) -> Response {
        let (redacted, found) = self.shared.redactor.response(response);
        self.hold(found);
        redacted
    }

    pub(crate) fn hold(&self, found: BTreeSet<String>) {
        let mut held = lock(&self.secrets);
        // A secret that the run makes anew has the same name and another value.
        if !found.is_empty() {
            let names = &held.names | &found;
            *held = Held::new(names, &self.shared.secrets.all());
        }
    }

    /// Holds the secrets that stood in an answer of an earlier session.
    pub(super) fn hold_again(&self, response: &Response) {
        self.hold(redact::names(&serde_json::to_string(response).unwrap_or_default()));
    }
}
