//! Revokes access although the update of a RoleBinding or ClusterRoleBinding is rejected.

use super::adoption;
use super::applied;
use super::children::{Desired, refused};
use super::lists;
use super::writer::{Edit, ObjectId, Writer};
use crate::apply::failure;
use crate::header::{Field, Reference, fields_of};
use crate::plan::{Failure, Op};
use orlop_apimachinery::{Gvr, Object, Reason};
use orlop_types::meta::v1::{ObjectMeta, OwnerReference};
use orlop_types::rbac::v1::{RoleRef, Subject};
use orlop_types::resources::{CLUSTER_ROLE_BINDINGS, ROLE_BINDINGS};
use orlop_types::{Decode, kind, nullable};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

pub(super) const RBAC_GROUP: &str = "rbac.authorization.k8s.io";

/// A stored RoleBinding or ClusterRoleBinding. It has no times, because an unreadable one would keep access open.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Binding {
    api_version: String,
    kind: String,
    metadata: SharedMetadata,
    role_ref: Option<RoleRef>,
    #[serde(deserialize_with = "nullable")]
    subjects: Vec<Subject>,
}

kind!(Binding, ROLE_BINDINGS);

/// The metadata of which each field manager can own a part.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SharedMetadata {
    labels: Option<BTreeMap<String, String>>,
    annotations: Option<BTreeMap<String, String>>,
    finalizers: Option<Vec<String>>,
    owner_references: Option<Vec<OwnerReference>>,
}

/// The binding that a handler has returned, which may be invalid.
#[derive(Default, Deserialize)]
#[serde(default, bound = "'de: 'v")]
struct Wanted<'v> {
    subjects: Field<Vec<Field<Reference<'v>>>>,
}

pub(super) fn is_binding(gvr: &Gvr) -> bool {
    gvr.group == RBAC_GROUP
        && [&ROLE_BINDINGS, &CLUSTER_ROLE_BINDINGS].iter().any(|it| it.resource == gvr.resource)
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
        Ok(without_former_subjects(id, body, latest, &manager)?.map(Edit::Apply))
    };
    writer.edit(&id.gvr, seen.clone(), edit).await?.ok_or_else(changed)
}

/// Returns the last applied binding with fewer subjects, or `None` if all stay. A patch would pass `subjects` to another
/// field manager, so that no later apply could remove the list.
fn without_former_subjects(
    id: &ObjectId,
    desired: &Value,
    live: &Object,
    manager: &str,
) -> Result<Option<Value>, Failure> {
    let owned = lists::fields_of_manager(&lists::managed_entries(live)?, manager);
    let Wanted { subjects: wanted } = fields_of(desired);
    if matches!(wanted, Field::Absent) && owned["f:subjects"].is_null() {
        return Ok(None);
    }

    let wanted: HashSet<_> = (wanted.valid().into_iter().flatten().filter_map(Field::valid))
        .map(|it| identity([it.kind.text(), it.namespace.text(), it.name.text()], &id.namespace))
        .collect();
    let is_wanted = |Subject { kind, namespace, name, .. }: &Subject| {
        wanted.contains(&identity([kind, namespace.as_deref().unwrap_or_default(), name], &id.namespace))
    };

    let mut live = Binding::decode(live).map_err(|error| failure(Op::Patch, "children", &error.into()))?;
    if live.subjects.iter().all(is_wanted) {
        return Ok(None);
    }
    live.subjects.retain(is_wanted);

    let metadata = ObjectMeta {
        name: Some(id.name.clone()),
        namespace: Some(id.namespace.clone()).filter(|namespace| !namespace.is_empty()),
        ..live.metadata.owned(&owned["f:metadata"])
    };
    Ok(Some(json!({
        "apiVersion": live.api_version, "kind": live.kind, "metadata": metadata,
        "roleRef": live.role_ref, "subjects": live.subjects,
    })))
}

/// Only a ServiceAccount has a namespace, which defaults to the binding's.
fn identity<'v>([kind, namespace, name]: [&'v str; 3], default_namespace: &'v str) -> [&'v str; 3] {
    let namespace = match (kind, namespace) {
        ("ServiceAccount", "") => default_namespace,
        ("ServiceAccount", namespace) => namespace,
        _ => "",
    };
    [kind, namespace, name]
}

impl SharedMetadata {
    /// Returns the part that its node of `fieldsV1` lists.
    fn owned(self, node: &Value) -> ObjectMeta {
        ObjectMeta {
            labels: listed(self.labels, &node["f:labels"], |(key, _)| format!("f:{key}")),
            annotations: listed(self.annotations, &node["f:annotations"], |(key, _)| format!("f:{key}")),
            finalizers: listed(self.finalizers, &node["f:finalizers"], |name| format!("v:{}", json!(name))),
            owner_references: listed(self.owner_references, &node["f:ownerReferences"], |owner| {
                format!("k:{}", json!({ "uid": owner.uid }))
            }),
            ..ObjectMeta::default()
        }
    }
}

/// Returns the members of a map or a list whose `key` is in its node of `fieldsV1`.
fn listed<C: IntoIterator<Item = T> + FromIterator<T>, T>(
    all: Option<C>,
    node: &Value,
    key: impl Fn(&T) -> String,
) -> Option<C> {
    let keys = node.as_object()?;
    Some(all?.into_iter().filter(|member| keys.contains_key(&key(member))).collect())
}
