//! Prunes children, unless they may store data.
//!
//! A child that must not be pruned gets no owner reference either, so that the garbage collector leaves it alone.

use super::adoption;
use super::applied;
use super::collection::is_out_of_scope;
use super::kinds::Child;
use super::lists;
use super::writer::{Edit, ObjectId, Writer};
use crate::header::{Header, Metadata};
use crate::plan::Failure;
use orlop_apimachinery::Object;
use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::json::list;
use orlop_apimachinery::patch::merge_patch;
use orlop_retention::{PRUNE, has_foreign_data, managed_fields, stores_data};
use serde_json::{Value, json};

/// Why a child is kept.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Retention {
    #[error("contains other objects")]
    Container,
    #[error("was adopted but never applied")]
    Unapplied,
    #[error("has the annotation {PRUNE} with a value other than \"true\"")]
    OptedOut,
    #[error(
        "may hold data; annotate it with {PRUNE}=true to have it deleted, or with {PRUNE}=false to keep it"
    )]
    Kind,
    #[error("would take its volumes with it; annotate it with {PRUNE}=true to have it deleted")]
    Claims,
    #[error("has data that the plugin did not write; annotate it with {PRUNE}=true to have it deleted")]
    ForeignData,
}

pub(super) fn annotation(object: &Value) -> Option<&str> {
    Metadata::of(object).annotation(PRUNE)
}

fn check(object: &Value, annotation: Option<&str>, has_foreign_data: bool) -> Result<(), Retention> {
    let header = Header::of(object);
    let (group, _) = split_api_version(header.api_version.text());
    match (group, header.kind.text(), annotation) {
        ("", "Namespace", _) | ("apiextensions.k8s.io", "CustomResourceDefinition", _) => {
            Err(Retention::Container)
        }
        (_, _, Some("true")) => Ok(()),
        (_, _, Some(_)) => Err(Retention::OptedOut),
        ("", "ConfigMap", None) if has_foreign_data => Err(Retention::ForeignData),
        ("apps", "StatefulSet", None)
            if object["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] == "Delete" =>
        {
            Err(Retention::Claims)
        }
        (group, kind, None) if stores_data(group, kind) == Some(false) => Ok(()),
        _ => Err(Retention::Kind),
    }
}

pub(crate) fn check_live(object: &Object, manager: &str) -> Result<(), Retention> {
    if adoption::is_pending(object) {
        return Err(Retention::Unapplied);
    }

    let object = object.to_value();
    let is_foreign = has_foreign_data(&object, manager) || shared_keys(&object, manager).next().is_some();
    check(&object, annotation(&object), is_foreign)
}

/// Returns the field and the key of each value of a ConfigMap that another manager has written. A handler that returns an
/// existing child applies those too.
fn shared_keys<'v>(map: &'v Value, manager: &'v str) -> impl Iterator<Item = (&'static str, &'v str)> {
    let others =
        list(&map["metadata"]["managedFields"]).iter().filter(move |entry| entry["manager"] != manager);
    others.flat_map(|entry| {
        ["data", "binaryData"].into_iter().flat_map(|field| {
            let owned = entry["fieldsV1"][format!("f:{field}")].as_object().into_iter().flatten();
            owned.filter_map(move |(key, _)| Some((field, key.strip_prefix("f:")?)))
        })
    })
}

/// Whether only the annotation can tell if a child may be pruned.
pub(crate) fn needs_annotation(Child { gvr, object }: &Child) -> bool {
    stores_data(&gvr.group, &crate::paths::text(object, "kind")).is_none()
        && object.annotation(PRUNE).is_none()
        && !object.is_being_deleted()
        && !adoption::is_pending(object)
}

/// Whether a child can be pruned after `desired` is applied to `live`, which may be null. A user's annotation takes
/// precedence over the plugin's, which is then removed from `desired`.
pub(crate) fn will_be_prunable(desired: &mut Value, live: &Value, writer: &Writer<'_>) -> bool {
    let manager = &writer.child_manager();
    let is_own =
        managed_fields(live, manager)["f:metadata"]["f:annotations"][format!("f:{PRUNE}")].is_object();
    let by_user = annotation(live).filter(|_| !is_own);
    if by_user.is_some() {
        merge_patch(desired, &json!({ "metadata": { "annotations": { PRUNE: null } } }));
    }

    // The apply takes back the keys that it sets.
    let mut remaining = live.clone();
    for field in ["data", "binaryData"] {
        if let Some(data) = remaining.get_mut(field).and_then(Value::as_object_mut) {
            data.retain(|key, _| desired[field].get(key).is_none());
        }
    }
    let stays_shared = shared_keys(live, manager)
        .any(|(field, key)| desired[field].get(key).is_none_or(|it| *it == live[field][key]));
    let is_foreign = has_foreign_data(&remaining, manager) || stays_shared;

    // Other clients' fields remain.
    merge_patch(&mut remaining, desired);
    check(&remaining, by_user.or(annotation(desired)), is_foreign).is_ok()
}

fn refers_to(child: &Object, primary: &Object) -> bool {
    child.meta().owner_references.iter().any(|owner| *owner.uid == *primary.uid())
}

fn remove_reference(child: &Object, primary: &Object) -> Result<Option<Edit>, Failure> {
    if !refers_to(child, primary) {
        return Ok(None);
    }

    let others = lists::owner_references(child, |owner| owner.uid != primary.uid())?;
    Ok(Some(Edit::Merge(json!({ "metadata": { "ownerReferences": others } }))))
}

/// Removes the owner references of children that a user has protected or added data to. This must not wait for a plan
/// with children: a primary that keeps failing is the most likely one to be deleted.
pub(crate) async fn release_protected(
    writer: &mut Writer<'_>,
    primary: &Object,
    children: &[Child],
) -> Result<(), Failure> {
    let manager = writer.child_manager();
    for Child { gvr, object } in children.iter().filter(|child| refers_to(&child.object, primary)) {
        tokio::task::coop::consume_budget().await;
        if matches!(
            check_live(object, &manager),
            Err(Retention::OptedOut | Retention::ForeignData | Retention::Claims)
        ) {
            writer.edit(gvr, object.clone(), |latest| remove_reference(latest, primary)).await?;
        }
    }
    Ok(())
}

/// Deletes the children that may be deleted, and reports the others. Returns the first failure.
pub(crate) async fn prune(
    writer: &mut Writer<'_>,
    primary: &Object,
    children: Vec<&Child>,
) -> Result<(), Failure> {
    prune_for(writer, Some(primary), children).await
}

/// Like [`prune`], for a primary that no longer exists.
pub(super) async fn prune_garbage(writer: &mut Writer<'_>, children: Vec<&Child>) -> Result<(), Failure> {
    prune_for(writer, None, children).await
}

async fn prune_for(
    writer: &mut Writer<'_>,
    primary: Option<&Object>,
    children: Vec<&Child>,
) -> Result<(), Failure> {
    let controller = writer.controller;
    let manager = writer.child_manager();
    let mut result = Ok(());

    for Child { gvr, object } in children {
        tokio::task::coop::consume_budget().await;
        if object.is_being_deleted() {
            continue;
        }

        let id = ObjectId::of(gvr, object);
        let checked = check_live(object, &manager);
        if let Err(reason) = &checked
            && !matches!(reason, Retention::OptedOut)
        {
            controller.applier.warn(primary, "ChildRetained", format!("{id} is kept, because it {reason}"));
        }

        let changed = || Failure {
            op: "delete",
            resource: gvr.resource.to_string(),
            reason: "Conflict".to_owned(),
            message: format!("the child {id} changed during the decision"),
        };
        let edit = |latest: &Object| match &checked {
            Ok(()) | Err(Retention::Unapplied) if !applied::is_same(latest, object) => Err(changed()),
            Ok(()) => Ok(Some(Edit::Delete)),
            Err(Retention::Unapplied) => Ok(Some(adoption::release())),
            Err(_) => primary.map_or(Ok(None), |primary| remove_reference(latest, primary)),
        };
        result = result.and(writer.edit(gvr, object.clone(), edit).await.map(drop));
        if writer.reads.is_stale {
            break;
        }
    }
    result
}

/// Prunes the children of a deleted primary that the garbage collector cannot find, because they are outside its namespace.
pub(crate) async fn delete_unreferenced(
    writer: &mut Writer<'_>,
    primary: &Object,
    children: &[Child],
) -> Result<(), Failure> {
    let outside =
        children.iter().filter(|child| is_out_of_scope(primary.namespace(), &child.object)).collect();
    prune(writer, primary, outside).await
}
