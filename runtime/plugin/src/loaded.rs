//! The compiled code that is in use, so that plugins with the same code share one copy.

use crate::compile::Digest;
use crate::error::PluginError;
use crate::manifest::Kind;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use wasmtime::component::Component;

/// Holds a component once it is loaded. It is locked while it loads.
type Entry = Mutex<Option<Component>>;

/// Compiled code, which can be found in [`LoadedCode`] while a clone exists.
#[derive(Clone)]
pub(crate) struct SharedCode {
    pub(crate) component: Component,
    _entry: Arc<Entry>,
}

/// The code by the kind of its plugins, which determines the engine, and by its digest.
#[derive(Default)]
pub(crate) struct LoadedCode(Mutex<HashMap<(Kind, Digest), Weak<Entry>>>);

impl LoadedCode {
    /// Returns the code, and calls `load` unless it is in use. Only callers that need the same code wait for each other.
    pub(crate) fn get_or_load(
        &self,
        kind: Kind,
        digest: Digest,
        load: impl FnOnce() -> Result<Component, PluginError>,
    ) -> Result<SharedCode, PluginError> {
        let entry = self.entry((kind, digest));

        let mut loaded = entry.lock();
        let component = match &*loaded {
            Some(component) => component.clone(),
            None => loaded.insert(load()?).clone(),
        };
        drop(loaded);

        Ok(SharedCode { component, _entry: entry })
    }

    fn entry(&self, key: (Kind, Digest)) -> Arc<Entry> {
        let mut entries = self.0.lock();
        if let Some(entry) = entries.get(&key).and_then(Weak::upgrade) {
            return entry;
        }

        entries.retain(|_, entry| entry.strong_count() > 0);
        let entry = Arc::default();
        entries.insert(key, Arc::downgrade(&entry));
        entry
    }
}
