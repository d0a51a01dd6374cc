//! Handles objects whose kind is defined in the same manifest, for `kube-apply`.

use runbook_sdk::prelude::*;
use runbook_sdk::run::{Probe, wait_until};

/// How long the API server may need to serve a changed definition. Mostly, it's less than a second.
const SERVED: Period = Period::seconds(10);

/// True if this CustomResourceDefinition defines the object's kind.
pub(crate) fn defines(definition: &Value, object: &Value) -> bool {
    let group = object["apiVersion"].as_str().and_then(|api| api.split_once('/')).map(|(group, _)| group);
    definition["kind"] == "CustomResourceDefinition"
        && definition["spec"]["names"]["kind"] == object["kind"]
        && definition["spec"]["group"].as_str() == group
}

/// True if one of the `earlier` objects of the manifest changes the schema of the object's kind. The installed one can't judge it then.
pub(crate) fn schema_changes(cluster: &Cluster, earlier: &[Value], object: &Value) -> Result<bool> {
    let Some(definition) = earlier.iter().rfind(|definition| defines(definition, object)) else { return Ok(false) };
    let live: Option<Value> = cluster.get(&ObjectRef::of(definition)?)?;
    Ok(live.is_none_or(|live| live["spec"]["versions"] != definition["spec"]["versions"]))
}

/// Waits until the API server accepts an object whose definition was just changed: no condition of the definition tells when its new schema
/// is in use. If the object is still refused at the end, its apply says why.
pub(crate) fn wait_until_served(cluster: &Cluster, mut check: impl FnMut(&Cluster) -> Result<()>) -> Result<()> {
    let waited =
        wait_until("the API server to serve the new definition", SERVED, Period::seconds(1), || match check(cluster) {
            Err(error) if matches!(error.kind(), Kind::Invalid | Kind::NotFound) => {
                Ok(Probe::NotYet(error.to_string()))
            }
            _ => Ok(Probe::Ready(())),
        });
    match waited {
        Err(error) if matches!(error.kind(), Kind::TimedOut | Kind::Unknown) => Ok(()),
        waited => waited,
    }
}
