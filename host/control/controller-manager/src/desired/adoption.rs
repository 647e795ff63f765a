//! Decides what happens if another object has the name of a child: it is adopted, or the child fails.
//!
//! Invariants:
//! - Only the manifest asks for adoption. A child may be a copy of a user's template.
//! - An exclusive child that has lost its mark is marked again without that. It must be the object that the plugin wrote.
//! - An adoption changes only metadata, and the child waits for the next decision. The handler therefore sees an adopted
//!   object before it is applied, and can keep its password.
//! - Before an apply has succeeded, an adopted object is not deleted, and its former managers keep their fields.
//! - The child of another plugin is adopted only for the same primary, and only if that Plugin does not exist.

mod fields;

use super::applied::{self, SHAPE, UNAPPLIED};
use super::children::{Desired, refused};
use super::exclusive;
use super::kinds::Subject;
use super::lists::{self, ManagedEntry, Unreadable};
use super::ownership::{self, ADOPTING, HEIR, OWNER, Owner, REFERENCE, SELECTED};
use super::plugins;
use super::writer::{Edit, ObjectId, Writer};
use crate::plan::Failure;
use orlop_apimachinery::user::PLUGIN_PREFIX;
use orlop_apimachinery::{Object, Reason};
use orlop_types::meta::v1::OwnerReference;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;

/// Why an object is not adopted.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error(
        "does not belong to this object; the plugin takes it over if `owns` declares the kind with `adopting` \
         (`adopt: true` in a manifest)"
    )]
    NotRequested,
    #[error("is being deleted")]
    Deleted,
    #[error("is the primary itself")]
    Primary,
    #[error("is controlled by the {kind} {name}; it is adopted once that owner reference is removed")]
    Controlled { kind: String, name: String },
    #[error("is marked as a child of another primary or plugin, so it is not adopted")]
    Marked,
    #[error(
        "is a child of the plugin {0}; if this plugin replaces that one, run `orlop plugin delete {0}`, which keeps the \
         child"
    )]
    OtherPlugin(String),
}

/// Adopts the objects that have the name of a child, if their kind is declared that way. Returns the failure of each child
/// that this decision must not write, which is a conflict for an adopted one.
pub(super) async fn claim(
    writer: &mut Writer<'_>,
    subject: &Subject,
    desired: &[Desired],
) -> HashMap<ObjectId, Failure> {
    let controller = writer.controller;
    let owner = Owner::of(controller, subject);

    // Its writes do not count as the key's own, so they start the next decision without a backoff.
    let mut adopter = Writer::new(controller);
    let mut taken = HashMap::new();
    for Desired { id, .. } in desired {
        tokio::task::coop::consume_budget().await;
        let cached = controller.caches.resource(&id.gvr).cache.get(&id.namespace, &id.name);
        let Some(existing) = cached.filter(|cached| !owner.owns(&id.gvr, cached)) else { continue };

        let failure = match has_lost_mark(writer, subject, id, &existing).await {
            Ok(true) => restore_mark(&mut adopter, &owner, id, existing).await.err(),
            Ok(false) => adopt(&mut adopter, &owner, id, existing).await.err(),
            Err(failure) => Some(failure),
        };
        let adopted = || refused(id, Reason::Conflict, "was adopted, so the handler runs again");
        taken.insert(id.clone(), failure.unwrap_or_else(adopted));
    }

    writer.unseen.append(&mut adopter.unseen);
    taken
}

/// Whether an object is an exclusive child whose [`OWNER`] a client has removed or overwritten, as `kubectl replace` does.
///
/// No client can change a UID, so a child that the watch has seen stays one, whatever its metadata says now. For a change
/// while the controller was stopped, the field manager is the only proof. It does not tell a plugin's primaries apart.
async fn has_lost_mark(
    writer: &mut Writer<'_>,
    subject: &Subject,
    id: &ObjectId,
    object: &Object,
) -> Result<bool, Failure> {
    let was_watched = subject.unmarked.iter().any(|uid| **uid == *object.uid());
    let writers = ownership::plugins_of(object);
    let was_written = writers.contains(&writer.controller.spec.user);
    let has_other_owner = object.annotation(OWNER).is_some()
        || object.controller_ref().is_some_and(|owner| *owner.uid != *subject.object.uid());

    // Two plugins that have both had the child would take it from each other for ever.
    let is_handed_over = has_other_owner && writers.iter().any(|user| *user != writer.controller.spec.user);

    let was_child = was_watched && !is_handed_over || was_written && !has_other_owner;
    Ok(was_child && exclusive::is_exclusive(writer, &subject.object, &id.gvr).await?)
}

async fn restore_mark(
    writer: &mut Writer<'_>,
    owner: &Owner<'_>,
    id: &ObjectId,
    child: Arc<Object>,
) -> Result<(), Failure> {
    let edit = |latest: &Object| {
        if !applied::is_same(latest, &child) {
            return Err(refused(id, Reason::Conflict, "changed during the decision"));
        }

        // An object has only one controller, so another one would make the next apply fail.
        let references = lists::owner_references(latest, |it| {
            it.controller != Some(true) || it.uid == owner.primary.uid()
        })?;
        Ok(Some(Edit::Merge(marking(owner.mark_annotations(id.at()), references))))
    };
    writer.edit(&id.gvr, child.clone(), edit).await.map(drop)
}

async fn adopt(
    writer: &mut Writer<'_>,
    owner: &Owner<'_>,
    id: &ObjectId,
    existing: Arc<Object>,
) -> Result<(), Failure> {
    let controller = writer.controller;
    let taken = |obstacle: Obstacle| {
        let problem = format!(
            "already exists, and {obstacle}. You can also delete it, or hand it over with the annotation {OWNER}={}",
            owner.annotation(id.at())
        );
        refused(id, Reason::AlreadyExists, &problem)
    };
    if !controller.declaration().owns.iter().any(|owned| owned.adopt && owned.gvr() == id.gvr) {
        return Err(taken(Obstacle::NotRequested));
    }

    let mark = existing.annotation(OWNER);
    let former = former_user(owner, id, &existing);
    if let Some(former) = &former {
        if plugins::get(controller, former).await?.is_some() {
            return Err(taken(Obstacle::OtherPlugin(former.replacen(PLUGIN_PREFIX, "", 1))));
        }
    } else if mark.is_some() && !is_inherited(owner, &existing)? {
        return Err(taken(Obstacle::Marked));
    }

    let edit = |latest: &Object| {
        if latest.annotation(OWNER) != mark {
            return Err(refused(id, Reason::Conflict, "changed during the decision"));
        }
        check(latest, owner.primary).map_err(taken)?;
        Ok(Some(Edit::Merge(match &former {
            Some(former) => handover(owner, id, latest, former)?,
            None => patch(owner, id, latest)?,
        })))
    };
    writer.edit(&id.gvr, existing, edit).await.map(drop)
}

/// Returns the user of the other plugin whose valid mark makes an object a child of the same primary.
fn former_user(owner: &Owner<'_>, id: &ObjectId, object: &Object) -> Option<String> {
    let mark = object.annotation(OWNER)?;
    ownership::plugins_of(object)
        .into_iter()
        .find(|user| Owner { user, ..*owner }.annotation(id.at()) == mark)
}

/// Returns the merge patch that takes a child from a deleted plugin. With that plugin's field manager, the next apply
/// removes the fields that the handler no longer sets, as it would for a new revision.
fn handover(owner: &Owner<'_>, id: &ObjectId, object: &Object, former: &str) -> Result<Value, Unreadable> {
    let own = ownership::child_manager(owner.user);
    let former = ownership::child_manager(former);

    let mut entries = lists::managed_entries(object)?;
    entries.retain(|entry| entry.manager != own);
    for entry in entries.iter_mut().filter(|entry| entry.manager == former) {
        entry.manager.clone_from(&own);
    }

    Ok(json!({ "metadata": { "annotations": owner.mark_annotations(id.at()), "managedFields": entries } }))
}

/// Whether this plugin has written a marked object for a predecessor of `owner` whose marks cannot be verified, as after a
/// restore into another cluster. The child of another primary stays with it, also while that does not exist.
fn is_inherited(owner: &Owner<'_>, object: &Object) -> Result<bool, Unreadable> {
    let own = ownership::child_manager(owner.user);
    let entries = lists::managed_entries(object)?;

    let owns_mark =
        |entry: &ManagedEntry| entry.fields["f:metadata"]["f:annotations"][format!("f:{OWNER}")].is_object();
    let is_other_plugin = |entry: &ManagedEntry| entry.manager != own && entry.manager.ends_with("/children");
    let is_own = entries.iter().any(|entry| entry.manager == own)
        && !entries.iter().any(|entry| is_other_plugin(entry) && owns_mark(entry));

    Ok(is_own && ownership::claimed_primary(object) == Some(owner.path()))
}

/// An object has one controller. If that no longer exists, the garbage collector is about to delete the object.
fn check(object: &Object, primary: &Object) -> Result<(), Obstacle> {
    if object.uid() == primary.uid() {
        return Err(Obstacle::Primary);
    }
    if object.is_being_deleted() {
        return Err(Obstacle::Deleted);
    }

    let other = object.controller_ref().filter(|owner| *owner.uid != *primary.uid());
    other.map_or(Ok(()), |it| {
        Err(Obstacle::Controlled { kind: it.kind.to_string(), name: it.name.to_string() })
    })
}

/// Returns the merge patch that makes an object a child. An earlier operator's reference to the primary is removed,
/// because it would have a Secret deleted that the host keeps.
fn patch(owner: &Owner<'_>, id: &ObjectId, object: &Object) -> Result<Value, Unreadable> {
    let mut annotations = owner.mark_annotations(id.at());
    annotations[ADOPTING] = ownership::reference(owner.user, &owner.path(), object).into();
    if object.annotation(OWNER).is_none() {
        annotations[SHAPE] = UNAPPLIED.into();
    }

    Ok(marking(annotations, lists::owner_references(object, |it| it.uid != owner.primary.uid())?))
}

/// Returns the merge patch that changes these annotations and replaces the owner references.
fn marking(annotations: Value, references: Vec<OwnerReference>) -> Value {
    let references = Some(references).filter(|all| !all.is_empty());
    json!({ "metadata": { "annotations": annotations, "ownerReferences": references } })
}

/// Whether an object was adopted, and no apply has succeeded since.
pub(super) fn is_pending(object: &Object) -> bool {
    object.annotation(SHAPE).is_some_and(|shape| shape == UNAPPLIED)
}

/// Whether this plugin has a pending adoption of the object, which must not outlast the primary.
pub(super) fn is_pending_for(user: &str, object: &Object) -> bool {
    is_pending(object) && ownership::has_valid(ADOPTING, user, object)
}

/// Completes the adoption of an applied child. Returns the result, or `None` if there was nothing to complete.
pub(super) async fn finish(
    writer: &mut Writer<'_>,
    id: &ObjectId,
    child: Arc<Object>,
) -> Result<Option<Arc<Object>>, Failure> {
    if child.annotation(ADOPTING).is_none() || is_pending(&child) {
        return Ok(None);
    }

    let manager = writer.child_manager();
    let edit = |latest: &Object| {
        let entries = fields::take(lists::managed_entries(latest)?, &manager);
        let metadata = json!({ "annotations": { ADOPTING: null }, "managedFields": entries });
        Ok(Some(Edit::Merge(json!({ "metadata": metadata }))))
    };
    writer.edit(&id.gvr, child, edit).await
}

/// Abandons a pending adoption.
pub(super) fn release() -> Edit {
    let annotations =
        json!({ OWNER: null, HEIR: null, REFERENCE: null, ADOPTING: null, SELECTED: null, SHAPE: null });
    Edit::Merge(json!({ "metadata": { "annotations": annotations } }))
}
