//! Pods that a plugin has nothing to say about, so that it is not asked about each class of them.
//!
//! The interface has it that an answer of `prepare` that leaves out filter and score for good depends on nothing but
//! the pod. What is remembered here is given without a call, and the class is the plugin's no more than any other
//! that it was not told of.

use orlop_scheduler::framework::Prepared;
use std::collections::{HashMap, HashSet};

/// Answers that are remembered; beyond, they are learnt anew.
const MAX_KNOWN: usize = 64;

/// What one instance left out.
#[derive(Debug)]
pub(super) struct Silent {
    /// Whether the interface that the plugin was built for has it so.
    promised: bool,
    /// By what the plugin reads of a pod.
    known: HashMap<Box<[u8]>, Prepared>,
    /// The classes that the plugin was not told of.
    untold: HashSet<u32>,
}

impl Silent {
    /// Of a plugin that was built for this major version of the interface.
    pub(super) fn new(major: u64) -> Self {
        Self { promised: major >= 2, known: HashMap::new(), untold: HashSet::new() }
    }

    /// The next instance was told nothing.
    pub(super) fn clear(&mut self) {
        self.known.clear();
        self.untold.clear();
    }

    /// The answer about a class that the plugin need not be told of.
    pub(super) fn answer(&mut self, class: u32, pod: &[u8]) -> Option<Prepared> {
        let known = self.known.get(pod)?.clone();
        self.untold.insert(class);
        Some(known)
    }

    /// To be told of every answer of the plugin.
    pub(super) fn learn(&mut self, pod: &[u8], answer: &Prepared) {
        let Prepared { skip_filter, skip_score, until_stale, reads_objects, rejected, .. } = answer;
        let is_silent = self.promised && *skip_filter && *skip_score;
        if !is_silent || *until_stale || *reads_objects || rejected.is_some() {
            return;
        }
        if self.known.len() >= MAX_KNOWN {
            self.known.clear();
        }
        self.known.insert(pod.into(), answer.clone());
    }

    /// Whether the class that is over is one that the plugin was not told of.
    pub(super) fn release(&mut self, class: u32) -> bool {
        self.untold.remove(&class)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn skip() -> Prepared {
        Prepared { skip_filter: true, skip_score: true, ..Prepared::default() }
    }

    #[test]
    fn what_is_left_out_for_good_is_not_asked_again() {
        let mut silent = Silent::new(2);
        assert_eq!(silent.answer(1, b"{}"), None);
        silent.learn(b"{}", &skip());
        assert_eq!(silent.answer(2, b"{}"), Some(skip()));
        assert_eq!(silent.answer(3, b"[]"), None);
        // The plugin knows class 1 and is told when it ends; of class 2 it never heard.
        assert!(!silent.release(1) && silent.release(2) && !silent.release(2));
    }

    #[test]
    fn what_depends_on_more_than_the_pod_is_asked_each_time() {
        for answer in [
            Prepared { until_stale: true, ..skip() },
            Prepared { reads_objects: true, ..skip() },
            Prepared { skip_score: false, ..skip() },
            Prepared { skip_filter: false, ..skip() },
        ] {
            let mut silent = Silent::new(2);
            silent.learn(b"{}", &answer);
            assert_eq!(silent.answer(2, b"{}"), None);
        }
    }

    #[test]
    fn plugins_of_the_first_interface_promised_nothing() {
        let mut silent = Silent::new(1);
        silent.learn(b"{}", &skip());
        assert_eq!(silent.answer(2, b"{}"), None);
    }

    #[test]
    fn it_does_not_grow_with_the_number_of_pods() {
        let mut silent = Silent::new(2);
        for pod in 0..1_000_u32 {
            silent.learn(&pod.to_le_bytes(), &skip());
        }
        assert!(silent.known.len() <= MAX_KNOWN);
    }
}
