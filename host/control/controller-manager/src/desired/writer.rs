//! Performs the writes for one key, and remembers them: to wait until they are visible, and to recognize their events.

use crate::apply::{VISIBILITY_TIMEOUT, failure};
use crate::consistency::ReadSet;
use crate::controller::Controller;
use crate::filter::Filter;
use crate::plan::{Failure, Op};
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::{ApiError, DeleteOptions, Delta, PatchType, Propagation, ResourceRef, WriteOptions};
use serde_json::Value;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use tokio::sync::SemaphorePermit;

/// How often a write is tried on the latest version of an object that keeps changing.
pub(super) const MAX_ATTEMPTS: usize = 5;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ObjectId {
    pub(crate) gvr: Gvr,
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl ObjectId {
    pub(crate) fn of(gvr: &Gvr, object: &Object) -> Self {
        Self { gvr: gvr.clone(), namespace: object.namespace().to_owned(), name: object.name().to_owned() }
    }

    pub(crate) fn at(&self) -> ResourceRef<'_> {
        ResourceRef::new(&self.gvr, &self.namespace, &self.name)
    }
}

impl std::fmt::Display for ObjectId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let separator = if self.namespace.is_empty() { "" } else { "/" };
        write!(f, "{} {}{separator}{}", self.gvr.group_resource(), self.namespace, self.name)
    }
}

/// One change of an object, by its resourceVersions. With both, an event that also covers another client's change is not
/// mistaken for the key's own.
#[derive(PartialEq, Eq, Hash)]
pub(crate) struct Transition {
    uid: Box<str>,
    from: Option<u64>,
    to: Option<u64>,
}

impl Transition {
    fn new(old: Option<&Object>, new: Option<&Object>) -> Self {
        let version = |object: &Object| object.meta().resource_version;
        Self { uid: new.or(old).map_or("", Object::uid).into(), from: old.map(version), to: new.map(version) }
    }

    pub(crate) fn of(delta: &Delta) -> Self {
        Self::new(delta.old.as_deref(), delta.new.as_deref())
    }
}

/// The completed writes for a key.
#[derive(Default)]
pub(crate) struct OwnWrites {
    pub(crate) count: usize,
    /// The changes of children, the status and the finalizer.
    transitions: HashSet<Transition>,
    /// The results of the plugin's own writes. A write that changes nothing returns another client's resourceVersion.
    pub(super) revisions: HashSet<u64>,
}

impl OwnWrites {
    /// Whether a change needs no further decision. Before a retry, a wrong guess only delays that decision.
    pub(crate) fn explain(&self, change: &Transition, will_retry: bool) -> bool {
        self.transitions.contains(change)
            || will_retry && change.to.is_some_and(|to| self.revisions.contains(&to))
    }
}

/// A write to an existing object.
pub(crate) enum Edit {
    Merge(Value),
    MergeStatus(Value),
    Apply(Value),
    Delete,
}

pub(crate) struct Writer<'w> {
    pub(crate) controller: &'w Controller,
    /// The objects whose cached version may lack a write, each with the written resourceVersion if it is known.
    pub(crate) unseen: BTreeMap<ObjectId, Option<u64>>,
    pub(crate) own: OwnWrites,
    pub(crate) reads: ReadSet,
    /// Whether the decision has changed something outside the cluster.
    pub(crate) has_sent_changes: bool,
    /// The path of a status field that the API server has not stored.
    pub(crate) dropped_field: Option<String>,
    /// The kinds that the Plugin's annotation shares, once it was read.
    pub(super) shared_kinds: Option<Vec<Gvr>>,
}

impl<'w> Writer<'w> {
    pub(crate) fn new(controller: &'w Controller) -> Self {
        Self {
            controller,
            unseen: BTreeMap::new(),
            own: OwnWrites::default(),
            reads: ReadSet::default(),
            has_sent_changes: false,
            dropped_field: None,
            shared_kinds: None,
        }
    }

    /// Whether repeating the decision would repeat something.
    pub(crate) const fn has_effects(&self) -> bool {
        self.has_sent_changes || self.own.count > 0
    }

    /// Must precede every deletion.
    pub(crate) async fn verify_reads(&mut self) -> Result<(), ApiError> {
        let has_effects = self.has_effects();
        self.reads.verify(self.controller, has_effects).await
    }

    pub(crate) fn child_manager(&self) -> String {
        super::ownership::child_manager(&self.controller.spec.user)
    }

    /// Creates a child. Unlike an apply, this fails if the cache has missed an object with its name.
    pub(crate) async fn create(&mut self, id: &ObjectId, body: &Value) -> Result<Arc<Object>, Failure> {
        let options =
            WriteOptions { field_manager: self.child_manager(), strict: true, ..WriteOptions::default() };
        let request = self.controller.applier.client.create(id.at(), body.to_string().into(), &options);

        let created = self.send(Op::Create, id, "", request).await?;
        self.record(id, None, Some(&created));
        Ok(created)
    }

    /// Writes what `edit` returns for the object, on the condition that it has not changed. After a conflict, `edit` gets
    /// the latest version. Returns the resulting object, or `None` if it is deleted.
    pub(crate) async fn edit(
        &mut self,
        gvr: &Gvr,
        mut object: Arc<Object>,
        edit: impl Fn(&Object) -> Result<Option<Edit>, Failure>,
    ) -> Result<Option<Arc<Object>>, Failure> {
        let id = ObjectId::of(gvr, &object);
        let mut attempts = 0;
        loop {
            let Some(edit) = edit(&object)? else { return Ok(Some(object)) };
            let is_deletion = matches!(edit, Edit::Delete);
            attempts += 1;
            let failure = match self.edit_once(&id, &object, edit).await {
                Err(failure) if self.reads.is_stale && is_deletion => return Err(failure),
                Err(failure) if matches!(failure.reason.as_str(), "Conflict" | "NotFound") => failure,
                result => return result,
            };

            match self.controller.caches.live(&id.gvr, &id.namespace).get(&id.name).await {
                Err(error) if error.is_not_found() => return Ok(None),
                Ok(latest) if latest.uid() != object.uid() => return Ok(None),
                Ok(latest) if failure.reason == "Conflict" && attempts < MAX_ATTEMPTS => object = latest,
                _ => return Err(failure),
            }
        }
    }

    async fn edit_once(
        &mut self,
        id: &ObjectId,
        old: &Object,
        edit: Edit,
    ) -> Result<Option<Arc<Object>>, Failure> {
        let client = &self.controller.applier.client;
        let (kind, subresource, mut body) = match edit {
            Edit::Merge(body) => (PatchType::Merge, "", body),
            Edit::MergeStatus(body) => (PatchType::Merge, "status", body),
            Edit::Apply(body) => (PatchType::Apply, "", body),
            Edit::Delete => return self.delete(id, old).await.map(|()| None),
        };
        body["metadata"]["uid"] = old.uid().into();
        body["metadata"]["resourceVersion"] = old.meta().resource_version.to_string().into();

        let force = kind == PatchType::Apply;
        let field_manager = if force { self.child_manager() } else { self.controller.name.clone() };
        let options = WriteOptions { field_manager, force, dry_run: false, strict: false };
        let request = client.patch(id.at().subresource(subresource), kind, body.to_string().into(), &options);

        let new = self.send(Op::Patch, id, subresource, request).await?;
        self.record(id, Some(old), Some(&new));
        Ok(Some(new))
    }

    async fn delete(&mut self, id: &ObjectId, old: &Object) -> Result<(), Failure> {
        self.verify_reads().await.map_err(|error| failure(Op::Delete, &id.gvr.resource, &error))?;

        let options = DeleteOptions {
            uid: old.uid().to_owned(),
            resource_version: Some(old.meta().resource_version),
            propagation: Some(Propagation::Background),
            grace_period_seconds: None,
        };
        self.send(Op::Delete, id, "", self.controller.applier.client.delete(id.at(), &options)).await?;
        self.record(id, Some(old), None);
        Ok(())
    }

    async fn send<T>(
        &mut self,
        op: Op,
        id: &ObjectId,
        subresource: &str,
        request: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, Failure> {
        let failed = |error: ApiError| failure(op, &id.gvr.resource, &error);
        let _permit = self.admit(&[op.verb()], id.at().subresource(subresource)).await.map_err(failed)?;

        let result = request.await.map_err(failed);
        if result.as_ref().is_err_and(may_be_stale) {
            self.unseen.insert(id.clone(), None);
        }
        result
    }

    /// The result must be held while the write is performed.
    pub(super) async fn admit(
        &self,
        verbs: &[&'static str],
        at: ResourceRef<'_>,
    ) -> Result<Option<SemaphorePermit<'w>>, ApiError> {
        let applier = &self.controller.applier;
        let permit = applier.admit(verbs.to_vec(), at).await?;
        if applier.is_stopped() {
            return Err(Status::forbidden(at.gvr, at.name, "the controller has stopped").into());
        }
        Ok(permit)
    }

    fn record(&mut self, id: &ObjectId, old: Option<&Object>, new: Option<&Arc<Object>>) {
        self.own.transitions.insert(Transition::new(old, new.map(Arc::as_ref)));
        self.note(id, new.cloned());
    }

    pub(super) fn note(&mut self, id: &ObjectId, new: Option<Arc<Object>>) {
        self.own.count += 1;

        // The removal of the last finalizer deletes the object at a resourceVersion that the response may not have.
        let stored = new.as_ref().filter(|new| !new.is_being_deleted());
        self.unseen.insert(id.clone(), stored.map(|new| new.meta().resource_version));
        self.reads.wrote(id, new);
    }

    /// Waits until the caches have the key's writes, including those with an unknown result.
    pub(crate) async fn catch_up(&mut self) -> Result<(), ApiError> {
        let all = async {
            while let Some((id, revision)) = self.unseen.first_key_value() {
                wait_until_cached(self.controller, id, *revision).await?;
                self.unseen.pop_first();
            }
            Ok(())
        };
        let result = tokio::time::timeout(VISIBILITY_TIMEOUT, all).await;
        result.unwrap_or_else(|_| {
            Err(ApiError::Transport { message: "the watch has not delivered an earlier write".to_owned() })
        })
    }
}

/// Whether a failed write may have been stored, or shows that the cache is behind.
fn may_be_stale(failure: &Failure) -> bool {
    failure.is_transient() && failure.reason != "TooManyRequests"
}

async fn wait_until_cached(
    controller: &Controller,
    id: &ObjectId,
    revision: Option<u64>,
) -> Result<(), ApiError> {
    let limited = controller.caches.limited(&id.gvr).into_iter();
    let limited = limited.filter(|(read, _)| read.covers(&id.namespace, &id.name)).map(|(_, shared)| shared);

    let caches: Vec<_> = controller.caches.existing(&id.gvr).into_iter().chain(limited).collect();
    for shared in caches {
        wait_for_write(controller, &shared, id, revision).await?;
    }
    Ok(())
}

async fn wait_for_write(
    controller: &Controller,
    shared: &crate::cache::Shared,
    id: &ObjectId,
    revision: Option<u64>,
) -> Result<(), ApiError> {
    if let Some(revision) = revision {
        shared.cache.reached(revision).await;
        return Ok(());
    }

    match controller.catch_up(shared, &Filter::named(&id.namespace, &id.name)).await {
        // A handler can name an invalid object, or one outside its namespaces.
        Err(ApiError::Status(status)) if matches!(status.code, 400 | 403 | 404 | 405 | 422) => Ok(()),
        result => result,
    }
}
