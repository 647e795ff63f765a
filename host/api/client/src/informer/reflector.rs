//! Keeps a cache current: lists the objects, then watches for changes.
//!
//! A watch that ends for any reason resumes at its last revision, on another server if necessary. The objects are
//! listed again only if that revision has expired, if watches from it keep failing, or on request.
//!
//! Between two events, the reflector serves the requests that wait at the [read barrier](super::barrier).

use super::barrier::{self, RefreshError, Waiters};
use super::{Key, Phase, ResourceHandler, Writer, key_of};
use crate::api::{ApiClient, ApiError, ListOptions, ResourceRef, WatchEvent, WatchOptions, WatchStream};
use crate::confinement::Confinement;
use crate::discovery::{self, Discovery};
use futures::{FutureExt, StreamExt};
use orlop_apimachinery::{Gvr, Object, Reason};
use orlop_polling::Backoff;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::coop::{consume_budget, unconstrained};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_millis(25_600);
/// The retry interval for a resource that is not served.
const NOT_SERVED_RETRY: Duration = Duration::from_secs(1);
/// An API server serves a resource shortly after its CRD is established, so the informer tries this often for a while.
const DEFINED_RETRY: Duration = Duration::from_millis(50);
const DEFINED_TIMEOUT: Duration = Duration::from_secs(10);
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

/// What an informer follows, and how.
pub(super) struct Source {
    client: Arc<dyn ApiClient>,
    gvr: Gvr,
    options: ListOptions,
    pub(super) hints: Hints,
    pub(super) confinement: Confinement,
    pub(super) discovery: Option<Discovery>,
    pub(super) not_served_retry: Duration,
    pub(super) on_resource: Option<ResourceHandler>,
}

impl Source {
    pub(super) fn new(client: Arc<dyn ApiClient>, gvr: Gvr, options: ListOptions) -> Self {
        Self {
            client,
            gvr,
            options,
            hints: Hints::default(),
            confinement: Confinement::default(),
            discovery: None,
            not_served_retry: NOT_SERVED_RETRY,
            on_resource: None,
        }
    }

    fn shows(&self, object: &Object) -> bool {
        self.confinement.shows_object(&self.gvr, object)
    }

    /// Returns once a resource that is not served is worth another attempt.
    async fn appeared(&self) {
        match &self.discovery {
            Some(discovery) => discovery.appeared(&self.gvr).await,
            None => std::future::pending().await,
        }
    }
}

pub(super) struct Reflector {
    source: Source,
    waiters: Waiters,
    /// Whether the resource is namespaced. It is looked up only for a refresh or for a resource handler.
    is_namespaced: Option<bool>,
    /// Since when the resource has had a definition without being served.
    defined_since: Option<Instant>,
    /// Whether a delta did not apply, so that the next watch must receive whole objects.
    has_failed_delta: bool,
    writer: Writer,
    /// The last revision seen; `None` if the objects must be listed again.
    revision: Option<u64>,
    /// Whether the next list compares the contents of objects, as after [`super::Cache::relist`].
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
    pub(super) fn new(source: Source, writer: Writer, waiters: Waiters) -> Self {
        let watch_list = source.client.prefers_watch_list();
        let backoff = Backoff::jittered(FIRST_BACKOFF, MAX_BACKOFF);
        Self {
            source,
            waiters,
            is_namespaced: None,
            defined_since: None,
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
            let was_watching = self.writer.cache.is_watching();
            let was_absent =
                std::mem::replace(&mut absent, ended.as_ref().is_err_and(ApiError::is_not_found));
            if absent && !was_absent {
                tracing::info!(gvk = %self.source.gvr, "informer is waiting for the resource to be served");
            }

            let (phase, pause) = match &ended {
                // Servers end watches periodically. Back off only if watches keep ending without delivering anything.
                Ok(()) if self.empty_watches == 0 => {
                    self.writer.enter(Phase::Interrupted);
                    continue;
                }
                Ok(()) => (Phase::Interrupted, self.back_off()),
                Err(_) if absent => self.after_not_found(),
                Err(error) if error.is(Reason::Forbidden) => (Phase::Forbidden, self.after(error)),
                Err(error) => (Phase::Interrupted, self.after(error)),
            };
            self.writer.enter(phase);

            // A broken or expired watch fails no refresh yet, because the next attempt usually succeeds.
            let failure = ended.err().filter(|error| !was_watching && !error.is(Reason::Expired));
            tokio::select! {
                () = cancel.cancelled() => return,
                () = sleep(pause) => {}
                () = self.source.appeared(), if absent => {}
                () = self.waiters.retry_requested(failure.map(RefreshError::from)) => {}
            }
        }
    }

    /// Returns the phase and the delay before the next attempt, for a resource that is not served.
    fn after_not_found(&mut self) -> (Phase, Duration) {
        self.revision = None;

        let Source { discovery, gvr, not_served_retry, .. } = &self.source;
        let is_defined = discovery.as_ref().is_some_and(|it| it.definition_uid(gvr).is_some());
        self.defined_since = is_defined.then(|| self.defined_since.unwrap_or_else(Instant::now));

        match self.defined_since {
            Some(since) if since.elapsed() < DEFINED_TIMEOUT => (Phase::Interrupted, DEFINED_RETRY),
            _ => (Phase::NotServed, *not_served_retry),
        }
    }

    /// Updates the state after an error and returns the delay before the next attempt.
    fn after(&mut self, error: &ApiError) -> Duration {
        self.has_failed_delta = self.source.hints.deltas && error.is(Reason::Conflict);
        // A refresh cannot tell whether the events that were missed during an outage have all arrived.
        let is_refreshed = self.is_namespaced.is_some();
        self.is_relisting |= is_refreshed;

        let may_resume = !is_refreshed && (self.has_failed_delta || error.is_transient());
        if !may_resume || self.empty_watches >= MAX_EMPTY_WATCHES {
            self.revision = None;
        }
        if error.is(Reason::Expired) || !self.is_retrying {
            tracing::debug!(gvk = %self.source.gvr, %error, "informer lost its watch, resuming");
        } else {
            tracing::warn!(gvk = %self.source.gvr, %error, "informer lost its watch, retrying");
        }
        self.back_off()
    }

    /// Lists the objects if necessary, then processes one watch.
    async fn follow(&mut self) -> Result<(), ApiError> {
        // A resource can be defined again with another scope or kind.
        if self.revision.is_none() && (self.is_namespaced.is_some() || self.source.on_resource.is_some()) {
            self.describe().await?;
        }

        let revision = match self.revision {
            Some(revision) => Some(revision),
            None if self.watch_list => None,
            None => {
                let options = ListOptions { resource_version: None, ..self.source.options.clone() };
                let mut list = self.source.client.list(&self.source.gvr, &options).await?;
                list.items.retain(|object| self.source.shows(object));
                self.writer.replace(list.items, list.resource_version, self.is_relisting).await;
                self.revision = Some(list.resource_version);
                self.revision
            }
        };
        let has_failed_delta = std::mem::take(&mut self.has_failed_delta);
        let options = WatchOptions {
            namespace: self.source.options.namespace.clone(),
            label_selector: self.source.options.label_selector.clone(),
            field_selector: self.source.options.field_selector.clone(),
            resource_version: revision,
            send_initial_events: revision.is_none(),
            changed: self.source.hints.changed,
            delta_bases: (self.source.hints.deltas && !has_failed_delta).then(|| self.writer.cache.list()),
        };
        let mut stream = match self.source.client.watch(&self.source.gvr, &options).await {
            Ok(stream) => stream,
            // A server without watch-list support rejects the request.
            Err(ApiError::Status(status)) if revision.is_none() && matches!(status.code, 400 | 422) => {
                tracing::debug!(gvk = %self.source.gvr, %status, "the server does not support watch-list, falling back to list");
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
        self.defined_since = None;
        self.writer.enter(Phase::Current);

        loop {
            let is_open = tokio::select! {
                // A busy watch must not delay a refresh, which takes its events too.
                biased;
                () = self.waiters.requested() => self.refresh(&mut stream).await?,
                event = stream.next() => self.apply(event)?,
            };
            if !is_open {
                return Ok(());
            }
            // Buffered events arrive without yielding to the runtime.
            consume_budget().await;
        }
    }

    /// Returns `false` at the end of the watch.
    fn apply(&mut self, event: Option<Result<WatchEvent, ApiError>>) -> Result<bool, ApiError> {
        let Some(event) = event.transpose()? else { return Ok(false) };
        let revision = match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                let revision = object.meta().resource_version;
                if self.source.shows(&object) {
                    self.writer.change(key_of(&object), Some(object));
                }
                revision
            }
            WatchEvent::Deleted(object) => {
                self.writer.change(key_of(&object), None);
                object.meta().resource_version.max(self.revision.unwrap_or(0))
            }
            WatchEvent::Bookmark { resource_version, .. } => resource_version,
        };
        self.progress(revision);
        Ok(true)
    }

    /// Serves the requests that wait for a refresh. If the watch ends first, they wait for the next one, and this returns
    /// `false`.
    async fn refresh(&mut self, stream: &mut WatchStream) -> Result<bool, ApiError> {
        let began = std::time::Instant::now();
        if let Err(error) = self.read_barrier().await {
            self.waiters.reject(error.into());
            return Ok(true);
        }

        // A task that has used its budget would otherwise find the stream empty.
        while let Some(event) = unconstrained(stream.next()).now_or_never() {
            if !self.apply(event)? {
                return Ok(false);
            }
            consume_budget().await;
        }

        self.waiters.release(began);
        Ok(true)
    }

    /// Makes a linearizable read of the resource.
    async fn read_barrier(&mut self) -> Result<(), ApiError> {
        let is_namespaced = match self.is_namespaced {
            Some(is_namespaced) => is_namespaced,
            None => self.describe().await?,
        };

        let Source { client, gvr, options, .. } = &self.source;
        let namespace =
            if is_namespaced && options.namespace.is_empty() { "default" } else { &options.namespace };
        match client.get(ResourceRef::new(gvr, namespace, barrier::NAME)).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    /// Looks the resource up in discovery, and returns whether it is namespaced.
    async fn describe(&mut self) -> Result<bool, ApiError> {
        let resource = discovery::describe(self.source.client.as_ref(), &self.source.gvr).await?;
        if let Some(handler) = &self.source.on_resource {
            handler(&resource);
        }
        Ok(*self.is_namespaced.insert(resource.namespaced))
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
                    let objects = initial.into_values().filter(|object| self.source.shows(object)).collect();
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
