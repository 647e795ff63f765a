//! Tells whether an informer's watch is interrupted.
//!
//! Watches of a remote server fail and recover one by one. A controller that compares a current cache with an
//! interrupted one would take new objects for missing, and delete what belongs to them.

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{
    ApiClient, ApiError, ApiResource, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef,
    WatchEvent, WatchOptions, WatchStream, WriteOptions,
};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a resumed watch gets to deliver the missed events, or to report that they have expired.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);
/// A shorter interruption only delays decisions.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Default)]
enum State {
    #[default]
    Uninterrupted,
    Interrupted(Instant),
    Resumed(Instant),
}

#[derive(Clone, Default)]
pub(crate) struct WatchHealth(Arc<Mutex<State>>);

impl WatchHealth {
    /// Returns the client for the informer.
    pub(crate) fn monitor(&self, inner: Arc<dyn ApiClient>) -> Arc<dyn ApiClient> {
        Arc::new(MonitoredClient { inner, health: self.clone() })
    }

    /// Waits for the end of a short interruption.
    pub(crate) async fn is_current(&self) -> bool {
        let started = Instant::now();
        loop {
            let state = *self.0.lock();
            match state {
                State::Uninterrupted => return true,
                State::Resumed(at) if at.elapsed() >= CATCH_UP_TIME => return true,
                State::Interrupted(at) if at.min(started).elapsed() >= GRACE_PERIOD => return false,
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    fn interrupt(&self) {
        let mut state = self.0.lock();
        if !matches!(*state, State::Interrupted(_)) {
            *state = State::Interrupted(Instant::now());
        }
    }

    fn resume(&self) {
        let mut state = self.0.lock();
        if matches!(*state, State::Interrupted(_)) {
            *state = State::Resumed(Instant::now());
        }
    }

    fn follow(&self, events: WatchStream, has_listed: bool) -> WatchStream {
        let state = (self.clone(), events, has_listed);
        Box::pin(stream::unfold(state, |(health, mut events, mut has_listed)| async move {
            // The informer has stored the previous event by now.
            if has_listed {
                health.resume();
            }

            let event = events.next().await;
            match &event {
                // After a regular end, an overloaded server can delay the next watch.
                None | Some(Err(_)) => health.interrupt(),
                Some(Ok(event)) => {
                    has_listed |= matches!(event, WatchEvent::Bookmark { initial_events_end: true, .. })
                }
            }
            Some((event?, (health, events, has_listed)))
        }))
    }
}

struct MonitoredClient {
    inner: Arc<dyn ApiClient>,
    health: WatchHealth,
}

#[async_trait]
impl ApiClient for MonitoredClient {
    fn prefers_watch_list(&self) -> bool {
        self.inner.prefers_watch_list()
    }

    async fn watch(&self, gvr: &Gvr, options: &WatchOptions) -> Result<WatchStream, ApiError> {
        let events = self.inner.watch(gvr, options).await.inspect_err(|_| self.health.interrupt())?;
        Ok(self.health.follow(events, !options.send_initial_events))
    }

    async fn resources(&self) -> Result<Vec<ApiResource>, ApiError> {
        self.inner.resources().await
    }

    async fn get(&self, at: ResourceRef<'_>) -> Result<Arc<Object>, ApiError> {
        self.inner.get(at).await
    }

    async fn list(&self, gvr: &Gvr, options: &ListOptions) -> Result<ObjectList, ApiError> {
        self.inner.list(gvr, options).await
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_interruption_lasts_until_the_initial_events_are_stored() {
        let health = WatchHealth::default();
        let error = ApiError::Transport { message: "reset".to_owned() };
        assert!(health.follow(stream::iter([Err(error)]).boxed(), true).next().await.is_some());

        let end = || WatchEvent::Bookmark { resource_version: 1, initial_events_end: true };
        let mut events = health.follow(stream::iter([Ok(end()), Ok(end())]).boxed(), false);
        assert!(events.next().await.is_some());
        assert!(matches!(*health.0.lock(), State::Interrupted(_)));

        assert!(events.next().await.is_some());
        assert!(matches!(*health.0.lock(), State::Resumed(_)));

        assert!(events.next().await.is_none());
        assert!(matches!(*health.0.lock(), State::Interrupted(_)));
    }
}
