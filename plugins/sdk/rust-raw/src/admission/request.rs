//! Requests and responses.

use super::Patch;
use orlop_apimachinery::{Gvr, Status};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Marks an audit annotation in [`Response::warnings`]. A further field would break the plugins that construct a response.
pub(super) const ANNOTATION: &str = "orlop.dev/audit-annotation:";

/// The operation of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// POST
    Create,
    /// PUT, PATCH
    Update,
    /// DELETE
    Delete,
    /// exec, attach, port-forward, proxy
    Connect,
    /// A code that this SDK does not know. Plugins should allow such requests.
    Other(u32),
}

impl Operation {
    /// Converts an operation code of `orlop:admission`.
    #[must_use]
    pub const fn from_code(code: u32) -> Self {
        match code {
            1 => Self::Create,
            2 => Self::Update,
            3 => Self::Delete,
            4 => Self::Connect,
            other => Self::Other(other),
        }
    }
}

/// One request. See `wit/admission/admission.wit` for every field.
#[derive(Clone, Debug)]
pub struct Request {
    /// The requested operation.
    pub operation: Operation,
    /// API group; empty for the core group.
    pub group: String,
    /// API version.
    pub version: String,
    /// Plural name.
    pub resource: String,
    /// Subresource; empty for the main resource.
    pub subresource: String,
    /// Kind of the object.
    pub kind: String,
    /// Namespace; empty for cluster-scoped objects.
    pub namespace: String,
    /// Name; empty if it has not been generated yet.
    pub name: String,
    /// Whether this is a dry run, which stores nothing.
    pub dry_run: bool,
    /// The object, reduced to the declared fields; null for a delete.
    pub object: Value,
    /// The stored object, reduced to the declared fields; null for a create, or if the manifest does not declare it.
    pub old_object: Value,
    /// One value for each context object in the manifest.
    pub context: Vec<Value>,
    /// JSON with `user` and `options`.
    pub attributes: Vec<u8>,
    /// A random number that is specific to this request.
    pub seed: u64,
}

/// The user who sent a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct UserInfo {
    /// User name.
    pub username: String,
    /// User ID; empty if unknown.
    pub uid: String,
    /// Groups.
    pub groups: Vec<String>,
    /// Additional attributes from the authenticator.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl Request {
    /// Creates a request for tests. Set other fields with struct update syntax.
    #[must_use]
    pub fn new(operation: Operation, gvr: &Gvr, kind: &str, namespace: &str, object: Value) -> Self {
        let name = object.pointer("/metadata/name").and_then(Value::as_str).unwrap_or_default().to_owned();
        Self {
            operation,
            group: gvr.group.to_string(),
            version: gvr.version.to_string(),
            resource: gvr.resource.to_string(),
            subresource: String::new(),
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name,
            dry_run: false,
            object,
            old_object: Value::Null,
            context: Vec::new(),
            attributes: Vec::new(),
            seed: 0,
        }
    }

    /// Returns the resource in the request URL.
    #[must_use]
    pub fn gvr(&self) -> Gvr {
        Gvr {
            group: self.group.clone().into(),
            version: self.version.clone().into(),
            resource: self.resource.clone().into(),
        }
    }

    /// Returns the requesting user, or the default value if the host did not provide one.
    #[must_use]
    pub fn user(&self) -> UserInfo {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Attributes {
            user: UserInfo,
        }
        serde_json::from_slice::<Attributes>(&self.attributes).unwrap_or_default().user
    }

    /// Returns a context object by its index in the manifest, or null if there is none.
    #[must_use]
    pub fn context(&self, at: usize) -> &Value {
        self.context.get(at).unwrap_or(&Value::Null)
    }

    /// Builds the status `pods "name" is forbidden: why`. Uses `generateName` if the name is still empty.
    #[must_use]
    pub fn forbidden(&self, why: &str) -> Status {
        let generate =
            || self.object.pointer("/metadata/generateName").and_then(Value::as_str).unwrap_or_default();
        let name = if self.name.is_empty() { generate() } else { &self.name };
        Status::forbidden(&self.gvr(), name, why)
    }
}

/// The result of admitting a request.
#[derive(Debug)]
pub struct Response {
    /// The decision.
    pub outcome: Outcome,
    /// Warnings for the client: at most 16, of at most 256 bytes each.
    pub warnings: Vec<String>,
}

/// The decision.
#[derive(Debug)]
pub enum Outcome {
    /// The request is allowed, with the patch applied.
    Allow(Patch),
    /// The request is denied.
    Deny(Box<Status>),
}

impl Response {
    /// Allows the request unchanged.
    #[must_use]
    pub const fn allow() -> Self {
        Self::patch(Patch::new())
    }

    /// Allows the request and applies `patch`.
    #[must_use]
    pub const fn patch(patch: Patch) -> Self {
        Self { outcome: Outcome::Allow(patch), warnings: Vec::new() }
    }

    /// Denies the request.
    #[must_use]
    pub fn deny(status: Status) -> Self {
        Self { outcome: Outcome::Deny(Box::new(status)), warnings: Vec::new() }
    }

    /// Adds an annotation to the request's audit event, as `<Plugin object>/<key>`. It counts toward the limit on
    /// warnings, but the client does not see it.
    pub fn annotate(&mut self, key: &str, value: &str) {
        self.warnings.push(format!("{ANNOTATION}{key}={value}"));
    }

    /// Returns the status if the request was denied.
    #[must_use]
    pub fn denied(&self) -> Option<&Status> {
        match &self.outcome {
            Outcome::Deny(status) => Some(status),
            Outcome::Allow(_) => None,
        }
    }
}
