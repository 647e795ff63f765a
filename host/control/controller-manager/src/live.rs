//! Inputs that are read from the API instead of a cache: scales and unwatchable resources.
//!
//! Error responses are passed to the plugin too, which decides how to handle them.

use crate::cache::{Caches, IndexKind, Shared};
use crate::declaration::Resource;
use crate::header::{Metadata, Reference};
use crate::paths;
use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::{Object, Reason, Selector, Status};
use orlop_client::{ApiError, ApiResource, DynamicApi};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of concurrent reads.
const MAX_CONCURRENT_READS: usize = 16;
/// How long one request may take. An autoscaler is reconciled every 15 s.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The entries of earlier inputs that were read from the API, by the input's name.
pub(crate) type Answers<'d> = Vec<(&'d str, Vec<Value>)>;

/// Returns the string at `path` in the first entry of an earlier input, or an empty string.
pub(crate) fn text<'a>(answers: &'a Answers<'_>, input: &str, path: &str) -> &'a str {
    let entry = answers.iter().find(|(name, _)| *name == input).and_then(|(_, entries)| entries.first());
    let found = entry.and_then(|entry| path.split('.').try_fold(entry, |value, key| value.get(key)));
    found.and_then(Value::as_str).unwrap_or_default()
}

/// Returns the cached objects in a namespace that match a selector in query parameter syntax. An empty or invalid
/// selector matches nothing.
pub(crate) fn selected(shared: &Shared, namespace: &str, selector: &str) -> Vec<Arc<Object>> {
    let Some(selector) = Some(selector).filter(|s| !s.is_empty()).and_then(|s| Selector::parse(s).ok())
    else {
        return Vec::new();
    };
    let mut found = shared.by_index(&IndexKind::Namespace, namespace);
    found.retain(|object| selector.matches(&object.meta().labels));
    found
}

/// The `scale` of the object that `object` names at `path` by `apiVersion`, `kind` and `name`.
pub(crate) async fn scale(
    caches: &Caches,
    object: Option<&Object>,
    path: &str,
) -> Result<Vec<Value>, ApiError> {
    let Some((object, reference)) = object.and_then(|object| Some((object, paths::field(object, path)?)))
    else {
        return Ok(Vec::new());
    };

    let reference = Reference::of(&reference);
    let target = Target {
        api_version: reference.api_version.text(),
        kind: reference.kind.text(),
        namespace: object.namespace(),
        name: reference.name.text(),
    };
    Ok(vec![answered(target.scale(caches).await.map(|scale| json!(scale)))?])
}

/// The `scale` of each managing owner of `objects` whose uid is not in `seen`. Every failure becomes an entry, so that the
/// plugin can fail closed.
pub(crate) async fn controller_scales<'o>(
    caches: &Caches,
    objects: &'o [Arc<Object>],
    mut seen: BTreeSet<&'o str>,
) -> Vec<Value> {
    let mut owners = Vec::new();
    for object in objects {
        if let Some(owner) = object.controller_ref().filter(|owner| seen.insert(&owner.uid)) {
            let target = Target {
                api_version: &owner.api_version,
                kind: &owner.kind,
                namespace: object.namespace(),
                name: &owner.name,
            };
            owners.push((&*owner.uid, target));
        }
    }
    let mut entries = Vec::with_capacity(owners.len());
    for batch in owners.chunks(MAX_CONCURRENT_READS) {
        let mut reads = Vec::new();
        for (uid, target) in batch {
            reads.push(target.scale_of_owner(caches, uid));
        }
        entries.extend(futures::future::join_all(reads).await.into_iter().flatten());
    }
    entries
}

/// The entry for the subresource `scale` of an object.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ScaleEntry {
    api_version: String,
    resource: String,
    scale: Value,
    /// Only for an owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    uid: Option<String>,
}

/// An object that may have the subresource `scale`.
struct Target<'a> {
    api_version: &'a str,
    kind: &'a str,
    namespace: &'a str,
    name: &'a str,
}

impl Target<'_> {
    fn api<'r>(&'r self, caches: &'r Caches, resource: &'r ApiResource) -> DynamicApi<'r> {
        caches.live(&resource.gvr, if resource.namespaced { self.namespace } else { "" })
    }

    /// Tries every served version: a CRD declares the subresource for each version separately.
    async fn scale(&self, caches: &Caches) -> Result<ScaleEntry, ApiError> {
        let served = caches.served();
        let versions: Vec<&ApiResource> = served.versions(self.api_version, self.kind).collect();
        let mut first_error = None;
        for resource in versions {
            match within_timeout(self.api(caches, resource).subresource("scale").get(self.name)).await {
                Ok(scale) => {
                    return Ok(ScaleEntry {
                        api_version: resource.gvr.api_version(),
                        resource: resource.gvr.resource.to_string(),
                        scale: scale.to_value(),
                        uid: None,
                    });
                }
                Err(error) if error.is_not_found() => first_error = first_error.or(Some(error)),
                Err(error) => return Err(error),
            }
        }
        Err(first_error.unwrap_or_else(|| no_matches(self.api_version, self.kind).into()))
    }

    /// `None` if no object with this uid exists.
    async fn scale_of_owner(&self, caches: &Caches, uid: &str) -> Option<Value> {
        let served = caches.served();
        let error = match (self.scale(caches).await, served.by_kind(self.api_version, self.kind)) {
            (Ok(entry), _) => {
                let is_owner = Metadata::of(&entry.scale).uid.get() == Some(uid);
                return is_owner.then(|| json!(ScaleEntry { uid: Some(uid.to_owned()), ..entry }));
            }
            // Either the object or the subresource is missing.
            (Err(error), Some(resource)) if error.is_not_found() => {
                match within_timeout(self.api(caches, resource).get(self.name)).await {
                    Ok(_) => {
                        format!("{} does not implement the scale subresource", resource.gvr.group_resource())
                    }
                    Err(error) if error.is_not_found() => return None,
                    Err(error) => message(error),
                }
            }
            (Err(error), _) => message(error),
        };
        Some(json!({"uid": uid, "error": error}))
    }
}

/// The error for a kind that is not served.
pub(crate) fn no_matches(api_version: &str, kind: &str) -> Status {
    let (group, _) = split_api_version(api_version);
    Status::failure(Reason::NotFound, format!("no matches for kind {kind:?} in group {group:?}"))
}

/// Gives up on a request after [`TIMEOUT`].
pub(crate) async fn within_timeout<T>(
    request: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    tokio::time::timeout(TIMEOUT, request).await.unwrap_or_else(|_| {
        let message = format!("no response within {} s", TIMEOUT.as_secs());
        Err(Status::failure(Reason::ServiceUnavailable, message).into())
    })
}

/// The text of an error, for conditions and Events.
pub(crate) fn message(error: ApiError) -> String {
    match error {
        ApiError::Status(status) => status.message,
        error => error.to_string(),
    }
}

/// Reads the objects of a resource that have the same namespace and name as the given ones. Missing objects are
/// omitted.
pub(crate) async fn namesakes(
    caches: &Caches,
    of: &Resource,
    others: &[Arc<Object>],
) -> Result<Vec<Value>, ApiError> {
    let gvr = &of.gvr();
    let mut items = Vec::with_capacity(others.len());
    for batch in others.chunks(MAX_CONCURRENT_READS) {
        let mut reads = Vec::new();
        for other in batch {
            reads.push(within_timeout(
                async move { caches.live(gvr, other.namespace()).get(other.name()).await },
            ));
        }
        for read in futures::future::join_all(reads).await {
            match read {
                Ok(object) => items.push(object.to_value()),
                Err(error) if error.is_not_found() => {}
                Err(error) => return Ok(vec![answered(Err(error))?]),
            }
        }
    }
    Ok(vec![json!({"items": items})])
}

/// Turns an error response into an entry. A transport error stays an error, because the plugin could not act on it.
fn answered(answer: Result<Value, ApiError>) -> Result<Value, ApiError> {
    match answer {
        Err(ApiError::Status(status)) => Ok(json!({"error": status.message})),
        answer => answer,
    }
}
