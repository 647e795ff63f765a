//! Converts requests for the sandbox, and verdicts from it.

use bytes::Bytes;
use orlop_apimachinery::patch::{PatchError, apply_operations};
use orlop_apimachinery::{Reason, Status};
use orlop_client::admission::{AdmissionRequest, Operation};
use orlop_plugin::admission::{AdmissionWorld, Message, Outcome, Request, Verdict, operation};
use orlop_plugin::manifest::admission::{AdmissionManifest, Phase, Rule};
use orlop_plugin::{PluginError, Slot};
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::results::{self, ResultError};
use serde_json::{Value, json};
use std::hash::{DefaultHasher, Hash, Hasher};

/// The maximum size of the message of a plugin that could not decide.
const MAX_MESSAGE: usize = 2048;

/// What a plugin sees of a request's objects.
pub(super) struct Projection {
    pub(super) object: Vec<u8>,
    pub(super) old_object: Vec<u8>,
}

impl Projection {
    pub(super) fn of(manifest: &AdmissionManifest, request: &AdmissionRequest) -> Self {
        Self { object: object(manifest, request), old_object: old_object(manifest, request) }
    }
}

/// The request as a plugin with this manifest sees it.
pub(super) fn request(
    manifest: &AdmissionManifest,
    request: &AdmissionRequest,
    context: Vec<Bytes>,
) -> Request {
    projected_request(Projection::of(manifest, request), request, context)
}

/// Like [`request`], for objects that are already projected.
pub(super) fn projected_request(
    Projection { object, old_object }: Projection,
    request: &AdmissionRequest,
    context: Vec<Bytes>,
) -> Request {
    Request {
        operation: match request.operation {
            Operation::Create => operation::CREATE,
            Operation::Update => operation::UPDATE,
            Operation::Delete => operation::DELETE,
            Operation::Connect => operation::CONNECT,
        },
        group: request.gvr.group.to_string(),
        version: request.gvr.version.to_string(),
        resource: request.gvr.resource.to_string(),
        subresource: request.subresource.clone(),
        kind: request.gvk.kind.to_string(),
        namespace: request.namespace.clone(),
        name: request.name.clone(),
        dry_run: request.dry_run,
        object,
        old_object,
        context: context.iter().map(|c| c.to_vec()).collect(),
        attributes: attributes(request),
        seed: seed(&request.uid),
    }
}

/// Calls a plugin with one request.
pub(super) fn call(
    slot: &mut Slot<AdmissionWorld>,
    phase: Phase,
    request: &Request,
) -> Result<Verdict, PluginError> {
    let requests = std::slice::from_ref(request);
    let verdicts = match phase {
        Phase::Mutate => slot.mutate(requests),
        Phase::Validate => slot.validate(requests),
    };
    verdicts?.pop().ok_or(PluginError::Gone)
}

/// Bytes that the plugin has to parse.
pub(super) fn size(request: &Request) -> usize {
    request.object.len() + request.old_object.len() + request.context.iter().map(Vec::len).sum::<usize>()
}

/// Adds a plugin's warnings and audit annotations to a verdict. Only built-in plugins may choose the prefix of their
/// keys.
pub(super) fn add_warnings(
    plugin: &ActivePlugin,
    messages: &[Message],
    verdict: &mut orlop_client::admission::Verdict,
) {
    for message in messages {
        match message {
            Message::AuditAnnotation((key, value)) => {
                let key = if plugin.builtin { key.to_owned() } else { format!("{}/{key}", plugin.object) };
                verdict.audit_annotations.push((key, value.to_owned()));
            }
            Message::Warning(warning) => verdict.warnings.push(warning.clone()),
        }
    }
}

/// What the plugin sees of the object.
pub(super) fn object(manifest: &AdmissionManifest, request: &AdmissionRequest) -> Vec<u8> {
    request.object.as_ref().map(|o| manifest.project(rule(manifest, request), o)).unwrap_or_default()
}

/// What the plugin sees of the stored object.
pub(super) fn old_object(manifest: &AdmissionManifest, request: &AdmissionRequest) -> Vec<u8> {
    let Some(old) = request.old_object.as_ref().filter(|_| manifest.old_object) else { return Vec::new() };
    let rule = rule(manifest, request);
    let has_managers = |path: &String| path == "metadata" || path.starts_with("metadata.managedFields");
    match manifest.projection.as_slice() {
        [] if rule.is_none_or(|rule| rule.omit.paths().is_empty()) => old.bytes().to_vec(),
        paths if paths.is_empty() || paths.iter().any(has_managers) => {
            manifest.project(rule, &old.to_value())
        }
        _ => manifest.project(rule, &old.to_unmanaged_value()),
    }
}

/// The first rule that matches a request.
pub(super) fn rule<'m>(manifest: &'m AdmissionManifest, request: &AdmissionRequest) -> Option<&'m Rule> {
    let AdmissionRequest { operation, gvr, subresource, namespace, .. } = request;
    manifest.rule_for(operation.as_str(), &gvr.group, &gvr.resource, subresource, namespace)
}

pub(super) fn attributes(request: &AdmissionRequest) -> Vec<u8> {
    let user = &request.user;
    let attributes = json!({
        "user": { "username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra },
        "options": request.options,
    });
    serde_json::to_vec(&attributes).unwrap_or_default()
}

/// Appends a member to the attributes, which are never empty.
pub(super) fn add_attribute(request: &mut Request, name: &str, json: &[u8]) {
    let attributes = &mut request.attributes;
    attributes.pop();
    attributes.extend_from_slice(format!(",\"{name}\":").as_bytes());
    attributes.extend_from_slice(json);
    attributes.push(b'}');
}

/// Derives the seed from the request's UID, which is random and the same in both phases.
fn seed(uid: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    uid.hash(&mut hasher);
    hasher.finish()
}

/// The approximate memory overhead of an object field.
const FIELD: usize = 64;

/// Estimates the memory that a value uses.
pub(super) fn weigh(value: &Value) -> usize {
    let inner = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(weigh).sum(),
        Value::Object(fields) => fields.iter().map(|(name, value)| FIELD + name.len() + weigh(value)).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    };
    size_of::<Value>() + inner
}

/// The fields that identify the object. No patch may change them.
const IDENTITY: [&str; 6] = [
    "/apiVersion",
    "/kind",
    "/metadata/name",
    "/metadata/namespace",
    "/metadata/uid",
    "/metadata/resourceVersion",
];

/// Whether the patch touches an identifying field or one of its parents.
pub(super) fn may_rename(patch: &json_patch::Patch) -> bool {
    use json_patch::PatchOperation as P;
    let touches = |path: &str| {
        IDENTITY.iter().any(|i| *i == path || i.strip_prefix(path).is_some_and(|rest| rest.starts_with('/')))
    };
    patch.iter().any(|operation| match operation {
        P::Move(m) => touches(m.path.as_str()) || touches(m.from.as_str()),
        other => touches(other.path().as_str()),
    })
}

/// Applies a verdict's patch and returns whether the object changed.
///
/// # Errors
/// [`PluginError::BadOutput`] if the patch does not apply, is too expensive, or changes the object's identity. The
/// object must then be discarded.
pub(super) fn apply(object: Option<&mut Value>, patch: &[u8]) -> Result<bool, PluginError> {
    if patch.is_empty() {
        return Ok(false);
    }
    let bad = |e: String| PluginError::bad_output(format!("the patch {e}"));
    let patch: json_patch::Patch =
        serde_json::from_slice(patch).map_err(|e| bad(format!("is not a valid JSON Patch: {e}")))?;
    let Some(object) = object else {
        return Err(bad("is for a request without an object".into()));
    };
    let refused = |e: PatchError| bad(format!("cannot be applied: {e}"));
    if !may_rename(&patch) {
        apply_operations(object, &patch).map_err(refused)?;
        return Ok(!patch.is_empty());
    }
    let identity = |o: &Value| IDENTITY.map(|p| o.pointer(p).cloned());
    let before = identity(object);
    let mut patched = object.clone();
    apply_operations(&mut patched, &patch).map_err(refused)?;
    if identity(&patched) != before {
        return Err(bad("changes the object's kind, name, namespace, uid or resourceVersion".into()));
    }
    let changed = *object != patched;
    *object = patched;
    Ok(changed)
}

pub(super) fn undecided(reason: &str) -> PluginError {
    PluginError::Undecided { message: reason[..reason.floor_char_boundary(MAX_MESSAGE)].to_owned() }
}

/// Returns the Status that the client gets, or `None` if the request is allowed.
///
/// # Errors
/// Fails if the verdict is not final, or if its Status is not a valid failure.
pub(super) fn denial(request: &AdmissionRequest, verdict: &Verdict) -> Result<Option<Status>, PluginError> {
    match &verdict.outcome {
        Outcome::Allow(_) => Ok(None),
        Outcome::Deny(status) => refusal(request, status).map(Some),
        Outcome::Fail(reason) => Err(undecided(reason)),
        Outcome::Ask(_) => {
            Err(PluginError::bad_output("a verdict has queries, but the manifest has no `queries`"))
        }
    }
}

fn refusal(request: &AdmissionRequest, status: &[u8]) -> Result<Status, PluginError> {
    if status.is_empty() {
        return Ok(Status::forbidden(&request.gvr, &request.name, "denied by an admission plugin"));
    }

    // As a failure of the plugin, the failure policy `Ignore` would turn the denial into an admission.
    if let Err(error @ ResultError::UnknownField { .. }) = results::check_denial(status) {
        let why = format!("denied by an admission plugin, which must be corrected: {error}");
        return Ok(Status::forbidden(&request.gvr, &request.name, &why));
    }

    let bad = |e: String| PluginError::bad_output(format!("the refusal {e}"));
    let mut status: Status =
        serde_json::from_slice(status).map_err(|e| bad(format!("is not a valid Status: {e}")))?;
    if status.code == 0 {
        status.code = Reason::Forbidden.code();
    }
    if !(400..=599).contains(&status.code) {
        return Err(bad(format!("has the code {}", status.code)));
    }
    status.status = "Failure".to_owned();
    Ok(status)
}
