//! Fills a table by list and watch.
//!
//! When a linearizable read returns, the API server has queued all earlier changes for the watches in its process. So a
//! refresh is such a read, followed by taking all events that are ready. Its cost does not depend on the number of
//! objects. Events that cross a network or wait for a conversion webhook can arrive later.

use super::{Contents, Key, MAX_WAITERS, ReadError};
use futures::{FutureExt, StreamExt};
use orlop_apimachinery::{Gvr, Reason};
use orlop_client::{ApiClient, ApiError, ListOptions, ResourceRef, WatchEvent, WatchOptions, WatchStream};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};
use tokio::task::coop::{consume_budget, unconstrained};

const RETRY_AFTER_ERROR: Duration = Duration::from_secs(1);
const RETRY_AFTER_END: Duration = Duration::from_millis(100);
/// A watch that ends sooner is treated as broken.
const MIN_WATCH_DURATION: Duration = Duration::from_secs(1);
/// The name that a refresh reads. No such object has to exist.
const BARRIER: &str = "orlop-read-barrier";

/// A request that waits for a refresh.
pub(super) type Waiter = oneshot::Sender<Result<(), ReadError>>;

pub(super) struct Feed {
    client: Arc<dyn ApiClient>,
    pub(super) gvr: Gvr,
    field_selector: String,
    pub(super) contents: Mutex<Contents>,
    /// When the latest successful refresh began.
    refreshed: Mutex<Option<Instant>>,
}

impl Feed {
    pub(super) fn new(client: Arc<dyn ApiClient>, contents: Contents, field_selector: &str) -> Self {
        Self {
            client,
            gvr: contents.gvr().clone(),
            field_selector: field_selector.to_owned(),
            contents: Mutex::new(contents),
            refreshed: Mutex::default(),
        }
    }

    pub(super) fn is_current(&self, since: Instant) -> bool {
        self.refreshed.lock().is_some_and(|refreshed| refreshed > since)
    }

    pub(super) fn unavailable(&self, error: &dyn Display) -> ReadError {
        ReadError::Unavailable { resource: self.gvr.group_resource(), message: error.to_string() }
    }

    /// Finds the kind and the scope of the resource, unless they are known. Returns whether it is namespaced.
    pub(super) async fn discover(&self) -> Result<bool, ReadError> {
        let known = self.contents.lock().is_namespaced();
        match known {
            Some(is_namespaced) => Ok(is_namespaced),
            None => self.rediscover().await,
        }
    }

    async fn rediscover(&self) -> Result<bool, ReadError> {
        let served = self.client.resources().await.map_err(|error| self.unavailable(&error))?;
        let Some(resource) = served.into_iter().find(|resource| resource.gvr == self.gvr) else {
            return Err(self.unavailable(&format!("the API does not serve it in {}", self.gvr.api_version())));
        };

        let is_namespaced = resource.namespaced;
        self.contents.lock().set_resource(resource);
        Ok(is_namespaced)
    }

    /// Replaces the objects of a namespace, or of all. Returns the revision of the list.
    pub(super) async fn list(&self, namespace: &str) -> Result<u64, ReadError> {
        let options = ListOptions {
            namespace: namespace.to_owned(),
            field_selector: self.field_selector.clone(),
            ..ListOptions::default()
        };
        let list = self.client.list(&self.gvr, &options).await.map_err(|error| self.unavailable(&error))?;

        let mut deleted: HashSet<Key> = self.contents.lock().keys(namespace).cloned().collect();
        for object in list.items {
            let key = Key::from_object(&object);
            deleted.remove(&key);
            self.contents.lock().set(key, Some(object));
            consume_budget().await;
        }

        for key in deleted {
            self.contents.lock().set(key, None);
        }
        Ok(list.resource_version)
    }

    /// Keeps the contents current. Never returns.
    pub(super) async fn run(self: Arc<Self>, mut inbox: mpsc::Receiver<Waiter>) {
        let mut waiters = Vec::new();
        loop {
            let Err(error) = self.watch(&mut inbox, &mut waiters).await else {
                tokio::time::sleep(RETRY_AFTER_END).await;
                continue;
            };

            let retry = tokio::time::Instant::now() + RETRY_AFTER_ERROR;
            loop {
                notify(&mut waiters, &Err(error.clone()));
                let received =
                    tokio::time::timeout_at(retry, inbox.recv_many(&mut waiters, MAX_WAITERS)).await;
                if !matches!(received, Ok(1..)) {
                    break;
                }
            }
        }
    }

    /// Lists the objects, and watches them until they must be listed again. `waiters` keeps the requests that it did
    /// not serve.
    async fn watch(
        &self,
        inbox: &mut mpsc::Receiver<Waiter>,
        waiters: &mut Vec<Waiter>,
    ) -> Result<(), ReadError> {
        let namespace = if self.rediscover().await? { "default" } else { "" };
        let mut options = WatchOptions {
            resource_version: Some(self.list("").await?),
            field_selector: self.field_selector.clone(),
            ..WatchOptions::default()
        };

        // kube-apiserver ends every watch after some minutes.
        while options.resource_version.is_some() {
            let began = Instant::now();
            let reached = match self.client.watch(&self.gvr, &options).await {
                Ok(events) => self.follow(events, options.resource_version, namespace, inbox, waiters).await,
                Err(error) if error.is(Reason::Expired) => None,
                Err(error) => return Err(self.unavailable(&error)),
            };
            options.resource_version = reached.filter(|_| began.elapsed() >= MIN_WATCH_DURATION);
        }
        Ok(())
    }

    /// Follows one watch to its end. Returns the revision at which to resume, unless it failed.
    async fn follow(
        &self,
        mut events: WatchStream,
        mut revision: Option<u64>,
        namespace: &str,
        inbox: &mut mpsc::Receiver<Waiter>,
        waiters: &mut Vec<Waiter>,
    ) -> Option<u64> {
        loop {
            while waiters.is_empty() {
                let is_open = tokio::select! {
                    event = events.next() => self.apply(event, &mut revision),
                    received = inbox.recv_many(waiters, MAX_WAITERS) => received > 0,
                };
                if !is_open {
                    return revision;
                }
                consume_budget().await;
            }

            let began = Instant::now();
            if let Err(error) = self.client.get(ResourceRef::new(&self.gvr, namespace, BARRIER)).await
                && !error.is_not_found()
            {
                notify(waiters, &Err(self.unavailable(&error)));
                continue;
            }

            // A task that has used its budget would otherwise find the stream empty.
            while let Some(event) = unconstrained(events.next()).now_or_never() {
                if !self.apply(event, &mut revision) {
                    return revision;
                }
                consume_budget().await;
            }

            *self.refreshed.lock() = Some(began);
            notify(waiters, &Ok(()));
        }
    }

    /// Returns `false` at the end of the watch.
    fn apply(&self, event: Option<Result<WatchEvent, ApiError>>, revision: &mut Option<u64>) -> bool {
        let Some(event) = event else { return false };
        *revision = match event {
            Ok(WatchEvent::Added(object) | WatchEvent::Modified(object)) => {
                self.contents.lock().set(Key::from_object(&object), Some(object.clone()));
                Some(object.meta().resource_version)
            }
            Ok(WatchEvent::Deleted(object)) => {
                self.contents.lock().set(Key::from_object(&object), None);
                Some(object.meta().resource_version).max(*revision)
            }
            Ok(WatchEvent::Bookmark { resource_version, .. }) => Some(resource_version),
            Err(_) => None,
        };
        revision.is_some()
    }
}

fn notify(waiters: &mut Vec<Waiter>, result: &Result<(), ReadError>) {
    for waiter in waiters.drain(..) {
        // The request may have ended meanwhile.
        let _ = waiter.send(result.clone());
    }
}
