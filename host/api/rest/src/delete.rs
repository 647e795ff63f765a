//! Deletion: preconditions, grace periods, finalizers, propagation and collections.
//!
//! Source: `apiserver/pkg/registry/rest/delete.go`, `registry/generic/registry/store.go`.

mod request;

pub use request::DeleteRequest;

use crate::list_options::ListQuery;
use crate::transaction::Removal;
use crate::write::Writer;
use futures::StreamExt;
use futures::future::BoxFuture;
use orlop_admission::context::{RequestCx, rfc3339};
use orlop_admission::metadata;
use orlop_admission::target::Target;
use orlop_apimachinery::status::Details;
use orlop_apimachinery::{Object, Status};
use orlop_cacher::cache::Entry;
use orlop_cacher::status;
use orlop_client::Propagation;
use orlop_client::admission::{Operation, PolicyVersion};
use orlop_registry::{GarbageCollectionPolicy, Grace};
use serde_json::Value;
use std::sync::Arc;

/// 68 years. The end of a longer grace period might not be a valid timestamp.
const MAX_GRACE_SECONDS: i64 = i32::MAX as i64;

const ATTEMPTS: usize = 16;
/// How many objects of a collection are deleted concurrently.
const WORKERS: usize = 16;

const ORPHAN: &str = "orphan";
const FOREGROUND: &str = "foregroundDeletion";

/// The result of a delete.
#[derive(Debug)]
pub enum Deleted {
    /// The object was removed. This is its last state.
    Gone(Arc<Object>),
    /// The object is marked for deletion or is terminating. This is its new state.
    Pending(Arc<Object>),
}

/// An object whose deletion has passed admission.
struct Admitted<'a> {
    object: &'a Arc<Object>,
    revision: u64,
    /// Whether it was read from the store and not from the cache.
    is_fresh: bool,
    version: PolicyVersion,
}

impl Writer {
    /// Deletes one object.
    pub async fn delete(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        request: &DeleteRequest,
    ) -> Result<Deleted, Status> {
        self.transactions.fence.repeat(cx, || self.admit_and_delete(cx, target, request)).await
    }

    async fn admit_and_delete(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        request: &DeleteRequest,
    ) -> Result<Deleted, Status> {
        let row = target.row;
        let version = self.transactions.fence.version(cx);
        let mut current = self.cache.require(row)?.get(&target.key());
        let mut fresh = false;
        let mut admitted = false;
        for _ in 0..ATTEMPTS {
            if current.is_none() && !fresh {
                current = self.cache.read_from_store(row, target.namespace, target.name).await?;
                fresh = true;
            }
            let Some(entry) = current.take() else { return Err(target.not_found()) };
            if let Err(refusal) = preconditions(target, &entry, request) {
                if fresh {
                    return Err(refusal);
                }
                current = self.cache.read_from_store(row, target.namespace, target.name).await?;
                fresh = true;
                continue;
            }
            let object = self.converter.view(row, &entry).await?;
            if !admitted {
                let options = || (request.to_options(), request.dry_run);
                self.admission
                    .admit_request(cx, target, Operation::Delete, None, Some(&object), options)
                    .await?;
                admitted = true;
            }
            let revision = entry.object().meta().resource_version;
            let admitted = Admitted { object: &object, revision, is_fresh: fresh, version };
            if let Some(done) = self.delete_once(cx, target, request, admitted).await? {
                return Ok(done);
            }
            current = self.cache.read_from_store(row, target.namespace, target.name).await?;
            fresh = true;
        }
        Err(crate::write::modified(target))
    }

    /// Returns `None` if the object has changed, or may have changed, in the meantime.
    async fn delete_once(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        request: &DeleteRequest,
        Admitted { object, revision, is_fresh, version }: Admitted<'_>,
    ) -> Result<Option<Deleted>, Status> {
        let row = target.row;
        let old = object.to_value();
        let pending = plan(cx, target, request, &old)?;
        let Some(new) = pending else {
            if !request.dry_run {
                match self.transactions.remove(target, revision, &old, Some(version)).await? {
                    Removal::Done => self.hooks.of(row).after_delete(row, &old),
                    Removal::Lost => return Ok(None),
                }
            }
            return Ok(Some(Deleted::Gone(object.clone())));
        };
        if new == old || request.dry_run {
            if !is_fresh {
                return Ok(None);
            }
            return Ok(Some(Deleted::Pending(object.clone())));
        }

        // A shorter grace period can make a pod overdue, which ends its usage.
        let consumption = self.transactions.quotas.consumption(target, false, Some(&old), Some(&new));
        drop(old);
        let mut new = new;
        metadata::of(&mut new)?.remove("resourceVersion");
        match self.transactions.put_charged(target, &new, revision, consumption, Some(version)).await? {
            Some(stored) => Ok(Some(Deleted::Pending(stored))),
            None => Ok(None),
        }
    }

    /// Deletes the matching objects one by one and returns them.
    pub async fn delete_collection(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        request: &DeleteRequest,
        query: &ListQuery,
    ) -> Result<Vec<Arc<Object>>, Status> {
        let (filter, late) = self.reader.selection(target, query)?;
        self.cache.wait_current().await.map_err(|e| status::from_store(&e))?;
        let cacher = self.cache.require(target.row)?;
        let mut entries = cacher.list(&filter, "", 0).entries;
        cacher.ensure_readable(&filter.scope)?;
        if let Some(late) = late {
            let views = self.converter.views(target.row, &entries).await?;
            let mut selected = views.iter().map(|object| late.selects(object));
            entries.retain(|_| selected.next().unwrap_or(false));
        }
        let deletions = entries.into_iter().map(|entry| -> BoxFuture<'_, _> {
            Box::pin(async move {
                let object = entry.object();
                let one = Target { namespace: object.namespace(), name: object.name(), ..*target };
                match self.delete(cx, &one, request).await {
                    Ok(Deleted::Gone(o) | Deleted::Pending(o)) => Ok(Some(o)),
                    Err(e) if e.code == 404 => Ok(None),
                    Err(e) => Err(e),
                }
            })
        });
        let mut done = futures::stream::iter(deletions).buffered(WORKERS);
        let mut objects = Vec::new();
        while let Some(result) = done.next().await {
            objects.extend(result?);
        }
        Ok(objects)
    }
}

fn preconditions(target: &Target<'_>, entry: &Entry, request: &DeleteRequest) -> Result<(), Status> {
    let object = entry.object();
    if let Some(uid) = &request.uid
        && uid != object.uid()
    {
        return Err(Status::conflict(
            &target.row.gvr,
            target.name,
            &format!("Precondition failed: UID in precondition: {uid}, UID in object meta: {}", object.uid()),
        ));
    }
    if let Some(version) = request.resource_version
        && version != object.meta().resource_version
    {
        return Err(Status::conflict(
            &target.row.gvr,
            target.name,
            &format!(
                "Precondition failed: ResourceVersion in precondition: {version}, ResourceVersion in object meta: {}",
                object.meta().resource_version
            ),
        ));
    }
    Ok(())
}

/// Decides how to delete an object. Returns `None` to remove it immediately. Otherwise returns its new state, which
/// equals the old one if there is nothing to do but wait.
fn plan(
    cx: &RequestCx,
    target: &Target<'_>,
    request: &DeleteRequest,
    old: &Value,
) -> Result<Option<Value>, Status> {
    let strategy = &target.row.strategy;
    let mut new = old.clone();
    let deleting = !metadata::text(old, "deletionTimestamp").is_empty();
    if deleting && strategy.holds(old) && metadata::finalizers(old).is_empty() {
        return Err(Status::conflict(
            &target.row.gvr,
            target.name,
            "The system is ensuring all content is removed from this namespace.  Upon completion, this namespace will automatically be purged by the system.",
        ));
    }
    set_propagation(&mut new, request, strategy.default_garbage_collection_policy())?;
    let seconds = match strategy.grace(old, request.grace) {
        Grace::Immediate => 0,
        Grace::Seconds(n) => n.clamp(0, MAX_GRACE_SECONDS),
    };
    if deleting {
        let left = old.pointer("/metadata/deletionGracePeriodSeconds").and_then(Value::as_i64).unwrap_or(0);
        let shorter = request.grace.is_some() && seconds < left;
        if shorter {
            // As upstream, the new deadline counts from the first request, but is never earlier than that request.
            let first = metadata::text(old, "deletionTimestamp").parse::<jiff::Timestamp>().unwrap_or(cx.now);
            let end = first.as_second() - left + seconds;
            mark(&mut new, end, seconds)?;
        }
        let ends_now = (shorter && seconds == 0) || left == 0;
        if ends_now && metadata::finalizers(&new).is_empty() && !strategy.holds(&new) {
            return Ok(None);
        }
        return Ok(Some(new));
    }
    if let Some(finalizer) = strategy.cleanup_finalizer() {
        add_finalizer(&mut new, finalizer)?;
    }
    let stays = seconds > 0 || !metadata::finalizers(&new).is_empty() || strategy.holds(&new);
    if !stays {
        return Ok(None);
    }
    mark(&mut new, cx.now.as_second() + seconds, seconds)?;
    let generation = new.pointer("/metadata/generation").and_then(Value::as_i64).unwrap_or(0);
    if generation > 0 {
        metadata::of(&mut new)?.insert("generation".to_owned(), (generation + 1).into());
    }
    strategy.begin_deletion(&cx.context(), &mut new);
    Ok(Some(new))
}

fn add_finalizer(object: &mut Value, finalizer: &str) -> Result<(), Status> {
    let mut finalizers = metadata::finalizers(object);
    if !finalizers.iter().any(|present| present == finalizer) {
        finalizers.push(finalizer.to_owned());
        metadata::of(object)?.insert("finalizers".to_owned(), finalizers.into());
    }
    Ok(())
}

fn mark(object: &mut Value, end: i64, seconds: i64) -> Result<(), Status> {
    let end = jiff::Timestamp::from_second(end).map_err(|e| Status::internal(e.to_string()))?;
    let meta = metadata::of(object)?;
    meta.insert("deletionTimestamp".to_owned(), rfc3339(end).into());
    meta.insert("deletionGracePeriodSeconds".to_owned(), seconds.into());
    Ok(())
}

/// Adds or removes the finalizers for orphaning and foreground deletion.
fn set_propagation(
    object: &mut Value,
    request: &DeleteRequest,
    default: GarbageCollectionPolicy,
) -> Result<(), Status> {
    let old = metadata::finalizers(object);
    let has = |finalizer: &str| old.iter().any(|f| f == finalizer);
    let finalizer = match request.propagation {
        _ if default == GarbageCollectionPolicy::Unsupported => None,
        Some(Propagation::Orphan) => Some(ORPHAN),
        Some(Propagation::Foreground) => Some(FOREGROUND),
        Some(Propagation::Background) => None,
        // The object's own finalizers take precedence over the default of its type.
        None if has(ORPHAN) => Some(ORPHAN),
        None if has(FOREGROUND) => Some(FOREGROUND),
        None => (default == GarbageCollectionPolicy::OrphanDependents).then_some(ORPHAN),
    };
    if finalizer.map_or(!has(ORPHAN) && !has(FOREGROUND), has) {
        return Ok(());
    }
    let mut new: Vec<String> = old.iter().filter(|f| *f != ORPHAN && *f != FOREGROUND).cloned().collect();
    new.extend(finalizer.map(str::to_owned));
    let meta = metadata::of(object)?;
    if new.is_empty() {
        meta.remove("finalizers");
    } else {
        meta.insert("finalizers".to_owned(), new.into());
    }
    Ok(())
}

/// Returns the `Status` of a completed delete.
pub fn gone_status(target: &Target<'_>, object: &Object) -> Status {
    status::success(Some(Details {
        name: object.name().to_owned(),
        group: target.row.gvr.group.to_string(),
        kind: target.row.gvr.resource.to_string(),
        uid: object.uid().to_owned(),
        ..Details::default()
    }))
}
