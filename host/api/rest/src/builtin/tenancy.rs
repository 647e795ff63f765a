//! Records which objects belong to tenants, so that admission can hold them to stricter defaults.
//!
//! A requester who can already take over the nodes is *trusted*, and everybody else is a *tenant*. Controllers are
//! trusted, but act for the author of their input. So a pod, a workload or a custom resource gets the annotation
//! [`TENANT`] when a tenant writes its content, and passes it on to the objects that name it as an owner.
//!
//! This step runs after all mutating admission, so that nothing can remove the annotation. It decides nothing about
//! pods: the PodSecurity plugin does.

use super::queues::settings::{ANNOTATIONS, get, set};
use orlop_admission::change::{Change, Part, spec_changed};
use orlop_admission::context::RequestCx;
use orlop_admission::target::Target;
use orlop_apimachinery::{ObjectMeta, OwnerReference, Status, UserInfo};
use orlop_auth::authz::{Attributes, Authorizer, Decision};
use orlop_cacher::cache::WatchCache;
use orlop_cacher::status;
use orlop_pod_security::{TENANT, WORKLOADS, template_pointer};
use orlop_registry::Resource;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;

const KUBE_SYSTEM: &str = "kube-system";

/// Groups that are trusted without asking the authorizer. Nodes create only mirror pods, which no node runs.
const TRUSTED_GROUPS: [&str; 3] = ["system:masters", "system:orlop:controllers", "system:nodes"];

/// The types that get the annotation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    Pod,
    /// A built-in workload, with the JSON pointer to its template.
    Workload(&'static str),
    /// Any custom resource may describe pods to its operator.
    CustomResource,
}

impl Subject {
    fn of(row: &Resource) -> Option<Self> {
        match (&*row.gvr.group, &*row.gvr.resource) {
            _ if row.custom.is_some() => row.namespaced.then_some(Self::CustomResource),
            ("", "pods") => Some(Self::Pod),
            (group, resource) => template_pointer(group, resource).map(Self::Workload),
        }
    }

    /// Whether a write can change what runs. Scaling does not, so an autoscaler needs no trust.
    fn is_changed(self, change: Change<'_>, new: &Value) -> bool {
        match (self, change) {
            (_, Change::Create) => true,
            (_, Change::Bind | Change::Update(Part::Field, _)) => false,
            (Self::Pod, Change::Update(_, old)) => new.get("spec") != old.get("spec"),
            (Self::Workload(template), Change::Update(_, old)) => {
                new.pointer(template) != old.pointer(template)
            }
            (Self::CustomResource, Change::Update(_, old)) => spec_changed(new, old),
        }
    }
}

fn recorded(object: &Value) -> Option<&str> {
    get(object, ANNOTATIONS, TENANT).filter(|tenant| !tenant.is_empty())
}

fn owner_references(object: &Value) -> Result<Vec<OwnerReference>, Status> {
    let references = object.pointer("/metadata/ownerReferences").filter(|all| !all.is_null());
    let parsed = references.map(Vec::deserialize).transpose();
    let invalid = |error| Status::bad_request(format!("invalid metadata.ownerReferences: {error}"));
    Ok(parsed.map_err(invalid)?.unwrap_or_default())
}

fn is_in_trusted_group(user: &UserInfo) -> bool {
    TRUSTED_GROUPS.iter().any(|group| user.in_group(group))
}

/// The admission step.
pub(super) struct Tenancy {
    pub(super) cache: Arc<WatchCache>,
    pub(super) authorizer: Arc<dyn Authorizer>,
}

impl Tenancy {
    /// Restores the annotation if the client has left it out, as `kubectl replace` and some operators do. An
    /// administrator removes it with an empty value.
    pub(super) fn prepare_for_update(
        target: &Target<'_>,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), Status> {
        if Subject::of(target.row).is_none() || get(new, ANNOTATIONS, TENANT).is_some() {
            return Ok(());
        }
        set(new, ANNOTATIONS, TENANT, recorded(old))
    }

    /// Whether [`Self::record`] has anything to do. It has not for most updates, such as those of a status.
    pub(super) fn applies(target: &Target<'_>, change: Change<'_>, new: &Value) -> bool {
        Subject::of(target.row).is_some_and(|subject| {
            subject.is_changed(change, new) || change.old().is_some_and(|old| recorded(old) != recorded(new))
        })
    }

    /// Sets the annotation of an object that is being written.
    pub(super) async fn record(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        change: Change<'_>,
        new: &mut Value,
    ) -> Result<(), Status> {
        let is_changed = Subject::of(target.row).is_some_and(|subject| subject.is_changed(change, new));

        let tenant = if !self.is_trusted(&cx.user, target).await {
            change.old().and_then(recorded).or(is_changed.then_some(cx.user.name.as_str())).map(str::to_owned)
        } else if target.subresource_name() == "ephemeralcontainers" {
            // An administrator debugs the pod. The rest of it was checked, and a tenant's next change marks it again.
            None
        } else {
            // A trusted change keeps the annotation, because the rest of the object is still the tenant's.
            self.of_owners(cx, target, new).await?.or_else(|| recorded(new).map(str::to_owned))
        };

        set(new, ANNOTATIONS, TENANT, tenant.as_deref())
    }

    /// Returns the tenant who writes an object, or for whom a controller writes it.
    pub(super) async fn behind(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        object: &Value,
    ) -> Result<Option<String>, Status> {
        if self.is_trusted(&cx.user, target).await {
            return self.of_owners(cx, target, object).await;
        }
        Ok(Some(cx.user.name.clone()))
    }

    /// Whether [`Self::record`] would give this requester's copy of an admitted pod the same annotation.
    pub(super) fn allows_copy(&self, cx: &RequestCx, pod: &ObjectMeta, tenant: Option<&str>) -> bool {
        if is_in_trusted_group(&cx.user) {
            return self.of_cached_owners(&pod.namespace, &pod.owner_references).as_deref() == tenant;
        }
        tenant == Some(cx.user.name.as_str())
    }

    async fn is_trusted(&self, user: &UserInfo, target: &Target<'_>) -> bool {
        if is_in_trusted_group(user) {
            return true;
        }

        let create = |(group, resource)| Attributes {
            verb: "create",
            group,
            version: "v1",
            resource,
            namespace: KUBE_SYSTEM,
            ..Attributes::default()
        };
        let mut takeovers = Vec::from(WORKLOADS.map(create));

        // A PersistentVolume can name any directory of a host. Provisioners also run such pods in their own namespace.
        takeovers.push(Attributes { namespace: "", ..create(("", "persistentvolumes")) });

        // Some controllers write only one kind of workload, or only update it, such as those that restart pods.
        if let Some(Subject::Workload(_)) = Subject::of(target.row) {
            let own = create((&*target.row.gvr.group, &*target.row.gvr.resource));
            takeovers.extend(["create", "update", "patch"].map(|verb| Attributes { verb, ..own }));
        }

        for attributes in &takeovers {
            if self.allows(user, attributes).await {
                return true;
            }
        }
        false
    }

    pub(super) async fn allows(&self, user: &UserInfo, attributes: &Attributes<'_>) -> bool {
        matches!(self.authorizer.authorize(user, attributes).await, Decision::Allow(_))
    }

    async fn of_owners(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        object: &Value,
    ) -> Result<Option<String>, Status> {
        let owners = owner_references(object)?;

        // An operator may have read its input from a master that is ahead of this one.
        if !owners.is_empty() && !cx.is_internal {
            self.cache.wait_current().await.map_err(|error| status::from_store(&error))?;
        }
        Ok(self.of_cached_owners(target.namespace, &owners))
    }

    fn of_cached_owners(&self, namespace: &str, owners: &[OwnerReference]) -> Option<String> {
        owners.iter().find_map(|owner| self.of_owner(namespace, owner))
    }

    /// An owner whose author is not recorded, such as a ConfigMap or a deleted object, may be a tenant's.
    fn of_owner(&self, namespace: &str, reference: &OwnerReference) -> Option<String> {
        let unknown = || {
            (namespace != KUBE_SYSTEM).then(|| format!("the author of {} {}", reference.kind, reference.name))
        };

        let group = reference.api_version.split_once('/').map_or("", |(group, _)| group);
        let Some(row) = self.cache.resources.find_kind(group, &reference.kind) else { return unknown() };
        if !row.namespaced {
            return None;
        }

        let cacher = Subject::of(&row).and_then(|_| self.cache.cacher(&row));
        match cacher.and_then(|cacher| cacher.get(&format!("{namespace}/{}", reference.name))) {
            Some(owner) if owner.object().uid() == &*reference.uid => owner.object().annotation(TENANT),
            _ => unknown(),
        }
    }
}
