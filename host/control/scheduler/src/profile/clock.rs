//! Passes the time to a profile's plugins, and drops the results of those that have read an earlier minute.

use super::Profile;
use crate::framework::Hooks;
use std::sync::Weak;

impl Profile {
    /// Sets the time in milliseconds since 1970. Returns whether any results have expired.
    pub(crate) fn set_time(&mut self, unix_millis: u64) -> bool {
        let mut has_expired = false;
        for plugin in 0..self.plugins.len() {
            if self.plugins[plugin].enabled.plugin.set_time(unix_millis) {
                self.expire(plugin);
                has_expired = true;
            }
        }
        has_expired
    }

    /// Whether any results expire at the next full minute.
    pub(crate) fn has_read_clock(&self) -> bool {
        self.plugins.iter().any(|loaded| loaded.enabled.plugin.has_read_clock())
    }

    /// Drops the results of one plugin. The classes stay open, with the results of all others.
    fn expire(&mut self, plugin: usize) {
        let loaded = &mut self.plugins[plugin];
        loaded.round += 1;

        // `prepare` may have read the clock too, so the plugin must forget the classes.
        let mut classes: Vec<_> = self.classes.iter_mut().collect();
        classes.sort_unstable_by_key(|(id, _)| **id);
        for (_, class) in classes {
            let Some(answers) = class.answers.get_mut(plugin).filter(|_| loaded.judges()) else { continue };
            loaded.release(answers);
            answers.clear();
            class.redefine(&class.key.clone(), &class.pod.clone());
        }

        if loaded.hooks.has(Hooks::PRE_ENQUEUE) || loaded.hooks.has(Hooks::QUEUE_SORT) {
            for definition in self.definitions.values().filter_map(Weak::upgrade) {
                definition.known.forget_results();
            }
        }
    }
}
