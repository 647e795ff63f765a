//! A read-only client for one informer, which tracks up to when its watch has missed nothing.

use crate::history::Millis;
use crate::recorder::now;
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::{
    ApiClient, ApiError, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef, WatchEvent,
    WatchOptions, WatchStream, WriteOptions,
};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// kube-apiserver sends a bookmark on an idle watch every minute.
const MAX_SILENCE: Millis = 90_000;

#[derive(Default)]
struct State {
    has_listed: bool,
    is_watching: bool,
    last_event: Millis,
}

pub(super) struct WatchMonitor {
    client: Arc<dyn ApiClient>,
    state: Arc<Mutex<State>>,
    /// Cancelled instead of listing a second time, which the informer does if it cannot resume its watch.
    session: CancellationToken,
}

impl WatchMonitor {
    pub(super) fn new(client: Arc<dyn ApiClient>, session: CancellationToken) -> Self {
        Self { client, state: Arc::default(), session }
    }

    pub(super) fn last_event(&self) -> Millis {
        self.state.lock().last_event
    }

    pub(super) fn is_connected(&self) -> bool {
        let state = self.state.lock();
        state.is_watching && now() - state.last_event < MAX_SILENCE
    }

    async fn before_list(&self) {
        self.state.lock().is_watching = false;
        if self.state.lock().has_listed {
            tracing::warn!("the watch of pods cannot be resumed; listing them again");
            self.session.cancel();
            std::future::pending::<()>().await;
        }
    }
}

fn unsupported<T>() -> Result<T, ApiError> {
    Err(Status::internal("this client only lists and watches".to_owned()).into())
}

#[async_trait]
impl ApiClient for WatchMonitor {
    fn prefers_watch_list(&self) -> bool {
        self.client.prefers_watch_list()
    }

    async fn list(&self, gvr: &Gvr, options: &ListOptions) -> Result<ObjectList, ApiError> {
        self.before_list().await;
        let list = self.client.list(gvr, options).await?;
        *self.state.lock() = State { has_listed: true, is_watching: false, last_event: now() };
        Ok(list)
    }

    async fn watch(&self, gvr: &Gvr, options: &WatchOptions) -> Result<WatchStream, ApiError> {
        if options.send_initial_events {
            self.before_list().await;
        }
        self.state.lock().is_watching = false;
        let stream = self.client.watch(gvr, options).await?;
        self.state.lock().is_watching = true;

        let state = self.state.clone();
        let track = move |event: &Result<WatchEvent, ApiError>| {
            let mut state = state.lock();
            state.has_listed |= matches!(event, Ok(WatchEvent::Bookmark { initial_events_end: true, .. }));
            match event {
                Ok(_) => state.last_event = now(),
                Err(_) => state.is_watching = false,
            }
        };
        Ok(stream.inspect(track).boxed())
    }

    async fn get(&self, _: ResourceRef<'_>) -> Result<Arc<Object>, ApiError> {
        unsupported()
    }

    async fn create(&self, _: ResourceRef<'_>, _: Bytes, _: &WriteOptions) -> Result<Arc<Object>, ApiError> {
        unsupported()
    }

    async fn update(&self, _: ResourceRef<'_>, _: Bytes, _: &WriteOptions) -> Result<Arc<Object>, ApiError> {
        unsupported()
    }

    async fn patch(
        &self,
        _: ResourceRef<'_>,
        _: PatchType,
        _: Bytes,
        _: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        unsupported()
    }

    async fn delete(&self, _: ResourceRef<'_>, _: &DeleteOptions) -> Result<(), ApiError> {
        unsupported()
    }
}
