//! Applies plans: checks each write against the plugin's grants and the leader's term, performs it as the plugin's
//! user, and waits until it is visible in the cache.
//!
//! Invariant: apart from the response itself, a plan uses memory only for completed writes. However long it is, it ends
//! soon after its controller stops.

use crate::cache::Caches;
use crate::declaration::Grant;
use crate::framework::ControllerSpec;
use crate::header::Metadata;
use crate::paths;
use crate::plan::{Event, Failure, Op, PlannedWrite, Reference, check_write, times};
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::{Gvr, Object, Reason, Status};
use orlop_client::{
    ApiClient, ApiError, DeleteOptions, EventRecorder, Fence, Leader, ListOptions, Occurrence, PatchType,
    ResourceRef, WriteOptions,
};
use orlop_queries::steps;
use serde_json::json;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The maximum number of concurrent writes per controller.
const MAX_CONCURRENT_WRITES: usize = 32;
/// The maximum number of writes per batch. A plan can be stopped between batches.
const BATCH: usize = 256;
/// How long a key is held until its writes become visible. A watch that lags more is broken, and the informer restores
/// it. The key is then reconciled early, which is safe.
pub(crate) const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(30);

/// A completed write.
struct Written {
    gvr: Gvr,
    namespace: String,
    name: String,
    /// The resulting revision. For a deletion it is `None`, and the deleted object's UID is recorded if known.
    revision: Option<u64>,
    uid: String,
}

/// The conditions under which a controller may write.
pub(crate) struct WriteGuard {
    pub(crate) leader: Leader,
    /// The leader's term in which the controller was started.
    pub(crate) fence: Fence,
    /// Cancelled when the controller is stopped.
    pub(crate) stopped: CancellationToken,
}

/// Applies the plans of one controller.
pub(crate) struct Applier {
    pub(crate) client: Arc<dyn ApiClient>,
    grants: Vec<Grant>,
    is_strict: bool,
    events: EventRecorder,
    caches: Arc<Caches>,
    tenure: WriteGuard,
    pub(crate) manager: String,
    permits: Semaphore,
}

/// The result of applying a plan.
#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) failure: Option<Failure>,
    /// Whether the failure is a conflict, which only time or another client can resolve.
    pub(crate) conflict: bool,
    pub(crate) writes: usize,
}

impl Outcome {
    pub(crate) fn panicked() -> Self {
        let message = "the write was aborted by an internal error".to_owned();
        let failure = Failure {
            op: "write",
            resource: "objects".to_owned(),
            reason: "InternalError".to_owned(),
            message,
        };
        Self { failure: Some(failure), ..Self::default() }
    }
}

impl Applier {
    pub(crate) fn new(
        client: Arc<dyn ApiClient>,
        spec: &ControllerSpec,
        events: EventRecorder,
        caches: Arc<Caches>,
        tenure: WriteGuard,
        manager: String,
    ) -> Self {
        Self {
            client,
            grants: spec.grants.clone(),
            is_strict: spec.is_strict,
            events,
            caches,
            tenure,
            manager,
            permits: Semaphore::new(MAX_CONCURRENT_WRITES),
        }
    }

    /// Applies the writes of one plan in order and waits until they are visible. If the controller is stopped, this
    /// ends between two batches and its successor reconciles again.
    pub(crate) async fn apply(&self, about: Option<&Object>, writes: &[PlannedWrite]) -> Outcome {
        let mut written = Vec::new();
        let mut outcome = Outcome::default();
        let is_parallel = |w: &PlannedWrite| w.parallel || w.count.is_some();
        let (mut rest, mut existing) = (writes, None);
        while !rest.is_empty() {
            let (group, later) = rest.split_at(rest.iter().take_while(|w| is_parallel(w)).count().max(1));
            rest = later;
            if let Err((write, mut error)) = self.group(about, group, &mut written).await {
                if error.is(Reason::AlreadyExists) {
                    match self.existing(write).await {
                        Ok(found) => existing = found,
                        Err(unread) => error = unread,
                    }
                }
                outcome.conflict = error.is_conflict();
                outcome.failure = Some(failure(write.op, &write.resource, &error));
                break;
            }
        }
        outcome.writes = written.len();
        let until = Instant::now() + VISIBILITY_TIMEOUT;
        for write in written.iter().chain(&existing) {
            if !self.visible(write, until).await {
                break;
            }
        }
        outcome
    }

    /// Returns the object that has the name of a failed creation, if its resource is watched. It may be the result of an
    /// earlier attempt or leader, which the plugin must see before it concludes that the name is taken.
    ///
    /// # Errors
    /// The object could not be read, so it is unknown whether the name is taken.
    async fn existing(&self, write: &PlannedWrite) -> Result<Option<Written>, ApiError> {
        let (Some(watched), Some(name)) =
            (self.caches.existing(&write.gvr()), Metadata::of(&write.body).name.get())
        else {
            return Ok(None);
        };

        let object = self.caches.live(&watched.gvr, &write.namespace).get_opt(name).await?;
        Ok(object.map(|object| stored(watched.gvr.clone(), &object)))
    }

    /// Performs a group of writes with slow start, in batches of 1, 2, 4 and so on. It stops at the first batch with a
    /// failure, so that an exhausted quota is not hammered.
    async fn group<'w>(
        &self,
        about: Option<&Object>,
        group: &'w [PlannedWrite],
        written: &mut Vec<Written>,
    ) -> Result<(), (&'w PlannedWrite, ApiError)> {
        // This comes first, so that `ignore` cannot hide a refusal.
        for write in group {
            check_write(write).map_err(|error| (write, Status::bad_request(error.to_string()).into()))?;
        }

        let mut each = RepeatedWrites { rest: group, done: 0 };
        let mut size = 1;
        loop {
            let batch: Vec<&PlannedWrite> = each.by_ref().take(size).collect();
            if batch.is_empty() || self.tenure.stopped.is_cancelled() {
                return Ok(());
            }
            size = (size * 2).min(BATCH);
            let done = futures::future::join_all(batch.iter().map(|w| self.one(about, w))).await;
            let mut failed = None;
            for (write, result) in batch.into_iter().zip(done) {
                match result {
                    Ok(more) => written.extend(more),
                    Err(error) if write.ignores(&error) => {}
                    Err(error) => {
                        failed.get_or_insert((write, error));
                    }
                }
            }
            if let Some(failed) = failed {
                return Err(failed);
            }
        }
    }

    async fn one(&self, about: Option<&Object>, write: &PlannedWrite) -> Result<Vec<Written>, ApiError> {
        if write.op == Op::Event {
            self.record(about, write.event.as_ref(), "", "");
            return Ok(Vec::new());
        }
        let result = self.perform(write).await;
        match &result {
            Ok(written) => {
                let name = written.first().map_or(write.name.as_str(), |w| w.name.as_str());
                self.record(about, write.event.as_ref(), name, "");
            }
            Err(error) if !write.ignores(error) => {
                self.record(about, write.failure_event.as_ref(), &write.name, &error.to_string());
            }
            Err(_) => {}
        }
        result
    }

    async fn perform(&self, write: &PlannedWrite) -> Result<Vec<Written>, ApiError> {
        let gvr = write.gvr();

        // With a namespace, a RoleBinding would authorize the write. `delete_collection` refuses this case.
        let mut write = Cow::Borrowed(write);
        if !write.namespace.is_empty()
            && write.op != Op::DeleteCollection
            && self.caches.served().is_cluster_scoped(&gvr)
        {
            write.to_mut().write.namespace.clear();
        }
        let write = write.as_ref();

        let at = ResourceRef::new(&gvr, &write.namespace, &write.name).subresource(&write.subresource);
        let _permit = self.admit(write.verbs(), at).await?;
        if write.is_apply {
            let object = self.server_side_apply(at, write).await?;
            return Ok(vec![stored(gvr, &object)]);
        }
        if write.op == Op::DeleteCollection {
            return self.delete_collection(&gvr, write).await;
        }
        let Some(object) = write.perform(self.client.as_ref(), &self.options()).await? else {
            return Ok(vec![deleted(&gvr, &write.namespace, &write.name, &write.uid)]);
        };
        let written = stored(gvr, &object);
        Ok(vec![Written { revision: written.revision.filter(|_| write.subresource != "binding"), ..written }])
    }

    /// Checks a write against the grants and the leader's term. The result must be held while it is performed.
    pub(crate) async fn admit(
        &self,
        verbs: impl IntoIterator<Item = &'static str>,
        at: ResourceRef<'_>,
    ) -> Result<Option<SemaphorePermit<'_>>, Status> {
        for verb in verbs {
            if !self.grants.iter().any(|g| g.allows(verb, &at.gvr.group, &at.gvr.resource, at.subresource)) {
                let part = if at.subresource.is_empty() { "it" } else { "its " };
                let why =
                    format!("the plugin {} has no grant to {verb} {part}{}", self.manager, at.subresource);
                return Err(Status::forbidden(at.gvr, at.name, &why));
            }
        }

        let permit = self.permits.acquire().await.ok();
        if !self.is_leader() {
            return Err(Status::conflict(at.gvr, at.name, "this process is no longer the leader"));
        }
        Ok(permit)
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.tenure.leader.holds(self.tenure.fence)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.tenure.stopped.is_cancelled()
    }

    fn options(&self) -> WriteOptions {
        WriteOptions {
            field_manager: self.manager.clone(),
            strict: self.is_strict,
            ..WriteOptions::default()
        }
    }

    async fn server_side_apply(
        &self,
        at: ResourceRef<'_>,
        write: &PlannedWrite,
    ) -> Result<Arc<Object>, ApiError> {
        if write.json_patch || write.strategic_merge || !write.body.is_object() {
            let message =
                "an apply needs an object in `body`, and cannot have `jsonPatch` or `strategicMerge`";
            return Err(Status::bad_request(message).into());
        }

        let mut body = write.body.clone();
        let fields =
            [("name", &write.name), ("uid", &write.uid), ("resourceVersion", &write.resource_version)];
        for (field, value) in fields.into_iter().filter(|(_, value)| !value.is_empty()) {
            merge_patch(&mut body, &json!({ "metadata": { field: value } }));
        }

        let options = WriteOptions { force: true, ..self.options() };
        self.client.patch(at, PatchType::Apply, body.to_string().into(), &options).await
    }

    async fn delete_collection(&self, gvr: &Gvr, write: &PlannedWrite) -> Result<Vec<Written>, ApiError> {
        let options = ListOptions { namespace: write.namespace.clone(), ..ListOptions::default() };
        let list = self.client.list(gvr, &options).await?;
        if list.items.iter().any(|object| object.namespace() != write.namespace) {
            let message = format!("deleteCollection of {gvr} would delete objects outside its `namespace`");
            return Err(Status::bad_request(message).into());
        }

        // Another deletion can remove the garbage collector's finalizers from a terminating object.
        let awaits_collector = |o: &Object| {
            o.meta().finalizers.iter().any(|it| matches!(&**it, "foregroundDeletion" | "orphan"))
        };
        let going: Vec<_> =
            list.items.iter().filter(|o| !o.is_being_deleted() || awaits_collector(o)).collect();
        let mut done = Vec::with_capacity(going.len());
        for batch in going.chunks(MAX_CONCURRENT_WRITES) {
            if self.tenure.stopped.is_cancelled() {
                break;
            }
            let calls = batch.iter().map(|object| async move {
                let at = ResourceRef::new(gvr, object.namespace(), object.name());
                let options = DeleteOptions { uid: object.uid().to_owned(), ..write.deletion() };
                match self.client.delete(at, &options).await {
                    Err(error) if !error.is_not_found() && !error.is_conflict() => Err(error),
                    _ => Ok(deleted(gvr, object.namespace(), object.name(), object.uid())),
                }
            });
            for result in futures::future::join_all(calls).await {
                done.push(result?);
            }
        }
        Ok(done)
    }

    /// Records a Warning Event.
    pub(crate) fn warn(&self, about: Option<&Object>, reason: &str, message: String) {
        self.event(about, steps::Event { kind: "Warning".to_owned(), reason: reason.to_owned(), message });
    }

    pub(crate) fn event(&self, about: Option<&Object>, steps::Event { kind, reason, message }: steps::Event) {
        let Some(about) = about else { return };
        self.events.record(Occurrence {
            about: reference_to(about),
            kind,
            reason,
            message,
            at: jiff::Timestamp::now(),
            ..Occurrence::default()
        });
    }

    fn record(&self, about: Option<&Object>, event: Option<&Event>, name: &str, error: &str) {
        let Some(event) = event else { return };
        let about = match (&event.about, about) {
            (Some(about), _) => about.reference.clone(),
            (None, Some(object)) => reference_to(object),
            (None, None) => return,
        };
        self.events.record(Occurrence {
            about,
            kind: event.kind.clone(),
            reason: event.reason.clone(),
            message: event.message.replace("{name}", name).replace("{error}", error),
            at: jiff::Timestamp::now(),
            ..Occurrence::default()
        });
    }

    /// Waits until the cache shows a write, if its resource is watched. Returns `false` on timeout.
    async fn visible(&self, written: &Written, until: Instant) -> bool {
        let Some(shared) = self.caches.existing(&written.gvr) else { return true };
        let cache = &shared.cache;
        let gone = || {
            cache.get(&written.namespace, &written.name).is_none_or(|o| {
                o.is_being_deleted() || (!written.uid.is_empty() && o.uid() != written.uid.as_str())
            })
        };
        let seen = async {
            match written.revision {
                Some(revision) => {
                    cache.reached(revision).await;
                }
                None => loop {
                    let now = cache.resource_version();
                    if gone() || !cache.reached(now + 1).await {
                        break;
                    }
                },
            }
        };
        let in_time = tokio::time::timeout_at(until, seen).await.is_ok();
        if !in_time {
            tracing::warn!(gvk = %written.gvr, namespace = %written.namespace, name = %written.name,
                "a write did not become visible in the cache");
        }
        in_time
    }
}

/// Iterates over writes, repeating each according to its count.
struct RepeatedWrites<'w> {
    rest: &'w [PlannedWrite],
    /// How many times the first remaining write was already returned.
    done: usize,
}

impl<'w> Iterator for RepeatedWrites<'w> {
    type Item = &'w PlannedWrite;

    fn next(&mut self) -> Option<&'w PlannedWrite> {
        loop {
            let (first, later) = self.rest.split_first()?;
            if self.done < times(first) {
                self.done += 1;
                return Some(first);
            }
            (self.rest, self.done) = (later, 0);
        }
    }
}

pub(crate) fn failure(op: Op, resource: &str, error: &ApiError) -> Failure {
    let reason = match error {
        ApiError::Status(status) => status.reason.clone(),
        ApiError::Transport { .. } | ApiError::Decode(_) => String::new(),
    };
    Failure { op: op.verb(), resource: resource.to_owned(), reason, message: error.to_string() }
}

fn stored(gvr: Gvr, object: &Object) -> Written {
    Written {
        gvr,
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        revision: Some(object.meta().resource_version),
        uid: object.uid().to_owned(),
    }
}

fn deleted(gvr: &Gvr, namespace: &str, name: &str, uid: &str) -> Written {
    Written {
        gvr: gvr.clone(),
        namespace: namespace.into(),
        name: name.into(),
        revision: None,
        uid: uid.into(),
    }
}

pub(crate) fn reference_to(object: &Object) -> Reference {
    Reference {
        api_version: paths::text(object, "apiVersion"),
        kind: paths::text(object, "kind"),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        uid: object.uid().to_owned(),
        resource_version: object.meta().resource_version.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_repeated_by_their_count() {
        let write = |name: &str, count: Option<usize>| -> PlannedWrite {
            let write = serde_json::json!({ "op": "create", "name": name, "count": count });
            serde_json::from_value(write).unwrap()
        };
        let group =
            [write("a", Some(2)), write("b", Some(0)), write("c", None), write("d", Some(usize::MAX))];
        let mut each = RepeatedWrites { rest: &group, done: 0 };
        let names: Vec<&str> = each.by_ref().take(4).map(|w| w.name.as_str()).collect();
        assert_eq!(names, ["a", "a", "c", "d"]);
        assert_eq!(each.count(), 9_999);
    }
}
