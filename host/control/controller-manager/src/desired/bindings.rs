//! Revokes access although the update of a RoleBinding or ClusterRoleBinding is rejected.

use super::adoption;
use super::applied;
use super::children::{Desired, refused};
use super::writer::{Edit, ObjectId, Writer};
use crate::plan::Failure;
use orlop_apimachinery::json::{list, text};
use orlop_apimachinery::{Gvr, Object, Reason};
use orlop_retention::managed_fields;
use serde_json::{Value, json};
use std::collections::HashSet;
use std::sync::Arc;

pub(super) const RBAC_GROUP: &str = "rbac.authorization.k8s.io";

pub(super) fn is_binding(gvr: &Gvr) -> bool {
    gvr.group == RBAC_GROUP && (gvr.resource == "rolebindings" || gvr.resource == "clusterrolebindings")
}

/// Removes the subjects that `child` does not list from an existing binding. Returns the resulting object.
pub(super) async fn revoke(
    writer: &mut Writer<'_>,
    Desired { id, body }: &Desired,
    seen: &Arc<Object>,
) -> Result<Arc<Object>, Failure> {
    if !is_binding(&id.gvr) || adoption::is_pending(seen) {
        return Ok(seen.clone());
    }

    let manager = writer.child_manager();
    let changed = || refused(id, Reason::Conflict, "changed during the decision");
    let edit = |latest: &Object| {
        if !applied::is_same(latest, seen) {
            return Err(changed());
        }
        Ok(without_former_subjects(id, body, &latest.to_value(), &manager).map(Edit::Apply))
    };
    writer.edit(&id.gvr, seen.clone(), edit).await?.ok_or_else(changed)
}

/// Returns the last applied binding with fewer subjects, or `None` if all stay. A patch would pass `subjects` to another
/// field manager, so that no later apply could remove the list.
fn without_former_subjects(id: &ObjectId, desired: &Value, live: &Value, manager: &str) -> Option<Value> {
    let owned = managed_fields(live, manager);
    if desired["subjects"].is_null() && owned["f:subjects"].is_null() {
        return None;
    }

    let wanted: HashSet<_> =
        list(&desired["subjects"]).iter().map(|it| identity(it, &id.namespace)).collect();
    let mut subjects = list(&live["subjects"]).to_vec();
    subjects.retain(|subject| wanted.contains(&identity(subject, &id.namespace)));
    if subjects.len() == list(&live["subjects"]).len() {
        return None;
    }

    let mut metadata = owned_metadata(&live["metadata"], &owned["f:metadata"]);
    metadata["name"] = id.name.as_str().into();
    if !id.namespace.is_empty() {
        metadata["namespace"] = id.namespace.as_str().into();
    }
    Some(json!({
        "apiVersion": live["apiVersion"], "kind": live["kind"], "metadata": metadata,
        "roleRef": live["roleRef"], "subjects": subjects,
    }))
}

/// Only a ServiceAccount has a namespace, which defaults to the binding's.
fn identity<'v>(subject: &'v Value, default_namespace: &'v str) -> [&'v str; 3] {
    let kind = text(&subject["kind"]);
    let namespace = match (kind, text(&subject["namespace"])) {
        ("ServiceAccount", "") => default_namespace,
        ("ServiceAccount", namespace) => namespace,
        _ => "",
    };
    [kind, namespace, text(&subject["name"])]
}

/// Returns the part of `metadata` that its node of `fieldsV1` lists.
fn owned_metadata(metadata: &Value, owned: &Value) -> Value {
    let mut result = json!({});
    for field in ["labels", "annotations", "finalizers", "ownerReferences"] {
        let Some(members) = owned[format!("f:{field}")].as_object() else { continue };

        let mut value = metadata[field].clone();
        match &mut value {
            Value::Object(map) => map.retain(|key, _| members.contains_key(&format!("f:{key}"))),
            Value::Array(items) => items.retain(|item| match item.get("uid") {
                Some(uid) => members.contains_key(&format!("k:{}", json!({ "uid": uid }))),
                None => members.contains_key(&format!("v:{item}")),
            }),
            _ => continue,
        }
        result[field] = value;
    }
    result
}
