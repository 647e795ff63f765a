//! The open classes of a profile, each with the cached results of all plugins for all nodes.
//!
//! A plugin keeps state for each class that it has prepared, so it is told when one is closed.

use super::ClassDef;
use super::loaded::Loaded;
use crate::class::{Answers, Class};
use std::collections::HashMap;
use std::sync::Arc;

/// The maximum number of open classes per profile. A further one replaces the least recently used.
pub(super) const MAX_CLASSES: usize = 64;

/// See the module.
pub struct ClassCache {
    by_key: HashMap<Arc<[u8]>, u32>,
    open: HashMap<u32, Class>,
    next_class: u32,
    /// Counts the uses of classes.
    clock: u64,
}

impl ClassCache {
    pub(super) fn new() -> Self {
        Self { by_key: HashMap::new(), open: HashMap::new(), next_class: 1, clock: 0 }
    }

    /// An open class.
    #[must_use]
    pub fn get(&self, id: u32) -> Option<&Class> {
        self.open.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: u32) -> Option<&mut Class> {
        self.open.get_mut(&id)
    }

    /// Returns the number of a definition's class, if it is open.
    pub(crate) fn find(&self, def: &ClassDef) -> Option<u32> {
        self.by_key.get(&def.key).copied()
    }

    /// Returns the class for a definition, opening it if necessary.
    pub(super) fn open(&mut self, def: &ClassDef, plugins: &mut [Loaded]) -> u32 {
        self.clock += 1;
        let id = match self.by_key.get(&def.key) {
            Some(id) => *id,
            None => {
                let id = self.next_class;
                self.next_class = self.next_class.wrapping_add(1).max(1);
                let class = self
                    .recycle(id, def, plugins)
                    .unwrap_or_else(|| Class::new(id, &def.key, &def.pod, plugins.len()));
                self.open.insert(id, class);
                self.by_key.insert(def.key.clone(), id);
                id
            }
        };
        if let Some(class) = self.open.get_mut(&id) {
            class.last_used = self.clock;
        }
        id
    }

    /// If no further class may be opened, closes the least recently used one and turns it into class `id`.
    ///
    /// Pods that differ usually do so in few fields. A plugin that reads none of them keeps its results.
    fn recycle(&mut self, id: u32, def: &ClassDef, plugins: &mut [Loaded]) -> Option<Class> {
        if self.open.len() < MAX_CLASSES {
            return None;
        }
        let (&oldest, _) = self.open.iter().min_by_key(|(_, class)| class.last_used)?;
        let mut class = self.open.remove(&oldest)?;
        self.by_key.remove(&class.key);
        for (loaded, answers) in plugins.iter_mut().zip(&mut class.answers) {
            if !loaded.can_reuse(answers, &def.pod) {
                loaded.release(answers);
                *answers = Answers::new(id);
            }
        }
        class.redefine(&def.key, &def.pod);
        Some(class)
    }

    /// Closes all classes, and tells the plugins at the positions `told`.
    pub(super) fn close_all(&mut self, plugins: &mut [Loaded], told: impl Iterator<Item = usize> + Clone) {
        self.by_key.clear();
        for (_, class) in self.open.drain() {
            for at in told.clone() {
                plugins[at].release(&class.answers[at]);
            }
        }
    }

    /// Drops the results of the plugin at a position. The classes stay open, with the results of all others.
    pub(super) fn expire(&mut self, at: usize, plugin: &mut Loaded) {
        plugin.round += 1;
        if !plugin.judges() {
            return;
        }

        // `prepare` may have read the clock too, so the plugin must forget the classes.
        let mut classes: Vec<_> = self.open.iter_mut().collect();
        classes.sort_unstable_by_key(|(id, _)| **id);
        for (_, class) in classes {
            let Some(answers) = class.answers.get_mut(at) else { continue };
            plugin.release(answers);
            answers.clear();
            class.redefine(&class.key.clone(), &class.pod.clone());
        }
    }
}
