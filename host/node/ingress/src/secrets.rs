//! The Secrets that routes refer to, each watched by its name.

use crate::Key;
use crate::access::htpasswd::Passwords;
use crate::certificates::Certificate;
use crate::watches::Watcher;
use orlop_apimachinery::Object;
use orlop_client::Cache;
use orlop_types::resources::SECRETS;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio_util::sync::DropGuard;

/// The parsed contents of a Secret.
pub(crate) trait Content: Default + Send + Sync + 'static {
    /// The Secret was created, changed or deleted.
    fn update(&self, secret: Option<&Object>);
    /// Whether nodes need the Secret. Naming any other Secret in an Ingress must not let nodes read it.
    fn is_needed(&self) -> bool;
}

struct Entry<T> {
    content: Arc<T>,
    cache: Cache,
    is_used: bool,
    _watch: DropGuard,
}

/// Secrets of one kind.
#[derive(Default)]
pub(crate) struct Watched<T>(BTreeMap<Key, Entry<T>>);

impl<T: Content> Watched<T> {
    /// Returns the contents of a Secret and its problem, if any: that it is missing, or what `problem` returns.
    pub(crate) fn get(
        &mut self,
        watcher: &Watcher,
        key: &Key,
        problem: impl FnOnce(&T) -> Option<String>,
    ) -> (Arc<T>, Option<String>) {
        let entry = self.0.entry(key.clone()).or_insert_with(|| {
            let ((watcher, guard), content) = (watcher.part(), Arc::new(T::default()));
            let own = content.clone();
            let cache = watcher.watch_with(&SECRETS, &key.0, &key.1, move |delta| {
                own.update(delta.new.as_deref());
                true
            });
            Entry { content, cache, is_used: true, _watch: guard }
        });
        entry.is_used = true;
        let is_missing = entry.cache.resource_version() > 0 && entry.cache.is_empty();
        let problem = if is_missing { Some("does not exist".to_owned()) } else { problem(&entry.content) };
        (entry.content.clone(), problem.map(|problem| format!("the Secret {}/{} {problem}", key.0, key.1)))
    }

    fn sweep(&mut self) {
        self.0.retain(|_, entry| std::mem::take(&mut entry.is_used));
    }

    fn are_known(&self) -> bool {
        self.0.values().all(|entry| entry.cache.resource_version() > 0)
    }

    fn needed(&self) -> impl Iterator<Item = &Key> {
        self.0.iter().filter(|(_, entry)| entry.content.is_needed()).map(|(key, _)| key)
    }
}

#[derive(Default)]
pub(crate) struct Secrets {
    pub(crate) certificates: Watched<Certificate>,
    pub(crate) passwords: Watched<Passwords>,
}

impl Secrets {
    /// Stops watching the Secrets that were not requested since the last call.
    pub(crate) fn sweep(&mut self) {
        self.certificates.sweep();
        self.passwords.sweep();
    }

    /// Returns whether all Secrets have been listed.
    pub(crate) fn are_known(&self) -> bool {
        self.certificates.are_known() && self.passwords.are_known()
    }

    /// Returns the Secrets that nodes must be allowed to read.
    pub(crate) fn needed(&self) -> BTreeSet<&Key> {
        self.certificates.needed().chain(self.passwords.needed()).collect()
    }
}
