//! Admission for the batch queue: stamps queued pods, and checks the workloads that will create them.
//!
//! It runs after all mutating plugins, policies and webhooks, so none of them can forge or remove a stamp. It reads only
//! the watch cache, and waits for the cache to become current only if something is missing or queues are in use.

mod attempts;
mod bypass;
mod dependencies;
mod gangs;
mod hierarchy;
mod ignored;
mod jobs;
mod namespaces;
mod owners;
mod pod_groups;
mod pods;
mod priorities;
mod quotas;
mod scope;
pub(super) mod settings;
mod spelling;
mod time_limits;
mod workloads;

pub(crate) use jobs::JobHooks;
pub(crate) use pods::follow_rename;

use crate::hooks::HookFuture;
use orlop_admission::change::{Change, Part, WriteRequest};
use orlop_admission::context::RequestCx;
use orlop_admission::target::Target;
use orlop_apimachinery::Status;
use orlop_auth::authz::{Attributes, Authorizer, Decision};
use orlop_cacher::cache::{Cacher, WatchCache};
use orlop_cacher::status;
use orlop_registry::{Resource, find};
use serde_json::Value;
use std::sync::Arc;

/// The types that take part in queueing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    Pod,
    /// An object that can own or group pods.
    Workload,
    Namespace,
    QueuedJob,
}

impl Subject {
    fn of(row: &Resource) -> Option<Self> {
        match (&*row.gvr.group, &*row.gvr.resource) {
            _ if row.custom.is_some() => row.namespaced.then_some(Self::Workload),
            ("", "pods") => Some(Self::Pod),
            ("", "namespaces") => Some(Self::Namespace),
            ("orlop.dev", "queuedjobs") => Some(Self::QueuedJob),
            ("", "replicationcontrollers")
            | ("apps", "daemonsets" | "deployments" | "replicasets" | "statefulsets")
            | ("batch", "cronjobs" | "jobs")
            | ("scheduling.k8s.io", "podgroups") => Some(Self::Workload),
            _ => None,
        }
    }
}

/// The admission step.
pub(crate) struct QueueAdmission {
    cache: Arc<WatchCache>,
    authorizer: Arc<dyn Authorizer>,
    namespaces: Option<Arc<Cacher>>,
    pods: Option<Arc<Cacher>>,
    priority_classes: Option<Arc<Cacher>>,
    queued_jobs: Option<Arc<Cacher>>,
    queues: Option<Arc<Cacher>>,
    quotas: Option<Arc<Cacher>>,
    reservations: Option<Arc<Cacher>>,
}

impl QueueAdmission {
    pub(crate) fn new(cache: Arc<WatchCache>, authorizer: Arc<dyn Authorizer>) -> Self {
        let cacher = |group, resource| cache.cacher(find(group, "v1", resource)?);
        Self {
            namespaces: cacher("", "namespaces"),
            pods: cacher("", "pods"),
            priority_classes: cacher("scheduling.k8s.io", "priorityclasses"),
            queued_jobs: cacher("orlop.dev", "queuedjobs"),
            queues: cacher("orlop.dev", "batchqueues"),
            quotas: cacher("", "resourcequotas"),
            reservations: cacher("orlop.dev", "advancereservations"),
            cache,
            authorizer,
        }
    }

    /// Restores what admission has recorded in an object if the client left it out, as `kubectl replace` does.
    pub(crate) fn prepare_for_update(
        cx: &RequestCx,
        target: &Target<'_>,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), Status> {
        match Subject::of(target.row) {
            Some(Subject::Pod) => pods::check_stamp(cx, target, new, old),
            Some(Subject::Workload) => workloads::restore_submitter(new, old),
            Some(Subject::Namespace | Subject::QueuedJob) | None => Ok(()),
        }
    }

    /// Admits an object after all other changes to it.
    pub(crate) fn complete<'a>(
        &'a self,
        cx: &'a RequestCx,
        target: &'a Target<'a>,
        write: &'a WriteRequest<'a>,
        new: &'a mut Value,
    ) -> Option<HookFuture<'a, ()>> {
        let subject = Subject::of(target.row)?;

        // Nobody reads the warnings of the built-in controllers, which write most pods.
        if !cx.is_internal && matches!(write.change, Change::Create | Change::Update(Part::Main, _)) {
            spelling::check(cx, target.row, new, write.change.old());
        }

        Some(match (subject, write.change) {
            (Subject::Pod, Change::Create) => Box::pin(self.admit_new_pod(cx, target, new)),
            (Subject::Pod, Change::Update(Part::Main, old)) if !cx.is_internal => Box::pin(async move {
                self.admit_pod_update(target, write, new)?;
                ignored::check_pod_update(cx, new, old, pods::is_stamped(old));
                self.check_bypass(cx, target, new, Some(old)).await
            }),
            (Subject::Pod, _) => Box::pin(std::future::ready(self.admit_pod_update(target, write, new))),
            (Subject::Workload, change) if target.row.gvr.group == "batch" && target.row.kind == "Job" => {
                Box::pin(self.admit_job(cx, target, change, new))
            }
            (Subject::Workload, change) => Box::pin(self.admit_workload(cx, target, change, new)),
            (Subject::QueuedJob, change) => Box::pin(self.admit_queued_job(cx, target, new, change.old()?)),
            (Subject::Namespace, change) => Box::pin(self.admit_namespace(cx, target, new, change.old())),
        })
    }

    /// Waits until the cache has every write that any master has acknowledged.
    async fn catch_up(&self) -> Result<(), Status> {
        self.cache.wait_current().await.map(|_| ()).map_err(|error| status::from_store(&error))
    }

    async fn may(&self, cx: &RequestCx, attributes: &Attributes<'_>) -> bool {
        matches!(self.authorizer.authorize(&cx.user, attributes).await, Decision::Allow(_))
    }
}
