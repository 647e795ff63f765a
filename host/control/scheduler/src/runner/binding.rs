//! Executes the engine's actions: bindings, plugin writes, evictions, conditions and events.

use super::Clients;
use super::events::Recorder;
use super::inbox::{Inbox, Report};
use crate::action::{MAX_GRACE_SECONDS, Termination, WriteError};
use crate::engine::{Action, BindResult, PodRef};
use crate::pod::Uid;
use bytes::Bytes;
use jiff::Timestamp;
use orlop_apimachinery::{Gvr, Reason};
use orlop_client::write::Write;
use orlop_client::{ApiClient, ApiError, DeleteOptions, PatchType, ResourceRef, WriteOptions};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// `pods`
pub(crate) static PODS: Gvr = Gvr::new("", "v1", "pods");
/// `nodes`
pub(crate) static NODES: Gvr = Gvr::new("", "v1", "nodes");

/// `jobs`
static JOBS: Gvr = Gvr::new("batch", "v1", "jobs");

/// The maximum number of concurrent binding requests.
const CONCURRENT_BINDINGS: usize = 64;
/// The maximum number of concurrent condition patches.
const CONCURRENT_PATCHES: usize = 16;
/// The number of tracked patches above which completed ones are dropped.
const MAX_TRACKED_PATCHES: usize = 1024;

/// The latest write for each pod. The channel closes when it completes. The pod's next write and its binding wait for that.
type Patches = HashMap<Uid, oneshot::Receiver<()>>;

/// Executes actions against the API server.
pub(crate) struct Executor {
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) clients: Clients,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) recorder: Recorder,
    pub(crate) tracker: TaskTracker,
}

impl Executor {
    /// Executes actions until `cancel` fires or the sender is dropped. Actions that have started finish on the tracker.
    pub(crate) async fn run(self, mut actions: mpsc::Receiver<Vec<Action>>, cancel: CancellationToken) {
        let bindings = Arc::new(Semaphore::new(CONCURRENT_BINDINGS));
        let patches = Arc::new(Semaphore::new(CONCURRENT_PATCHES));
        let mut last = Patches::new();
        loop {
            let some = tokio::select! {
                () = cancel.cancelled() => return,
                some = actions.recv() => some,
            };
            let Some(some) = some else { return };
            for action in some {
                if let Action::Event { pod, normal, reason, action, message } = action {
                    self.recorder.record(&pod, normal, reason, action, &message);
                    continue;
                }
                let permits = match &action {
                    Action::Bind { .. } | Action::Write { .. } => &bindings,
                    _ => &patches,
                };
                let Ok(permit) = permits.clone().acquire_owned().await else { return };
                self.begin(action, permit, &mut last);
            }
        }
    }

    fn begin(&self, action: Action, permit: OwnedSemaphorePermit, last: &mut Patches) {
        let (client, inbox) = (self.client.clone(), self.inbox.clone());
        match action {
            Action::Bind { pod, node } => {
                // A patch that arrived after the binding would write an outdated status.
                let before = last.remove(&pod.uid);
                self.tracker.spawn(async move {
                    ended(before).await;
                    let result = bind(client.as_ref(), &pod, &node).await;
                    if let BindResult::Failed(error) = &result {
                        let (namespace, name) = (&*pod.namespace, &*pod.name);
                        tracing::warn!(namespace, name, node = %node, %error, "binding failed");
                    }
                    drop(permit);
                    inbox.report(Report::Bound(pod.uid, node, result));
                });
            }
            Action::Write { pod, plugin, user, writes, ticket } => {
                let client = (self.clients)(&user);
                self.in_order(pod.uid.clone(), last, async move {
                    let result = write_all(client.as_ref(), &plugin, &writes).await;
                    drop(permit);
                    inbox.report(Report::Written(pod.uid, ticket, result));
                });
            }
            Action::Condition { pod, reason, message, since, nominated } => {
                let status = unscheduled(&pod, reason, &message, since.as_deref(), nominated.as_deref());
                self.patch(pod, status, permit, last);
            }
            Action::Nominate { pod, node } => {
                self.patch(pod, json!({ "nominatedNodeName": node }), permit, last);
            }
            Action::Withdraw { pod } => {
                self.patch(pod, json!({ "nominatedNodeName": null }), permit, last);
            }
            Action::ReleaseClaim { pod, claim } => self.in_order(pod.uid.clone(), last, async move {
                if let Err(error) = super::claims::release(client.as_ref(), &pod, &claim).await {
                    let (namespace, name) = (&*pod.namespace, &*claim);
                    tracing::warn!(namespace, name, %error, "ResourceClaim could not be released");
                }
                drop(permit);
            }),
            Action::Evict { pod, by, since, message } => {
                let recorder = self.recorder.clone();
                self.tracker.spawn(async move {
                    let evicted = evict(client.as_ref(), &pod, since.as_deref()).await;
                    drop(permit);
                    if let Err(error) = evicted {
                        let (namespace, name) = (&*pod.namespace, &*pod.name);
                        tracing::warn!(namespace, name, %error, "pod could not be preempted");
                        inbox.report(Report::NotEvicted(pod.uid, by));
                        return;
                    }
                    recorder.record(&pod, true, "Preempted", "Preempting", &message);
                });
            }
            Action::Rebalance { pod, from, to, message } => {
                let recorder = self.recorder.clone();
                self.tracker.spawn(async move {
                    let evicted = create_eviction(client.as_ref(), &pod).await;
                    drop(permit);
                    let (namespace, name) = (&*pod.namespace, &*pod.name);
                    if let Err(error) = evicted {
                        tracing::warn!(namespace, name, %error, "pod could not be evicted for rebalancing");
                        let message = format!("Could not evict the pod to move it to node {to}: {error}");
                        recorder.record(&pod, false, "FailedRebalance", "Rebalancing", &message);
                        inbox.report(Report::NotRebalanced(pod.uid));
                        return;
                    }
                    tracing::info!(namespace, name, %from, %to, "pod evicted for rebalancing");
                    recorder.record(&pod, true, "Rebalanced", "Rebalancing", &message);
                });
            }
            Action::Terminate { pod, cause, message } => {
                let recorder = self.recorder.clone();
                self.tracker.spawn(async move {
                    let stopped = terminate(client.as_ref(), &pod, &cause, &message).await;
                    drop(permit);
                    let (namespace, name) = (&*pod.namespace, &*pod.name);
                    match stopped {
                        Ok(()) => recorder.record(&pod, false, cause.reason(), "Queueing", &message),
                        Err(error) => {
                            tracing::warn!(namespace, name, %error, "queued pod could not be stopped")
                        }
                    }
                });
            }
            Action::Publish(publications) => {
                let recorder = self.recorder.clone();
                self.tracker.spawn(async move {
                    let failed = super::publisher::publish(client.as_ref(), &recorder, publications).await;
                    inbox.report(Report::Published(failed));
                });
            }
            Action::Isolated { object, scheduler, message } => {
                self.recorder.warn_isolated(*object, &scheduler, &message)
            }
            Action::Event { .. } => {}
        }
    }

    /// Patches a pod's status once its previous patch has completed.
    fn patch(&self, pod: PodRef, status: Value, permit: OwnedSemaphorePermit, last: &mut Patches) {
        let client = self.client.clone();
        self.in_order(pod.uid.clone(), last, async move {
            patch_status(client.as_ref(), &pod, status).await;
            drop(permit);
        });
    }

    /// Makes requests for a pod once its previous ones have completed.
    fn in_order(&self, uid: Uid, last: &mut Patches, requests: impl Future<Output = ()> + Send + 'static) {
        if last.len() >= MAX_TRACKED_PATCHES {
            last.retain(|_, end| matches!(end.try_recv(), Err(oneshot::error::TryRecvError::Empty)));
        }
        let (under_way, end) = oneshot::channel::<()>();
        let before = last.insert(uid, end);
        self.tracker.spawn(async move {
            ended(before).await;
            requests.await;
            drop(under_way);
        });
    }
}

/// Waits for a patch to complete.
async fn ended(patch: Option<oneshot::Receiver<()>>) {
    if let Some(patch) = patch {
        // Completion closes the channel without sending a value.
        _ = patch.await;
    }
}

/// Performs a plugin's writes in order.
async fn write_all(client: &dyn ApiClient, plugin: &str, writes: &[Vec<u8>]) -> Result<(), WriteError> {
    for write in writes {
        let write: Write = serde_json::from_slice(write).map_err(WriteError::Malformed)?;
        match write.perform(client, plugin).await {
            Ok(_) => {}
            Err(error) if write.ignores(&error) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Preempts a pod, with its own grace period.
async fn evict(client: &dyn ApiClient, pod: &PodRef, since: Option<&str>) -> Result<(), ApiError> {
    let message = format!("{}: preempting to accommodate a higher priority pod", pod.scheduler);
    disrupt(client, pod, ("PreemptionByScheduler", &message), since, i64::MAX).await
}

/// Stops a queued pod. A Job that has reached its time limit is made to fail first, so that it does not replace the pod.
async fn terminate(
    client: &dyn ApiClient,
    pod: &PodRef,
    cause: &Termination,
    message: &str,
) -> Result<(), ApiError> {
    if let Termination::TimeLimit { job: Some((job, uid)) } = cause {
        let (at, body) = (
            ResourceRef::new(&JOBS, &pod.namespace, job),
            json!({"metadata": {"uid": uid}, "spec": {"activeDeadlineSeconds": 1}}),
        );
        // The pod is stopped even if a policy protects the Job.
        if let Err(error) =
            client.patch(at, PatchType::Merge, bytes_of(&body), &WriteOptions::default()).await
        {
            tracing::warn!(namespace = &*pod.namespace, name = &**job, %error, "Job could not be made to fail");
        }
    }
    let reason = if *cause == Termination::Requeued { orlop_batch::REQUEUED_REASON } else { cause.reason() };
    disrupt(client, pod, (reason, message), None, MAX_GRACE_SECONDS).await
}

/// Marks a pod as disrupted, keeping an existing transition time, and deletes it.
async fn disrupt(
    client: &dyn ApiClient,
    pod: &PodRef,
    (reason, message): (&str, &str),
    since: Option<&str>,
    max_grace_seconds: i64,
) -> Result<(), ApiError> {
    let mut condition = json!({
        "type": "DisruptionTarget",
        "status": "True",
        "reason": reason,
        "message": message,
        "lastProbeTime": null,
        "lastTransitionTime": since.map_or_else(|| seconds(Timestamp::now()), str::to_owned),
    });
    observed(pod, &mut condition);
    let body = json!({"metadata": {"uid": pod.uid}, "status": {"conditions": [condition]}});
    let at = ResourceRef::new(&PODS, &pod.namespace, &pod.name);
    let gone = |error: &ApiError| error.is_not_found() || error.is_conflict();
    let (patch, options) = (PatchType::StrategicMerge, WriteOptions::default());
    let patched = match client.patch(at.subresource("status"), patch, bytes_of(&body), &options).await {
        // The pod is gone, or another pod now has its name.
        Err(error) if gone(&error) => return Ok(()),
        patched => patched?,
    };
    let fields = ["spec.terminationGracePeriodSeconds", "metadata.deletionGracePeriodSeconds"];
    let mut periods =
        fields.iter().filter_map(|field| serde_json::from_slice::<i64>(&patched.written(field)?).ok());
    let grace_period_seconds = periods.any(|period| period > max_grace_seconds).then_some(max_grace_seconds);
    let options =
        DeleteOptions { uid: pod.uid.to_string(), grace_period_seconds, ..DeleteOptions::default() };
    match client.delete(at, &options).await {
        Err(error) if gone(&error) => Ok(()),
        deleted => deleted,
    }
}

/// Evicts a pod through the Eviction API, which enforces PodDisruptionBudgets.
async fn create_eviction(client: &dyn ApiClient, pod: &PodRef) -> Result<(), ApiError> {
    let body = json!({
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"namespace": pod.namespace, "name": pod.name},
        "deleteOptions": {"preconditions": {"uid": pod.uid}},
    });
    let at = ResourceRef::new(&PODS, &pod.namespace, &pod.name).subresource("eviction");
    client.create(at, bytes_of(&body), &WriteOptions::default()).await.map(drop)
}

async fn bind(client: &dyn ApiClient, pod: &PodRef, node: &str) -> BindResult {
    let at = ResourceRef::new(&PODS, &pod.namespace, &pod.name);
    match client.bind(at, &pod.uid, node).await {
        Ok(()) => BindResult::Bound,
        Err(error) if error.is_not_found() => BindResult::Gone,
        Err(error @ ApiError::Transport { .. }) => look(client, pod, node, error).await,
        Err(error) if error.is(Reason::Conflict) => look(client, pod, node, error).await,
        Err(error) => BindResult::Failed(error.to_string()),
    }
}

/// Reads the pod after a failed binding request, because the write may have succeeded anyway.
async fn look(client: &dyn ApiClient, pod: &PodRef, node: &str, error: ApiError) -> BindResult {
    match client.get(ResourceRef::new(&PODS, &pod.namespace, &pod.name)).await {
        Ok(found) if found.uid() != pod.uid.as_ref() => BindResult::Gone,
        Ok(found) => {
            let value = found.to_value();
            match value.pointer("/spec/nodeName").and_then(Value::as_str) {
                Some(bound) if bound == node => BindResult::Bound,
                _ => BindResult::Failed(error.to_string()),
            }
        }
        Err(e) if e.is_not_found() => BindResult::Gone,
        // The outcome is unknown until the informer reports it. Retrying is safe, because the API server rejects a
        // second binding.
        Err(_) => BindResult::Failed(error.to_string()),
    }
}

/// Builds the part of a pod's status that explains why it is not scheduled.
fn unscheduled(
    pod: &PodRef,
    reason: &str,
    message: &str,
    since: Option<&str>,
    nominated: Option<&str>,
) -> Value {
    let mut condition = json!({
        "type": "PodScheduled",
        "status": "False",
        "reason": reason,
        "message": message,
        "lastProbeTime": null,
        "lastTransitionTime": since.map_or_else(|| seconds(Timestamp::now()), str::to_owned),
    });
    observed(pod, &mut condition);
    let mut status = json!({ "conditions": [condition] });
    if let (Some(node), Value::Object(status)) = (nominated, &mut status) {
        status.insert("nominatedNodeName".to_owned(), json!(node));
    }
    status
}

fn observed(pod: &PodRef, condition: &mut Value) {
    if let (true, Value::Object(map)) = (pod.generation > 0, condition) {
        map.insert("observedGeneration".to_owned(), json!(pod.generation));
    }
}

async fn patch_status(client: &dyn ApiClient, pod: &PodRef, status: Value) {
    let body = json!({"metadata": {"uid": pod.uid}, "status": status});
    let at = ResourceRef::new(&PODS, &pod.namespace, &pod.name).subresource("status");
    let options = WriteOptions::default();
    let patched = client.patch(at, PatchType::StrategicMerge, bytes_of(&body), &options).await;
    match patched {
        Err(error) if !error.is_not_found() && !error.is_conflict() => {
            let (namespace, name) = (&*pod.namespace, &*pod.name);
            tracing::warn!(namespace, name, %error, "failed to update the pod's status");
        }
        _ => {}
    }
}

/// RFC 3339 with whole seconds, as `metav1.Time`.
fn seconds(at: Timestamp) -> String {
    at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

fn bytes_of(value: &Value) -> Bytes {
    Bytes::from(value.to_string())
}
