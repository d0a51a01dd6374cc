//! Asks the API server whether it would allow a later write. Permissions, admission and quotas are checked, but nothing
//! changes.

use http::Method;
use runbook_model::call::{CallError, ObjectRef};
use serde_json::Value;

use crate::objects::without_managers;
use crate::refusal::RequestError;
use crate::session::{Api, ApiRequest};

impl Api {
    /// Checks that an object could be created. An existing object of the same name is accepted, because the API server
    /// reports that only after all other checks have passed.
    pub(crate) async fn check_create(&self, manifest: &Value) -> Result<(), CallError> {
        let object = ObjectRef::of(manifest)?;
        let collection = self.resource(&object.kind).await?.collection(object.namespace.as_deref())?;
        let request = ApiRequest {
            method: Method::POST,
            uri: format!("{collection}?dryRun=All"),
            body: Some(("application/json", without_managers(manifest))),
            is_write: false,
            what: format!("create {object}"),
        };
        match self.json(&request).await {
            Err(RequestError::Refused(refusal))
                if refusal.from_api_server && refusal.status.reason == "AlreadyExists" =>
            {
                Ok(())
            }
            result => result.map(drop).map_err(|failure| self.error(failure, &request)),
        }
    }

    /// Checks that an object could be deleted. If it doesn't exist, only the permissions are checked.
    pub(crate) async fn check_delete(&self, object: &ObjectRef) -> Result<(), CallError> {
        let place = self.locate(object).await?;
        // There must be no body: with one, the API server ignores the query, and deletes the object.
        let uri = format!("{}?dryRun=All&propagationPolicy=Background", place.path);
        let request =
            ApiRequest { method: Method::DELETE, uri, body: None, is_write: false, what: format!("delete {object}") };
        match self.json(&request).await {
            Err(RequestError::Refused(refusal))
                if refusal.absent(&place.resource.plural, &place.resource.kind, &object.name) =>
            {
                Ok(())
            }
            result => result.map(drop).map_err(|failure| self.error(failure, &request)),
        }
    }
}
