//! Creates and updates the children of a primary.
//!
//! Invariant: a child is written only in the state that the decision saw. A plugin that generates a password for a missing
//! child therefore never replaces one, however stale the cache is.

use super::adoption;
use super::applied::{self, SHAPE};
use super::exclusive;
use super::kinds::{Child, Subject};
use super::lists::{self, Operation};
use super::owner_references;
use super::ownership::{ADOPTING, Owner};
use super::retention;
use super::writer::{Edit, ObjectId, Writer};
use crate::foreign_fields::ForeignField;
use crate::header::Header;
use crate::plan::Failure;
use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_apimachinery::json::text;
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Object, Reason};
use orlop_queries::steps::Droppable;
use orlop_retention::managed_fields;
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The [`applied::fingerprint`] of each child of one primary.
pub(crate) type AppliedChildren = HashSet<[u8; 32]>;

/// A child that a handler has returned.
pub(super) struct Desired {
    pub(super) id: ObjectId,
    pub(super) body: Value,
}

pub(super) fn refused(id: &ObjectId, reason: Reason, problem: &str) -> Failure {
    Failure {
        op: "apply",
        resource: id.gvr.resource.to_string(),
        reason: reason.as_str().to_owned(),
        message: format!("the child {id} {problem}"),
    }
}

/// Returns the existing children that are not desired.
pub(super) fn obsolete<'s>(subject: &'s Subject, desired: &[Desired]) -> Vec<&'s Child> {
    let wanted: HashSet<&ObjectId> = desired.iter().map(|child| &child.id).collect();
    subject
        .children
        .iter()
        .filter(|child| !wanted.contains(&ObjectId::of(&child.gvr, &child.object)))
        .collect()
}

pub(super) fn by_id(subject: &Subject) -> HashMap<ObjectId, &Arc<Object>> {
    subject.children.iter().map(|child| (ObjectId::of(&child.gvr, &child.object), &child.object)).collect()
}

/// The children of a primary that is being deleted are written only after a request with side effects, because its finalizer
/// needs what they record.
pub(super) fn may_write(writer: &Writer<'_>, subject: &Subject) -> bool {
    subject.is_alive() || writer.has_sent_changes && subject.kind.current(&subject.object).is_some()
}

/// Writes the children of one decision.
pub(super) struct Children<'c, 'w> {
    pub(super) writer: &'c mut Writer<'w>,
    subject: &'c Subject,
    before: AppliedChildren,
    applied: &'c mut AppliedChildren,
    /// The children whose name an object has that the decision has not seen as a child.
    taken: HashMap<ObjectId, Failure>,
}

impl<'c, 'w> Children<'c, 'w> {
    pub(super) fn new(
        writer: &'c mut Writer<'w>,
        subject: &'c Subject,
        applied: &'c mut AppliedChildren,
    ) -> Self {
        Self { writer, subject, before: std::mem::take(applied), applied, taken: HashMap::new() }
    }

    /// Must precede the writes.
    pub(super) async fn claim_names(&mut self, desired: &[Desired]) {
        self.taken = adoption::claim(self.writer, self.subject, desired).await;
    }

    /// Creates or updates a child. `seen` is the existing one, as the decision saw it.
    pub(super) async fn write(&mut self, child: &Desired, seen: Option<&Arc<Object>>) -> Result<(), Failure> {
        let Desired { id, body } = child;
        match seen {
            Some(seen) if seen.is_being_deleted() => self.update_terminating(id, body.clone(), seen).await,
            Some(seen) => {
                let updated = self.update(id, body.clone(), seen).await?;

                // An adopted ConfigMap gets its owner reference only when it shares no keys.
                match adoption::finish(self.writer, id, updated).await? {
                    Some(adopted) => self.update(id, body.clone(), &adopted).await.map(drop),
                    None => Ok(()),
                }
            }
            None => self.create(id, body.clone()).await,
        }
    }

    /// A terminating child is created again when it is gone. Until then it takes effect, so an exclusive one is updated.
    async fn update_terminating(
        &mut self,
        id: &ObjectId,
        mut body: Value,
        seen: &Arc<Object>,
    ) -> Result<(), Failure> {
        if !exclusive::is_exclusive(self.writer, &self.subject.object, &id.gvr).await? {
            return Ok(());
        }

        // The API server accepts no new finalizer.
        if let Some(Value::Array(finalizers)) = body.pointer_mut("/metadata/finalizers") {
            finalizers.retain(|name| seen.meta().finalizers.iter().any(|it| **it == *text(name)));
        }
        self.update(id, body, seen).await.map(drop)
    }

    async fn create(&mut self, id: &ObjectId, body: Value) -> Result<(), Failure> {
        if let Some(failure) = self.taken.remove(id) {
            return Err(failure);
        }

        let body = self.complete(id, body, &Value::Null);
        let created = self.send_new(id, &body).await.map_err(|failure| match failure.reason.as_str() {
            "AlreadyExists" => refused(id, Reason::Conflict, "was created during the decision"),
            _ => failure,
        })?;
        self.check_status(id, &body, &created)?;
        self.applied.insert(applied::fingerprint(&body, &created, &[]));
        Ok(())
    }

    /// Creates a child from its [`Self::complete`] body.
    pub(super) async fn send_new(&mut self, id: &ObjectId, body: &Value) -> Result<Arc<Object>, Failure> {
        let result = self.writer.create(id, body).await;
        match owner_references::fallback(&result, body, &Value::Null) {
            Some(body) => self.writer.create(id, &body).await,
            None => result,
        }
    }

    /// Returns the resulting object.
    async fn update(
        &mut self,
        id: &ObjectId,
        body: Value,
        seen: &Arc<Object>,
    ) -> Result<Arc<Object>, Failure> {
        let manager = self.writer.child_manager();
        let live = seen.to_value();
        // Applying it would claim the fields that the API server has defaulted, which a later apply could not remove.
        if applied::is_copy(&body, seen) {
            return Ok(seen.clone());
        }
        let body = self.complete(id, body, &live);

        let foreign = exclusive::foreign_fields(self.writer, &self.subject.object, id, seen).await?;
        let fingerprint = applied::fingerprint(&body, seen, &foreign);
        if self.before.contains(&fingerprint)
            || foreign.is_empty() && applied::is_applied(&body, &live, managed_fields(&live, &manager))
        {
            self.applied.insert(fingerprint);
            return Ok(seen.clone());
        }

        let changed = || refused(id, Reason::Conflict, "changed during the decision");
        let upgrade = |latest: &Object| {
            if applied::is_same_for(&body, latest, seen) {
                upgrade_manager(latest, &manager)
            } else {
                Err(changed())
            }
        };
        let upgraded = self.writer.edit(&id.gvr, seen.clone(), upgrade).await?.ok_or_else(changed)?;

        let apply = |body: &Value, latest: &Object| {
            if applied::is_same_for(body, latest, &upgraded) {
                Ok(Some(Edit::Apply(body.clone())))
            } else {
                Err(changed())
            }
        };
        let mut result = self.writer.edit(&id.gvr, upgraded.clone(), |latest| apply(&body, latest)).await;
        if let Some(body) = owner_references::fallback(&result, &body, &live) {
            result = self.writer.edit(&id.gvr, upgraded.clone(), |latest| apply(&body, latest)).await;
        }

        let updated = result?.ok_or_else(changed)?;
        let updated = self.revert(id, seen, foreign, updated).await?;
        self.check_status(id, &body, &updated)?;

        // A field that the API server has defaulted again keeps its manager, and is not removed a second time.
        let defaulted = exclusive::foreign_fields(self.writer, &self.subject.object, id, &updated).await?;
        self.applied.insert(applied::fingerprint(&body, &updated, &defaulted));
        Ok(updated)
    }

    /// Removes the foreign fields that an apply has left, and reports them with those that `seen` had.
    async fn revert(
        &mut self,
        id: &ObjectId,
        seen: &Object,
        mut foreign: Vec<ForeignField>,
        applied: Arc<Object>,
    ) -> Result<Arc<Object>, Failure> {
        let primary = &self.subject.object;
        let added = exclusive::foreign_fields(self.writer, primary, id, &applied).await?;
        let reverted = exclusive::remove(self.writer, primary, id, applied, &added).await?;

        foreign.extend(added);
        if let Some(message) = exclusive::describe(id, foreign, seen, &reverted) {
            self.writer.controller.applier.warn(Some(primary), "ChildReverted", message);
        }
        Ok(reverted)
    }

    /// Fails if the API server has dropped a status that the handler has set, and has not just copied.
    fn check_status(&self, id: &ObjectId, body: &Value, stored: &Object) -> Result<(), Failure> {
        let is_lost = |sent| !super::writes::is_in(sent, stored) && !self.writer.is_copied(sent, id);
        if Droppable::status_of(body).is_some_and(is_lost) {
            let problem =
                "is stored without its `status`; patch it with `subresource=\"status\"`, or leave it out";
            return Err(refused(id, Reason::BadRequest, problem));
        }
        Ok(())
    }

    /// Returns the object to write. `live` is null if the child does not exist.
    pub(super) fn complete(&self, id: &ObjectId, mut body: Value, live: &Value) -> Value {
        // A plugin may return an object that it has read.
        let metadata = json!({
            "namespace": Some(&id.namespace).filter(|namespace| !namespace.is_empty()),
            "annotations": { SHAPE: null, ADOPTING: null },
            "uid": null, "resourceVersion": null, "generation": null, "managedFields": null, "ownerReferences": null,
            "creationTimestamp": null, "deletionTimestamp": null, "deletionGracePeriodSeconds": null,
        });
        merge_patch(&mut body, &json!({ "metadata": metadata }));
        merge_patch(&mut body, &Owner::of(self.writer.controller, self.subject).marks(id.at()));
        super::writes::remove_zero_timestamps(&mut body);
        if Header::of(&body).is("v1", "Secret") {
            encode_string_data(&mut body);
        }

        let Subject { kind, object: primary, .. } = self.subject;
        let is_in_scope = primary.namespace().is_empty() || primary.namespace() == id.namespace;
        if retention::will_be_prunable(&mut body, live, self.writer) && is_in_scope {
            let references = json!([{
                "apiVersion": kind.declared.api_version, "kind": crate::paths::text(primary, "kind"),
                "name": primary.name(), "uid": primary.uid(), "controller": true,
            }]);
            merge_patch(&mut body, &json!({ "metadata": { "ownerReferences": references } }));
        }

        let shape = applied::shape(&body);
        merge_patch(&mut body, &json!({ "metadata": { "annotations": { SHAPE: shape } } }));
        owner_references::block(&mut body, live);
        body
    }
}

/// `stringData` is never stored, so server-side apply could neither compare nor remove its keys.
fn encode_string_data(secret: &mut Value) {
    let Some(strings) = secret["stringData"].as_object() else { return };
    let data: Value =
        strings.iter().map(|(key, value)| (key.as_str(), BASE64_STANDARD.encode(text(value)))).collect();
    merge_patch(secret, &json!({ "data": data, "stringData": null }));
}

/// Turns the fields that a child was created with into applied fields, so that an apply can remove them. kubectl does the
/// same for objects from client-side apply.
fn upgrade_manager(child: &Object, manager: &str) -> Result<Option<Edit>, Failure> {
    let mut entries = lists::managed_entries(child)?;
    let own = entries.iter_mut().find(|entry| entry.manager == manager);
    let Some(own) = own.filter(|own| own.operation == Some(Operation::Update)) else { return Ok(None) };

    own.operation = Some(Operation::Apply);
    Ok(Some(Edit::Merge(json!({ "metadata": { "managedFields": entries } }))))
}
