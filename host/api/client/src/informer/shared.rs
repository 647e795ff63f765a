//! Informers that several users share, and that stop with the last of them.

use super::{Cache, Informer};
use crate::api::{ApiClient, ListOptions};
use crate::discovery::Discovery;
use orlop_apimachinery::{Gvr, Object};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Deref;
use std::sync::{Arc, Weak};
use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

type Index = (&'static str, fn(&Object) -> Vec<String>);

/// The informers of one client, and so of one identity: no user sees what only another may read.
pub struct Caches {
    client: Arc<dyn ApiClient>,
    tasks: TaskTracker,
    handle: Handle,
    cancel: CancellationToken,
    discovery: Option<Discovery>,
    indexes: Vec<Index>,
    running: Mutex<HashMap<Selection, Weak<Running>>>,
}

/// The objects that an informer follows.
#[derive(PartialEq, Eq, Hash)]
struct Selection {
    gvr: Gvr,
    namespace: String,
    label_selector: String,
    field_selector: String,
}

struct Running {
    cache: Cache,
    _stop: DropGuard,
}

/// A [`Cache`] whose informer runs until the last clone of this is dropped.
#[derive(Clone)]
pub struct SharedCache(Arc<Running>);

impl Deref for SharedCache {
    type Target = Cache;

    fn deref(&self) -> &Cache {
        &self.0.cache
    }
}

impl Caches {
    /// The informers run on the current runtime, at most until `cancel`. Any thread can start one.
    #[must_use]
    pub fn new(client: Arc<dyn ApiClient>, tasks: TaskTracker, cancel: CancellationToken) -> Self {
        Self {
            client,
            tasks,
            handle: Handle::current(),
            cancel,
            discovery: None,
            indexes: Vec::new(),
            running: Mutex::default(),
        }
    }

    /// Applies [`Informer::with_discovery`] to each shared informer.
    #[must_use]
    pub fn with_discovery(self, discovery: Discovery) -> Self {
        Self { discovery: Some(discovery), ..self }
    }

    /// Applies [`Informer::with_index`] to each shared informer.
    #[must_use]
    pub fn with_index(mut self, name: &'static str, values: fn(&Object) -> Vec<String>) -> Self {
        self.indexes.push((name, values));
        self
    }

    /// The client through which the informers read.
    #[must_use]
    pub fn client(&self) -> &Arc<dyn ApiClient> {
        &self.client
    }

    /// Returns the cache of all objects of a resource.
    #[must_use]
    pub fn all(&self, gvr: &Gvr) -> SharedCache {
        self.matching(gvr, ListOptions::default())
    }

    /// Returns the cache of the objects that match `options`. Starts its informer unless it has another user.
    #[must_use]
    pub fn matching(&self, gvr: &Gvr, options: ListOptions) -> SharedCache {
        let ListOptions { namespace, label_selector, field_selector, .. } = options.clone();
        let selection = Selection { gvr: gvr.clone(), namespace, label_selector, field_selector };

        let mut running = self.running.lock();
        if let Some(shared) = running.get(&selection).and_then(Weak::upgrade) {
            return SharedCache(shared);
        }

        let mut informer = Informer::new(self.client.clone(), gvr.clone(), options);
        informer.source.discovery.clone_from(&self.discovery);
        for &(name, values) in &self.indexes {
            informer = informer.with_index(name, Box::new(values));
        }

        let shared = self.spawn(informer);
        running.retain(|_, other| other.strong_count() > 0);
        running.insert(selection, Arc::downgrade(&shared.0));
        shared
    }

    /// Runs an informer with settings of its own, which no other user gets.
    #[must_use]
    pub fn spawn(&self, informer: Informer) -> SharedCache {
        let cancel = self.cancel.child_token();
        let (cache, run) = informer.start(cancel.clone());
        self.tasks.spawn_on(run, &self.handle);
        SharedCache(Arc::new(Running { cache, _stop: cancel.drop_guard() }))
    }
}
