//! What a controller's handler can do.

use crate::access::{Access, Use};
use crate::{Error, Object, Reader, Resource, Result};
use jiff::Timestamp;
use orlop_sdk::controller::{Event, Failure, Plan, Write};
use serde_json::{Value, json};
use std::ops::Deref;
use std::time::Duration;

/// One reconciliation. Writes take effect after the handler has returned without an error.
pub struct Context<'a, C = ()> {
    /// The operator's configuration.
    pub config: &'a C,
    /// The whole object, or null for a timer.
    pub object: &'a Object,
    /// The children that exist.
    pub children: &'a [Object],
    /// Fields to merge into the object's status, even if the handler then fails. Requires `status`.
    pub status: Value,
    /// Kept until the next reconciliation of this object, but lost when the leader changes.
    pub memo: Value,
    /// The number of consecutive failures.
    pub attempt: u32,
    /// A write that failed in the last reconciliation.
    pub failure: Option<Failure>,
    pub(super) reader: Reader,
    pub(super) access: &'a Access,
    pub(super) conditions: Vec<Value>,
    pub(super) plan: Plan,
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
        let status = match status.into() {
            Some(true) => "True",
            Some(false) => "False",
            None => "Unknown",
        };
        self.conditions.retain(|other| other["type"] != kind);
        self.conditions
            .push(json!({ "type": kind, "status": status, "reason": reason, "message": message.into() }));
    }

    /// Reconciles again after a delay. The earliest of several calls applies.
    pub fn requeue(&mut self, after: Duration) {
        self.plan.look_again(i64::try_from(after.as_nanos().div_ceil(1_000_000)).unwrap_or(i64::MAX));
    }

    /// Like [`Self::requeue`], at a time.
    pub fn requeue_at(&mut self, time: Timestamp) {
        self.requeue(time.max(self.now()).duration_since(self.now()).unsigned_abs());
    }

    /// Records a `Normal` Event about the object. Fails in a timer.
    #[track_caller]
    pub fn event(&mut self, reason: &str, message: impl Into<String>) -> Result {
        self.record(Event::normal(reason, message))
    }

    /// Records a `Warning` Event about the object. Fails in a timer.
    #[track_caller]
    pub fn warning_event(&mut self, reason: &str, message: impl Into<String>) -> Result {
        self.record(Event::warning(reason, message))
    }

    /// Applies an object server-side without owning it. Requires `applies`.
    #[track_caller]
    pub fn apply(&mut self, object: Object) -> Result {
        let target = self.target(Use::APPLIES, &object, "")?;
        self.plan.writes.push(Write { op: "apply", body: object.into(), ..target });
        Ok(())
    }

    /// Creates an object without owning it, and never overwrites one. Requires `creates`.
    #[track_caller]
    pub fn create(&mut self, object: Object) -> Result {
        let target = self.target(Use::CREATES, &object, "")?;
        self.plan.writes.push(Write { op: "create", name: String::new(), body: object.into(), ..target });
        Ok(())
    }

    /// Sends a merge patch, in which null removes a field. Requires `patches`.
    #[track_caller]
    pub fn patch(&mut self, object: &Object, patch: Value) -> Result {
        self.patch_subresource(object, "", patch)
    }

    /// Like [`Self::patch`], for a subresource that `patches` declares with [`Resource::sub`].
    #[track_caller]
    pub fn patch_subresource(&mut self, object: &Object, subresource: &str, patch: Value) -> Result {
        self.push_patch(self.target(Use::PATCHES, object, subresource)?, object, patch);
        Ok(())
    }

    /// Sends a strategic merge patch, which merges lists such as `containers`. Requires `patches`.
    #[track_caller]
    pub fn patch_strategic(&mut self, object: &Object, patch: Value) -> Result {
        self.push_patch(self.target(Use::PATCHES, object, "")?.strategic(), object, patch);
        Ok(())
    }

    /// Deletes an object and its dependents, if it exists. Requires `deletes`.
    #[track_caller]
    pub fn delete(&mut self, object: &Object) -> Result {
        let target = self.target(Use::DELETES, object, "")?.ignoring("NotFound");
        self.plan.writes.push(Write {
            op: "delete",
            uid: object.uid().to_owned(),
            propagation: "Background",
            ..target
        });
        Ok(())
    }

    fn push_patch(&mut self, target: Write, object: &Object, body: Value) {
        if !body.is_null() && body != json!({}) {
            self.plan.writes.push(Write { op: "patch", uid: object.uid().to_owned(), body, ..target });
        }
    }

    #[track_caller]
    fn record(&mut self, event: Event) -> Result {
        if self.object.is_null() {
            return Err(Error::located("a timer has no object to record an Event about"));
        }
        self.plan.writes.push(Write::event(event));
        Ok(())
    }

    /// Returns a write that only names the object.
    #[track_caller]
    fn target(&self, how: Use, object: &Object, subresource: &str) -> Result<Write> {
        let resource = self.access.find(how, object, subresource)?;
        Ok(Write {
            api_version: resource.api_version.to_owned(),
            resource: resource.plural.to_owned(),
            subresource: subresource.to_owned(),
            namespace: self.namespace_of(resource, object.namespace())?.to_owned(),
            name: object.name().to_owned(),
            ..Write::default()
        })
    }
}

impl<C> Deref for Context<'_, C> {
    type Target = Reader;

    fn deref(&self) -> &Reader {
        &self.reader
    }
}
