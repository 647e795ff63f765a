//! Keeps a cache current: lists the objects, then watches for changes.
//!
//! A watch that ends for any reason resumes at its last revision, on another server if necessary. The objects are
//! listed again only if that revision has expired, if watches from it keep failing, or on request.

use super::{Key, Phase, Writer, key_of};
use crate::api::{ApiClient, ApiError, ListOptions, WatchEvent, WatchOptions, WatchStream};
use futures::StreamExt;
use orlop_apimachinery::{Gvr, Object, Reason};
use orlop_polling::Backoff;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_millis(25_600);
/// The retry interval for a resource that is not served.
const NOT_SERVED_RETRY: Duration = Duration::from_secs(1);
/// Maximum gap between the initial events of a watch-list. A server without watch-list support never signals their end.
const INITIAL_EVENTS_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of consecutive watches, accepted or rejected, that may deliver nothing before the objects are listed
/// again.
const MAX_EMPTY_WATCHES: u32 = 3;

/// What the server may do to send less.
#[derive(Default)]
pub(super) struct Hints {
    pub(super) changed: &'static str,
    pub(super) deltas: bool,
}

pub(super) struct Reflector {
    client: Arc<dyn ApiClient>,
    gvr: Gvr,
    options: ListOptions,
    hints: Hints,
    /// Whether a delta did not apply, so that the next watch must receive whole objects.
    has_failed_delta: bool,
    writer: Writer,
    /// The last revision seen; `None` if the objects must be listed again.
    revision: Option<u64>,
    /// Whether the next list was requested with [`super::Cache::relist`].
    is_relisting: bool,
    watch_list: bool,
    empty_watches: u32,
    backoff: Backoff,
    /// Whether there was a backoff since the last progress.
    is_retrying: bool,
}

/// The initial objects received so far.
type Initial = BTreeMap<Key, Arc<Object>>;

impl Reflector {
    pub(super) fn new(
        client: Arc<dyn ApiClient>,
        gvr: Gvr,
        options: ListOptions,
        hints: Hints,
        writer: Writer,
    ) -> Self {
        let watch_list = client.prefers_watch_list();
        let backoff = Backoff::jittered(FIRST_BACKOFF, MAX_BACKOFF);
        Self {
            client,
            gvr,
            options,
            hints,
            has_failed_delta: false,
            writer,
            revision: None,
            is_relisting: false,
            watch_list,
            empty_watches: 0,
            backoff,
            is_retrying: false,
        }
    }

    pub(super) async fn run(mut self, cancel: CancellationToken) {
        let mut absent = false;
        let mut phases = self.writer.cache.phase.subscribe();
        loop {
            if *phases.borrow() == Phase::Outdated {
                self.writer.cache.phase.send_replace(Phase::Listing);
                self.revision = None;
                self.is_relisting = true;
            }

            let ended = tokio::select! {
                () = cancel.cancelled() => return,
                _ = phases.wait_for(|phase| *phase == Phase::Outdated) => continue,
                ended = self.follow() => ended,
            };
            self.writer.enter(Phase::Interrupted);

            let was_absent =
                std::mem::replace(&mut absent, ended.as_ref().is_err_and(ApiError::is_not_found));
            let pause = match ended {
                // Servers end watches periodically. Back off only if watches keep ending without delivering anything.
                Ok(()) if self.empty_watches == 0 => continue,
                Ok(()) => self.back_off(),
                Err(error) if error.is_not_found() => {
                    if !was_absent {
                        tracing::info!(gvk = %self.gvr, "informer is waiting for the resource to be served");
                    }
                    self.revision = None;
                    NOT_SERVED_RETRY
                }
                Err(error) => self.after(&error),
            };
            tokio::select! {
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Updates the state after an error and returns the delay before the next attempt.
    fn after(&mut self, error: &ApiError) -> Duration {
        self.has_failed_delta = self.hints.deltas && error.is(Reason::Conflict);
        let may_resume = self.has_failed_delta || error.is_transient();
        if !may_resume || self.empty_watches >= MAX_EMPTY_WATCHES {
            self.revision = None;
        }
        if error.is(Reason::Expired) || !self.is_retrying {
            tracing::debug!(gvk = %self.gvr, %error, "informer lost its watch, resuming");
        } else {
            tracing::warn!(gvk = %self.gvr, %error, "informer lost its watch, retrying");
        }
        self.back_off()
    }

    /// Lists the objects if necessary, then processes one watch.
    async fn follow(&mut self) -> Result<(), ApiError> {
        let revision = match self.revision {
            Some(revision) => Some(revision),
            None if self.watch_list => None,
            None => {
                let options = ListOptions { resource_version: None, ..self.options.clone() };
                let list = self.client.list(&self.gvr, &options).await?;
                self.writer.replace(list.items, list.resource_version, self.is_relisting).await;
                self.revision = Some(list.resource_version);
                self.revision
            }
        };
        let has_failed_delta = std::mem::take(&mut self.has_failed_delta);
        let options = WatchOptions {
            namespace: self.options.namespace.clone(),
            label_selector: self.options.label_selector.clone(),
            field_selector: self.options.field_selector.clone(),
            resource_version: revision,
            send_initial_events: revision.is_none(),
            changed: self.hints.changed,
            delta_bases: (self.hints.deltas && !has_failed_delta).then(|| self.writer.cache.list()),
        };
        let mut stream = match self.client.watch(&self.gvr, &options).await {
            Ok(stream) => stream,
            // A server without watch-list support rejects the request.
            Err(ApiError::Status(status)) if revision.is_none() && matches!(status.code, 400 | 422) => {
                tracing::debug!(gvk = %self.gvr, %status, "the server does not support watch-list, falling back to list");
                self.watch_list = false;
                return Ok(());
            }
            Err(error) => {
                self.empty_watches += u32::from(matches!(error, ApiError::Status(_)));
                return Err(error);
            }
        };
        // The options would keep old versions of the objects alive.
        drop(options);
        self.empty_watches += 1;
        if revision.is_none() {
            self.begin(&mut stream).await?;
        }
        self.is_relisting = false;
        self.writer.enter(Phase::Current);

        while let Some(event) = stream.next().await {
            let revision = match event? {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                    let revision = object.meta().resource_version;
                    self.writer.change(key_of(&object), Some(object));
                    revision
                }
                WatchEvent::Deleted(object) => {
                    self.writer.change(key_of(&object), None);
                    object.meta().resource_version.max(self.revision.unwrap_or(0))
                }
                WatchEvent::Bookmark { resource_version, .. } => resource_version,
            };
            self.progress(revision);
            // Buffered events arrive without yielding to the runtime.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    /// Reads the initial events of a watch-list. The cache is not changed until all have arrived.
    async fn begin(&mut self, stream: &mut WatchStream) -> Result<(), ApiError> {
        let broken = |message: &str| ApiError::Transport { message: message.to_owned() };
        let mut initial = Initial::new();
        loop {
            let Ok(event) = tokio::time::timeout(INITIAL_EVENTS_TIMEOUT, stream.next()).await else {
                self.watch_list = false;
                return Err(broken("timed out waiting for the end of a watch's initial events"));
            };
            let event =
                event.ok_or_else(|| broken("a watch ended before all its initial events had arrived"))?;
            // kube-apiserver accepts the request and then fails if its etcd is too old for watch-list.
            self.watch_list &= !matches!(&event, Err(ApiError::Status(status)) if status.code == 500);
            match event? {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                    initial.insert(key_of(&object), object);
                }
                WatchEvent::Deleted(object) => {
                    initial.remove(&key_of(&object));
                }
                WatchEvent::Bookmark { resource_version, initial_events_end: true } => {
                    let objects = initial.into_values().collect();
                    self.writer.replace(objects, resource_version, self.is_relisting).await;
                    self.progress(resource_version);
                    return Ok(());
                }
                WatchEvent::Bookmark { .. } => {}
            }
        }
    }

    fn back_off(&mut self) -> Duration {
        self.is_retrying = true;
        self.backoff.next_delay()
    }

    fn progress(&mut self, revision: u64) {
        self.revision = Some(revision);
        self.empty_watches = 0;
        self.backoff.reset();
        self.is_retrying = false;
        self.writer.advance(revision);
    }
}
