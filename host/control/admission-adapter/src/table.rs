//! An indexed cache of one resource, as one plugin may see it.
//!
//! Unlike an informer, it can be [brought up to date](Table::refresh) on demand. It never holds an object from outside
//! the plugin's namespaces.

mod claims;
mod contents;
mod feed;
mod shared_lists;

pub(super) use contents::{Contents, Filter, Key};

use feed::{Feed, Waiter};
use orlop_apimachinery::Gvr;
use orlop_apimachinery::selector::SelectorError;
use orlop_client::ApiClient;
use orlop_plugin_set::selection::Confinement;
use orlop_queries::Read;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// The number of requests that one refresh serves. Further ones wait for the next.
const MAX_WAITERS: usize = 1024;

/// Why a get or a list has no result.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum ReadError {
    /// The author must declare the resource.
    #[error("{resource} of {api_version} is not declared in `queries.reads` of the manifest")]
    UndeclaredResource { api_version: String, resource: String },
    /// The author must declare the index.
    #[error("the index \"{path}\" of {resource} is not declared in `queries.reads` of the manifest")]
    UndeclaredIndex { resource: String, path: String },
    /// The query is invalid.
    #[error("invalid label selector: {0}")]
    Selector(SelectorError),
    /// The query is invalid.
    #[error("{resource} are namespaced, so a get needs a namespace")]
    MissingNamespace { resource: String },
    /// The operator has confined the plugin.
    #[error("the namespace \"{namespace}\" is not in the plugin's spec.namespaces")]
    Confined { namespace: String },
    /// The result does not fit in the plugin's memory.
    #[error(
        "the {resource} exceed the {limit} bytes that remain for this decision; use an index or `fields`, or raise \
         `limits.memoryBytes`"
    )]
    TooLarge { resource: String, limit: usize },
    /// The API is unavailable, or does not serve the resource. Retryable.
    #[error("cannot read {resource}: {message}")]
    Unavailable { resource: String, message: String },
}

/// Runs the watches of tables.
#[derive(Clone)]
pub(super) struct Spawner {
    pub(super) tasks: TaskTracker,
    pub(super) handle: Handle,
    pub(super) cancel: CancellationToken,
}

/// Creates the tables of one plugin.
#[derive(Clone)]
pub(super) struct TableFactory {
    pub(super) client: Arc<dyn ApiClient>,
    /// Without it, a table watches nothing, and lists each namespace once when it is first read.
    pub(super) spawner: Option<Spawner>,
    pub(super) confinement: Confinement,
}

pub(super) struct Table {
    feed: Arc<Feed>,
    mode: Mode,
}

enum Mode {
    Watched { waiters: mpsc::Sender<Waiter>, _stop: DropGuard },
    Listed { namespaces: Mutex<HashSet<String>> },
}

impl TableFactory {
    pub(super) fn for_read(&self, read: &Read) -> Table {
        self.open(Contents::new(read, self.confinement.clone()), "")
    }

    /// Creates a table of whole objects without indexes.
    pub(super) fn for_resource(&self, gvr: &Gvr, field_selector: &str) -> Table {
        let read = Read {
            api_version: gvr.api_version(),
            resource: gvr.resource.to_string(),
            namespace: String::new(),
            name: String::new(),
            indexes: Vec::new(),
            fields: Vec::new(),
            shared: false,
        };
        self.open(Contents::new(&read, self.confinement.clone()), field_selector)
    }

    fn open(&self, contents: Contents, field_selector: &str) -> Table {
        let feed = Arc::new(Feed::new(self.client.clone(), contents, field_selector));
        let Some(spawner) = &self.spawner else {
            return Table { feed, mode: Mode::Listed { namespaces: Mutex::default() } };
        };

        let (waiters, inbox) = mpsc::channel(MAX_WAITERS);
        let cancel = spawner.cancel.child_token();
        let watch = cancel.clone().run_until_cancelled_owned(feed.clone().run(inbox));
        spawner.tasks.spawn_on(watch, &spawner.handle);

        Table { feed, mode: Mode::Watched { waiters, _stop: cancel.drop_guard() } }
    }
}

impl Table {
    pub(super) fn gvr(&self) -> &Gvr {
        &self.feed.gvr
    }

    /// Whether it holds the objects of `gvr`, in any version.
    pub(super) fn holds(&self, gvr: &Gvr) -> bool {
        self.gvr().group == gvr.group && self.gvr().resource == gvr.resource
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Contents> {
        self.feed.contents.lock()
    }

    /// Waits until a watched table has every write that any master acknowledged before `since`. An empty `namespace`
    /// means all. Cancel-safe.
    pub(super) async fn refresh(&self, namespace: &str, since: Instant) -> Result<(), ReadError> {
        match &self.mode {
            Mode::Watched { .. } if self.feed.is_current(since) => Ok(()),
            Mode::Watched { waiters, .. } => {
                let stopped = || self.feed.unavailable(&"the server is stopping");
                let (waiter, result) = oneshot::channel();
                waiters.send(waiter).await.map_err(|_| stopped())?;
                result.await.map_err(|_| stopped())?
            }
            Mode::Listed { namespaces } => {
                let namespace = if self.feed.discover().await? { namespace } else { "" };
                let is_listed = ["", namespace].iter().any(|listed| namespaces.lock().contains(*listed));
                if !is_listed {
                    self.feed.list(namespace).await?;
                    namespaces.lock().insert(namespace.to_owned());
                }
                Ok(())
            }
        }
    }
}
