//! Finds objects by values that are derived from them.

use super::Key;
use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The keys of the objects that have each value. A key is shared by all indexes that it is added to at the same time.
#[derive(Default)]
pub struct Index(HashMap<String, BTreeSet<Arc<Key>>>);

impl Index {
    /// Records that the values of an object have changed.
    pub fn update(&mut self, key: &Arc<Key>, mut before: Vec<Cow<'_, str>>, mut after: Vec<Cow<'_, str>>) {
        before.sort_unstable();
        after.sort_unstable();

        for value in before.iter().filter(|value| after.binary_search(value).is_err()) {
            if let Some(keys) = self.0.get_mut(value.as_ref()) {
                keys.remove(key);
                if keys.is_empty() {
                    self.0.remove(value.as_ref());
                }
            }
        }

        // Skip unchanged values. Most updates change no index.
        for value in after.into_iter().filter(|value| before.binary_search(value).is_err()) {
            self.0.entry(value.into_owned()).or_default().insert(key.clone());
        }
    }

    /// The keys of the objects with this value, if there are any.
    #[must_use]
    pub fn get(&self, value: &str) -> Option<&BTreeSet<Arc<Key>>> {
        self.0.get(value)
    }
}
