//! Follows the controller references of an object through the watch cache.

use super::settings::{ANNOTATIONS, get, set};
use super::workloads::SUBMITTER_ANNOTATION;
use super::{QueueAdmission, Subject};
use orlop_admission::context::RequestCx;
use orlop_apimachinery::json::path::{items, text};
use orlop_apimachinery::{Object, OwnerReference, Status};
use orlop_auth::authz::Attributes;
use orlop_batch::{QUEUE_LABEL, Submission};
use orlop_cacher::cache::WatchCache;
use orlop_registry::Row;
use orlop_types::resources::QUEUED_JOBS;
use serde_json::{Value, json};
use std::sync::Arc;

/// The most owners that are followed. It also ends a cycle.
const MAX_DEPTH: usize = 16;

pub(super) fn group_of(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}

/// A controller reference.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Reference<'r> {
    group: &'r str,
    pub(super) kind: &'r str,
    name: &'r str,
    uid: &'r str,
}

impl<'r> Reference<'r> {
    pub(super) fn of(object: &'r Value) -> Option<Self> {
        let found = items(object, &["metadata", "ownerReferences"]).find(|it| it["controller"] == true)?;
        let [api_version, kind, name, uid] =
            ["apiVersion", "kind", "name", "uid"].map(|key| text(found, &[key]));
        Some(Self { group: group_of(api_version), kind, name, uid })
    }
}

impl<'r> From<&'r OwnerReference> for Reference<'r> {
    fn from(it: &'r OwnerReference) -> Self {
        Self { group: group_of(&it.api_version), kind: &it.kind, name: &it.name, uid: &it.uid }
    }
}

/// Why a chain of owners ends before its outermost one.
pub(super) enum Gap {
    /// The kind is not stored in this API server.
    UnknownKind,
    /// No object has the name and UID. The value is its kind and name.
    Missing(String),
    TooDeep,
}

/// The controllers of an object in its namespace, innermost first. A pod ends the chain, because it has its own stamp.
#[derive(Default)]
pub(super) struct Owners {
    found: Vec<(Row, Arc<Object>)>,
    pub(super) gap: Option<Gap>,
}

impl Owners {
    pub(super) fn of(cache: &WatchCache, namespace: &str, controller: Option<Reference<'_>>) -> Self {
        let mut owners = Self::default();
        let mut next = controller.map(|first| find(cache, namespace, first));
        while let Some(step) = next.take() {
            match step {
                Ok(None) => {}
                Ok(Some(_)) if owners.found.len() == MAX_DEPTH => owners.gap = Some(Gap::TooDeep),
                Ok(Some((row, owner))) => {
                    let outer = owner.controller_ref().filter(|_| Subject::of(&row) != Some(Subject::Pod));
                    next = outer.map(|outer| find(cache, namespace, outer.into()));
                    owners.found.push((row, owner));
                }
                Err(gap) => owners.gap = Some(gap),
            }
        }
        owners
    }

    pub(super) fn objects(&self) -> impl Iterator<Item = &Object> {
        self.found.iter().map(|(_, owner)| &**owner)
    }

    /// Parses the owners. A pod passes on only its queue and its user.
    pub(super) fn parse(&self) -> Result<Vec<Value>, Status> {
        let parse = |(row, owner): &(Row, Arc<Object>)| {
            let subject = Subject::of(row);
            if subject == Some(Subject::Pod) {
                let stamp = Submission::of(owner).map_err(|error| {
                    Status::internal(format!("cannot read the queue of pod {}: {error}", owner.name()))
                })?;
                let (queue, user) = stamp.map(|(_, it)| (it.queue, it.user)).unzip();
                return Ok(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": owner.name(),
                    "labels": {QUEUE_LABEL: queue}, "annotations": {SUBMITTER_ANNOTATION: user}}}));
            }
            let mut value = owner.to_unmanaged_value();
            orlop_admission::target::set_type(&mut value, row);
            if subject != Some(Subject::Workload) {
                // Admission does not protect the annotation on other types.
                set(&mut value, ANNOTATIONS, SUBMITTER_ANNOTATION, None)?;
            }
            Ok(value)
        };
        self.found.iter().map(parse).collect()
    }
}

/// Returns `None` for a cluster-scoped owner.
fn find(
    cache: &WatchCache,
    namespace: &str,
    reference: Reference<'_>,
) -> Result<Option<(Row, Arc<Object>)>, Gap> {
    let Reference { group, kind, name, uid } = reference;
    let row = cache.resources.find_kind(group, kind).ok_or(Gap::UnknownKind)?;
    if !row.namespaced {
        return Ok(None);
    }
    let entry = cache.cacher(&row).ok_or(Gap::UnknownKind)?.get(&format!("{namespace}/{name}"));
    let entry = entry.filter(|entry| entry.object().uid() == uid);
    let entry = entry.ok_or_else(|| Gap::Missing(format!("{kind} {name:?}")))?;
    Ok(Some((row, entry.object().clone())))
}

/// Returns the first submitter that is recorded in `objects`.
pub(super) fn submitter<'v>(objects: impl IntoIterator<Item = &'v Value>) -> Option<&'v str> {
    objects.into_iter().find_map(|object| get(object, ANNOTATIONS, SUBMITTER_ANNOTATION))
}

pub(super) fn is_service_account(cx: &RequestCx) -> bool {
    cx.user.name.starts_with("system:serviceaccount:")
}

impl QueueAdmission {
    /// Whether the requester acts for the innermost owner. Any user can write an owner reference, so the reference alone
    /// must not charge the owner's submitter. Controllers can write the status of what they manage, and tenants cannot.
    pub(super) async fn is_controller(&self, cx: &RequestCx, owners: &Owners) -> bool {
        let Some((row, owner)) = owners.found.first() else { return false };
        if cx.is_internal {
            return true;
        }
        if Subject::of(row) == Some(Subject::Pod) {
            let account = owner.written("spec.serviceAccountName");
            let account: String = account.and_then(|it| serde_json::from_slice(&it).ok()).unwrap_or_default();
            if cx.user.name == format!("system:serviceaccount:{}:{account}", owner.namespace()) {
                return true;
            }
        }
        if self.may_write_owner(cx, owners, "status").await {
            return true;
        }

        // Some operators may write only the custom resource itself. That already decides what runs at its submitter's
        // expense. The users of a namespace often may too, but unlike an operator, they may also hold its jobs.
        let hold_jobs = Attributes {
            verb: "patch",
            group: &QUEUED_JOBS.group,
            version: &QUEUED_JOBS.version,
            resource: &QUEUED_JOBS.resource,
            namespace: owner.namespace(),
            ..Attributes::default()
        };
        row.custom.is_some()
            && (row.subresource("status").is_none() || is_service_account(cx))
            && self.may_write_owner(cx, owners, "").await
            && !self.may(cx, &hold_jobs).await
    }

    /// Whether the requester may update or patch the innermost owner, or one of its subresources.
    pub(super) async fn may_write_owner(&self, cx: &RequestCx, owners: &Owners, subresource: &str) -> bool {
        let Some((row, owner)) = owners.found.first() else { return false };
        for verb in ["update", "patch"] {
            let attributes = Attributes {
                verb,
                group: &row.gvr.group,
                version: &row.gvr.version,
                resource: &row.gvr.resource,
                subresource,
                namespace: owner.namespace(),
                name: owner.name(),
                ..Attributes::default()
            };
            if self.may(cx, &attributes).await {
                return true;
            }
        }
        false
    }
}
