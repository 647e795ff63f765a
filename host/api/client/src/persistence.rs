//! Saves the caches of a node on its disk, so that the node can start while no master responds.
//!
//! [`Persistence`] wraps the client of an informer, and appends each event to a log before the informer gets it. A
//! component that starts without a master gets the objects back in one of two ways:
//!
//! - If older objects would do harm, as in the kernel's rules, it uses a [`Persistence::replaying`] client. An informer
//!   that cannot get its first list then gets the saved one, and lists again once a master responds. The component cannot
//!   tell this from losing the masters a moment after its start.
//! - If older objects are better than none, as for DNS, it uses a [`Persistence::saving`] client, and asks for
//!   [`Persistence::last_known`]. Its informer gets only what a master has sent, so the component can tell the two apart.
//!   It goes on if the disk stalls.
//!
//! Invariant: replayed objects are never older than those that an informer has received. If that is uncertain, the
//! informer waits for a master, and its component leaves the kernel's rules as they are.
//!
//! A master's refusal is never replaced by saved objects. Secrets are saved only in memory, so a reboot loses them.

mod backlog;
mod client;
mod collection;
mod log;
mod recorder;

use crate::api::{ApiClient, ListOptions};
use client::{Mode, PersistentClient};
use collection::{Collections, Selection};
use orlop_apimachinery::{Gvr, Object};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio_util::sync::CancellationToken;

/// The saved objects of one node. Cheap to clone. The default saves nothing.
#[derive(Clone, Default)]
pub struct Persistence {
    collections: Arc<Collections>,
    has_reached_master: Arc<AtomicBool>,
    /// Cancelled when the process stops.
    cancel: CancellationToken,
}

impl Persistence {
    /// Saves objects in `directory`, and Secrets in `secrets`, which must be in memory. `boot` is the kernel's boot ID, or
    /// empty if it is unknown. `cancel` must be cancelled when the process stops.
    #[must_use]
    pub fn new(directory: PathBuf, secrets: Option<PathBuf>, boot: &str, cancel: CancellationToken) -> Self {
        let collections = Arc::new(Collections::new(directory, secrets, boot));
        Self { collections, has_reached_master: Arc::default(), cancel }
    }

    /// Returns a client for informers that saves all that it lists and watches, except for Secrets.
    #[must_use]
    pub fn saving(&self, client: Arc<dyn ApiClient>) -> Arc<dyn ApiClient> {
        Arc::new(PersistentClient::new(client, self.clone(), Mode::Save))
    }

    /// Returns a client whose informers start from the saved objects if no master responds.
    #[must_use]
    pub fn replaying(&self, client: Arc<dyn ApiClient>) -> Arc<dyn ApiClient> {
        Arc::new(PersistentClient::new(client, self.clone(), Mode::Replay))
    }

    /// Like [`Self::replaying`], but only for Secrets.
    #[must_use]
    pub fn replaying_secrets(&self, client: Arc<dyn ApiClient>) -> Arc<dyn ApiClient> {
        Arc::new(PersistentClient::new(client, self.clone(), Mode::ReplaySecrets))
    }

    /// Returns the objects that an informer with these options has saved. After a power cut or with a full disk, they may
    /// lack the last changes, so the absence of an object proves nothing. Blocks.
    #[must_use]
    pub fn last_known(&self, gvr: &Gvr, options: &ListOptions) -> Option<Vec<Arc<Object>>> {
        self.collections.get_or_create(&Selection::of_list(gvr, options))?.last_known()
    }

    /// Makes these objects the last known ones, unless an informer has listed newer ones. They are never replayed. Blocks.
    ///
    /// # Errors
    ///
    /// If neither these objects nor the newer ones are on disk. This process knows them all the same.
    pub fn import(&self, gvr: &Gvr, options: &ListOptions, objects: Vec<Arc<Object>>) -> io::Result<()> {
        let collection = self.collections.get_or_create(&Selection::of_list(gvr, options));
        collection.map_or(Ok(()), |collection| collection.import(objects))
    }

    /// Makes all saved changes survive a power cut. Blocks.
    pub fn sync(&self) {
        self.collections.maintain();
    }

    /// Removes the objects that nothing has asked for since the previous call. Blocks.
    pub fn sweep(&self) {
        self.collections.sweep();
    }

    /// Syncs and sweeps periodically until the process stops. Start it with the informers, and not long before them.
    pub async fn run(self) {
        self.collections.keep(self.cancel).await;
    }
}
