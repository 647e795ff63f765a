//! Performs the writes for one key, and remembers them: to wait until they are visible, and to recognize their events.

use crate::apply::{VISIBILITY_TIMEOUT, failure};
use crate::controller::Controller;
use crate::plan::{Failure, Op, PlannedWrite};
use orlop_apimachinery::json::text;
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::{ApiError, DeleteOptions, Delta, PatchType, Propagation, ResourceRef, WriteOptions};
use serde_json::Value;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// How often a write is tried on the latest version of an object that keeps changing.
const MAX_ATTEMPTS: usize = 5;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ObjectId {
    pub(super) gvr: Gvr,
    pub(super) namespace: String,
    pub(super) name: String,
}

impl ObjectId {
    pub(super) fn of(gvr: &Gvr, object: &Object) -> Self {
        Self { gvr: gvr.clone(), namespace: object.namespace().to_owned(), name: object.name().to_owned() }
    }

    pub(super) fn at(&self) -> ResourceRef<'_> {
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
    /// The results of a plan's `writes`. A write that changes nothing returns another client's resourceVersion.
    revisions: HashSet<u64>,
}

impl OwnWrites {
    /// Whether a change needs no further decision. Before a retry, a wrong guess only delays that decision.
    pub(crate) fn explain(&self, change: &Transition, will_retry: bool) -> bool {
        self.transitions.contains(change)
            || will_retry && change.to.is_some_and(|to| self.revisions.contains(&to))
    }
}

/// A write to an existing object.
pub(super) enum Edit {
    Merge(Value),
    MergeStatus(Value),
    Apply(Value),
    Delete(Propagation),
}

pub(crate) struct Writer<'w> {
    pub(super) controller: &'w Controller,
    /// The objects whose cached version may lack a write, each with the written resourceVersion if it is known.
    unseen: &'w mut BTreeMap<ObjectId, Option<u64>>,
    pub(crate) own: OwnWrites,
}

impl<'w> Writer<'w> {
    pub(crate) fn new(controller: &'w Controller, unseen: &'w mut BTreeMap<ObjectId, Option<u64>>) -> Self {
        Self { controller, unseen, own: OwnWrites::default() }
    }

    /// The field manager of children. Nothing else is written under it, so an apply removes no other fields.
    pub(super) fn child_manager(&self) -> String {
        format!("{:.100}/children", self.controller.spec.user)
    }

    /// Performs a plan's `writes`.
    pub(super) async fn apply(
        &mut self,
        about: Option<&Object>,
        writes: &[PlannedWrite],
    ) -> Result<(), Failure> {
        let outcome = self.controller.applier.apply(about, writes).await;
        self.own.count += outcome.writes;
        self.own.revisions.extend(outcome.revisions);

        if outcome.is_cache_behind || outcome.failure.as_ref().is_some_and(may_be_stale) {
            for write in writes {
                let name =
                    if write.name.is_empty() { text(&write.body["metadata"]["name"]) } else { &write.name };
                if !name.is_empty() {
                    let id = ObjectId {
                        gvr: write.gvr(),
                        namespace: write.namespace.clone(),
                        name: name.to_owned(),
                    };
                    self.unseen.insert(id, None);
                }
            }
        }
        outcome.failure.map_or(Ok(()), Err)
    }

    /// Creates a child. Unlike an apply, this fails if the cache has missed an object with its name.
    pub(super) async fn create(&mut self, id: &ObjectId, body: &Value) -> Result<Arc<Object>, Failure> {
        let options = WriteOptions { field_manager: self.child_manager(), ..WriteOptions::default() };
        let request = self.controller.applier.client.create(id.at(), body.to_string().into(), &options);

        let created = self.send(Op::Create, id, "", request).await?;
        self.record(id, None, Some(&created));
        Ok(created)
    }

    /// Writes what `edit` returns for the object, on the condition that it has not changed. After a conflict, `edit` gets
    /// the latest version. Returns the resulting object, or `None` if it is deleted.
    pub(super) async fn edit(
        &mut self,
        gvr: &Gvr,
        mut object: Arc<Object>,
        edit: impl Fn(&Object) -> Result<Option<Edit>, Failure>,
    ) -> Result<Option<Arc<Object>>, Failure> {
        let id = ObjectId::of(gvr, &object);
        let mut attempts = 0;
        loop {
            let Some(edit) = edit(&object)? else { return Ok(Some(object)) };
            attempts += 1;
            let failure = match self.edit_once(&id, &object, edit).await {
                Err(failure) if matches!(failure.reason.as_str(), "Conflict" | "NotFound") => failure,
                result => return result,
            };

            match self.controller.caches.client.get(id.at()).await {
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
            Edit::Delete(propagation) => return self.delete(id, old, propagation).await.map(|()| None),
        };
        body["metadata"]["uid"] = old.uid().into();
        body["metadata"]["resourceVersion"] = old.meta().resource_version.to_string().into();

        let force = kind == PatchType::Apply;
        let field_manager = if force { self.child_manager() } else { self.controller.name.clone() };
        let options = WriteOptions { field_manager, force, dry_run: false };
        let request = client.patch(id.at().subresource(subresource), kind, body.to_string().into(), &options);

        let new = self.send(Op::Patch, id, subresource, request).await?;
        self.record(id, Some(old), Some(&new));
        Ok(Some(new))
    }

    async fn delete(&mut self, id: &ObjectId, old: &Object, propagation: Propagation) -> Result<(), Failure> {
        let options = DeleteOptions {
            uid: old.uid().to_owned(),
            resource_version: Some(old.meta().resource_version),
            propagation: Some(propagation),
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
        let applier = &self.controller.applier;
        let failed = |error: ApiError| failure(op, &id.gvr.resource, &error);

        let admitted = applier.admit([op.verb()], id.at().subresource(subresource)).await;
        let _permit = admitted.map_err(|status| failed(status.into()))?;
        if applier.is_stopped() {
            return Err(failed(Status::forbidden(&id.gvr, &id.name, "the controller has stopped").into()));
        }

        let result = request.await.map_err(failed);
        if result.as_ref().is_err_and(may_be_stale) {
            self.unseen.insert(id.clone(), None);
        }
        result
    }

    fn record(&mut self, id: &ObjectId, old: Option<&Object>, new: Option<&Object>) {
        self.own.count += 1;
        self.own.transitions.insert(Transition::new(old, new));

        // The removal of the last finalizer deletes the object at a resourceVersion that the response may not have.
        let stored = new.filter(|new| !new.is_being_deleted());
        self.unseen.insert(id.clone(), stored.map(|new| new.meta().resource_version));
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
    !matches!(
        failure.reason.as_str(),
        "Forbidden" | "Invalid" | "BadRequest" | "NotFound" | "TooManyRequests"
    )
}

async fn wait_until_cached(
    controller: &Controller,
    id: &ObjectId,
    revision: Option<u64>,
) -> Result<(), ApiError> {
    let Some(shared) = controller.caches.existing(&id.gvr) else { return Ok(()) };
    let cache = &shared.cache;
    if let Some(revision) = revision {
        cache.reached(revision).await;
        return Ok(());
    }

    let cached_uid = || cache.get(&id.namespace, &id.name).map(|object| object.meta().uid.clone());
    let before = cached_uid();
    match controller.caches.client.get(id.at()).await {
        Ok(live) => {
            cache.reached(live.meta().resource_version).await;
        }
        Err(error) if error.is_not_found() => loop {
            let seen = cache.resource_version();
            if before.is_none() || cached_uid() != before || !cache.reached(seen + 1).await {
                break;
            }
        },
        // A plan can name an invalid object, or one outside its namespaces.
        Err(ApiError::Status(status)) if matches!(status.code, 400 | 403 | 405 | 422) => {}
        Err(error) => return Err(error),
    }
    Ok(())
}
