//! Room for decisions that wait for a shadow, bounded in number and bytes, so that no shadow is waited for and none
//! fills the memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// How much may wait, and how much does.
#[derive(Debug)]
pub(crate) struct Load {
    most: usize,
    most_bytes: usize,
    decisions: AtomicUsize,
    bytes: AtomicUsize,
}

impl Load {
    /// Nothing waits.
    pub(crate) fn new(most: usize, most_bytes: usize) -> Arc<Self> {
        Arc::new(Self { most, most_bytes, decisions: AtomicUsize::new(0), bytes: AtomicUsize::new(0) })
    }
}

/// What one decision takes; given back when this is dropped.
#[derive(Debug)]
pub(crate) struct Room {
    load: Arc<Load>,
    bytes: usize,
}

impl Room {
    /// `None` where there is none. What is larger than all room there is waits alone.
    pub(crate) fn take(load: &Arc<Load>, bytes: usize) -> Option<Self> {
        let before = load.decisions.fetch_add(1, Ordering::Relaxed);
        let taken = load.bytes.fetch_add(bytes, Ordering::Relaxed);
        // Where there is too little, this is dropped at once.
        let room = Self { load: load.clone(), bytes };
        let fits = taken == 0 || taken.saturating_add(bytes) <= load.most_bytes;
        (before < load.most && fits).then_some(room)
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        self.load.decisions.fetch_sub(1, Ordering::Relaxed);
        self.load.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_waits_is_bounded_in_number_and_bytes() {
        let load = Load::new(8, 1000);
        let mut taken: Vec<Room> = (0..8).filter_map(|_| Room::take(&load, 10)).collect();
        assert_eq!(taken.len(), 8);
        assert!(Room::take(&load, 10).is_none(), "too many");
        taken.truncate(1);
        taken.extend(Room::take(&load, 990));
        assert_eq!(taken.len(), 2);
        assert!(Room::take(&load, 1).is_none(), "too much");
        taken.clear();
        let giant = Room::take(&load, usize::MAX / 2);
        assert!(giant.is_some() && Room::take(&load, 1).is_none(), "a giant waits alone");
        drop(giant);
        assert_eq!((load.decisions.load(Ordering::Relaxed), load.bytes.load(Ordering::Relaxed)), (0, 0));
    }
}
