//! The objects of one resource, as one plugin may see them: with its indexes, its fields and its shares of lists.
//!
//! A confined informer fills a table, so it never holds an object from outside the plugin's namespaces. Tables do
//! not share informers: a refresh waits for the informer's handlers, so one plugin's `fields` and `indexes` would delay
//! the decisions of others.

mod claims;
mod contents;
mod shared_lists;

pub(super) use contents::{Contents, Filter, Key};

use orlop_apimachinery::Gvr;
use orlop_apimachinery::selector::SelectorError;
use orlop_client::{
    ApiClient, ApiError, Caches, Confinement, Delta, DynamicApi, Informer, ListOptions, SharedCache,
    discovery,
};
use orlop_queries::Read;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;
use tokio::task::coop::consume_budget;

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

/// Creates the tables of one plugin.
#[derive(Clone)]
pub(super) struct TableFactory {
    pub(super) client: Arc<dyn ApiClient>,
    /// Without it, a table watches nothing, and lists each namespace once when it is first read.
    pub(super) caches: Option<Arc<Caches>>,
    pub(super) confinement: Confinement,
}

pub(super) struct Table {
    gvr: Gvr,
    contents: Arc<Mutex<Contents>>,
    source: Source,
}

enum Source {
    Watched(SharedCache),
    Listed(Lister),
}

/// Lists each namespace once.
struct Lister {
    client: Arc<dyn ApiClient>,
    options: ListOptions,
    confinement: Confinement,
    listed: Mutex<HashSet<String>>,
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
        let gvr = contents.gvr().clone();
        let contents = Arc::new(Mutex::new(contents));
        let options = ListOptions::fields(field_selector);

        let source = match &self.caches {
            Some(caches) => Source::Watched(caches.spawn(self.informer(&gvr, options, &contents))),
            None => Source::Listed(Lister {
                client: self.client.clone(),
                options,
                confinement: self.confinement.clone(),
                listed: Mutex::default(),
            }),
        };
        Table { gvr, contents, source }
    }

    fn informer(&self, gvr: &Gvr, options: ListOptions, contents: &Arc<Mutex<Contents>>) -> Informer {
        let described = contents.clone();
        let filled = contents.clone();
        let fill = move |delta: &Delta| {
            if let Some(object) = delta.latest() {
                filled.lock().set(Key::from_object(object), delta.new.clone());
            }
        };

        Informer::new(self.client.clone(), gvr.clone(), options)
            .confined_to(self.confinement.clone())
            .with_resource_handler(Box::new(move |resource| described.lock().set_resource(resource.clone())))
            .with_handler(Box::new(fill))
    }
}

impl Table {
    pub(super) const fn gvr(&self) -> &Gvr {
        &self.gvr
    }

    /// Whether it holds the objects of `gvr`, in any version.
    pub(super) fn holds(&self, gvr: &Gvr) -> bool {
        self.gvr().group == gvr.group && self.gvr().resource == gvr.resource
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock()
    }

    /// Waits until a watched table has every write that any master acknowledged before `since`. An empty `namespace`
    /// means all. Cancel-safe.
    pub(super) async fn refresh(&self, namespace: &str, since: Instant) -> Result<(), ReadError> {
        let unavailable = |message| ReadError::Unavailable { resource: self.gvr.group_resource(), message };
        match &self.source {
            Source::Watched(cache) => {
                cache.refresh(since).await.map_err(|error| unavailable(error.to_string()))
            }
            Source::Listed(lister) => {
                lister.fill(self, namespace).await.map_err(|error| unavailable(error.to_string()))
            }
        }
    }
}

impl Lister {
    /// Stores the objects of a namespace, or of all, unless the table has them.
    async fn fill(&self, table: &Table, namespace: &str) -> Result<(), ApiError> {
        if table.lock().is_namespaced().is_none() {
            let resource = discovery::describe(&*self.client, &table.gvr).await?;
            table.lock().set_resource(resource);
        }

        let namespace = if table.lock().is_namespaced() == Some(true) { namespace } else { "" };
        if ["", namespace].iter().any(|listed| self.listed.lock().contains(*listed)) {
            return Ok(());
        }

        let mut objects =
            DynamicApi::dynamic(&*self.client, &table.gvr, namespace).list_matching(&self.options).await?;
        objects.retain(|object| self.confinement.shows_object(&table.gvr, object));

        let mut deleted: HashSet<Key> = table.lock().keys(namespace).cloned().collect();
        for object in objects {
            let key = Key::from_object(&object);
            deleted.remove(&key);
            table.lock().set(key, Some(object));
            consume_budget().await;
        }
        for key in deleted {
            table.lock().set(key, None);
        }

        self.listed.lock().insert(namespace.to_owned());
        Ok(())
    }
}
