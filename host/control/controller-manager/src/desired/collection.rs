//! Garbage collection for the children that can have no owner reference, because they are outside their primary's namespace.
//!
//! Such a child has the annotation [`REFERENCE`] for as long as another child would have an owner reference. All state is
//! on the child, so it does not matter whether the controller runs when the primary is deleted.
//!
//! Invariant: a child is deleted only if the API server has stated that its primary does not exist.

use super::adoption;
use super::kinds::{Child, Kinds, PrimaryKind};
use super::ownership::{self, HEIR, OWNER, Owner, REFERENCE, SELECTED};
use super::retention;
use super::writer::{Edit, Writer};
use crate::apply::failure;
use crate::controller::Controller;
use crate::filter::Filter;
use crate::keys::Key;
use crate::plan::{Failure, Op};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiError, ResourceRef};
use serde_json::json;
use std::sync::Arc;

/// Whether a child of a primary in `namespace` can have no owner reference.
pub(super) fn is_out_of_scope(namespace: &str, child: &Object) -> bool {
    !namespace.is_empty() && child.namespace() != namespace
}

/// Updates the annotations of a primary's children: those that were just created, inherited, protected or orphaned, and
/// those that were marked by an earlier version or for another selector. Returns the first failure.
pub(crate) async fn update_marks(
    writer: &mut Writer<'_>,
    kinds: &Kinds,
    kind: &PrimaryKind,
    primary: &Object,
) -> Result<(), Failure> {
    let owner = kinds.owner(kind, primary);
    let manager = writer.child_manager();
    let is_collected = |child: &Object| {
        is_out_of_scope(primary.namespace(), child)
            && !kinds.is_orphaning(kind, primary)
            && retention::check_live(child, &manager).is_ok()
    };

    let mut result = Ok(());
    for Child { gvr, object } in kinds.children(kind, primary) {
        tokio::task::coop::consume_budget().await;
        let has_selection = object.annotation(SELECTED) == selection(&owner, &object);
        if object.namespace() == primary.namespace() && has_selection {
            continue;
        }

        let edit = |latest: &Object| Ok(mark(&owner, &gvr, latest, is_collected(latest)));
        result = result.and(writer.edit(&gvr, object, edit).await.map(drop));
    }
    result
}

/// A mark for another selector is removed, so that a rollback to that selector prunes nothing.
fn selection(owner: &Owner<'_>, child: &Object) -> Option<String> {
    owner.selection().or_else(|| child.annotation(SELECTED).filter(|_| owner.was_selected_for(child)))
}

fn mark(owner: &Owner<'_>, gvr: &Gvr, child: &Object, is_collected: bool) -> Option<Edit> {
    let at = ResourceRef::new(gvr, child.namespace(), child.name());
    let marks = [
        (OWNER, Some(owner.annotation(at))),
        (HEIR, owner.heir(at)),
        (REFERENCE, is_collected.then(|| ownership::reference(owner.user, &owner.path(), child))),
        (SELECTED, selection(owner, child)),
    ];

    let is_current = marks.iter().all(|(name, value)| child.annotation(name) == *value);
    if is_current || child.is_being_deleted() || !owner.owns(gvr, child) {
        return None;
    }
    let annotations: serde_json::Value = marks.into_iter().collect();
    Some(Edit::Merge(json!({ "metadata": { "annotations": annotations } })))
}

/// Deletes the children of a key's primary if it does not exist, and abandons its pending adoptions. `deleted` has the
/// primaries whose deletion the controller has observed, and whose newest children may lack the annotation.
pub(crate) async fn collect(
    writer: &mut Writer<'_>,
    kinds: &Kinds,
    kind: &PrimaryKind,
    key: &Key,
    deleted: &[Arc<Object>],
) -> Result<(), Failure> {
    let controller = writer.controller;
    let at = ResourceRef::new(&kind.shared.gvr, &key.namespace, &key.name);
    let is_hidden = !controller.confinement.allows_read(at.gvr, at.namespace, at.name);
    if is_hidden || kind.shared.cache.get(at.namespace, at.name).is_some() {
        return Ok(());
    }

    // The primary is no longer cached, so any event that has announced its orphaning was handled.
    let orphaning = kinds.orphaning(key);
    if let Some(orphaning) = &orphaning {
        update_marks(writer, kinds, kind, orphaning).await?;
        kinds.forget_orphaning(key);
    }

    let is_garbage = |Child { gvr, object }: &&Child| {
        orphaning.is_none()
            && is_out_of_scope(at.namespace, object)
            && (ownership::has_reference(&controller.spec.user, object)
                || deleted.iter().any(|primary| kinds.owner(kind, primary).owns(gvr, object)))
    };
    let claimed = kinds.claimed(&ownership::path(at.gvr, at.namespace, at.name));
    let is_abandoned = |child: &Child| adoption::is_pending_for(&controller.spec.user, &child.object);
    let garbage: Vec<&Child> =
        claimed.iter().filter(|child| is_garbage(child) || is_abandoned(child)).collect();
    if garbage.is_empty() {
        return Ok(());
    }

    match exists(controller, at).await {
        Ok(true) => return Ok(()),
        Ok(false) => {}
        // A CRD is removed right after its last object, whose deletion the watch has reported.
        Err(error) if error.is_not_found() && !deleted.is_empty() => {}
        Err(error) => return Err(failure(Op::Delete, "children", &error)),
    }
    retention::prune_garbage(writer, garbage).await
}

/// Asks the API server whether an object exists. A get could not tell a missing object from a kind that is not served.
async fn exists(controller: &Controller, at: ResourceRef<'_>) -> Result<bool, ApiError> {
    let options = Filter::named(at.namespace, at.name).list_options();
    let list = controller.caches.live(at.gvr, at.namespace).list_matching(&options).await?;
    Ok(list.iter().any(|object| object.name() == at.name))
}
