//! The event queue of one watcher. Each node has nine watchers, and most are idle. A tokio channel allocates 32 slots
//! up front, while this queue allocates none.

use super::watcher::Delivery;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};
use tokio::sync::mpsc::error::TryRecvError;

/// The number of queued changes at which a slow watcher is closed. It equals the maximum size of the ring.
pub(crate) const QUEUE: usize = super::cacher::MAX_CAPACITY;
/// The capacity that a queue keeps when it becomes empty.
const RETAINED_CAPACITY: usize = 8;

#[derive(Debug, Default)]
struct Waiting {
    deliveries: VecDeque<Delivery>,
    reader: Option<Waker>,
    is_closed: bool,
}

impl Waiting {
    fn take(&mut self) -> Result<Delivery, TryRecvError> {
        self.deliveries.pop_front().ok_or_else(|| {
            self.deliveries.shrink_to(RETAINED_CAPACITY);
            if self.is_closed { TryRecvError::Disconnected } else { TryRecvError::Empty }
        })
    }
}

/// The receiving end.
#[derive(Debug, Default)]
pub struct Changes(Arc<Mutex<Waiting>>);

impl Changes {
    /// Returns the next change, or `None` when the watch has ended. Cancel-safe.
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

/// The sending end. After it is dropped, the watcher reads the remaining changes and then `None`.
#[derive(Debug)]
pub(super) struct Queue(Weak<Mutex<Waiting>>);

impl Queue {
    pub(super) fn to(changes: &Changes) -> Self {
        Self(Arc::downgrade(&changes.0))
    }

    /// Whether the receiver has been dropped.
    pub(super) fn is_unread(&self) -> bool {
        self.0.strong_count() == 0
    }

    /// Returns `false` if the watcher is gone or too slow. It then receives nothing more.
    pub(super) fn send(&self, delivery: Delivery) -> bool {
        let sent = self.change(|waiting| {
            waiting.is_closed |= waiting.deliveries.len() >= QUEUE;
            waiting.deliveries.extend((!waiting.is_closed).then_some(delivery));
            !waiting.is_closed
        });
        sent == Some(true)
    }

    /// Discards the unread changes, because a stalled client may never read them.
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
