//! A watch on an external etcd, which resumes on another member after a failure.
//!
//! It watches all keys and filters them here. Every revision then produces an event, so etcd's progress notifications
//! are not needed. They can overtake events in releases before 3.4.31 and 3.5.13.

use super::Cluster;
use super::translate::Mapping;
use crate::convert::signed;
use crate::wire::{self, DELETE, WatchResponse, method};
use futures::{StreamExt, stream};
use orlop_grpc::{Client, Status};
use orlop_store::{Event, EventKind, Span, StoreError, WatchBatch};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Delay before trying another member.
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Watch {
    pub(super) cluster: Arc<Cluster>,
    pub(super) mapping: Mapping,
    pub(super) span: Span,
    pub(super) batches: mpsc::Sender<Result<WatchBatch, StoreError>>,
}

impl Watch {
    pub(super) async fn run(self, mut after: u64) {
        while let Ok((member, turn, mut turns)) = self.cluster.current() {
            let ended = tokio::select! {
                () = self.batches.closed() => return,
                // Another request has seen the member fail.
                _ = turns.changed() => None,
                ended = self.follow(member, &mut after) => Some(ended),
            };
            match ended {
                Some(Ok(error)) => return drop(self.batches.send(Err(error)).await),
                Some(Err(status)) => self.cluster.failed(member, turn, &status),
                None => {}
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Returns `Ok` with an error that ends the watch permanently, or `Err` if the member failed. Cancel-safe.
    async fn follow(&self, member: &Client, after: &mut u64) -> Result<StoreError, Status> {
        let (key, range_end, start_revision) =
            ("\0".into(), "\0".into(), self.mapping.down(signed(*after + 1)));
        let create =
            wire::WatchCreateRequest { key, range_end, start_revision, prev_kv: true, ..Default::default() };
        let requests = stream::iter([wire::WatchRequest { create: Some(create), ..Default::default() }])
            .chain(stream::pending());
        let mut answers =
            member.converse::<WatchResponse>(method::WATCH, &[("hasleader", "true")], requests).await?;
        while let Some(answer) = answers.next().await.transpose()? {
            if answer.compact_revision != 0 {
                return Ok(StoreError::Compacted {
                    requested: *after,
                    compacted: self.mapping.up(answer.compact_revision),
                });
            }
            if answer.canceled {
                return Ok(StoreError::Poisoned {
                    message: format!("etcd refuses to watch all keys: {}", answer.cancel_reason),
                });
            }
            let Some(last) = answer.events.last().and_then(|event| event.kv.as_ref()) else { continue };
            let revision = self.mapping.up(last.mod_revision);
            self.cluster.note(revision);
            let events = answer.events.into_iter().filter_map(|event| self.event(event)).collect();
            let _ = self.batches.send(Ok(WatchBatch { events, revision })).await;
            *after = revision;
        }
        Err(Status::unavailable("the watch has ended"))
    }

    fn event(&self, event: wire::Event) -> Option<Event> {
        let kv = self.mapping.strip(event.kv?).filter(|kv| self.span.contains(&kv.key))?;
        let kind = if event.kind == DELETE { EventKind::Delete } else { EventKind::Put };
        Some(Event { kind, kv, prev: event.prev_kv.and_then(|kv| self.mapping.strip(kv)) })
    }
}
