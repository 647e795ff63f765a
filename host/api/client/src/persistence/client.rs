//! The client that saves what informers receive, and replays it during an outage.

use super::Persistence;
use super::backlog::{Update, Wait};
use super::collection::{Collection, Selection};
use super::recorder::record;
use crate::api::{
    ApiClient, ApiError, ApiResource, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef,
    WatchEvent, WatchOptions, WatchStream, WriteOptions,
};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_polling::Backoff;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// How long after the start saved objects are used if no master has responded. Pods wait longer for their policies.
const FIRST_CONTACT: Duration = Duration::from_secs(1);
/// The pauses between attempts to reach a master.
const MIN_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(16);

/// What a client does with the objects of informers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Save,
    Replay,
    ReplaySecrets,
}

pub(super) struct PersistentClient {
    inner: Arc<dyn ApiClient>,
    persistence: Persistence,
    mode: Mode,
    started: Instant,
}

impl PersistentClient {
    pub(super) fn new(inner: Arc<dyn ApiClient>, persistence: Persistence, mode: Mode) -> Self {
        Self { inner, persistence, mode, started: Instant::now() }
    }

    fn saves(&self, selection: &Selection<'_>) -> bool {
        match self.mode {
            Mode::Save => !selection.is_secret(),
            Mode::Replay => true,
            Mode::ReplaySecrets => selection.is_secret(),
        }
    }

    fn replays(&self) -> bool {
        self.mode != Mode::Save
    }

    fn wait(&self) -> Wait {
        if self.replays() { Wait::UntilWritten } else { Wait::UnlessStalled }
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
        if is_absent && let Some(objects) = read_current(collection.clone()).await? {
            tracing::info!(gvk = %gvr, "no master responds; starting from the last known objects");
            return Ok(self.replay(objects, gvr.clone(), options.clone(), collection));
        }

        let events = match opened {
            Some(opened) => opened?,
            None => opening.await?,
        };
        self.persistence.has_reached_master.store(true, Ordering::Relaxed);
        Ok(record(events, collection, self.wait(), true, self.persistence.cancel.clone()))
    }

    async fn masters_are_silent(&self) {
        tokio::time::sleep_until(self.started + FIRST_CONTACT).await;
        if self.persistence.has_reached_master.load(Ordering::Relaxed) {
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
        let has_reached_master = self.persistence.has_reached_master.clone();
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

async fn read_current(collection: Arc<Collection>) -> Result<Option<Vec<Arc<Object>>>, ApiError> {
    let objects = tokio::task::spawn_blocking(move || collection.current()).await;
    objects.map_err(|error| ApiError::Transport { message: format!("cannot read saved objects: {error}") })
}

fn is_outage(error: &ApiError) -> bool {
    match error {
        ApiError::Transport { .. } => true,
        ApiError::Status(status) => status.code >= 500,
        ApiError::Decode(_) => false,
    }
}

#[async_trait]
impl ApiClient for PersistentClient {
    fn prefers_watch_list(&self) -> bool {
        self.replays() || self.inner.prefers_watch_list()
    }

    async fn watch(&self, gvr: &Gvr, options: &WatchOptions) -> Result<WatchStream, ApiError> {
        let selection =
            Selection::new(gvr, &options.namespace, &options.label_selector, &options.field_selector);
        let collections = &self.persistence.collections;
        let Some(collection) =
            self.saves(&selection).then(|| collections.get_or_create(&selection)).flatten()
        else {
            return self.inner.watch(gvr, options).await;
        };

        if self.replays() {
            collection.is_replayed.store(true, Ordering::SeqCst);
            if options.send_initial_events {
                return self.watch_from_start(gvr, options, collection).await;
            }
        }
        let events = self.inner.watch(gvr, options).await?;
        Ok(record(
            events,
            collection,
            self.wait(),
            options.send_initial_events,
            self.persistence.cancel.clone(),
        ))
    }

    async fn list(&self, gvr: &Gvr, options: &ListOptions) -> Result<ObjectList, ApiError> {
        let selection = Selection::of_list(gvr, options);
        let collection = match self.saves(&selection) {
            false => None,
            // Its informers list only after a watch-list has failed, so other lists are not those of an informer.
            true if self.replays() => self.persistence.collections.get(&selection),
            true => self.persistence.collections.get_or_create(&selection),
        };

        let list = self.inner.list(gvr, options).await?;
        if let Some(collection) = collection {
            let events = Vec::from_iter(list.items.iter().cloned().map(WatchEvent::Added));
            let keep_after =
                (collection.recorders.load(Ordering::SeqCst) > 0).then_some(list.resource_version);
            collection.enqueue(Update::Replace { events, keep_after }).wait(self.wait()).await;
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
