//! Connections to the members of an etcd cluster. One member is used until it fails, then the next.

use crate::errors::{NO_LEADER, from_status};
use orlop_grpc::{Client, Endpoint, Status};
use orlop_store::StoreError;
use prost::Message;
use rustls::ClientConfig;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// How long a member may take to respond.
const TIMEOUT: Duration = Duration::from_secs(8);

/// A client of an etcd cluster that fails over between its members.
pub struct Cluster {
    members: Vec<Client>,
    /// Increases with every failover; selects the current member.
    turn: watch::Sender<usize>,
    last_error: watch::Sender<Option<String>>,
    /// The newest revision seen in any response.
    revision: AtomicU64,
}

impl Cluster {
    /// Creates the clients without connecting.
    ///
    /// # Errors
    /// Fails if a URL is invalid.
    pub fn new(
        urls: &[String],
        tls: Option<&Arc<ClientConfig>>,
    ) -> Result<Arc<Self>, orlop_grpc::EndpointError> {
        let members = urls
            .iter()
            .map(|url| Endpoint::remote(url, tls).map(Client::of))
            .collect::<Result<Vec<_>, _>>()?;
        let turn = watch::Sender::new(rand::random_range(0..members.len().max(1)));
        Ok(Arc::new(Self {
            members,
            turn,
            last_error: watch::Sender::new(None),
            revision: AtomicU64::new(0),
        }))
    }

    /// Watches the error of the last request that got no response, or `None` if the last request got one.
    #[must_use]
    pub fn last_error(&self) -> watch::Receiver<Option<String>> {
        self.last_error.subscribe()
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    pub(super) fn note(&self, revision: u64) {
        self.revision.fetch_max(revision, Ordering::AcqRel);
    }

    /// Returns the current member, its turn, and a receiver that signals the next failover.
    pub(super) fn current(&self) -> Result<(&Client, usize, watch::Receiver<usize>), StoreError> {
        let mut turns = self.turn.subscribe();
        let turn = *turns.borrow_and_update();
        let member = turn.checked_rem(self.members.len()).and_then(|place| self.members.get(place));
        Ok((member.ok_or(StoreError::Unavailable)?, turn, turns))
    }

    /// Fails over to the next member, unless another request has done so since `turn`.
    pub(super) fn failed(&self, member: &Client, turn: usize, status: &Status) {
        let has_failed_over = self.turn.send_if_modified(|now| {
            let is_same = *now == turn;
            *now += usize::from(is_same);
            is_same
        });
        let cause = std::iter::successors(std::error::Error::source(status), |error| error.source()).last();
        let why = format!(
            "{}: {}",
            member.socket().display(),
            cause.map_or_else(|| status.message().to_owned(), ToString::to_string)
        );
        if has_failed_over && self.last_error.send_replace(Some(why.clone())).is_none() {
            tracing::warn!(why, "an etcd member is not responding");
        }
    }

    /// Makes an idempotent call, which may be retried. `revision` is the revision that it reads.
    pub(super) async fn read<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        revision: u64,
    ) -> Result<A, StoreError> {
        self.call(method, request, revision, true).await
    }

    /// Makes a call that is retried on another member only if the first certainly did not execute it.
    pub(super) async fn write<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        revision: u64,
    ) -> Result<A, StoreError> {
        self.call(method, request, revision, false).await
    }

    async fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        revision: u64,
        may_repeat: bool,
    ) -> Result<A, StoreError> {
        for _ in 0..=self.members.len() {
            let (member, turn, _) = self.current()?;
            if let Err(status) = member.connect().await {
                self.failed(member, turn, &status);
                continue;
            }
            let status = match member.call(method, request, TIMEOUT).await {
                Ok(answer) => {
                    if self.last_error.borrow().is_some() {
                        self.last_error.send_replace(None);
                    }
                    return Ok(answer);
                }
                Err(status) => status,
            };
            if let Some(refusal) = from_status(&status, revision, self.revision()) {
                return Err(refusal);
            }
            self.failed(member, turn, &status);
            if !may_repeat && status.message() != NO_LEADER {
                break;
            }
        }
        Err(StoreError::Unavailable)
    }
}
