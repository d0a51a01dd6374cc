//! The JSON Schema of an action's inputs.

use std::any::Any;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The JSON Schema of an action's inputs, with a cache for its compiled form. Clones share the cache.
///
/// The caller chooses the validator, so that plugins don't have to build one.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Schema {
    json: Value,
    #[serde(skip)]
    compiled: Arc<OnceLock<Box<dyn Any + Send + Sync>>>,
}

impl Schema {
    /// True once [`Schema::compiled`] has been called on this schema or a clone.
    pub fn is_compiled(&self) -> bool {
        self.compiled.get().is_some()
    }

    /// Returns the result of `compile`, which only the first call runs. `None` if that call used another type.
    pub fn compiled<T: Any + Send + Sync>(&self, compile: impl FnOnce(&Value) -> T) -> Option<&T> {
        self.compiled.get_or_init(|| Box::new(compile(&self.json))).downcast_ref()
    }
}

impl From<Value> for Schema {
    fn from(json: Value) -> Self {
        Self { json, compiled: Arc::default() }
    }
}

impl Deref for Schema {
    type Target = Value;

    fn deref(&self) -> &Value {
        &self.json
    }
}

impl PartialEq for Schema {
    fn eq(&self, other: &Self) -> bool {
        self.json == other.json
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.json.fmt(f)
    }
}
