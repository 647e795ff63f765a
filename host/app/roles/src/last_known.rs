//! Lets a worker start from the objects that it last saw, if no master responds.
//!
//! [`LastKnown`] wraps the API client of components that only follow the cluster: the proxy, the ingress, routes and
//! NetworkPolicies. It saves what their informers receive. If an informer cannot get its first list, it gets the saved
//! one, and lists again once a master responds. The components cannot tell this from losing the masters a moment after
//! their start.
//!
//! Invariant: saved objects are never older than those that an informer has received. If that is uncertain, the informer
//! waits for a master, and its component leaves the kernel's rules as they are.
//!
//! A master's refusal is never replaced by saved objects. Secrets are saved only in memory, so a reboot loses them.

mod collection;
mod log;
mod recorder;
#[cfg(test)]
mod tests;

use crate::directories::Layout;
use async_trait::async_trait;
use bytes::Bytes;
use collection::{Collection, Collections, Selection};
use futures::{StreamExt, stream};
use nix::mount::{MsFlags, mount};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::{
    ApiClient, ApiError, ApiResource, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef,
    WatchEvent, WatchOptions, WatchStream, WriteOptions,
};
use orlop_polling::Backoff;
use recorder::{blocking, record};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long after the start saved objects are used if no master has responded. Pods wait longer for their policies.
const FIRST_CONTACT: Duration = Duration::from_secs(1);
/// The pauses between attempts to reach a master.
const MIN_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(16);

/// An API client whose watches start from saved objects during an outage. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LastKnown {
    inner: Arc<dyn ApiClient>,
    collections: Arc<Collections>,
    started: Instant,
    has_reached_master: Arc<AtomicBool>,
    only_secrets: bool,
    /// Cancelled when the process stops.
    cancel: CancellationToken,
}

impl LastKnown {
    pub(crate) fn open(inner: Arc<dyn ApiClient>, layout: &Layout, cancel: CancellationToken) -> Self {
        let secrets = layout.run().join("last-known");
        let in_memory = create_in_memory(&secrets).inspect_err(|error| {
            tracing::warn!(path = %secrets.display(), %error, "cannot keep Secrets in memory for a restart without a master");
        });
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let objects = layout.node().join("last-known");
        Self::new(inner, Collections::new(objects, in_memory.ok().map(|()| secrets), boot.trim()), cancel)
    }

    fn new(inner: Arc<dyn ApiClient>, collections: Collections, cancel: CancellationToken) -> Self {
        Self {
            inner,
            cancel,
            collections: Arc::new(collections),
            started: Instant::now(),
            has_reached_master: Arc::default(),
            only_secrets: false,
        }
    }

    /// Returns a client that saves only Secrets. The node agent has its own checkpoint for everything else, and must
    /// not take a saved list of pods for the current one.
    pub(crate) fn only_secrets(&self) -> Self {
        Self { only_secrets: true, ..self.clone() }
    }

    /// Maintains the files until the process stops.
    pub(crate) async fn run(self) {
        self.collections.keep(self.cancel).await;
    }

    /// Opens a watch that starts with all objects: the masters', or else the saved ones.
    async fn watch_from_start(
        &self,
        gvr: &Gvr,
        options: &WatchOptions,
        collection: Arc<Collection>,
    ) -> Result<WatchStream, ApiError> {
        let mut opening = self.inner.watch(gvr, options);
        let opened = tokio::select! {
            biased;
            opened = &mut opening => Some(opened),
            () = self.masters_are_silent() => None,
        };

        let is_absent = opened.as_ref().is_none_or(|opened| opened.as_ref().is_err_and(is_outage));
        if is_absent && let Some(objects) = blocking(&collection, Collection::objects).await? {
            tracing::info!(gvk = %gvr, "no master responds; starting from the last known objects");
            return Ok(self.replay(objects, gvr.clone(), options.clone(), collection));
        }

        let events = match opened {
            Some(opened) => opened?,
            None => opening.await?,
        };
        self.has_reached_master.store(true, Ordering::Relaxed);
        Ok(record(events, collection, true, self.cancel.clone()))
    }

    async fn masters_are_silent(&self) {
        tokio::time::sleep_until(self.started + FIRST_CONTACT).await;
        if self.has_reached_master.load(Ordering::Relaxed) {
            std::future::pending().await
        }
    }

    /// Returns a watch that delivers `objects`, and expires when a master responds.
    fn replay(
        &self,
        objects: Vec<Arc<Object>>,
        gvr: Gvr,
        options: WatchOptions,
        collection: Arc<Collection>,
    ) -> WatchStream {
        let end = WatchEvent::Bookmark { resource_version: 1, initial_events_end: true };
        let initial = objects.into_iter().map(WatchEvent::Added).chain([end]).map(Ok);

        let inner = self.inner.clone();
        let has_reached_master = self.has_reached_master.clone();
        let expiry = async move {
            let _in_use = collection;
            let mut backoff = Backoff::jittered(MIN_BACKOFF, MAX_BACKOFF);
            while inner.watch(&gvr, &options).await.is_err_and(|error| is_outage(&error)) {
                tokio::time::sleep(backoff.next_delay()).await;
            }

            has_reached_master.store(true, Ordering::Relaxed);
            Err(Status::expired("the last known objects are out of date").into())
        };
        stream::iter(initial).chain(stream::once(expiry)).boxed()
    }
}

fn is_outage(error: &ApiError) -> bool {
    match error {
        ApiError::Transport { .. } => true,
        ApiError::Status(status) => status.code >= 500,
        ApiError::Decode(_) => false,
    }
}

/// Creates a private directory on a tmpfs. On most hosts, `/run` is one already.
fn create_in_memory(directory: &Path) -> io::Result<()> {
    orlop_durable::create_dir_all(directory, 0o700)?;
    if statfs(directory)?.filesystem_type() != TMPFS_MAGIC {
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        mount(Some("tmpfs"), directory, Some("tmpfs"), flags, Some("mode=0700"))?;
    }
    Ok(())
}

#[async_trait]
impl ApiClient for LastKnown {
    fn prefers_watch_list(&self) -> bool {
        true
    }

    async fn watch(&self, gvr: &Gvr, options: &WatchOptions) -> Result<WatchStream, ApiError> {
        let selection =
            Selection::new(gvr, &options.namespace, &options.label_selector, &options.field_selector);
        let is_saved = selection.is_secret() || !self.only_secrets;
        let Some(collection) = is_saved.then(|| self.collections.get_or_create(&selection)).flatten() else {
            return self.inner.watch(gvr, options).await;
        };

        if options.send_initial_events {
            return self.watch_from_start(gvr, options, collection).await;
        }
        Ok(record(self.inner.watch(gvr, options).await?, collection, false, self.cancel.clone()))
    }

    async fn list(&self, gvr: &Gvr, options: &ListOptions) -> Result<ObjectList, ApiError> {
        let list = self.inner.list(gvr, options).await?;

        // An informer whose watch-list has failed continues from a list.
        let selection =
            Selection::new(gvr, &options.namespace, &options.label_selector, &options.field_selector);
        let is_saved = selection.is_secret() || !self.only_secrets;
        if is_saved && let Some(collection) = self.collections.get(&selection) {
            let events = Vec::from_iter(list.items.iter().cloned().map(WatchEvent::Added));
            let keep_after =
                (collection.recorders.load(Ordering::SeqCst) > 0).then_some(list.resource_version);
            blocking(&collection, move |collection| collection.replace(&events, keep_after)).await?;
        }
        Ok(list)
    }

    async fn resources(&self) -> Result<Vec<ApiResource>, ApiError> {
        self.inner.resources().await
    }

    async fn get(&self, at: ResourceRef<'_>) -> Result<Arc<Object>, ApiError> {
        self.inner.get(at).await
    }

    async fn query(&self, at: ResourceRef<'_>, parameters: &[(&str, &str)]) -> Result<Bytes, ApiError> {
        self.inner.query(at, parameters).await
    }

    async fn create(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        self.inner.create(at, body, options).await
    }

    async fn update(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        self.inner.update(at, body, options).await
    }

    async fn patch(
        &self,
        at: ResourceRef<'_>,
        patch: PatchType,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        self.inner.patch(at, patch, body, options).await
    }

    async fn delete(&self, at: ResourceRef<'_>, options: &DeleteOptions) -> Result<(), ApiError> {
        self.inner.delete(at, options).await
    }
}
