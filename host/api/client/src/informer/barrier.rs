//! Brings a cache up to date on demand.
//!
//! When a linearizable read returns, the API server has queued all earlier changes for the watches in its process. So a
//! refresh is such a read, followed by taking all events that are ready. Its cost does not depend on the number of
//! objects. Events that cross a network or wait for a conversion webhook can arrive later.

use crate::api::ApiError;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

/// The name that a refresh reads. No such object has to exist.
pub(super) const NAME: &str = "orlop-read-barrier";
/// The number of requests that one refresh serves. Further ones wait for the next.
const MAX_WAITERS: usize = 1024;
/// How long requests get the error of a failed attempt, before one of them causes another attempt.
const RETRY_AFTER_ERROR: Duration = Duration::from_secs(1);
/// How long requests wait after the end of a watch, before they cause another attempt.
const RETRY_AFTER_END: Duration = Duration::from_millis(100);

/// Why a cache could not be brought up to date.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RefreshError {
    /// The API is unavailable, or does not serve the resource. Retryable.
    #[error(transparent)]
    Api(Arc<ApiError>),
    /// The informer has stopped.
    #[error("the server is stopping")]
    Stopped,
}

impl From<ApiError> for RefreshError {
    fn from(error: ApiError) -> Self {
        Self::Api(Arc::new(error))
    }
}

type Waiter = oneshot::Sender<Result<(), RefreshError>>;
/// When the latest successful refresh began.
type Refreshed = Arc<Mutex<Option<Instant>>>;

/// The readers' side.
#[derive(Clone)]
pub(super) struct Barrier {
    requests: mpsc::Sender<Waiter>,
    refreshed: Refreshed,
}

/// The reflector's side. Requests stay here while it lists again or opens another watch.
pub(super) struct Waiters {
    inbox: mpsc::Receiver<Waiter>,
    waiting: Vec<Waiter>,
    refreshed: Refreshed,
}

pub(super) fn channel() -> (Barrier, Waiters) {
    let (requests, inbox) = mpsc::channel(MAX_WAITERS);
    let refreshed = Refreshed::default();
    (Barrier { requests, refreshed: refreshed.clone() }, Waiters { inbox, waiting: Vec::new(), refreshed })
}

impl Barrier {
    pub(super) async fn pass(&self, since: Instant) -> Result<(), RefreshError> {
        if self.refreshed.lock().is_some_and(|refreshed| refreshed > since) {
            return Ok(());
        }

        let (waiter, result) = oneshot::channel();
        self.requests.send(waiter).await.map_err(|_| RefreshError::Stopped)?;
        result.await.map_err(|_| RefreshError::Stopped)?
    }
}

impl Waiters {
    /// Returns once a request waits. Cancel-safe.
    pub(super) async fn requested(&mut self) {
        if self.waiting.is_empty() && self.inbox.recv_many(&mut self.waiting, MAX_WAITERS).await == 0 {
            std::future::pending().await
        }
    }

    /// Answers the requests that were waiting when a refresh `began`.
    pub(super) fn release(&mut self, began: Instant) {
        *self.refreshed.lock() = Some(began);
        self.answer(&Ok(()));
    }

    pub(super) fn reject(&mut self, error: RefreshError) {
        self.answer(&Err(error));
    }

    /// Returns once a request should end the reflector's backoff. Until then, requests get the `failure` of its last
    /// attempt. Cancel-safe.
    pub(super) async fn retry_requested(&mut self, failure: Option<RefreshError>) {
        if let Some(error) = failure {
            let rejecting = async {
                loop {
                    self.requested().await;
                    self.reject(error.clone());
                }
            };
            let _: Result<(), _> = tokio::time::timeout(RETRY_AFTER_ERROR, rejecting).await;
        } else {
            tokio::time::sleep(RETRY_AFTER_END).await;
        }
        self.requested().await;
    }

    fn answer(&mut self, result: &Result<(), RefreshError>) {
        for waiter in self.waiting.drain(..) {
            // The request may have ended meanwhile.
            let _ = waiter.send(result.clone());
        }
    }
}
