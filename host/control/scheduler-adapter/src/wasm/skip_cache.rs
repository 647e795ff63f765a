//! Caches the pods that a plugin skips, so that it is not called for each of their classes.
//!
//! The interface guarantees that a `prepare` result that permanently skips filter and score depends only on the pod. A
//! cached result is returned without a call, and the plugin never learns of the class.

use orlop_scheduler::framework::Prepared;
use std::collections::{HashMap, HashSet};

/// The maximum number of cached results. The cache is cleared when it is full.
const MAX_KNOWN: usize = 64;

/// The skip cache of one instance.
#[derive(Debug)]
pub(super) struct SkipCache {
    is_enabled: bool,
    /// The results, keyed by the plugin's projection of the pod.
    known: HashMap<Box<[u8]>, Prepared>,
    /// The classes that were answered from the cache.
    cached_classes: HashSet<u32>,
}

impl SkipCache {
    /// Creates an empty cache, which stays empty unless it is enabled.
    pub(super) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, known: HashMap::new(), cached_classes: HashSet::new() }
    }

    /// Resets the cache for a new instance.
    pub(super) fn clear(&mut self) {
        self.known.clear();
        self.cached_classes.clear();
    }

    /// Drops the results, which have expired. Their classes must still be released.
    pub(super) fn forget_results(&mut self) {
        self.known.clear();
    }

    /// Returns the cached result for a class, if any.
    pub(super) fn answer(&mut self, class: u32, pod: &[u8]) -> Option<Prepared> {
        let known = self.known.get(pod)?.clone();
        self.cached_classes.insert(class);
        Some(known)
    }

    /// Must be called with every result of `prepare`.
    pub(super) fn learn(&mut self, pod: &[u8], answer: &Prepared) {
        let Prepared { skip_filter, skip_score, until_stale, reads_objects, rejected, .. } = answer;
        let is_silent = self.is_enabled && *skip_filter && *skip_score;
        if !is_silent || *until_stale || *reads_objects || rejected.is_some() {
            return;
        }
        if self.known.len() >= MAX_KNOWN {
            self.known.clear();
        }
        self.known.insert(pod.into(), answer.clone());
    }

    /// Releases a class, and returns whether it was answered from the cache.
    pub(super) fn release(&mut self, class: u32) -> bool {
        self.cached_classes.remove(&class)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn skip() -> Prepared {
        Prepared { skip_filter: true, skip_score: true, ..Prepared::default() }
    }

    #[test]
    fn permanent_skips_are_cached() {
        let mut silent = SkipCache::new(true);
        assert_eq!(silent.answer(1, b"{}"), None);
        silent.learn(b"{}", &skip());
        assert_eq!(silent.answer(2, b"{}"), Some(skip()));
        assert_eq!(silent.answer(3, b"[]"), None);
        // The plugin prepared class 1 and must release it. It never saw class 2.
        assert!(!silent.release(1) && silent.release(2) && !silent.release(2));
    }

    #[test]
    fn results_that_depend_on_more_than_the_pod_are_not_cached() {
        for answer in [
            Prepared { until_stale: true, ..skip() },
            Prepared { reads_objects: true, ..skip() },
            Prepared { skip_score: false, ..skip() },
            Prepared { skip_filter: false, ..skip() },
        ] {
            let mut silent = SkipCache::new(true);
            silent.learn(b"{}", &answer);
            assert_eq!(silent.answer(2, b"{}"), None);
        }
    }

    #[test]
    fn a_disabled_cache_stays_empty() {
        let mut silent = SkipCache::new(false);
        silent.learn(b"{}", &skip());
        assert_eq!(silent.answer(2, b"{}"), None);
    }

    #[test]
    fn it_does_not_grow_with_the_number_of_pods() {
        let mut silent = SkipCache::new(true);
        for pod in 0..1_000_u32 {
            silent.learn(&pod.to_le_bytes(), &skip());
        }
        assert!(silent.known.len() <= MAX_KNOWN);
    }
}
