//! `AdmissionReview`: what a webhook is asked, and what it says.
//!
//! Pure. Source: `apiserver/pkg/admission/plugin/webhook/{request,errors}`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::status::Details;
use orlop_apimachinery::{Gvk, Gvr, Status};
use orlop_client::admission::AdmissionRequest;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

const GROUP: &str = "admission.k8s.io";

/// Of the review.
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

/// What is asked about a request.
pub(super) struct ReviewRequest<'a> {
    pub(super) uid: &'a str,
    pub(super) request: &'a AdmissionRequest,
    pub(super) namespace: &'a str,
    /// Kind and resource in the version that the webhook wants; the request may name others.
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

/// What a webhook says.
#[derive(Debug, Default)]
pub(super) struct ReviewResponse {
    pub(super) is_allowed: bool,
    pub(super) status: Option<Value>,
    /// A JSON patch, still as text; empty for no change.
    pub(super) patch: Vec<u8>,
    pub(super) warnings: Vec<String>,
    pub(super) annotations: BTreeMap<String, String>,
}

// Go writes null for what is empty.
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

/// Reads the answer to the question with that uid.
///
/// # Errors
/// Why it is none, in upstream's words.
pub(super) fn read(
    version: Version,
    uid: &str,
    is_mutating: bool,
    json: &[u8],
) -> Result<ReviewResponse, String> {
    let invalid = |why: String| Err(format!("received invalid webhook response: {why}"));
    let reply: Reply = serde_json::from_slice(json)
        .map_err(|e| format!("failed to call webhook: couldn't get version/kind; json parse error: {e}"))?;
    let Some(response) = reply.response else { return invalid("webhook response was absent".to_owned()) };
    let patch = match STANDARD.decode(response.patch.unwrap_or_default()) {
        Ok(patch) => patch,
        Err(e) => return Err(format!("failed to call webhook: illegal base64 data in response.patch: {e}")),
    };
    if version == Version::V1 {
        let said = response.uid.unwrap_or_default();
        if said != uid {
            return invalid(format!("expected response.uid={uid:?}, got {said:?}"));
        }
        let (api_version, kind) = (reply.api_version.unwrap_or_default(), reply.kind.unwrap_or_default());
        if api_version != version.api_version() || kind != "AdmissionReview" {
            let api_version = if api_version.contains('/') { api_version } else { format!("/{api_version}") };
            return invalid(format!(
                "expected webhook response of {}, Kind=AdmissionReview, got {api_version}, Kind={kind}",
                version.api_version()
            ));
        }
        if let Some(why) = misplaced(is_mutating, !patch.is_empty(), response.patch_type.as_deref()) {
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

/// What is wrong with there being a patch, or none.
fn misplaced(is_mutating: bool, has_patch: bool, patch_type: Option<&str>) -> Option<String> {
    let why = match (is_mutating, has_patch, patch_type) {
        (true, false, None) | (false, false, None) | (true, true, Some("JSONPatch")) => return None,
        (true, true, None) => "webhook returned response.patch but not response.patchType",
        (true, false, Some(_)) => "webhook returned response.patchType but not response.patch",
        (true, true, Some("")) => "webhook returned invalid response.patchType of \"\"",
        (true, true, Some(other)) => return Some(format!("unsupported patch type {other:?}")),
        (false, true, _) => "validating webhook may not return response.patch",
        (false, false, Some(_)) => "validating webhook may not return response.patchType",
    };
    Some(why.to_owned())
}

/// The refusal of a webhook, as the client gets it.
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
