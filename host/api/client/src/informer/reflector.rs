//! Keeps a cache current: the objects as they are, then every change.
//!
//! A watch that ends, for whatever reason, goes on where it was, on another server where need be. The objects are read anew
//! only where the server no longer knows what has happened since, or gives no good answer to the question.

use super::{Key, Writer, key_of};
use crate::api::{ApiClient, ApiError, ListOptions, WatchEvent, WatchOptions, WatchStream};
use futures::StreamExt;
use orlop_apimachinery::{Gvr, Object, Reason};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often a resource that is not served is asked for.
const NOT_SERVED: Duration = Duration::from_secs(1);
/// Longest silence among the first objects of a watch-list. A server that does not know what that is never ends them.
const SILENCE: Duration = Duration::from_secs(30);
/// So many watches in a row that were begun, or refused, and brought nothing.
const FRUITLESS: u32 = 3;

pub(super) struct Reflector {
    client: Arc<dyn ApiClient>,
    gvr: Gvr,
    options: ListOptions,
    changed: &'static str,
    writer: Writer,
    /// What the cache has seen; `None` where the objects have to be read anew.
    revision: Option<u64>,
    watch_list: bool,
    fruitless: u32,
    backoff: Backoff,
}

/// What is known of the objects before all of them have come.
type Initial = BTreeMap<Key, Arc<Object>>;

impl Reflector {
    pub(super) fn new(
        client: Arc<dyn ApiClient>,
        gvr: Gvr,
        options: ListOptions,
        changed: &'static str,
        writer: Writer,
    ) -> Self {
        let watch_list = client.prefers_watch_list();
        let backoff = Backoff { step: 0 };
        Self { client, gvr, options, changed, writer, revision: None, watch_list, fruitless: 0, backoff }
    }

    pub(super) async fn run(mut self, cancel: CancellationToken) {
        let mut absent = false;
        loop {
            let ended = tokio::select! {
                () = cancel.cancelled() => return,
                ended = self.follow() => ended,
            };
            let was_absent =
                std::mem::replace(&mut absent, ended.as_ref().is_err_and(ApiError::is_not_found));
            let pause = match ended {
                // A server ends watches now and then; one that ends them at once, again and again, is sick.
                Ok(()) if self.fruitless == 0 => continue,
                Ok(()) => self.backoff.next(),
                Err(error) if error.is_not_found() => {
                    if !was_absent {
                        tracing::info!(gvk = %self.gvr, "informer waits until the resource is served");
                    }
                    self.revision = None;
                    NOT_SERVED
                }
                Err(error) => self.after(&error),
            };
            tokio::select! {
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// What an error means for the next try, and how long it has to wait.
    fn after(&mut self, error: &ApiError) -> Duration {
        let may_resume = match error {
            ApiError::Transport { .. } => true,
            ApiError::Status(status) => matches!(status.code, 429 | 500..=599),
        };
        if !may_resume || self.fruitless >= FRUITLESS {
            self.revision = None;
        }
        if error.is(Reason::Expired) || self.backoff.step == 0 {
            tracing::debug!(gvk = %self.gvr, %error, "informer lost its watch, going on");
        } else {
            tracing::warn!(gvk = %self.gvr, %error, "informer lost its watch, retrying");
        }
        self.backoff.next()
    }

    /// Reads the objects, where that is needed, and follows their changes for one watch.
    async fn follow(&mut self) -> Result<(), ApiError> {
        let revision = match self.revision {
            Some(revision) => Some(revision),
            None if self.watch_list => None,
            None => {
                let options = ListOptions { resource_version: None, ..self.options.clone() };
                let list = self.client.list(&self.gvr, &options).await?;
                self.writer.replace(list.items, list.resource_version).await;
                self.revision = Some(list.resource_version);
                self.revision
            }
        };
        let options = WatchOptions {
            namespace: self.options.namespace.clone(),
            label_selector: self.options.label_selector.clone(),
            field_selector: self.options.field_selector.clone(),
            resource_version: revision,
            send_initial_events: revision.is_none(),
            changed: self.changed,
        };
        let mut stream = match self.client.watch(&self.gvr, &options).await {
            Ok(stream) => stream,
            // A server without watch-lists refuses the question.
            Err(ApiError::Status(status)) if revision.is_none() && matches!(status.code, 400 | 422) => {
                tracing::debug!(gvk = %self.gvr, %status, "the server has no watch-lists");
                self.watch_list = false;
                return Ok(());
            }
            Err(error) => {
                self.fruitless += u32::from(matches!(error, ApiError::Status(_)));
                return Err(error);
            }
        };
        self.fruitless += 1;
        if revision.is_none() {
            self.begin(&mut stream).await?;
        }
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
            // Events that wait already come without a pause.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    /// Reads the first objects of a watch-list. Until the last one has come, the cache stays as it is.
    async fn begin(&mut self, stream: &mut WatchStream) -> Result<(), ApiError> {
        let broken = |message: &str| ApiError::Transport { message: message.to_owned() };
        let mut initial = Initial::new();
        loop {
            let Ok(event) = tokio::time::timeout(SILENCE, stream.next()).await else {
                self.watch_list = false;
                return Err(broken("the first objects of a watch did not come to an end"));
            };
            match event.ok_or_else(|| broken("a watch ended before its first objects had come"))?? {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                    initial.insert(key_of(&object), object);
                }
                WatchEvent::Deleted(object) => {
                    initial.remove(&key_of(&object));
                }
                WatchEvent::Bookmark { resource_version, initial_events_end: true } => {
                    self.writer.replace(initial.into_values().collect(), resource_version).await;
                    self.progress(resource_version);
                    return Ok(());
                }
                WatchEvent::Bookmark { .. } => {}
            }
        }
    }

    fn progress(&mut self, revision: u64) {
        self.revision = Some(revision);
        self.fruitless = 0;
        self.backoff.step = 0;
        self.writer.advance(revision);
    }
}

struct Backoff {
    step: u32,
}

impl Backoff {
    const FIRST: Duration = Duration::from_millis(100);
    const MAX_STEP: u32 = 8;

    /// 100 ms to 25.6 s. Half of it is random, so that those who lost the same server do not come back together.
    fn next(&mut self) -> Duration {
        let whole = Self::FIRST.saturating_mul(1 << self.step);
        self.step = (self.step + 1).min(Self::MAX_STEP);
        whole.mul_f64(rand::random_range(0.5..1.0))
    }
}
