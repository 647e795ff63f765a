//! `AdmissionReview`: the request to a webhook, and the validation of its response.
//!
//! This module does no I/O. Source: `apiserver/pkg/admission/plugin/webhook/{request,errors}`.

use super::error::{ResponseError, WebhookError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::status::Details;
use orlop_apimachinery::{Gvk, Gvr, Status};
use orlop_client::admission::AdmissionRequest;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

const GROUP: &str = "admission.k8s.io";

/// The API version of the review.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    V1,
    V1beta1,
}

impl Version {
    pub(super) fn named(name: &str) -> Option<Self> {
        match name {
            "v1" => Some(Self::V1),
            "v1beta1" => Some(Self::V1beta1),
            _ => None,
        }
    }

    fn api_version(self) -> String {
        let version = if self == Self::V1 { "v1" } else { "v1beta1" };
        format!("{GROUP}/{version}")
    }
}

/// The request of an `AdmissionReview`.
pub(super) struct ReviewRequest<'a> {
    pub(super) uid: &'a str,
    pub(super) request: &'a AdmissionRequest,
    pub(super) namespace: &'a str,
    /// The kind and the resource in the version that the webhook expects, which can differ from the request's.
    pub(super) kind: Gvk,
    pub(super) resource: &'a Gvr,
    pub(super) object: Option<&'a Value>,
    pub(super) old: Option<&'a Value>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Review<'a> {
    api_version: String,
    kind: &'a str,
    request: Request<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Request<'a> {
    uid: &'a str,
    kind: Kind<'a>,
    resource: Resource<'a>,
    #[serde(skip_serializing_if = "str::is_empty")]
    sub_resource: &'a str,
    request_kind: Kind<'a>,
    request_resource: Resource<'a>,
    #[serde(skip_serializing_if = "str::is_empty")]
    request_sub_resource: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    namespace: &'a str,
    operation: &'a str,
    user_info: User<'a>,
    object: Option<&'a Value>,
    old_object: Option<&'a Value>,
    dry_run: bool,
    options: &'a Value,
}

#[derive(Serialize)]
struct Kind<'a> {
    group: &'a str,
    version: &'a str,
    kind: &'a str,
}

#[derive(Serialize)]
struct Resource<'a> {
    group: &'a str,
    version: &'a str,
    resource: &'a str,
}

#[derive(Serialize)]
struct User<'a> {
    username: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    uid: &'a str,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    groups: &'a [String],
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    extra: &'a BTreeMap<String, Vec<String>>,
}

fn kind(gvk: &Gvk) -> Kind<'_> {
    Kind { group: &gvk.group, version: &gvk.version, kind: &gvk.kind }
}

fn resource(gvr: &Gvr) -> Resource<'_> {
    Resource { group: &gvr.group, version: &gvr.version, resource: &gvr.resource }
}

impl ReviewRequest<'_> {
    pub(super) fn to_json(&self, version: Version) -> serde_json::Result<Vec<u8>> {
        let request = self.request;
        let user = &request.user;
        serde_json::to_vec(&Review {
            api_version: version.api_version(),
            kind: "AdmissionReview",
            request: Request {
                uid: self.uid,
                kind: kind(&self.kind),
                resource: resource(self.resource),
                sub_resource: &request.subresource,
                request_kind: kind(&request.gvk),
                request_resource: resource(&request.gvr),
                request_sub_resource: &request.subresource,
                name: &request.name,
                namespace: self.namespace,
                operation: request.operation.as_str(),
                user_info: User {
                    username: &user.name,
                    uid: &user.uid,
                    groups: &user.groups,
                    extra: &user.extra,
                },
                object: self.object,
                old_object: self.old,
                dry_run: request.dry_run,
                options: &request.options,
            },
        })
    }
}

/// A webhook's validated response.
#[derive(Debug, Default)]
pub(super) struct ReviewResponse {
    pub(super) is_allowed: bool,
    pub(super) status: Option<Value>,
    /// An unparsed JSON patch. It is empty if there is no change.
    pub(super) patch: Vec<u8>,
    pub(super) warnings: Vec<String>,
    pub(super) annotations: BTreeMap<String, String>,
}

// Go encodes empty values as null.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Reply {
    api_version: Option<String>,
    kind: Option<String>,
    response: Option<Response>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    uid: Option<String>,
    allowed: Option<bool>,
    status: Option<Value>,
    patch: Option<String>,
    patch_type: Option<String>,
    audit_annotations: Option<BTreeMap<String, String>>,
    warnings: Option<Vec<String>>,
}

/// Parses the response to the request with this UID.
///
/// # Errors
/// An invalid response, with upstream's message.
pub(super) fn read(
    version: Version,
    uid: &str,
    is_mutating: bool,
    json: &[u8],
) -> Result<ReviewResponse, WebhookError> {
    let invalid = |error| Err(WebhookError::InvalidResponse(error));
    let reply: Reply = serde_json::from_slice(json).map_err(WebhookError::InvalidJson)?;
    let Some(response) = reply.response else { return invalid(ResponseError::Absent) };
    let patch = STANDARD.decode(response.patch.unwrap_or_default()).map_err(WebhookError::InvalidBase64)?;
    if version == Version::V1 {
        let found = response.uid.unwrap_or_default();
        if found != uid {
            return invalid(ResponseError::WrongUid { expected: uid.to_owned(), found });
        }
        let (api_version, kind) = (reply.api_version.unwrap_or_default(), reply.kind.unwrap_or_default());
        if api_version != version.api_version() || kind != "AdmissionReview" {
            let api_version = if api_version.contains('/') { api_version } else { format!("/{api_version}") };
            return invalid(ResponseError::WrongKind { api_version, kind });
        }
        if let Err(why) = check_patch(is_mutating, !patch.is_empty(), response.patch_type.as_deref()) {
            return invalid(why);
        }
    }
    Ok(ReviewResponse {
        is_allowed: response.allowed.unwrap_or(false),
        status: response.status,
        patch: if is_mutating { patch } else { Vec::new() },
        warnings: response.warnings.unwrap_or_default(),
        annotations: response.audit_annotations.unwrap_or_default(),
    })
}

/// Checks that `patch` and `patchType` are consistent with each other and with the kind of webhook.
fn check_patch(is_mutating: bool, has_patch: bool, patch_type: Option<&str>) -> Result<(), ResponseError> {
    match (is_mutating, has_patch, patch_type) {
        (true, false, None) | (false, false, None) | (true, true, Some("JSONPatch")) => Ok(()),
        (true, true, None) => Err(ResponseError::MissingPatchType),
        (true, false, Some(_)) => Err(ResponseError::MissingPatch),
        (true, true, Some("")) => Err(ResponseError::EmptyPatchType),
        (true, true, Some(other)) => Err(ResponseError::UnsupportedPatchType(other.to_owned())),
        (false, true, _) => Err(ResponseError::UnexpectedPatch),
        (false, false, Some(_)) => Err(ResponseError::UnexpectedPatchType),
    }
}

/// Converts a webhook's denial to the status for the client.
pub(super) fn denial(webhook: &str, status: Option<&Value>) -> Status {
    let text = |key: &str| status.and_then(|s| s.get(key)).and_then(Value::as_str).unwrap_or_default();
    let by = format!("admission webhook {webhook:?} denied the request");
    let message = match (text("message"), text("reason")) {
        ("", "") => format!("{by} without explanation"),
        ("", why) | (why, _) => format!("{by}: {why}"),
    };
    let code = status.and_then(|s| s.get("code")).and_then(Value::as_u64);
    let code = code.and_then(|code| u16::try_from(code).ok()).filter(|code| (400..=599).contains(code));
    let mut details = status.and_then(|s| s.get("details")).cloned().unwrap_or_default();
    without_nulls(&mut details);
    Status {
        status: "Failure".to_owned(),
        message,
        reason: text("reason").to_owned(),
        details: serde_json::from_value::<Details>(details).ok().map(Box::new),
        code: code.unwrap_or(400),
    }
}

fn without_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(without_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(without_nulls),
        _ => {}
    }
}

#[cfg(test)]
mod tests;
