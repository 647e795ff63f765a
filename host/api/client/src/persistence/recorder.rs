//! Saves the events of a watch before its informer gets them.

use super::backlog::{Update, Wait};
use super::collection::Collection;
use crate::api::{ApiError, WatchEvent, WatchStream};
use futures::stream::{self, ReadyChunks, StreamExt};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio_util::sync::CancellationToken;

/// The maximum number of events in one write.
const MAX_BATCH: usize = 256;

type Batch = Vec<Result<WatchEvent, ApiError>>;

struct Recorder {
    events: ReadyChunks<WatchStream>,
    collection: Arc<Collection>,
    wait: Wait,
    /// The events that begin a watch-list, until they are complete. The informer does not act on them before that.
    initial: Option<Vec<WatchEvent>>,
    /// Whether the server or the network has ended the watch, so that the informer is going to resume it.
    is_interrupted: bool,
    process: CancellationToken,
}

/// Returns the same events, each after it is saved. `process` is cancelled when the process stops.
pub(super) fn record(
    events: WatchStream,
    collection: Arc<Collection>,
    wait: Wait,
    is_watch_list: bool,
    process: CancellationToken,
) -> WatchStream {
    collection.recorders.fetch_add(1, Ordering::SeqCst);
    let recorder = Recorder {
        events: events.ready_chunks(MAX_BATCH),
        collection,
        wait,
        initial: is_watch_list.then(Vec::new),
        is_interrupted: false,
        process,
    };

    let batches = stream::unfold(recorder, async |mut recorder| Some((recorder.next().await?, recorder)));
    batches.flat_map(stream::iter).boxed()
}

impl Recorder {
    async fn next(&mut self) -> Option<Batch> {
        let batch = self.events.next().await;
        self.is_interrupted = batch.as_ref().is_none_or(|batch| batch.iter().any(Result::is_err));

        let batch = batch?;
        self.save(&batch).await;
        Some(batch)
    }

    async fn save(&mut self, batch: &Batch) {
        let mut changes = Vec::new();
        for event in batch.iter().flatten() {
            if let WatchEvent::Bookmark { initial_events_end: true, resource_version } = *event
                && let Some(initial) = self.initial.take()
            {
                // Another watch may be ahead. Otherwise the list is right even with a lower revision, as after a restore.
                let keep_after =
                    (self.collection.recorders.load(Ordering::SeqCst) > 1).then_some(resource_version);
                self.collection
                    .enqueue(Update::Replace { events: initial, keep_after })
                    .wait(self.wait)
                    .await;
            } else {
                self.initial.as_mut().unwrap_or(&mut changes).push(event.clone());
            }
        }

        if !changes.is_empty() {
            self.collection.enqueue(Update::Apply(changes)).wait(self.wait).await;
        }
    }
}

impl Drop for Recorder {
    /// If the informer has stopped, the node may go on to see newer versions of its objects through another selection.
    fn drop(&mut self) {
        self.collection.recorders.fetch_sub(1, Ordering::SeqCst);

        let is_abandoned = !self.is_interrupted && !self.process.is_cancelled();
        if is_abandoned && let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let collection = self.collection.clone();
            runtime.spawn_blocking(move || collection.abandon());
        }
    }
}
