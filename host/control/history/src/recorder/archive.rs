//! The stored segments: appends new ones, merges small ones and deletes old ones.

use super::SEGMENT_BYTES;
use crate::history::{History, Millis};
use crate::segment::{self, SchedulingHistory, Segment};
use orlop_apimachinery::{ErrorChain, Object, Status};
use orlop_client::{Api, ApiClient, ApiError, DynamicApi};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// How long changes are kept.
const MAX_AGE: Millis = 90 * 24 * 3600 * 1000;
/// The size of JSON below which a segment is merged with its neighbours.
const SMALL_BYTES: usize = SEGMENT_BYTES / 3;
/// The number of small segments that are merged at once. Each change is rewritten a few times at most.
const MERGE_COUNT: usize = 32;
/// The number of segments that are kept in memory while writes fail.
const MAX_UNWRITTEN: usize = 16;
const RETRY: Duration = Duration::from_secs(10);

struct Stored {
    name: String,
    /// The size of the object.
    bytes: u64,
    /// The time of its last change and the size of its JSON, or `None` if this release cannot read it.
    contents: Option<(Millis, usize)>,
}

impl Stored {
    fn of(object: &Object) -> Self {
        Self {
            name: object.name().to_owned(),
            bytes: object.size() as u64,
            contents: segment::inspect(object),
        }
    }
}

/// See the module.
pub(super) struct Archive {
    client: Arc<dyn ApiClient>,
    max_bytes: u64,
    /// Oldest first.
    stored: VecDeque<Stored>,
    unwritten: VecDeque<Segment>,
    /// The number in the newest name. It only grows, even if the clock does not.
    sequence: Millis,
}

impl Archive {
    /// Lists the segments, and retries until that succeeds.
    pub(super) async fn open(client: Arc<dyn ApiClient>, max_bytes: u64) -> Self {
        let mut objects = loop {
            match segments(&*client).list().await {
                Ok(objects) => break objects,
                Err(error) => tracing::warn!(%error, "failed to list the scheduling history"),
            }
            tokio::time::sleep(RETRY).await;
        };
        objects.sort_unstable_by(|a, b| a.name().cmp(b.name()));
        let sequence = objects.iter().filter_map(|object| object.name().parse().ok()).max().unwrap_or(0);
        let inspect = move || objects.iter().map(|object| Stored::of(object)).collect();
        let stored = tokio::task::spawn_blocking(inspect).await.unwrap_or_default();
        Self { client, max_bytes, stored, unwritten: VecDeque::new(), sequence }
    }

    /// Queues segments for [`Self::write`].
    pub(super) fn enqueue(&mut self, segments: Vec<Segment>) {
        self.unwritten.extend(segments);
        self.unwritten.drain(..self.unwritten.len().saturating_sub(MAX_UNWRITTEN));
    }

    /// Writes, merges and deletes. Whatever fails is tried again in the next call.
    pub(super) async fn maintain(&mut self, now: Millis) {
        let result = match self.write().await {
            Ok(()) => self.merge().await,
            failed => failed,
        };
        if let Err(error) = result {
            tracing::warn!(error = %ErrorChain(&error), "failed to write the scheduling history");
        }
        self.trim(now).await;
    }

    /// Writes the queued segments.
    pub(super) async fn write(&mut self) -> Result<(), ApiError> {
        while let Some(segment) = self.unwritten.front() {
            self.sequence = segment.from.max(self.sequence.saturating_add(1));
            let stored = self.create(segment).await?;
            self.stored.push_back(stored);
            self.unwritten.pop_front();
        }
        Ok(())
    }

    async fn create(&self, segment: &Segment) -> Result<Stored, ApiError> {
        let body = segment.encode(self.sequence).map_err(|error| Status::internal(error.to_string()))?;
        let created = segments(&*self.client).create(&body).await?;
        Ok(Stored::of(&created))
    }

    /// Replaces the newest segments by one if they are many and small. The new one is written first.
    async fn merge(&mut self) -> Result<(), ApiError> {
        let mut total = 0;
        let is_small = |stored: &&Stored| {
            let bytes = stored.contents.map_or(SMALL_BYTES, |(_, bytes)| bytes);
            total += bytes;
            bytes < SMALL_BYTES && total <= SEGMENT_BYTES + SMALL_BYTES
        };
        let count = self.stored.iter().rev().take_while(is_small).count();
        if count < MERGE_COUNT {
            return Ok(());
        }
        let first = self.stored.len() - count;
        let mut parts = Vec::new();
        for stored in self.stored.range(first..) {
            if let Some(object) = segments(&*self.client).get_opt(&stored.name).await? {
                parts.extend(Segment::decode(&object));
            }
        }
        let from = parts.iter().map(|part| part.from).min().unwrap_or_default();
        let until = parts.iter().map(|part| part.until).max().unwrap_or_default();
        let merged =
            Segment { from, until, history: History::merge(parts.into_iter().map(|part| part.history)) };
        self.sequence = self.sequence.saturating_add(1);
        let merged = self.create(&merged).await?;
        self.stored.push_back(merged);
        // Newest first: what is left after an interruption then precedes the merged segment without contradicting it.
        for at in (first..first + count).rev() {
            self.delete(at).await?;
        }
        Ok(())
    }

    /// Deletes the oldest segments until the history is within its size and age.
    pub(super) async fn trim(&mut self, now: Millis) {
        let mut bytes: u64 = self.stored.iter().map(|stored| stored.bytes).sum();
        while let Some(oldest) = self.stored.front() {
            // The newest segment has the scheduler's configuration, so age alone does not remove it.
            let is_expired =
                self.stored.len() > 1 && oldest.contents.is_some_and(|(until, _)| until < now - MAX_AGE);
            if bytes <= self.max_bytes && !is_expired {
                return;
            }
            bytes -= oldest.bytes;
            if let Err(error) = self.delete(0).await {
                return tracing::warn!(%error, "failed to delete old scheduling history");
            }
        }
    }

    async fn delete(&mut self, at: usize) -> Result<(), ApiError> {
        let Some(stored) = self.stored.get(at) else { return Ok(()) };
        segments(&*self.client).delete(&stored.name).await?;
        self.stored.remove(at);
        Ok(())
    }
}

/// Segments are not decoded here, because one that this release cannot read still counts towards the size.
fn segments(client: &dyn ApiClient) -> DynamicApi<'_> {
    Api::<SchedulingHistory>::all(client).undecoded()
}
