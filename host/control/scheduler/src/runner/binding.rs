//! Executes the engine's actions: bindings, plugin writes, evictions, conditions and events.

use super::Clients;
use super::events::Recorder;
use super::inbox::{Inbox, Report};
use crate::action::{MAX_GRACE_SECONDS, Termination, WriteError};
use crate::engine::{Action, BindResult, PodRef};
use crate::pod::Uid;
use crate::pod::life::PodLife;
use jiff::Timestamp;
use orlop_apimachinery::{Object, Reason};
use orlop_batch::REQUEUED_REASON;
use orlop_batch::condition::TIME_LIMIT_EXCEEDED;
use orlop_client::write::Write;
use orlop_client::{Api, ApiClient, ApiError, DeleteOptions, Patch, ResourceRef, WriteOptions};
use orlop_types::Decode;
use orlop_types::resources::PODS;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The maximum number of concurrent binding requests.
const CONCURRENT_BINDINGS: usize = 64;
/// The maximum number of concurrent condition patches.
const CONCURRENT_PATCHES: usize = 16;
/// The number of tracked patches above which completed ones are dropped.
const MAX_TRACKED_PATCHES: usize = 1024;
/// The pause after a request that the API server could not process.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The latest write for each pod. The channel closes when it completes. The pod's next write and its binding wait for that.
type Patches = HashMap<Uid, oneshot::Receiver<()>>;

/// Executes actions against the API server.
pub(crate) struct Executor {
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) clients: Clients,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) recorder: Recorder,
    pub(crate) tracker: TaskTracker,
    pub(crate) cancel: CancellationToken,
}

impl Executor {
    /// Executes actions until `cancel` fires or the sender is dropped. Actions that have started finish on the tracker.
    pub(crate) async fn run(self, mut actions: mpsc::Receiver<Vec<Action>>) {
        let bindings = Arc::new(Semaphore::new(CONCURRENT_BINDINGS));
        let patches = Arc::new(Semaphore::new(CONCURRENT_PATCHES));
        let mut last = Patches::new();
        loop {
            let some = tokio::select! {
                () = self.cancel.cancelled() => return,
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
                // The Lease can be lost during this wait.
                let permit = self.cancel.run_until_cancelled(permits.clone().acquire_owned()).await;
                let Some(Ok(permit)) = permit else { return };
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
                let cancel = self.cancel.clone();
                self.tracker.spawn(async move {
                    ended(before).await;
                    let result = bind(client.as_ref(), &pod, &node, &cancel).await;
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
                // Only custom plugins have a user.
                let options = WriteOptions {
                    field_manager: plugin.to_string(),
                    strict: !user.is_empty(),
                    ..WriteOptions::default()
                };
                self.in_order(pod.uid.clone(), last, async move {
                    let result = write_all(client.as_ref(), &options, &writes).await;
                    drop(permit);
                    inbox.report(Report::Written(pod.uid, ticket, result));
                });
            }
            Action::Condition { pod, reason, message, since, nominated } => {
                let status = unscheduled(&pod, reason, &message, since.as_deref(), nominated.as_deref());
                self.in_order(pod.uid.clone(), last, async move {
                    let should_retry = patch_status(client.as_ref(), &pod, status).await;
                    drop(permit);
                    if should_retry {
                        tokio::time::sleep(RETRY_PAUSE).await;
                        inbox.report(Report::ConditionFailed(pod.uid));
                    }
                });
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
async fn write_all(
    client: &dyn ApiClient,
    options: &WriteOptions,
    writes: &[Vec<u8>],
) -> Result<(), WriteError> {
    for write in writes {
        let write: Write = serde_json::from_slice(write).map_err(WriteError::Malformed)?;
        match write.perform(client, options).await {
            Ok(_) => {}
            Err(error) if write.ignores(&error) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

pub(super) fn pods<'a>(client: &'a dyn ApiClient, namespace: &'a str) -> Api<'a, PodLife> {
    Api::namespaced(client, namespace)
}

/// Preempts a pod, with its own grace period.
async fn evict(client: &dyn ApiClient, pod: &PodRef, since: Option<&str>) -> Result<(), ApiError> {
    let message = format!("{}: preempting to accommodate a higher priority pod", pod.scheduler);
    let condition = pod_condition(pod, "DisruptionTarget", "True", "PreemptionByScheduler", &message, since);
    let Some(marked) = mark(client, pod, condition).await? else { return Ok(()) };
    delete(client, &marked, i64::MAX).await
}

/// Stops a queued pod. At its time limit, it gets a deadline that has passed, so that its node fails it and keeps its logs.
async fn terminate(
    client: &dyn ApiClient,
    pod: &PodRef,
    cause: &Termination,
    message: &str,
) -> Result<(), ApiError> {
    let (kind, reason) = match cause {
        Termination::Requeued => ("DisruptionTarget", REQUEUED_REASON),
        Termination::TimeLimit { .. } => (TIME_LIMIT_EXCEEDED, cause.reason()),
    };
    let condition = pod_condition(pod, kind, "True", reason, message, None);
    let Some(marked) = mark(client, pod, condition).await? else { return Ok(()) };

    // A Deployment would leave a failed pod behind at each time limit.
    let is_service = marked.controller_ref().is_some()
        && PodLife::decode(&marked)?.spec.restart_policy.as_deref() == Some("Always");
    match cause {
        Termination::TimeLimit { is_overdue: true } => return delete(client, &marked, 1).await,
        Termination::TimeLimit { .. } if !is_service && !marked.is_being_deleted() => {}
        _ => return delete(client, &marked, MAX_GRACE_SECONDS).await,
    }

    let patch = Patch::merge(json!({"spec": {"activeDeadlineSeconds": 1}})).if_uid(&pod.uid);
    match pods(client, &pod.namespace).patch(&pod.name, patch).await {
        Ok(_) => Ok(()),
        Err(error @ ApiError::Transport { .. }) => Err(error),
        // The pod is stopped even if a policy rejects the change.
        Err(error) => {
            tracing::warn!(namespace = &*pod.namespace, name = &*pod.name, %error, "pod could not be made to fail; deleting it");
            delete(client, &marked, MAX_GRACE_SECONDS).await
        }
    }
}

/// Whether a pod is gone, or another pod now has its name.
fn is_gone(error: &ApiError) -> bool {
    error.is_not_found() || error.is_conflict()
}

/// Sets a condition of a pod. Returns the pod unless it is gone.
async fn mark(
    client: &dyn ApiClient,
    pod: &PodRef,
    condition: Value,
) -> Result<Option<Arc<Object>>, ApiError> {
    let patch = Patch::strategic(json!({"status": {"conditions": [condition]}})).if_uid(&pod.uid);
    match pods(client, &pod.namespace).patch_status(&pod.name, patch).await {
        Err(error) if is_gone(&error) => Ok(None),
        patched => patched.map(Some),
    }
}

async fn delete(client: &dyn ApiClient, pod: &Object, max_grace_seconds: i64) -> Result<(), ApiError> {
    let PodLife { metadata, spec, .. } = PodLife::decode(pod)?;
    let mut periods =
        spec.termination_grace_period_seconds.into_iter().chain(metadata.deletion_grace_period_seconds);
    let grace_period_seconds = periods.any(|period| period > max_grace_seconds).then_some(max_grace_seconds);

    let options =
        DeleteOptions { uid: pod.uid().to_owned(), grace_period_seconds, ..DeleteOptions::default() };
    match pods(client, pod.namespace()).delete_with(pod.name(), &options).await {
        Err(error) if is_gone(&error) => Ok(()),
        deleted => deleted.map(drop),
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
    pods(client, &pod.namespace).create_subresource(&pod.name, "eviction", &body).await.map(drop)
}

/// Whether the API server reports that this pod does not exist. A proxy can also respond with 404.
fn is_deleted(pod: &PodRef, error: &ApiError) -> bool {
    let ApiError::Status(status) = error else { return false };
    error.is_not_found() && status.details.as_ref().is_some_and(|details| *details.name == *pod.name)
}

async fn bind(client: &dyn ApiClient, pod: &PodRef, node: &str, cancel: &CancellationToken) -> BindResult {
    let at = ResourceRef::new(&PODS, &pod.namespace, &pod.name);
    let Err(error) = client.bind(at, &pod.uid, node).await else { return BindResult::Bound };
    if is_deleted(pod, &error) {
        return BindResult::Gone;
    }

    let may_be_bound = error.is_conflict() || (error.is_transient() && !error.is(Reason::TooManyRequests));
    if may_be_bound
        && let Some(Some(result)) = cancel.run_until_cancelled(read_binding(client, pod, node)).await
    {
        return result;
    }
    // Retrying is safe, because the API server rejects a second binding.
    BindResult::Failed(error.to_string())
}

/// Reads the outcome of a binding request, and returns `None` if it has failed. This waits for an unavailable API server,
/// so that no other pod gets the capacity that this one may be using.
async fn read_binding(client: &dyn ApiClient, pod: &PodRef, node: &str) -> Option<BindResult> {
    loop {
        match pods(client, &pod.namespace).undecoded().get(&pod.name).await {
            Ok(found) if found.uid() != pod.uid.as_ref() => return Some(BindResult::Gone),
            Ok(found) => return (PodLife::of(&found)?.spec.node_name == node).then_some(BindResult::Bound),
            // A starting kube-apiserver responds with 403 until it has loaded the RBAC objects.
            Err(error) if error.is_transient() || error.is(Reason::Forbidden) => {
                tokio::time::sleep(RETRY_PAUSE).await
            }
            Err(error) => return is_deleted(pod, &error).then_some(BindResult::Gone),
        }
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
    let condition = pod_condition(pod, "PodScheduled", "False", reason, message, since);
    let mut status = json!({ "conditions": [condition] });
    if let (Some(node), Value::Object(status)) = (nominated, &mut status) {
        status.insert("nominatedNodeName".to_owned(), json!(node));
    }
    status
}

/// Builds a condition of a pod. `since` is its existing transition time.
fn pod_condition(
    pod: &PodRef,
    kind: &str,
    status: &str,
    reason: &str,
    message: &str,
    since: Option<&str>,
) -> Value {
    let mut condition = json!({
        "type": kind,
        "status": status,
        "reason": reason,
        "message": message,
        "lastProbeTime": null,
        "lastTransitionTime": since.map_or_else(|| seconds(Timestamp::now()), str::to_owned),
    });
    if let (true, Value::Object(fields)) = (pod.generation > 0, &mut condition) {
        fields.insert("observedGeneration".to_owned(), json!(pod.generation));
    }
    condition
}

/// Returns whether the patch failed in a way that a retry may fix.
async fn patch_status(client: &dyn ApiClient, pod: &PodRef, status: Value) -> bool {
    let patch = Patch::strategic(json!({"status": status})).if_uid(&pod.uid);
    match pods(client, &pod.namespace).patch_status(&pod.name, patch).await {
        Err(error) if !error.is_not_found() && !error.is_conflict() => {
            let (namespace, name) = (&*pod.namespace, &*pod.name);
            tracing::warn!(namespace, name, %error, "failed to update the pod's status");
            error.is_transient()
        }
        _ => false,
    }
}

/// RFC 3339 with whole seconds, as `metav1.Time`.
fn seconds(at: Timestamp) -> String {
    at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}
