//! The label keys that nodes have. Users can invent any number of other topology keys, which must cost nothing.

use orlop_sdk::scheduler::{Mirror, dictionary};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(crate) struct NodeKeys {
    keys: BTreeSet<String>,
    /// The number of dictionary entries that were read.
    labels: usize,
}

impl NodeKeys {
    /// Reads the mirror's new labels, and returns whether one has a new key.
    pub(crate) fn update(&mut self, mirror: &Mirror) -> bool {
        let known = self.keys.len();
        let labels = mirror.entries(dictionary::LABELS);
        for label in labels.iter().skip(self.labels) {
            self.keys.extend(label.split('=').next().map(str::to_owned));
        }
        self.labels = labels.len();
        self.keys.len() > known
    }

    pub(crate) fn contains(&self, key: &str) -> bool {
        self.keys.contains(key)
    }
}
