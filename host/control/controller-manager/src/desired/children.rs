//! Creates and updates the children of a primary.
//!
//! Invariant: a child is written only in the state that the decision saw. A plugin that generates a password for a missing
//! child therefore never replaces one, however stale the cache is.

use super::applied::{self, SHAPE};
use super::kinds::{Child, Subject};
use super::ownership::{OWNER, Owner};
use super::retention;
use super::writer::{Edit, ObjectId, Writer};
use crate::controller::Controller;
use crate::plan::Failure;
use crate::released::secrets::would_empty_secret;
use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_apimachinery::json::{list, text};
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Object, Reason};
use orlop_retention::{PRUNE, managed_fields};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// The [`applied::fingerprint`] of each child of one primary.
pub(crate) type AppliedChildren = HashSet<[u8; 32]>;

/// A child in a plan.
pub(crate) struct Desired {
    pub(crate) id: ObjectId,
    pub(crate) body: Value,
}

fn refused(id: &ObjectId, reason: Reason, problem: &str) -> Failure {
    Failure {
        op: "apply",
        resource: id.gvr.resource.to_string(),
        reason: reason.as_str().to_owned(),
        message: format!("the child {id} {problem}"),
    }
}

/// Resolves the resources and namespaces of the children of a checked plan.
pub(crate) fn identify(
    controller: &Controller,
    subject: &Subject,
    bodies: Vec<Value>,
) -> Result<Vec<Desired>, Failure> {
    let served = controller.caches.served();
    let mut seen = HashSet::new();
    let mut all = Vec::new();

    for body in bodies {
        let Some(owned) = controller.declaration().owned(&body) else { continue };
        let gvr = owned.gvr();
        let is_namespaced = served.is_namespaced(&gvr);
        let namespace = match text(&body["metadata"]["namespace"]) {
            _ if !is_namespaced => "",
            "" => subject.object.namespace(),
            namespace => namespace,
        };
        let id = ObjectId {
            gvr,
            namespace: namespace.to_owned(),
            name: text(&body["metadata"]["name"]).to_owned(),
        };

        if !served.serves(&id.gvr) {
            return Err(refused(&id, Reason::NotFound, "has a kind that is not served"));
        }
        if is_namespaced && id.namespace.is_empty() {
            return Err(refused(
                &id,
                Reason::Forbidden,
                "needs `metadata.namespace`, because its primary has none",
            ));
        }
        if !seen.insert(id.clone()) {
            return Err(refused(&id, Reason::Forbidden, "is listed twice"));
        }
        all.push(Desired { id, body });
    }
    Ok(all)
}

/// Returns the existing children that are not desired.
pub(crate) fn obsolete<'s>(subject: &'s Subject, desired: &[Desired]) -> Vec<&'s Child> {
    let wanted: HashSet<&ObjectId> = desired.iter().map(|child| &child.id).collect();
    subject
        .children
        .iter()
        .filter(|child| !wanted.contains(&ObjectId::of(&child.gvr, &child.object)))
        .collect()
}

pub(crate) fn by_id(subject: &Subject) -> HashMap<ObjectId, &Arc<Object>> {
    subject.children.iter().map(|child| (ObjectId::of(&child.gvr, &child.object), &child.object)).collect()
}

/// Applies the children in order, and leaves those in `desired` that it has not written. A failure skips the later children of its namespace, and
/// one that shows a stale decision skips all. The same namespaces are removed from `obsolete`, because a child must stay until
/// its replacement exists.
///
/// After a request with side effects, a Secret may have the only copy of a password that an endpoint has accepted or issued, so
/// only the failure of another Secret in its namespace skips it. Only after such a request are the children of a primary that
/// is being deleted written, because its finalizer needs them.
pub(crate) async fn apply(
    writer: &mut Writer<'_>,
    subject: &Subject,
    desired: &mut Vec<Desired>,
    obsolete: &mut Vec<&Child>,
    applied: &mut AppliedChildren,
) -> Result<(), Failure> {
    let has_side_effects = writer.has_sent_changes;
    let is_needed = has_side_effects && subject.kind.current(&subject.object).is_some();
    if !subject.is_alive() && !is_needed {
        return Ok(());
    }

    let existing = by_id(subject);
    let before = std::mem::take(applied);
    let mut children = Children { writer, subject, before, applied };

    let mut failures = BTreeMap::new();
    let mut conflict = None;
    let mut with_failed_secret = HashSet::new();
    for child in std::mem::take(desired) {
        tokio::task::coop::consume_budget().await;
        let Desired { id, body } = &child;
        let is_secret = id.gvr.group_resource() == "secrets";
        let must_store = has_side_effects && is_secret && !with_failed_secret.contains(&id.namespace);
        if !must_store && (conflict.is_some() || failures.contains_key(&id.namespace)) {
            desired.push(child);
            continue;
        }

        let result = match existing.get(id) {
            // It is created again when it is gone.
            Some(live) if live.is_being_deleted() => Ok(()),
            Some(live) => children.update(id, body.clone(), live).await,
            None => children.create(id, body.clone()).await,
        };
        let Err(failure) = result else { continue };
        let namespace = id.namespace.clone();
        desired.push(child);

        if is_secret {
            with_failed_secret.insert(namespace.clone());
        }
        if !failure.is_conflict() {
            failures.entry(namespace).or_insert(failure);
            continue;
        }
        conflict = Some(failure);
        if is_secret {
            break;
        }
    }

    obsolete.retain(|child| conflict.is_none() && !failures.contains_key(child.object.namespace()));
    conflict.or_else(|| failures.into_values().next()).map_or(Ok(()), Err)
}

struct Children<'c, 'w> {
    writer: &'c mut Writer<'w>,
    subject: &'c Subject,
    before: AppliedChildren,
    applied: &'c mut AppliedChildren,
}

impl Children<'_, '_> {
    fn owner(&self) -> Owner<'_> {
        let Subject { kind, object, .. } = self.subject;
        Owner { user: &self.writer.controller.spec.user, gvr: &kind.shared.gvr, primary: object }
    }

    async fn create(&mut self, id: &ObjectId, body: Value) -> Result<(), Failure> {
        let cached = self.writer.controller.caches.resource(&id.gvr).cache.get(&id.namespace, &id.name);
        if cached.is_some_and(|cached| !self.owner().owns(&id.gvr, &cached)) {
            let problem = format!(
                "already exists, and does not belong to this object; delete it, or hand it over with the annotation \
                 {OWNER}={}",
                self.owner().annotation(id.at())
            );
            return Err(refused(id, Reason::AlreadyExists, &problem));
        }

        let body = self.complete(id, body, &Value::Null);
        let created =
            self.writer.create(id, &body).await.map_err(|failure| match failure.reason.as_str() {
                "AlreadyExists" => refused(id, Reason::Conflict, "was created during the decision"),
                _ => failure,
            })?;
        self.applied.insert(applied::fingerprint(&body, &created));
        Ok(())
    }

    async fn update(&mut self, id: &ObjectId, body: Value, seen: &Arc<Object>) -> Result<(), Failure> {
        let manager = self.writer.child_manager();
        let live = seen.to_value();
        // Applying it would claim the fields that the API server has defaulted, which a later apply could not remove.
        if !self.writer.is_released && applied::is_copy(&body, seen) {
            return Ok(());
        }
        let body = self.complete(id, body, &live);

        let fingerprint = applied::fingerprint(&body, seen);
        if self.before.contains(&fingerprint)
            || applied::is_applied(&body, &live, managed_fields(&live, &manager))
        {
            self.applied.insert(fingerprint);
            return Ok(());
        }

        if self.writer.is_released && would_empty_secret(&body, &live, &manager) {
            let problem = format!("would lose all its data; annotate it with {PRUNE}=true to allow that");
            return Err(refused(id, Reason::Forbidden, &problem));
        }

        let changed = || refused(id, Reason::Conflict, "changed during the decision");
        let upgrade = |latest: &Object| {
            if applied::is_same_for(&body, latest, seen) {
                Ok(upgrade_manager(latest, &manager))
            } else {
                Err(changed())
            }
        };
        let upgraded = self.writer.edit(&id.gvr, seen.clone(), upgrade).await?.ok_or_else(changed)?;

        let apply = |latest: &Object| {
            if applied::is_same_for(&body, latest, &upgraded) {
                Ok(Some(Edit::Apply(body.clone())))
            } else {
                Err(changed())
            }
        };
        let result = self.writer.edit(&id.gvr, upgraded.clone(), apply).await?.ok_or_else(changed)?;
        self.applied.insert(applied::fingerprint(&body, &result));
        Ok(())
    }

    /// Returns the object to write. `live` is null if the child does not exist.
    fn complete(&self, id: &ObjectId, mut body: Value, live: &Value) -> Value {
        // A plugin may return an object that it has read.
        let metadata = json!({
            "namespace": Some(&id.namespace).filter(|namespace| !namespace.is_empty()),
            "annotations": { OWNER: self.owner().annotation(id.at()), SHAPE: null },
            "uid": null, "resourceVersion": null, "generation": null, "managedFields": null, "ownerReferences": null,
            "creationTimestamp": null, "deletionTimestamp": null, "deletionGracePeriodSeconds": null,
        });
        merge_patch(&mut body, &json!({ "metadata": metadata }));
        if body["apiVersion"] == "v1" && body["kind"] == "Secret" {
            encode_string_data(&mut body);
        }

        let Subject { kind, object: primary, .. } = self.subject;
        let is_in_scope = primary.namespace().is_empty() || primary.namespace() == id.namespace;
        if retention::will_be_prunable(&mut body, live, self.writer) && is_in_scope {
            body["metadata"]["ownerReferences"] = json!([{
                "apiVersion": kind.declared.api_version, "kind": crate::paths::text(primary, "kind"),
                "name": primary.name(), "uid": primary.uid(), "controller": true,
            }]);
        }

        body["metadata"]["annotations"][SHAPE] = applied::shape(&body).into();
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
fn upgrade_manager(child: &Object, manager: &str) -> Option<Edit> {
    let mut entries = list(&child.value_at("metadata.managedFields")).to_vec();
    let own = entries.iter_mut().find(|entry| entry["manager"] == manager)?;
    if own["operation"] != "Update" {
        return None;
    }
    own["operation"] = "Apply".into();
    Some(Edit::Merge(json!({ "metadata": { "managedFields": entries } })))
}
