//! Gets, lists, applies, patches, deletes and scales objects. Dry runs of the same writes give their prior state.

use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use http::Method;
use runbook_model::call::{CallError, DeleteOptions, ObjectRef, PatchType, Prior, Propagation, Selector, Verdict};
use runbook_model::delta::comparable_part;
use serde_json::{Value, json};

use crate::refusal::{ApiError, RequestError};
use crate::resource::{Resource, encode};
use crate::session::{ANSWER_LIMIT, Api, ApiRequest};

/// The number of objects in one page of a list.
const PAGE: usize = 500;
/// The number of attempts of a write while others write to the same object.
const MAX_RACES: u32 = 5;
/// The maximum size of a log in bytes.
const LOG_LIMIT: usize = 4 << 20;
/// Marks the place in a log where lines were left out.
const LOG_CUT: &str = "[lines left out by runbook: they're too long]\n";
/// The subresources that may be patched. The others trigger actions.
const PATCHABLE: [&str; 5] = ["status", "scale", "ephemeralcontainers", "resize", "approval"];

/// The API resource and URL path of an object.
pub(crate) struct ObjectLocation {
    pub(crate) resource: Arc<Resource>,
    pub(crate) path: String,
}

/// Selects a dry run or a real write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteMode {
    DryRun,
    Real,
}

impl Api {
    pub(crate) async fn locate(&self, object: &ObjectRef) -> Result<ObjectLocation, ApiError> {
        let resource = self.resource(&object.kind).await?;
        let path = resource.object(object.namespace.as_deref(), &object.name)?;
        Ok(ObjectLocation { resource, path })
    }

    /// Gets an object. Returns `None` only if the server says that this object doesn't exist.
    pub(crate) async fn get(&self, object: &ObjectRef) -> Result<Option<Value>, ApiError> {
        self.get_subresource(object, None).await
    }

    /// Gets an object, or one of its subresources.
    pub(crate) async fn get_subresource(
        &self,
        object: &ObjectRef,
        subresource: Option<&str>,
    ) -> Result<Option<Value>, ApiError> {
        let (place, suffix) = (self.locate(object).await?, suffix(object, subresource)?);
        let found = self.get_at(object, &place, &suffix).await;
        if matches!(found, Err(ApiError { error: CallError::NotFound(_), .. })) {
            let now = self.locate(object).await?;
            if now.resource != place.resource {
                return self.get_at(object, &now, &suffix).await;
            }
        }
        found
    }

    async fn get_at(
        &self,
        object: &ObjectRef,
        place: &ObjectLocation,
        subresource: &str,
    ) -> Result<Option<Value>, ApiError> {
        let request = ApiRequest::get(format!("{}{subresource}", place.path), format!("get {object}"));
        match self.json(&request).await {
            Ok(live) if live["metadata"]["name"] == *object.name => Ok(Some(live)),
            Ok(_) => Err(CallError::Unreachable(format!(
                "{}: what {} answered is not that object",
                self.at(&request.what),
                self.session.server
            ))
            .into()),
            Err(RequestError::Refused(refusal))
                if refusal.absent(&place.resource.plural, &place.resource.kind, &object.name) =>
            {
                Ok(None)
            }
            Err(failure) => {
                // An upgrade may have removed the cached API version. Forget it, so that the next lookup discovers the
                // kind again.
                if matches!(&failure, RequestError::Refused(refusal) if refusal.unknown_path()) {
                    self.forget(&object.kind);
                }
                Err(self.api_error(failure, &request))
            }
        }
    }

    /// Lists all objects that match a selector.
    pub(crate) async fn list(&self, selector: &Selector) -> Result<Vec<Value>, ApiError> {
        let resource = self.resource(&selector.kind).await?;
        let found = self.list_of(selector, &resource).await;
        if matches!(found, Err(ApiError { error: CallError::NotFound(_), .. })) {
            let now = self.resource(&selector.kind).await?;
            if now != resource {
                return self.list_of(selector, &now).await;
            }
        }
        found
    }

    async fn list_of(&self, selector: &Selector, resource: &Resource) -> Result<Vec<Value>, ApiError> {
        let path = resource.collection(selector.namespace.as_deref())?;
        let mut query = format!("limit={PAGE}");
        for (key, text) in [("labelSelector", &selector.labels), ("fieldSelector", &selector.fields)] {
            if let Some(text) = text {
                query = format!("{query}&{key}={}", encode(text));
            }
        }

        let place = selector.namespace.as_deref().map(|n| format!(" in {n}")).unwrap_or_default();
        let what = format!("list {} objects{place}", selector.kind.kind);
        let mut found = Vec::new();
        let mut size = 0;
        let mut token = String::new();
        let mut starts = 1;

        loop {
            let uri = if token.is_empty() {
                format!("{path}?{query}")
            } else {
                format!("{path}?{query}&continue={}", encode(&token))
            };

            let request = ApiRequest::get(uri, &what);
            let page = match self.bytes(&request).await {
                Ok(bytes) => {
                    size += bytes.len();
                    serde_json::from_slice::<Value>(&bytes).unwrap_or_default()
                }
                // The continue token expired because paging took too long. Start again.
                Err(RequestError::Refused(refusal)) if refusal.code == 410 && !token.is_empty() && starts < 3 => {
                    starts += 1;
                    (found, size, token) = (Vec::new(), 0, String::new());
                    continue;
                }
                Err(failure) => {
                    if matches!(&failure, RequestError::Refused(refusal) if refusal.unknown_path()) {
                        self.forget(&selector.kind);
                    }
                    return Err(self.api_error(failure, &request));
                }
            };

            let Some(items) = page["items"].as_array() else {
                return Err(CallError::Unreachable(format!(
                    "{}: what {} answered is not a list",
                    self.at(&what),
                    self.session.server
                ))
                .into());
            };

            if size > ANSWER_LIMIT {
                return Err(CallError::Failed(format!(
                    "{}: they are more than {} MiB; narrow it with a selector",
                    self.at(&what),
                    ANSWER_LIMIT >> 20
                ))
                .into());
            }

            found.extend(items.iter().map(|item| with_type_meta(item, resource)));
            match page["metadata"]["continue"].as_str() {
                Some(next) if !next.is_empty() => next.clone_into(&mut token),
                _ => return Ok(found),
            }
        }
    }

    /// Returns the last `lines` lines of a container's log, or as many of the newest as fit into [`LOG_LIMIT`].
    pub(crate) async fn logs(&self, pod: &ObjectRef, container: Option<&str>, lines: u32) -> Result<String, CallError> {
        let place = self.pod(pod).await?;
        let container = container.map(|name| format!("&container={}", encode(name))).unwrap_or_default();
        let mut last = lines;
        loop {
            let uri = format!("{}/log?tailLines={last}&limitBytes={LOG_LIMIT}{container}", place.path);
            let request = ApiRequest::get(uri, format!("read the log of {pod}"));
            let bytes = self.bytes(&request).await.map_err(|failure| self.error(failure, &request))?;
            if bytes.len() < LOG_LIMIT {
                let log = String::from_utf8_lossy(&bytes);
                return Ok(if last == lines { log.into_owned() } else { format!("{LOG_CUT}{log}") });
            }
            if last <= 1 {
                return Ok(LOG_CUT.to_owned());
            }
            // The server starts at the oldest line and stops at the limit, so it dropped the newest lines. Ask for
            // fewer.
            let whole = bytes.iter().filter(|byte| **byte == b'\n').count();
            last = u32::try_from(whole).unwrap_or(last).min(last).div_ceil(2).max(1);
        }
    }

    /// Locates a pod. Fails for any other kind.
    pub(crate) async fn pod(&self, pod: &ObjectRef) -> Result<ObjectLocation, CallError> {
        if !pod.kind.group.is_empty() || pod.kind.kind != "Pod" {
            return Err(CallError::Invalid(format!("{pod} is not a pod")));
        }
        Ok(self.locate(pod).await?)
    }

    /// Makes a server-side apply, and returns the resulting object. Fields that only runbook manages are taken over
    /// without `force`.
    pub(crate) async fn apply(&self, manifest: &Value, force: bool, mode: WriteMode) -> Result<Value, CallError> {
        let object = ObjectRef::of(manifest)?;
        let place = self.locate(&object).await?;
        let request = |force: bool| ApiRequest {
            method: Method::PATCH,
            uri: format!("{}?{}&force={force}", place.path, self.write_query(mode)),
            // JSON is valid YAML, and every Kubernetes version accepts this media type.
            body: Some(("application/apply-patch+yaml", without_managers(manifest))),
            is_write: mode == WriteMode::Real,
            what: format!("apply {object}"),
        };
        let first = request(force);
        let answer = match self.write(&first, MAX_RACES).await {
            Err(RequestError::Refused(refusal)) if refusal.conflicts_with_ourselves() => {
                self.write(&request(true), MAX_RACES).await
            }
            answer => answer,
        };
        answer.map_err(|failure| self.error(failure, &first))
    }

    pub(crate) async fn prior_apply(&self, manifest: &Value, force: bool) -> Result<Prior, CallError> {
        let object = ObjectRef::of(manifest)?;
        let place = self.locate(&object).await?;
        let mut tries = 1;
        loop {
            let live = self.get_at(&object, &place, "").err_into::<CallError>();
            let (live, would) = tokio::try_join!(live, self.apply(manifest, force, WriteMode::DryRun))?;
            // The server accepts the apply, and removes the object all the same.
            if live.as_ref().is_some_and(|live| live["metadata"]["deletionTimestamp"].is_string()) {
                let what = self.at(&format!("apply {object}"));
                return Err(CallError::Conflict(format!("{what}: it is being deleted. Try again when it's gone")));
            }
            if self.is_consistent(live.as_ref(), &would, &mut tries).await? {
                return Ok(Prior::Object { live, would: Some(would) });
            }
        }
    }

    /// True if nobody wrote to an object between reading it and a dry run on it; their change would be mistaken for
    /// ours. Otherwise it sleeps briefly and returns false. After [`MAX_RACES`] attempts it gives up and returns true.
    async fn is_consistent(&self, live: Option<&Value>, would: &Value, tries: &mut u32) -> Result<bool, CallError> {
        let version =
            |object: &Value| object.pointer("/metadata/resourceVersion").and_then(Value::as_str).map(str::to_owned);
        // A dry run returns the resource version that it was based on, or none if the object didn't exist.
        if live.and_then(version) == version(would) || *tries == MAX_RACES {
            return Ok(true);
        }
        self.sleep(Duration::from_millis(50 << *tries), "look at an object that others write to").await?;
        *tries += 1;
        Ok(false)
    }

    /// Patches an object or its subresource, and returns the result.
    pub(crate) async fn patch(&self, patch: &Patch<'_>, mode: WriteMode) -> Result<Value, CallError> {
        let place = self.locate(patch.object).await?;
        let media_type = match patch.kind {
            PatchType::Merge => "application/merge-patch+json",
            PatchType::Strategic => "application/strategic-merge-patch+json",
            PatchType::JsonPatch => "application/json-patch+json",
        };
        let uri = format!("{}{}?{}", place.path, suffix(patch.object, patch.subresource)?, self.write_query(mode));
        let request = ApiRequest {
            method: Method::PATCH,
            uri,
            body: Some((media_type, patch.body.to_string().into_bytes())),
            is_write: mode == WriteMode::Real,
            what: format!("patch {}", patch.object),
        };
        // A patch that names a resource version would fail again on every retry.
        let tries = if patch.body.pointer("/metadata/resourceVersion").is_some() { 1 } else { MAX_RACES };
        self.write(&request, tries).await.map_err(|failure| self.error(failure, &request))
    }

    pub(crate) async fn prior_patch(&self, patch: &Patch<'_>) -> Result<Prior, CallError> {
        let mut tries = 1;
        loop {
            let Some(live) = self.get_subresource(patch.object, patch.subresource).await? else {
                return Err(self.missing(patch.object, "patch"));
            };
            let would = self.patch(patch, WriteMode::DryRun).await?;
            if self.is_consistent(Some(&live), &would, &mut tries).await? {
                return Ok(Prior::Object { live: Some(live), would: Some(would) });
            }
        }
    }

    /// Deletes an object, but only if it has the given UID.
    pub(crate) async fn delete(
        &self,
        object: &ObjectRef,
        options: &DeleteOptions,
        uid: Option<&str>,
    ) -> Result<Verdict, CallError> {
        let place = self.locate(object).await?;
        let propagation = match options.propagation {
            Propagation::Background => "Background",
            Propagation::Foreground => "Foreground",
            Propagation::Orphan => "Orphan",
        };

        let mut body = json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": propagation});
        if let Some(seconds) = options.grace_seconds {
            body["gracePeriodSeconds"] = json!(seconds);
        }
        if let Some(uid) = uid {
            body["preconditions"] = json!({"uid": uid});
        }

        let request = ApiRequest {
            method: Method::DELETE,
            uri: place.path.clone(),
            body: Some(("application/json", body.to_string().into_bytes())),
            is_write: true,
            what: format!("delete {object}"),
        };

        match self.json(&request).await {
            Ok(_) => Ok(Verdict::Changed),
            Err(RequestError::Refused(refusal))
                if refusal.absent(&place.resource.plural, &place.resource.kind, &object.name) =>
            {
                Ok(Verdict::Unchanged)
            }
            Err(failure) => Err(self.error(failure, &request)),
        }
    }

    /// Reads the prior state for a deletion or eviction.
    pub(crate) async fn prior_gone(&self, object: &ObjectRef, uid: Option<&str>) -> Result<Prior, CallError> {
        let live = self.get(object).await?;
        if let (Some(live), Some(uid)) = (&live, uid)
            && live["metadata"]["uid"] != *uid
        {
            return Err(CallError::Conflict(format!(
                "{}: it has the UID {}, not {uid}: it is another object of that name",
                self.at(&format!("delete {object}")),
                live["metadata"]["uid"]
            )));
        }
        Ok(Prior::Object { live, would: None })
    }

    /// Sets the number of replicas, and returns the resulting `Scale`.
    pub(crate) async fn scale(&self, object: &ObjectRef, replicas: u32, mode: WriteMode) -> Result<Value, CallError> {
        let body = json!({"spec": {"replicas": replicas}});
        self.patch(&Patch { object, kind: PatchType::Merge, body: &body, subresource: Some("scale") }, mode).await
    }

    pub(crate) async fn prior_scale(&self, object: &ObjectRef, replicas: u32) -> Result<Prior, CallError> {
        let Some(live) = self.get(object).await? else { return Err(self.missing(object, "scale")) };
        let scaled = self.scale(object, replicas, WriteMode::DryRun).await?;
        if live.pointer("/spec/replicas").is_some_and(Value::is_number) {
            let mut would = live.clone();
            would["spec"]["replicas"] = json!(replicas);
            return Ok(Prior::Object { live: Some(live), would: Some(would) });
        }
        // For a kind that stores the number in another field, only the `Scale` is compared.
        let live = self.get_subresource(object, Some("scale")).await?;
        Ok(Prior::Object { live, would: Some(scaled) })
    }

    fn missing(&self, object: &ObjectRef, verb: &str) -> CallError {
        CallError::NotFound(format!("{}: it is not there", self.at(&format!("{verb} {object}"))))
    }

    fn write_query(&self, mode: WriteMode) -> String {
        let manager = if self.ctx.field_manager.is_empty() { "runbook" } else { &self.ctx.field_manager };
        let dry = if mode == WriteMode::DryRun { "&dryRun=All" } else { "" };
        format!("fieldManager={}{dry}", encode(manager))
    }

    /// Sends a write, and retries if somebody else changed the object at the same time.
    async fn write(&self, request: &ApiRequest, most: u32) -> Result<Value, RequestError> {
        let mut tries = 1;
        loop {
            match self.json(request).await {
                Err(RequestError::Refused(refusal)) if refusal.raced() && tries < most => {
                    self.sleep(Duration::from_millis(50 << tries), &request.what).await?;
                    tries += 1;
                }
                answer => return answer,
            }
        }
    }
}

/// Serialises a manifest for a request. It drops `managedFields`, which the API server rejects in an apply.
pub(crate) fn without_managers(manifest: &Value) -> Vec<u8> {
    let mut manifest = manifest.clone();
    if let Some(metadata) = manifest.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
    manifest.to_string().into_bytes()
}

/// A patch and its target.
pub(crate) struct Patch<'a> {
    pub(crate) object: &'a ObjectRef,
    pub(crate) kind: PatchType,
    pub(crate) body: &'a Value,
    pub(crate) subresource: Option<&'a str>,
}

/// Returns the suffix of an object's URL path for a subresource.
fn suffix(object: &ObjectRef, subresource: Option<&str>) -> Result<String, CallError> {
    match subresource {
        None => Ok(String::new()),
        Some(name) if PATCHABLE.contains(&name) => Ok(format!("/{name}")),
        Some(name) => Err(CallError::Invalid(format!(
            "patch {object}: {name:?} is none of the subresources that can be patched: {}",
            PATCHABLE.join(", ")
        ))),
    }
}

/// Decides whether a write changed the object. Fields that the server maintains itself don't count.
pub(crate) fn verdict(prior: &Prior, after: &Value, subresource: Option<&str>) -> Verdict {
    let Prior::Object { live: Some(before), .. } = prior else { return Verdict::Changed };
    if before["metadata"]["resourceVersion"] == after["metadata"]["resourceVersion"] {
        return Verdict::Unchanged;
    }
    let same = comparable_part(before, subresource) == comparable_part(after, subresource);
    if same { Verdict::Unchanged } else { Verdict::Changed }
}

/// Adds `apiVersion` and `kind` to a list item, because the server leaves them out.
pub(crate) fn with_type_meta(item: &Value, resource: &Resource) -> Value {
    let mut item = item.clone();
    if let Some(fields) = item.as_object_mut() {
        fields.entry("apiVersion").or_insert_with(|| json!(resource.api_version()));
        fields.entry("kind").or_insert_with(|| json!(resource.kind));
    }
    item
}

#[cfg(test)]
mod tests {
    use super::*;
    use runbook_model::call::ResourceKind;

    #[test]
    fn an_answer_that_is_no_object_is_a_change() {
        let live = Some(json!({ "metadata": { "resourceVersion": "5" } }));
        let prior = Prior::Object { live: live.clone(), would: live };
        for answer in [json!("no object"), json!([1]), json!(null), json!({ "metadata": 5 })] {
            assert_eq!(verdict(&prior, &answer, None), Verdict::Changed, "{answer}");
        }
    }

    #[test]
    fn what_the_server_keeps_is_no_change() {
        let before = json!({"metadata": {"name": "a", "resourceVersion": "1", "managedFields": []},
            "data": {"k": "v"}, "status": {"n": 1}});
        let prior = Prior::Object { live: Some(before.clone()), would: None };
        let mut after = before;
        after["metadata"]["resourceVersion"] = json!("2");
        after["status"]["n"] = json!(2);
        assert_eq!(verdict(&prior, &after, None), Verdict::Unchanged);
        after["data"]["k"] = json!("w");
        assert_eq!(verdict(&prior, &after, None), Verdict::Changed);
        assert_eq!(verdict(&Prior::Object { live: None, would: None }, &after, None), Verdict::Changed);
    }

    #[test]
    fn only_plain_subresources_are_patched() {
        let kind = ResourceKind { group: String::new(), version: String::new(), kind: "Pod".into() };
        let object = ObjectRef { kind, namespace: None, name: "x".into() };
        let suffix = |name| suffix(&object, Some(name));
        assert_eq!(suffix("status").as_deref(), Ok("/status"));
        for name in ["exec", "proxy", "eviction", "../x", "token", ""] {
            assert!(matches!(suffix(name), Err(CallError::Invalid(_))), "{name}");
        }
    }
}
