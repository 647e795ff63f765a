//! What waits for one watcher. Most watchers are idle, and there are nine for each node: tokio's channel allocates a block
//! of 32 places at once, this queue none.

use super::watcher::Delivery;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};
use tokio::sync::mpsc::error::TryRecvError;

/// Changes that wait for a slow watcher before it is closed: as many as the cache remembers at most.
pub(crate) const QUEUE: usize = super::cacher::MOST;
/// Room that a queue keeps when it runs empty.
const KEPT: usize = 8;

#[derive(Debug, Default)]
struct Waiting {
    deliveries: VecDeque<Delivery>,
    reader: Option<Waker>,
    is_closed: bool,
}

impl Waiting {
    fn take(&mut self) -> Result<Delivery, TryRecvError> {
        self.deliveries.pop_front().ok_or_else(|| {
            self.deliveries.shrink_to(KEPT);
            if self.is_closed { TryRecvError::Disconnected } else { TryRecvError::Empty }
        })
    }
}

/// The watcher's end.
#[derive(Debug, Default)]
pub struct Changes(Arc<Mutex<Waiting>>);

impl Changes {
    /// The next one; `None` at the end. Cancel-safe.
    pub async fn recv(&mut self) -> Option<Delivery> {
        tokio::task::coop::cooperative(poll_fn(|cx| {
            let mut waiting = self.0.lock();
            match waiting.take() {
                Err(TryRecvError::Empty) => {
                    waiting.reader = Some(cx.waker().clone());
                    Poll::Pending
                }
                taken => Poll::Ready(taken.ok()),
            }
        }))
        .await
    }

    pub fn try_recv(&mut self) -> Result<Delivery, TryRecvError> {
        self.0.lock().take()
    }
}

/// The cache's end. Once it is dropped, the watcher reads what there is, and then the end.
#[derive(Debug)]
pub(super) struct Queue(Weak<Mutex<Waiting>>);

impl Queue {
    pub(super) fn to(changes: &Changes) -> Self {
        Self(Arc::downgrade(&changes.0))
    }

    /// Whether the watcher has gone.
    pub(super) fn is_unread(&self) -> bool {
        self.0.strong_count() == 0
    }

    /// `false` where the watcher has gone or is too slow; he gets nothing more then.
    pub(super) fn send(&self, delivery: Delivery) -> bool {
        let sent = self.change(|waiting| {
            waiting.is_closed |= waiting.deliveries.len() >= QUEUE;
            waiting.deliveries.extend((!waiting.is_closed).then_some(delivery));
            !waiting.is_closed
        });
        sent == Some(true)
    }

    /// Throws away what was not read: who does not read may never do so again.
    pub(super) fn discard(&self) {
        self.change(|waiting| (waiting.deliveries, waiting.is_closed) = (VecDeque::new(), true));
    }

    fn change<T>(&self, change: impl FnOnce(&mut Waiting) -> T) -> Option<T> {
        let shared = self.0.upgrade()?;
        let mut waiting = shared.lock();
        let (changed, reader) = (change(&mut waiting), waiting.reader.take());
        drop(waiting);
        reader.into_iter().for_each(Waker::wake);
        Some(changed)
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.change(|waiting| waiting.is_closed = true);
    }
}
