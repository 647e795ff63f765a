//! The admission steps of built-in types that run natively instead of as plugins.

use super::escalation::Guards;
use super::kubelet_version;
use super::plugin_chunks::{self, ChunkAdmission};
use super::pod_cidrs;
use super::pods::topology::label_with_topology;
use super::queues::QueueAdmission;
use super::resource_claims::authorization;
use super::services::external_ips;
use super::tenancy::Tenancy;
use futures::future::BoxFuture;
use orlop_admission::chain::BuiltinAdmission;
use orlop_admission::change::WriteRequest;
use orlop_admission::context::RequestCx;
use orlop_admission::target::Target;
use orlop_apimachinery::{ObjectMeta, Status};
use orlop_auth::authz::{Authorizer, Rbac};
use orlop_cacher::cache::WatchCache;
use orlop_registry::Resource;
use serde_json::Value;
use std::net::IpAddr;
use std::sync::Arc;

/// The built-in steps of the admission chain.
pub struct NativeAdmission {
    cache: Arc<WatchCache>,
    chunks: ChunkAdmission,
    guards: Guards,
    queues: QueueAdmission,
    tenancy: Tenancy,
    virtual_ip: Option<IpAddr>,
}

impl NativeAdmission {
    pub fn new(
        cache: Arc<WatchCache>,
        authorizer: Arc<dyn Authorizer>,
        rbac: Arc<Rbac>,
        virtual_ip: Option<IpAddr>,
    ) -> Self {
        let queues = QueueAdmission::new(cache.clone(), authorizer.clone());
        let chunks = ChunkAdmission::new(cache.clone(), authorizer.clone());
        let tenancy = Tenancy { cache: cache.clone(), authorizer: authorizer.clone() };
        let guards = Guards { cache: cache.clone(), authorizer, rbac };
        Self { cache, chunks, guards, queues, tenancy, virtual_ip }
    }
}

impl BuiltinAdmission for NativeAdmission {
    fn prepare_for_create(&self, row: &Resource, object: &mut Value) -> Result<(), Status> {
        label_with_topology(&self.cache, row, object)
    }

    fn prepare_for_update(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), Status> {
        Tenancy::prepare_for_update(target, new, old)?;
        QueueAdmission::prepare_for_update(cx, target, new, old)
    }

    fn complete<'a>(
        &'a self,
        cx: &'a RequestCx,
        target: &'a Target<'a>,
        write: &'a WriteRequest<'a>,
        new: &'a mut Value,
    ) -> Option<BoxFuture<'a, Result<(), Status>>> {
        if let Some(old) = write.change.old().filter(|_| authorization::applies(&cx.user, target)) {
            let (authorizer, new, old) = (&*self.guards.authorizer, &new["status"], &old["status"]);
            return Some(Box::pin(authorization::authorize(
                authorizer,
                &cx.user,
                target,
                write.query,
                new,
                old,
            )));
        }
        if let Err(refusal) = kubelet_version::check(&cx.user, target, new, write.change.old()) {
            return Some(Box::pin(std::future::ready(Err(refusal))));
        }
        if let Err(refusal) = pod_cidrs::check(&self.cache, &cx.user, target, new, write.change.old()) {
            return Some(Box::pin(std::future::ready(Err(refusal))));
        }
        if plugin_chunks::applies(&cx.user, target) {
            return Some(Box::pin(self.chunks.check(&cx.user, target, write, new)));
        }

        let added = external_ips::added(target, new, write.change.old());
        if !added.is_empty() {
            return Some(Box::pin(async move {
                external_ips::check(&self.tenancy, self.virtual_ip, cx, target, new, &added).await
            }));
        }

        if !Tenancy::applies(target, write.change, new) {
            return self.queues.complete(cx, target, write, new);
        }
        Some(Box::pin(async move {
            self.tenancy.record(cx, target, write.change, new).await?;
            match self.queues.complete(cx, target, write, new) {
                Some(step) => step.await,
                None => Ok(()),
            }
        }))
    }

    fn allows_copy(&self, cx: &RequestCx, admitted: &ObjectMeta, tenant: Option<&str>) -> bool {
        self.queues.stays_unqueued(cx, admitted) && self.tenancy.allows_copy(cx, admitted, tenant)
    }

    fn status_ignores_labels(&self, row: &Resource) -> bool {
        row.gvr.resource == "deployments"
    }

    fn guard<'a>(
        &'a self,
        cx: &'a RequestCx,
        target: &'a Target<'a>,
        new: &'a Value,
        old: Option<&'a Value>,
    ) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(self.guards.guard(cx, target, new, old))
    }
}

/// Whether objects of this type configure the admission of other objects.
pub fn is_policy(row: &Resource) -> bool {
    match &*row.gvr.group {
        _ if row.custom.is_some() => false,
        "scheduling.k8s.io" if row.gvr.resource == "podgroups" => false,
        "admissionregistration.k8s.io" | "apiextensions.k8s.io" | "node.k8s.io" | "scheduling.k8s.io" => true,
        "orlop.dev" => matches!(&*row.gvr.resource, "plugins" | "pluginpolicies"),
        "policy" => row.gvr.resource == "poddisruptionbudgets",
        "" => {
            matches!(&*row.gvr.resource, "limitranges" | "namespaces" | "resourcequotas" | "serviceaccounts")
        }
        _ => false,
    }
}
