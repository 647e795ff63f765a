//! Converts `admission.k8s.io/v1` AdmissionReviews to requests, and verdicts to their responses. No I/O.

use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_apimachinery::{Gvk, Gvr, Object, UserInfo};
use orlop_client::admission::{AdmissionRequest, Operation, Verdict};
use serde::Deserialize;
use serde::de::Error as _;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

const API_VERSION: &str = "admission.k8s.io/v1";

/// The client must correct its request.
#[derive(Debug, thiserror::Error)]
#[error("invalid AdmissionReview")]
pub struct InvalidReview(#[source] serde_json::Error);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Review<R> {
    api_version: String,
    request: R,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    uid: String,
    operation: String,
    kind: Type,
    resource: Type,
    sub_resource: Option<String>,
    namespace: Option<String>,
    name: Option<String>,
    user_info: User,
    object: Option<Map<String, Value>>,
    old_object: Option<Value>,
    options: Option<Value>,
    dry_run: Option<bool>,
}

/// A kind or a resource.
#[derive(Deserialize)]
struct Type {
    group: String,
    version: String,
    #[serde(rename = "kind", alias = "resource")]
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct User {
    username: String,
    uid: String,
    groups: Vec<String>,
    extra: BTreeMap<String, Option<Vec<String>>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Origin {
    namespace: Option<String>,
    user_info: Username,
}

#[derive(Deserialize)]
struct Username {
    username: String,
}

/// Returns the request's namespace, or else its user, without allocating memory for its objects.
pub(super) fn tenant(body: &[u8]) -> Option<String> {
    let origin = serde_json::from_slice::<Review<Origin>>(body).ok()?.request;
    Some(origin.namespace.unwrap_or_else(|| format!("user/{}", origin.user_info.username)))
}

/// Returns the request as Orlop's API server would pass it to plugins.
///
/// # Errors
/// See [`InvalidReview`].
pub fn parse(body: &[u8]) -> Result<AdmissionRequest, InvalidReview> {
    let invalid = |message: String| InvalidReview(serde_json::Error::custom(message));
    let Review::<Request> { api_version, request } = serde_json::from_slice(body).map_err(InvalidReview)?;
    if api_version != API_VERSION {
        return Err(invalid(format!("apiVersion must be {API_VERSION}")));
    }

    let operation = [Operation::Create, Operation::Update, Operation::Delete, Operation::Connect]
        .into_iter()
        .find(|operation| operation.as_str() == request.operation)
        .ok_or_else(|| invalid("request.operation must be CREATE, UPDATE, DELETE or CONNECT".to_owned()))?;
    let old_object = request.old_object.as_ref().map(Object::from_value).transpose();
    let old_object = old_object.map_err(|error| invalid(format!("request.oldObject: {error}")))?;

    // kube-apiserver sends no name for the objects of a deletecollection, and puts a new Namespace in itself.
    let Request { kind, resource, user_info: user, .. } = request;
    let name = request.name.or_else(|| old_object.as_ref().map(|old| old.name().to_owned()));
    let creates_namespace =
        operation == Operation::Create && resource.group.is_empty() && resource.name == "namespaces";

    let extra = user.extra.into_iter().map(|(key, values)| (key, values.unwrap_or_default())).collect();
    Ok(AdmissionRequest {
        uid: request.uid,
        operation,
        gvr: Gvr {
            group: resource.group.into(),
            version: resource.version.into(),
            resource: resource.name.into(),
        },
        gvk: Gvk { group: kind.group.into(), version: kind.version.into(), kind: kind.name.into() },
        subresource: request.sub_resource.unwrap_or_default(),
        namespace: request.namespace.filter(|_| !creates_namespace).unwrap_or_default(),
        name: name.unwrap_or_default(),
        object: request.object.map(Value::Object),
        old_object: old_object.map(Arc::new),
        user: UserInfo { name: user.username, uid: user.uid, groups: user.groups, extra },
        options: request.options.unwrap_or_default(),
        dry_run: request.dry_run.unwrap_or_default(),
    })
}

pub(super) fn response(uid: &str, verdict: Verdict, patch: Vec<Value>) -> Value {
    // kube-apiserver prefixes each key with the webhook's name and a slash, and allows no second slash.
    let annotations =
        verdict.audit_annotations.into_iter().map(|(key, value)| (key.replace('/', "."), value));
    let patch = (verdict.denied.is_none() && !patch.is_empty()).then(|| Value::Array(patch).to_string());
    let response = json!({
        "uid": uid,
        "allowed": verdict.denied.is_none(),
        "warnings": verdict.warnings,
        "auditAnnotations": annotations.collect::<Value>(),
        "status": verdict.denied,
        "patchType": patch.as_ref().map(|_| "JSONPatch"),
        "patch": patch.map(|patch| BASE64_STANDARD.encode(patch)),
    });

    let response = crate::without_nulls(response);
    json!({ "apiVersion": API_VERSION, "kind": "AdmissionReview", "response": response })
}

/// Returns the operations of the JSON Patch that turns `old` into `new`.
#[must_use]
pub fn patch(old: &Value, new: &Value) -> Vec<Value> {
    let mut operations = Vec::new();
    diff("", old, new, &mut operations);
    operations
}

fn diff(path: &str, old: &Value, new: &Value, operations: &mut Vec<Value>) {
    let child = |key: &str| format!("{path}/{}", key.replace('~', "~0").replace('/', "~1"));
    match (old, new) {
        _ if old == new => {}
        (Value::Object(old), Value::Object(new)) => {
            for key in old.keys().filter(|key| !new.contains_key(*key)) {
                operations.push(json!({ "op": "remove", "path": child(key) }));
            }
            for (key, value) in new {
                match old.get(key) {
                    Some(old) => diff(&child(key), old, value, operations),
                    None => operations.push(json!({ "op": "add", "path": child(key), "value": value })),
                }
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                diff(&format!("{path}/{index}"), old, new, operations);
            }
        }
        _ => operations.push(json!({ "op": "replace", "path": path, "value": new })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_of_a_deleted_collection_has_its_name() {
        let mut review = json!({ "apiVersion": API_VERSION, "request": {
            "uid": "1", "operation": "DELETE", "namespace": "shop", "userInfo": { "username": "ann" },
            "kind": { "group": "", "version": "v1", "kind": "Pod" },
            "resource": { "group": "", "version": "v1", "resource": "pods" },
            "object": null, "oldObject": { "metadata": { "name": "web" } },
        }});
        let request = parse(review.to_string().as_bytes()).unwrap();
        assert_eq!((&*request.name, &*request.gvr.resource, request.object), ("web", "pods", None));

        review["request"]["operation"] = "GET".into();
        assert!(parse(review.to_string().as_bytes()).is_err());
    }

    #[test]
    fn the_patch_reproduces_the_mutated_object() {
        let mut old =
            json!({ "labels": { "a/b": "1", "~": "2" }, "same": [{ "a": 1 }], "longer": [1], "empty": null });
        let new = json!({ "labels": { "a/b": "3", "c": null }, "same": [{ "a": 2 }], "longer": [0, 1], "empty": {} });

        let operations: json_patch::Patch = serde_json::from_value(patch(&old, &new).into()).unwrap();
        json_patch::patch(&mut old, &operations).unwrap();
        assert_eq!(old, new);
    }
}
