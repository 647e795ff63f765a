//! Threads that read the tables, because the storage engine blocks.

use crate::directory::OpenError;
use crate::published::Published;
use crate::state::{View, chain};
use async_trait::async_trait;
use orlop_store::{History, ReadError, ReadHistory, Span, StoreError, history};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{mpsc, oneshot};

/// Maximum number of queued reads per thread.
const QUEUE: usize = 1024;

type Job = Box<dyn FnOnce() + Send>;

/// The reader threads. They exit when the last handle is dropped.
pub(crate) struct Readers {
    queues: Vec<mpsc::Sender<Job>>,
    next: AtomicUsize,
    published: Arc<Published>,
}

impl Readers {
    pub(crate) fn start(count: usize, published: Arc<Published>, path: &Path) -> Result<Self, OpenError> {
        let mut queues = Vec::new();
        for _ in 0..count {
            let (queue, mut work) = mpsc::channel::<Job>(QUEUE);
            std::thread::Builder::new()
                .name("raft-read".to_owned())
                .spawn(move || {
                    while let Some(job) = work.blocking_recv() {
                        job();
                    }
                })
                .map_err(|source| OpenError::Io { path: path.to_owned(), source })?;
            queues.push(queue);
        }
        Ok(Self { queues, next: AtomicUsize::new(0), published })
    }

    /// Returns `None` if there are no threads, as in the simulation.
    fn pick(&self) -> Option<&mpsc::Sender<Job>> {
        let next = self.next.fetch_add(1, Ordering::Relaxed);
        self.queues.get(next.checked_rem(self.queues.len())?)
    }

    /// Runs `job` over the newest state.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        job: impl FnOnce(&View) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (reply, answer) = oneshot::channel();
        let published = self.published.clone();
        let run = move || {
            let _ = reply.send(match published.view() {
                Some(view) => job(&view).map_err(|error| match error {
                    ReadError::Refused(error) => error,
                    ReadError::Table(error) => published.set_damaged(&chain(&error)),
                }),
                None => Err(StoreError::Unavailable),
            });
        };
        if let Some(message) = self.published.poison() {
            return Err(StoreError::Poisoned { message });
        }
        match self.pick() {
            Some(queue) => queue.send(Box::new(run)).await.map_err(|_| StoreError::Unavailable)?,
            None => run(),
        }
        answer.await.map_err(|_| StoreError::Unavailable)?
    }
}

#[async_trait]
impl ReadHistory for Readers {
    async fn history(&self, span: &Span, after: u64, max: usize) -> Result<History, StoreError> {
        let span = span.clone();
        self.read(move |view| history(&*view.tables, view.counters, &span, after, max)).await
    }
}
