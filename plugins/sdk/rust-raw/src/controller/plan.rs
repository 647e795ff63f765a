//! Plans, writes and their builders.

use super::Meta;
use serde::Serialize;
use serde_json::Value;

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_false(b: &bool) -> bool {
    !*b
}

/// The actions to take for one key. The default plan does nothing.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// Applied in order; the first failure ends the plan.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub writes: Vec<Write>,
    /// Requeues the key after this delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_milliseconds: Option<u64>,
    /// The reason that reconciliation failed. The key is retried with backoff.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// State that the host passes back in the key's next item.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub memo: Value,
}

impl Plan {
    /// Creates a plan with one write.
    #[must_use]
    pub fn write(write: Write) -> Self {
        Self { writes: vec![write], ..Self::default() }
    }

    /// Creates a plan whose writes are applied in order.
    #[must_use]
    pub fn writes(writes: Vec<Write>) -> Self {
        Self { writes, ..Self::default() }
    }

    /// Creates a plan that reports an error.
    #[must_use]
    pub fn error(message: impl Into<String>) -> Self {
        Self { error: message.into(), ..Self::default() }
    }

    /// Requeues the key after `milliseconds`, unless an earlier requeue was already requested.
    pub fn look_again(&mut self, milliseconds: i64) {
        let wanted = u64::try_from(milliseconds).unwrap_or(0).max(1);
        self.after_milliseconds = Some(self.after_milliseconds.map_or(wanted, |known| known.min(wanted)));
    }
}

/// One write to the API. The WIT describes each field in detail.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Write {
    /// `create`, `update`, `patch`, `delete`, `deleteCollection`, `event`.
    pub op: &'static str,
    /// `v1` or `apps/v1`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_version: String,
    /// Plural name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource: String,
    /// Namespace; empty for cluster-scoped objects.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Subresource, such as `status`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subresource: String,
    /// Object or patch.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub body: Value,
    /// The number of objects to create.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<usize>,
    /// Precondition on the object's UID.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    /// Precondition on the object's `resourceVersion`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource_version: String,
    /// The body is a JSON patch.
    #[serde(skip_serializing_if = "is_false")]
    pub json_patch: bool,
    /// The body is a strategic merge patch.
    #[serde(skip_serializing_if = "is_false")]
    pub strategic_merge: bool,
    /// The grace period of a deletion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace_period_seconds: Option<i64>,
    /// The propagation policy of a deletion.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub propagation: &'static str,
    /// Whether the write may run concurrently with adjacent parallel writes.
    #[serde(skip_serializing_if = "is_false")]
    pub parallel: bool,
    /// `Status` reasons that do not count as failures.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignore: Vec<&'static str>,
    /// The event to record on success.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event: Option<Event>,
    /// The event to record on failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure_event: Option<Event>,
}

impl Write {
    fn new(op: &'static str, api_version: &str, resource: &str, namespace: &str, name: &str) -> Self {
        Self {
            op,
            api_version: api_version.into(),
            resource: resource.into(),
            namespace: namespace.into(),
            name: name.into(),
            ..Self::default()
        }
    }

    /// Creates an object (POST). The body must set `name` or `generateName`.
    #[must_use]
    pub fn create(api_version: &str, resource: &str, namespace: &str, body: Value) -> Self {
        Self { body, ..Self::new("create", api_version, resource, namespace, "") }
    }

    /// Replaces an object (PUT). The body must have the `resourceVersion` that it is based on.
    #[must_use]
    pub fn update(api_version: &str, resource: &str, meta: &Meta, body: Value) -> Self {
        Self { body, ..Self::new("update", api_version, resource, &meta.namespace, &meta.name) }
    }

    /// Applies a merge patch, with the observed UID as a precondition.
    #[must_use]
    pub fn patch(api_version: &str, resource: &str, meta: &Meta, body: Value) -> Self {
        let new = Self::new("patch", api_version, resource, &meta.namespace, &meta.name);
        Self { body, uid: meta.uid.clone(), ..new }
    }

    /// Adds a finalizer if `holds` is true and removes it otherwise, unless the object was changed or deleted since it
    /// was observed.
    #[must_use]
    pub fn finalizer(api_version: &str, resource: &str, meta: &Meta, finalizer: &str, holds: bool) -> Self {
        let others = meta.finalizers.iter().map(String::as_str).filter(|own| *own != finalizer);
        let finalizers: Vec<&str> = others.chain(holds.then_some(finalizer)).collect();
        let body = serde_json::json!({"metadata": {"finalizers": finalizers}});
        Self::patch(api_version, resource, meta, body).at_revision(meta).ignoring("NotFound")
    }

    /// Deletes an object, with the observed UID as a precondition. A missing object is not a failure.
    #[must_use]
    pub fn delete(api_version: &str, resource: &str, meta: &Meta) -> Self {
        let new = Self::new("delete", api_version, resource, &meta.namespace, &meta.name);
        Self { uid: meta.uid.clone(), ignore: vec!["NotFound"], ..new }
    }

    /// Deletes all objects of a resource in a namespace.
    #[must_use]
    pub fn delete_collection(api_version: &str, resource: &str, namespace: &str) -> Self {
        Self::new("deleteCollection", api_version, resource, namespace, "")
    }

    /// Only records an Event.
    #[must_use]
    pub fn event(event: Event) -> Self {
        Self { op: "event", event: Some(event), ..Self::default() }
    }

    /// Directs the write to a subresource.
    #[must_use]
    pub fn subresource(mut self, subresource: &str) -> Self {
        self.subresource = subresource.into();
        self
    }

    /// Adds the observed `resourceVersion` as a precondition.
    #[must_use]
    pub fn at_revision(mut self, meta: &Meta) -> Self {
        self.resource_version.clone_from(&meta.resource_version);
        self
    }

    /// Makes a patch a strategic merge patch, which adds to lists such as `finalizers` instead of replacing them.
    #[must_use]
    pub const fn strategic(mut self) -> Self {
        self.strategic_merge = true;
        self
    }

    /// Lets the write run concurrently with adjacent parallel writes.
    #[must_use]
    pub const fn in_parallel(mut self) -> Self {
        self.parallel = true;
        self
    }

    /// Treats a `Status` reason as success.
    #[must_use]
    pub fn ignoring(mut self, reason: &'static str) -> Self {
        self.ignore.push(reason);
        self
    }

    /// Records an Event after success.
    #[must_use]
    pub fn then(mut self, event: Event) -> Self {
        self.event = Some(event);
        self
    }

    /// Records an Event after failure.
    #[must_use]
    pub fn or_else(mut self, event: Event) -> Self {
        self.failure_event = Some(event);
        self
    }
}

/// A Kubernetes Event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    /// `Normal` or `Warning`.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// A machine-readable reason in CamelCase.
    pub reason: String,
    /// The message. The host replaces `{name}` and `{error}`.
    pub message: String,
    /// The involved object. Defaults to the key's object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub about: Option<Reference>,
}

impl Event {
    /// Creates a `Normal` event.
    #[must_use]
    pub fn normal(reason: &str, message: impl Into<String>) -> Self {
        Self { kind: "Normal", reason: reason.into(), message: message.into(), about: None }
    }

    /// Creates a `Warning` event.
    #[must_use]
    pub fn warning(reason: &str, message: impl Into<String>) -> Self {
        Self { kind: "Warning", reason: reason.into(), message: message.into(), about: None }
    }

    /// Attaches the event to an object other than the key's.
    #[must_use]
    pub fn about(mut self, api_version: &str, kind: &str, meta: &Meta) -> Self {
        self.about = Some(Reference {
            api_version: api_version.into(),
            kind: kind.into(),
            namespace: meta.namespace.clone(),
            name: meta.name.clone(),
            uid: meta.uid.clone(),
        });
        self
    }
}

/// The object that an [`Event`] is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Reference {
    /// `v1` or `apps/v1`.
    pub api_version: String,
    /// Kind.
    pub kind: String,
    /// Namespace; empty for cluster-scoped objects.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Name.
    pub name: String,
    /// UID.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
}
