//! Which queue an object names, and whether its namespace may use that queue.

use super::QueueAdmission;
use super::settings::Source;
use orlop_admission::context::RequestCx;
use orlop_batch::{QUEUE_LABEL, QueueSpec};

/// Kueue's equivalent of [`QUEUE_LABEL`].
pub(super) const KUEUE_LABEL: &str = "kueue.x-k8s.io/queue-name";

/// The state of the cluster that decides how the objects of one namespace are queued.
pub(super) struct Scope<'a> {
    admission: &'a QueueAdmission,
    namespace: &'a str,
    /// Whether the namespace is in the cache.
    pub(super) is_known: bool,
    /// The queue that all pods of the namespace must use.
    pub(super) mandatory: Option<String>,
    /// Whether the cluster has any BatchQueue.
    pub(super) has_queues: bool,
}

impl<'a> Scope<'a> {
    pub(super) fn new(admission: &'a QueueAdmission, namespace: &'a str) -> Self {
        let found = admission.namespaces.as_ref().and_then(|all| all.get(namespace));
        Self {
            admission,
            namespace,
            is_known: found.is_some(),
            mandatory: found.and_then(|it| it.object().label(QUEUE_LABEL).map(str::to_owned)),
            has_queues: admission.queues.as_ref().is_some_and(|all| !all.is_empty()),
        }
    }

    fn has_kueue(&self) -> bool {
        let resources = &self.admission.cache.resources;
        ["ClusterQueue", "LocalQueue", "Workload"]
            .iter()
            .any(|kind| resources.find_kind("kueue.x-k8s.io", kind).is_some())
    }

    /// Whether labels name a queue, or would if the cache had already seen the cluster's first BatchQueue.
    pub(super) fn may_name_queue<'l>(&self, label: impl Fn(&str) -> Option<&'l str>) -> bool {
        label(QUEUE_LABEL).is_some() || label(KUEUE_LABEL).is_some() && !self.has_kueue()
    }

    /// Returns the value of Kueue's label, if it counts in this cluster.
    pub(super) fn kueue_name<'s>(&self, source: &Source<'s>) -> Option<&'s str> {
        source.label(KUEUE_LABEL).filter(|name| !name.is_empty() && self.has_queues && !self.has_kueue())
    }

    /// Returns the label that names a queue, and its value.
    pub(super) fn queue_label<'s>(&self, source: &Source<'s>) -> Option<(&'static str, &'s str)> {
        let own = source.label(QUEUE_LABEL).map(|name| (QUEUE_LABEL, name));
        own.or_else(|| Some((KUEUE_LABEL, self.kueue_name(source)?)))
    }

    /// Returns the first queue that `sources` name.
    pub(super) fn named<'s, 'v: 's>(
        &self,
        sources: impl IntoIterator<Item = &'s Source<'v>>,
    ) -> Option<&'v str> {
        sources.into_iter().find_map(|source| Some(self.queue_label(source)?.1))
    }

    /// Returns why the namespace may not use a queue, and warns if the queue does not exist.
    pub(super) fn refusal(&self, cx: &RequestCx, queue: &str) -> Option<String> {
        let namespace = self.namespace;
        if let Some(mandatory) = self.mandatory.as_deref().filter(|mandatory| *mandatory != queue) {
            return Some(format!(
                "all pods of namespace {namespace:?} must use queue {mandatory:?}, not {queue:?}; remove the queue label"
            ));
        }
        let Some(found) = self.admission.queues.as_ref().and_then(|all| all.get(queue)) else {
            cx.warn(format!(
                "queue {queue:?} does not exist, so its pods wait until it is created; `kubectl get batchqueues` lists the queues"
            ));
            return None;
        };
        let spec = || serde_json::from_slice::<QueueSpec>(&found.object().part("spec")?).ok();
        let is_allowed = self.mandatory.is_some() || spec().is_some_and(|spec| spec.admits(namespace));
        (!is_allowed).then(|| {
            format!(
                "queue {queue:?} does not accept jobs from namespace {namespace:?}; use another queue, or ask an administrator to add the namespace to the queue's spec.namespaces"
            )
        })
    }
}
