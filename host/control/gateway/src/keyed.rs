//! State for each key that exists only while it is in use.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;

pub(crate) struct Keyed<T>(Mutex<HashMap<String, Entry<T>>>);

struct Entry<T> {
    value: Arc<T>,
    users: usize,
}

/// Keeps the state of a key alive.
pub(crate) struct Handle<'a, T> {
    map: &'a Keyed<T>,
    key: &'a str,
    value: Arc<T>,
}

impl<T> Default for Keyed<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Keyed<T> {
    pub(crate) fn get<'a>(&'a self, key: &'a str, create: impl FnOnce() -> T) -> Handle<'a, T> {
        let mut entries = self.0.lock();
        let entry =
            entries.entry(key.to_owned()).or_insert_with(|| Entry { value: Arc::new(create()), users: 0 });
        entry.users += 1;
        Handle { map: self, key, value: entry.value.clone() }
    }
}

impl<T> Deref for Handle<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> Drop for Handle<'_, T> {
    fn drop(&mut self) {
        let mut entries = self.map.0.lock();
        match entries.get_mut(self.key) {
            Some(entry) if entry.users > 1 => entry.users -= 1,
            _ => drop(entries.remove(self.key)),
        }
    }
}
