//! Deletes and recreates a child whose immutable field has changed, if the child asks for that or is an RBAC binding.
//!
//! No `Status` marks a field as immutable. Two dry runs show it: the API server rejects fields of the update, and accepts the
//! same object as a new one.

use super::adoption;
use super::applied;
use super::bindings;
use super::children::{Children, Desired, refused};
use super::owner_references::unblocked;
use super::retention;
use super::writer::{Edit, ObjectId, Writer};
use crate::apply;
use crate::header::{Header, Metadata};
use crate::plan::{Failure, Op};
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Object, Reason};
use orlop_client::{ApiError, PatchType, WriteOptions};
use orlop_retention::{PRUNE, managed_fields};
use orlop_types::nullable;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::HashSet;
use std::sync::Arc;

const REPLACE: &str = "orlop.dev/replace";

/// Why a child has not reached its desired state.
pub(super) struct NotReplaced {
    pub(super) failure: Failure,
    /// What the user can do, or empty.
    pub(super) advice: String,
}

impl From<Failure> for NotReplaced {
    fn from(failure: Failure) -> Self {
        Self { failure, advice: String::new() }
    }
}

/// Replaces a child after its update has ended with `failure`.
pub(super) async fn replace(
    children: &mut Children<'_, '_>,
    child @ Desired { id, body }: &Desired,
    seen: &Arc<Object>,
    failure: Failure,
) -> Result<(), NotReplaced> {
    if failure.is_conflict() {
        return Err(failure.into());
    }

    // This comes first, because the replacement may be rejected too, or wait for a finalizer.
    let seen = &match bindings::revoke(children.writer, child, seen).await {
        Ok(revoked) => revoked,
        Err(error) if error.is_conflict() => return Err(error.into()),
        Err(error) => {
            let advice = format!(
                "its former subjects keep their access until you delete it: {:.150}",
                error.public_message()
            );
            return Err(NotReplaced { failure, advice });
        }
    };
    if failure.reason != Reason::Invalid.as_str() {
        return Err(failure.into());
    }
    if seen.is_being_deleted() {
        let advice = "the child is being deleted, and is created again once its finalizers are removed";
        return Err(NotReplaced { failure, advice: advice.to_owned() });
    }

    let live = seen.to_value();
    let update = unblocked(children.complete(id, body.clone(), &live));
    let new = children.complete(id, body.clone(), &Value::Null);
    let writer = &mut *children.writer;
    if !has_invalid_fields(writer, id, &update).await {
        return Err(failure.into());
    }

    let manager = writer.child_manager();
    let is_requested = requested(&update, &live, &manager).unwrap_or_else(|| bindings::is_binding(&id.gvr));
    let probe = without_held_values(unblocked(new.clone()), &live);
    let may_delete = may_delete(&update, live, &manager);
    let advice = match try_creating(writer, id, &probe).await {
        Err(error) if is_requested => Some(explain_rejection(id, &error, may_delete)),
        Err(_) => Some(String::new()),
        Ok(()) if adoption::is_pending(seen) => Some(
            "the field is immutable, and an adopted object is not recreated before it was applied; delete it yourself"
                .to_owned(),
        ),
        Ok(()) if !may_delete => Some(format!(
            "the field is immutable; recreating the child may lose data, and needs the annotations {REPLACE}=true and \
             {PRUNE}=true"
        )),
        Ok(()) if !is_requested => Some(format!(
            "the field is immutable; annotate the child with {REPLACE}=true to have it recreated"
        )),
        Ok(()) => None,
    };
    if let Some(advice) = advice {
        return Err(NotReplaced { failure, advice });
    }

    let delete = |latest: &Object| {
        if applied::is_same(latest, seen) {
            Ok(Some(Edit::Delete))
        } else {
            Err(refused(id, Reason::Conflict, "changed during the decision"))
        }
    };
    writer.edit(&id.gvr, seen.clone(), delete).await?;

    // If a finalizer delays the deletion, the end of the deletion causes another run.
    match children.send_new(id, &new).await {
        Err(failure) if failure.reason == Reason::AlreadyExists.as_str() => {
            Err(refused(id, Reason::Conflict, "is still being deleted").into())
        }
        result => Ok(result.map(drop)?),
    }
}

/// A quota counts the old child too, and no `Status` tells that from another denial.
fn explain_rejection(id: &ObjectId, error: &ApiError, may_delete: bool) -> String {
    let rejected = apply::failure(Op::Create, &id.gvr.resource, error);
    let advice = if may_delete && error.is(Reason::Forbidden) {
        "if the old child uses up a quota, raise the quota or delete the child yourself"
    } else {
        "the old child stays until that is fixed"
    };
    format!("its replacement would fail too: {:.150}; {advice}", rejected.public_message())
}

/// What a Service holds, and the fields that decide whether it may.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Holdings {
    #[serde(deserialize_with = "nullable")]
    spec: HeldSpec,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct HeldSpec {
    #[serde(rename = "type", deserialize_with = "nullable")]
    service_type: String,
    #[serde(rename = "clusterIP")]
    cluster_ip: Option<String>,
    #[serde(rename = "clusterIPs")]
    cluster_ips: Option<Vec<String>>,
    ip_families: Option<Vec<String>>,
    ip_family_policy: Option<String>,
    external_traffic_policy: Option<String>,
    health_check_node_port: Option<u64>,
    #[serde(deserialize_with = "nullable")]
    ports: Vec<HeldPort>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct HeldPort {
    node_port: Option<u64>,
    protocol: Option<String>,
}

impl HeldPort {
    fn key(&self) -> Option<(u64, &str)> {
        Some((self.node_port?, self.protocol.as_deref().unwrap_or("TCP")))
    }
}

impl HeldSpec {
    fn keeps_addresses_of(&self, old: &Self) -> bool {
        fn is_unchanged<T: PartialEq>(new: Option<&T>, old: Option<&T>) -> bool {
            new.is_none() || new == old
        }

        is_unchanged(self.cluster_ip.as_ref(), old.cluster_ip.as_ref())
            && is_unchanged(self.cluster_ips.as_ref(), old.cluster_ips.as_ref())
            && is_unchanged(self.ip_families.as_ref(), old.ip_families.as_ref())
            && is_unchanged(self.ip_family_policy.as_ref(), old.ip_family_policy.as_ref())
    }
}

/// Leaves out the addresses and ports that the deletion of the old Service frees. A value stays where it is invalid anyway.
fn without_held_values(mut new: Value, old: &Value) -> Value {
    if !Header::of(&new).is("v1", "Service") {
        return new;
    }
    // The dry run reports a field of the wrong type.
    let (Ok(Holdings { spec: wanted }), Ok(Holdings { spec: old })) =
        (Holdings::deserialize(&new), Holdings::deserialize(old))
    else {
        return new;
    };
    let Some(spec) = new.get_mut("spec").filter(|spec| spec.is_object()) else { return new };

    let has_addresses = wanted.cluster_ip.as_deref() != Some("None") && wanted.service_type != "ExternalName";
    if has_addresses && wanted.keeps_addresses_of(&old) {
        merge_patch(spec, &json!({ "clusterIP": null, "clusterIPs": null }));
    }

    let is_balanced = wanted.service_type == "LoadBalancer";
    let has_health_check = is_balanced && wanted.external_traffic_policy.as_deref() == Some("Local");
    if has_health_check && wanted.health_check_node_port == old.health_check_node_port {
        merge_patch(spec, &json!({ "healthCheckNodePort": null }));
    }

    if is_balanced || wanted.service_type == "NodePort" {
        let mut held: HashSet<_> = old.ports.iter().filter_map(HeldPort::key).collect();
        let ports = spec.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten();
        for (port, wanted) in ports.zip(&wanted.ports) {
            if wanted.key().is_some_and(|key| held.remove(&key)) {
                merge_patch(port, &json!({ "nodePort": null }));
            }
        }
    }
    new
}

/// A user's annotation takes precedence over the handler's.
fn requested(desired: &Value, live: &Value, manager: &str) -> Option<bool> {
    let is_own =
        managed_fields(live, manager)["f:metadata"]["f:annotations"][format!("f:{REPLACE}")].is_object();
    let by_user = Metadata::of(live).annotation(REPLACE).filter(|_| !is_own);
    by_user.or_else(|| Metadata::of(desired).annotation(REPLACE)).map(|value| value == "true")
}

/// Whether the existing child may be pruned. The rejected update may be the first with the handler's annotation.
fn may_delete(update: &Value, mut live: Value, manager: &str) -> bool {
    if let Some(prune) = retention::annotation(update) {
        merge_patch(&mut live, &json!({ "metadata": { "annotations": { PRUNE: prune } } }));
    }
    Object::from_value(&live).is_ok_and(|live| retention::check_live(&live, manager).is_ok())
}

fn dry_run(writer: &Writer<'_>, force: bool) -> WriteOptions {
    WriteOptions { field_manager: writer.child_manager(), force, dry_run: true, strict: true }
}

/// Whether validation rejects the update. An admission policy can also answer `Invalid`, but names no field, and a
/// replacement must not circumvent it.
async fn has_invalid_fields(writer: &Writer<'_>, id: &ObjectId, body: &Value) -> bool {
    let Ok(_permit) = writer.admit(&["patch"], id.at()).await else { return false };
    let client = &writer.controller.applier.client;
    let result =
        client.patch(id.at(), PatchType::Apply, body.to_string().into(), &dry_run(writer, true)).await;

    let Err(ApiError::Status(status)) = result else { return false };
    let causes = status.details.as_ref().map_or(&[][..], |details| &details.causes);
    status.reason == Reason::Invalid.as_str()
        && !causes.is_empty()
        && causes.iter().all(|cause| !cause.field.is_empty())
}

/// The API server checks the name last, after authorization, admission, validation and quotas.
async fn try_creating(writer: &Writer<'_>, id: &ObjectId, body: &Value) -> Result<(), ApiError> {
    let _permit = writer.admit(&["create"], id.at()).await?;
    let client = &writer.controller.applier.client;
    match client.create(id.at(), body.to_string().into(), &dry_run(writer, false)).await {
        Err(error) if !error.is(Reason::AlreadyExists) => Err(error),
        _ => Ok(()),
    }
}
