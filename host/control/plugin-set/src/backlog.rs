//! Limits a shadow's backlog in length and bytes, so that a shadow neither delays callers nor exhausts memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The limits and current size of a backlog.
#[derive(Debug)]
pub struct Backlog {
    most: usize,
    max_bytes: usize,
    decisions: AtomicUsize,
    bytes: AtomicUsize,
}

impl Backlog {
    /// Creates an empty backlog.
    pub fn new(most: usize, max_bytes: usize) -> Arc<Self> {
        Arc::new(Self { most, max_bytes, decisions: AtomicUsize::new(0), bytes: AtomicUsize::new(0) })
    }

    /// Whether no decision is queued.
    pub fn is_empty(&self) -> bool {
        self.decisions.load(Ordering::Relaxed) == 0
    }
}

/// The capacity that one queued decision occupies. It is released on drop.
#[derive(Debug)]
pub struct BacklogPermit {
    load: Arc<Backlog>,
    bytes: usize,
}

impl BacklogPermit {
    /// Reserves capacity, or returns `None` if the backlog is full. An item above the byte limit is accepted only into
    /// an empty backlog.
    pub fn take(load: &Arc<Backlog>, bytes: usize) -> Option<Self> {
        let before = load.decisions.fetch_add(1, Ordering::Relaxed);
        let taken = load.bytes.fetch_add(bytes, Ordering::Relaxed);
        // If the backlog is full, this is dropped immediately, which releases it.
        let permit = Self { load: load.clone(), bytes };
        let fits = taken == 0 || taken.saturating_add(bytes) <= load.max_bytes;
        (before < load.most && fits).then_some(permit)
    }
}

impl Drop for BacklogPermit {
    fn drop(&mut self) {
        self.load.decisions.fetch_sub(1, Ordering::Relaxed);
        self.load.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backlog_is_bounded_in_length_and_bytes() {
        let load = Backlog::new(8, 1000);
        let mut taken: Vec<BacklogPermit> = (0..8).filter_map(|_| BacklogPermit::take(&load, 10)).collect();
        assert_eq!(taken.len(), 8);
        assert!(BacklogPermit::take(&load, 10).is_none(), "too many");
        taken.truncate(1);
        taken.extend(BacklogPermit::take(&load, 990));
        assert_eq!(taken.len(), 2);
        assert!(BacklogPermit::take(&load, 1).is_none(), "too much");
        taken.clear();
        let giant = BacklogPermit::take(&load, usize::MAX / 2);
        assert!(giant.is_some() && BacklogPermit::take(&load, 1).is_none(), "a giant waits alone");
        drop(giant);
        assert_eq!((load.decisions.load(Ordering::Relaxed), load.bytes.load(Ordering::Relaxed)), (0, 0));
    }
}
