//! Decides what happens if another object has the name of a child: it is adopted, or the child fails.
//!
//! Invariant: an adoption changes only metadata, and ends the decision. The handler therefore sees an adopted object
//! before anything is applied, and can keep its password.

mod fields;

use super::children::{Desired, refused};
use super::collection;
use super::kinds::Subject;
use super::ownership::{self, OWNER, Owner};
use super::writer::{Edit, ObjectId, Writer};
use crate::apply::failure;
use crate::controller::Controller;
use crate::plan::{Failure, Op};
use orlop_apimachinery::json::{list, text};
use orlop_apimachinery::{Object, Reason};
use orlop_client::ResourceRef;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;

/// The annotation with which a handler asks for the adoption of a child.
const ADOPT: &str = "orlop.dev/adopt";

/// Why an object is not adopted.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("does not belong to this object; to take it over, set {ADOPT}: \"true\" in the handler")]
    NotRequested,
    #[error("is being deleted")]
    Deleted,
    #[error("is the primary itself")]
    Primary,
    #[error("is controlled by the {kind} {name}; {ADOPT} takes it once that owner reference is removed")]
    Controlled { kind: String, name: String },
    #[error("is marked as a child of another primary or plugin, which {ADOPT} does not override")]
    Marked,
}

/// Adopts the objects that have the name of a child which asks for that. Returns the failure of each child whose name
/// remains taken.
///
/// # Errors
/// Fails with a conflict if an object was adopted. Nothing of the decision may then be applied or pruned.
pub(super) async fn claim(
    writer: &mut Writer<'_>,
    subject: &Subject,
    desired: &[Desired],
) -> Result<HashMap<ObjectId, Failure>, Failure> {
    let controller = writer.controller;
    let owner = Owner::of(controller, subject);

    // Its writes do not count as the key's own, so they start the next decision without a backoff.
    let mut adopter = Writer::new(controller);
    let mut taken = HashMap::new();
    let mut conflict = None;
    for child @ Desired { id, .. } in desired {
        tokio::task::coop::consume_budget().await;
        let cached = controller.caches.resource(&id.gvr).cache.get(&id.namespace, &id.name);
        let Some(existing) = cached.filter(|cached| !owner.owns(&id.gvr, cached)) else { continue };

        match adopt(&mut adopter, &owner, child, existing).await {
            Ok(()) => {
                conflict = Some(refused(id, Reason::Conflict, "was adopted, so the handler runs again"))
            }
            Err(failure) if failure.is_conflict() => conflict = Some(failure),
            Err(failure) => {
                taken.insert(id.clone(), failure);
            }
        }
    }

    writer.unseen.append(&mut adopter.unseen);
    conflict.map_or(Ok(taken), Err)
}

async fn adopt(
    writer: &mut Writer<'_>,
    owner: &Owner<'_>,
    Desired { id, body }: &Desired,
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
    if body["metadata"]["annotations"][ADOPT] != "true" {
        return Err(taken(Obstacle::NotRequested));
    }

    let mark = existing.annotation(OWNER);
    if mark.is_some() && !is_abandoned(controller, owner, &existing).await? {
        return Err(taken(Obstacle::Marked));
    }

    let edit = |latest: &Object| {
        if latest.annotation(OWNER) != mark {
            return Err(refused(id, Reason::Conflict, "changed during the decision"));
        }
        check(latest, owner.primary).map_err(taken)?;
        Ok(Some(Edit::Merge(patch(owner, id, body, latest))))
    };
    writer.edit(&id.gvr, existing, edit).await.map(drop)
}

/// Whether a marked object was written by this plugin, for a primary that is gone. That includes a predecessor of `owner`
/// whose marks cannot be verified, as after a restore into another cluster.
async fn is_abandoned(controller: &Controller, owner: &Owner<'_>, object: &Object) -> Result<bool, Failure> {
    let own = ownership::child_manager(owner.user);
    let entries = object.value_at("metadata.managedFields");
    let owns_mark =
        |entry: &Value| entry["fieldsV1"]["f:metadata"]["f:annotations"][format!("f:{OWNER}")].is_object();
    let is_other_plugin =
        |entry: &Value| entry["manager"] != own && text(&entry["manager"]).ends_with("/children");
    let is_own = list(&entries).iter().any(|entry| entry["manager"] == own)
        && !list(&entries).iter().any(|entry| is_other_plugin(entry) && owns_mark(entry));

    let Some(path) = ownership::claimed_primary(object).filter(|_| is_own) else { return Ok(false) };
    if path == owner.path() {
        return Ok(true);
    }

    let Some((resource, namespace, name)) = ownership::split_path(&path) else { return Ok(false) };
    let mut kinds = controller.declaration().primaries.iter().map(|primary| primary.gvr());
    let Some(gvr) = kinds.find(|gvr| gvr.group_resource() == resource) else { return Ok(false) };
    let exists = collection::exists(controller, ResourceRef::new(&gvr, namespace, name)).await;
    exists.map(|exists| !exists).map_err(|error| failure(Op::Patch, &gvr.resource, &error))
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
fn patch(owner: &Owner<'_>, id: &ObjectId, desired: &Value, object: &Object) -> Value {
    let mut references = list(&object.value_at("metadata.ownerReferences")).to_vec();
    references.retain(|reference| reference["uid"] != owner.primary.uid());

    let entries = object.value_at("metadata.managedFields");
    let manager = ownership::child_manager(owner.user);

    let mut patch = owner.marks(id.at());
    patch["metadata"]["managedFields"] = fields::release(list(&entries), desired, &manager).into();
    patch["metadata"]["ownerReferences"] = Some(references).filter(|all| !all.is_empty()).into();
    patch
}
