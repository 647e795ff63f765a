//! What a controller's handler can do.

use crate::access::{Access, Use};
use crate::steps::{self, Condition, Target, Verb};
use crate::{Error, Object, Reader, Resource, Result, misuse};
use jiff::Timestamp;
use orlop_sdk::controller::Failure;
use serde_json::{Value, json};
use std::ops::Deref;
use std::time::Duration;

/// What a deletion does with the object's dependents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    /// They are deleted after their owner.
    Background,
    /// They are deleted before their owner.
    Foreground,
    /// They are kept.
    Orphan,
}

/// One run of a handler. A write takes effect at once, or fails with an [`Error::rejection`].
pub struct Context<'a, C = ()> {
    /// The operator's configuration.
    pub config: &'a C,
    /// The whole object, or null for a timer.
    pub object: &'a Object,
    /// The children that exist.
    pub children: &'a [Object],
    /// The object's status. Changes are merged into it even if the handler then fails, so null removes a field. They require
    /// `status`.
    pub status: Value,
    /// Kept until the next reconciliation of this object, but lost when the leader changes.
    pub memo: Value,
    /// The number of consecutive failures.
    pub attempt: u32,
    /// A write that failed in the last reconciliation.
    pub failure: Option<Failure>,
    pub(super) reader: Reader,
    pub(super) access: &'a Access,
    pub(super) conditions: Vec<Condition>,
    /// In milliseconds.
    pub(super) requeue_after: Option<u64>,
    pub(super) written: Object,
}

impl<'a, C> Context<'a, C> {
    /// Returns an existing child. Requires `owns`.
    #[track_caller]
    pub fn child(&self, resource: Resource, name: &str) -> Result<Option<&'a Object>> {
        self.child_in(resource, "", name)
    }

    /// Like [`Self::child`], in another namespace.
    #[track_caller]
    pub fn child_in(&self, resource: Resource, namespace: &str, name: &str) -> Result<Option<&'a Object>> {
        self.access.find(Use::OWNS, &resource.object(name), "")?;
        let namespace = self.namespace_of(&resource, namespace)?;
        let mut of_kind = self.children.iter().filter(|child| resource.matches(child));
        Ok(of_kind.find(|child| child.namespace() == namespace && child.name() == name))
    }

    /// Sets a status condition, even if the handler then fails. `None` means `Unknown`. Requires `status`.
    pub fn condition(
        &mut self,
        kind: &str,
        status: impl Into<Option<bool>>,
        reason: &str,
        message: impl Into<String>,
    ) {
        self.conditions.retain(|other| other.kind != kind);
        self.conditions.push(Condition {
            kind: kind.to_owned(),
            status: status.into(),
            reason: reason.to_owned(),
            message: message.into(),
        });
    }

    /// Reconciles again after a delay. The earliest of several calls applies.
    pub fn requeue(&mut self, after: Duration) {
        let delay = u64::try_from(after.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX).max(1);
        self.requeue_after = Some(self.requeue_after.map_or(delay, |earlier| earlier.min(delay)));
    }

    /// Like [`Self::requeue`], at a time.
    pub fn requeue_at(&mut self, time: Timestamp) {
        self.requeue(time.max(self.now()).duration_since(self.now()).unsigned_abs());
    }

    /// Records a `Normal` Event about the object. Fails in a timer.
    #[track_caller]
    pub fn event(&mut self, reason: &str, message: impl Into<String>) -> Result {
        self.record(false, reason, &message.into())
    }

    /// Records a `Warning` Event about the object. Fails in a timer.
    #[track_caller]
    pub fn warning_event(&mut self, reason: &str, message: impl Into<String>) -> Result {
        self.record(true, reason, &message.into())
    }

    /// Applies an object server-side without owning it. Requires `applies`.
    #[track_caller]
    pub fn apply(&mut self, object: Object) -> Result {
        self.write(Verb::Apply, &self.target(Use::APPLIES, &object, "")?, "", "", &object)
    }

    /// Creates an object without owning it, and never overwrites one. Requires `creates`.
    #[track_caller]
    pub fn create(&mut self, object: Object) -> Result {
        self.write(Verb::Create, &self.target(Use::CREATES, &object, "")?, "", "", &object)
    }

    /// Sends `body` to a subresource that `creates` declares with [`Resource::sub`]. An `eviction` needs no body.
    #[track_caller]
    pub fn create_subresource(&mut self, object: &Object, subresource: &str, body: Option<Value>) -> Result {
        let target = self.target(Use::CREATES, object, subresource)?;
        let body = match (subresource, body) {
            ("", _) => return Err(Error::located("`create_subresource` needs the name of a subresource")),
            (_, Some(body)) => body,
            ("eviction", None) => eviction(object),
            (_, None) => return Err(Error::located(format!("the subresource {subresource} needs a body"))),
        };
        self.write(Verb::Create, &target, subresource, "", &body)
    }

    /// Sends a merge patch, in which null removes a field. Requires `patches`.
    #[track_caller]
    pub fn patch(&mut self, object: &Object, patch: Value) -> Result {
        self.patch_subresource(object, "", patch)
    }

    /// Like [`Self::patch`], for a subresource that `patches` declares with [`Resource::sub`].
    #[track_caller]
    pub fn patch_subresource(&mut self, object: &Object, subresource: &str, patch: Value) -> Result {
        self.send_patch(Verb::MergePatch, object, subresource, &patch)
    }

    /// Sends a strategic merge patch, which merges lists such as `containers`. Requires `patches`.
    #[track_caller]
    pub fn patch_strategic(&mut self, object: &Object, patch: Value) -> Result {
        self.send_patch(Verb::StrategicMergePatch, object, "", &patch)
    }

    /// Deletes an object and its dependents, if it exists. Requires `deletes`.
    #[track_caller]
    pub fn delete(&mut self, object: &Object) -> Result {
        self.delete_with(object, Propagation::Background)
    }

    /// Like [`Self::delete`], and can keep the dependents or delete them first.
    #[track_caller]
    pub fn delete_with(&mut self, object: &Object, propagation: Propagation) -> Result {
        let target = self.target(Use::DELETES, object, "")?;
        let propagation = match propagation {
            Propagation::Background => steps::Propagation::Background,
            Propagation::Foreground => steps::Propagation::Foreground,
            Propagation::Orphan => steps::Propagation::Orphan,
        };
        self.round.check(steps::delete_object(&target, object.uid(), propagation))
    }

    /// The object that the latest successful apply, create or patch has stored, or null.
    pub const fn written(&self) -> &Object {
        &self.written
    }

    #[track_caller]
    fn send_patch(&mut self, verb: Verb, object: &Object, subresource: &str, patch: &Value) -> Result {
        let target = self.target(Use::PATCHES, object, subresource)?;
        if patch.is_null() || *patch == json!({}) {
            return Ok(());
        }
        self.write(verb, &target, subresource, object.uid(), patch)
    }

    fn write(&mut self, verb: Verb, target: &Target, subresource: &str, uid: &str, body: &Value) -> Result {
        let stored = steps::write_object(verb, target, subresource, uid, &body.to_string().into_bytes());
        self.written = serde_json::from_slice(&self.round.check(stored)?)?;
        Ok(())
    }

    #[track_caller]
    fn record(&self, is_warning: bool, reason: &str, message: &str) -> Result {
        misuse::check()?;
        if self.object.is_null() {
            return Err(Error::located("a timer has no object to record an Event about"));
        }
        self.round.check(steps::record_event(is_warning, reason, message))
    }

    #[track_caller]
    fn target(&self, how: Use, object: &Object, subresource: &str) -> Result<Target> {
        misuse::check()?;
        let resource = self.access.find(how, object, subresource)?;
        Ok(Target {
            api_version: resource.api_version.to_owned(),
            plural: resource.plural.to_owned(),
            namespace: self.namespace_of(resource, object.namespace())?.to_owned(),
            name: object.name().to_owned(),
        })
    }
}

fn eviction(pod: &Object) -> Value {
    let mut body =
        json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": pod.name() } });
    if !pod.uid().is_empty() {
        body["deleteOptions"] = json!({ "preconditions": { "uid": pod.uid() } });
    }
    body
}

impl<C> Deref for Context<'_, C> {
    type Target = Reader;

    fn deref(&self) -> &Reader {
        &self.reader
    }
}
