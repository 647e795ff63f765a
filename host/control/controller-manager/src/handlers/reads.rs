//! Answers gets and lists from the cache.

use super::dependencies::Dependents;
use super::tracker::Tracker;
use crate::cache::{Caches, IndexKind, Shared, Subscription};
use crate::consistency::Comparison;
use crate::controller::Controller;
use crate::filter::{Filter, Property};
use crate::inputs::passed_paths;
use crate::paths::Paths;
use bytes::Bytes;
use orlop_apimachinery::selector::SelectorError;
use orlop_apimachinery::{Gvr, Object, Selector};
use orlop_client::{ApiError, Delta};
use orlop_queries::{Get, List, Read};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long after a revision's start its reads wait for the first list.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of the names and the selector of a read. The host keeps them until the key's next decision.
const MAX_FILTER_BYTES: usize = 4096;

/// The plugin receives the text as the query's `error`.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("{0} is not in the manifest's `queries.reads`")]
    Undeclared(Gvr),
    #[error("`{0}` is not in the `indexes` of this resource in the manifest's `queries.reads`")]
    UndeclaredIndex(String),
    #[error("the namespace is outside the plugin's spec.namespaces")]
    Confined,
    #[error("the plugin may read only {0}, as its `reads` declare")]
    OutsideDeclared(String),
    #[error("a get of {0} needs a namespace")]
    NoNamespace(Gvr),
    #[error("invalid labelSelector: {0}")]
    Selector(SelectorError),
    #[error("the names and the selector of a query can have at most {MAX_FILTER_BYTES} bytes")]
    TooLong,
    #[error("{0} is not served; is its CRD installed?")]
    NotServed(Gvr),
    /// Counts as a failed query.
    #[error("the cache of {0} is not synced yet")]
    NotSynced(Gvr),
    /// Counts as a failed query.
    #[error("cannot bring the cache up to date: {0}")]
    Behind(ApiError),
}

/// One entry of a revision's `queries.reads`.
pub(super) struct Source {
    pub(super) shared: Arc<Shared>,
    pub(super) dependents: Dependents,
    pub(super) comparison: Comparison,
    declared: Read,
    /// `None` for whole objects.
    fields: Option<Paths>,
    sync_deadline: Instant,
    _subscription: Subscription,
}

impl Source {
    pub(super) fn start(read: &Read, caches: &Caches, tracker: Arc<Tracker>) -> Self {
        let shared = caches.for_read(read);
        for path in &read.indexes {
            shared.ensure_index(&IndexKind::Scalars(path.clone()));
        }

        let identity = ["apiVersion", "kind", "metadata.uid"].map(str::to_owned);
        let fields = (!read.fields.is_empty()).then(|| [read.fields.as_slice(), &identity].concat());

        let dependents = Dependents::default();
        let subscriber = {
            let dependents = dependents.clone();
            let indexes = read.indexes.clone();
            let compared = fields.as_deref().map(Paths::new);
            move |delta: &Delta| {
                let is_modified = || match (&compared, &delta.old, &delta.new) {
                    (Some(paths), Some(old), Some(new)) => paths.differ(old, new),
                    _ => true,
                };
                for key in dependents.affected(delta, &indexes, is_modified) {
                    tracker.changed(key, delta);
                }
            }
        };

        Self {
            _subscription: shared.subscribe_to_changes(Arc::new(subscriber)),
            shared,
            dependents,
            comparison: fields
                .as_deref()
                .map_or(Comparison::Whole, |it| Comparison::Fields(Paths::new(it).into())),
            declared: read.clone(),
            fields: fields.as_deref().map(passed_paths),
            sync_deadline: Instant::now() + SYNC_TIMEOUT,
        }
    }

    /// Returns the declared fields of an object.
    pub(super) fn project(&self, object: &Object) -> Bytes {
        self.fields.as_ref().map_or_else(|| object.bytes(), |fields| fields.pick(object).into())
    }

    /// Waits for the first list while the revision is starting. Cancel-safe.
    pub(super) async fn wait_for_sync(&self, caches: &Caches) {
        if caches.served().serves(&self.shared.gvr) {
            let _either = tokio::time::timeout_at(self.sync_deadline, self.shared.cache.synced()).await;
        }
    }

    pub(super) fn get_filter(&self, controller: &Controller, get: &Get) -> Result<Filter, ReadError> {
        if get.namespace.len() + get.name.len() > MAX_FILTER_BYTES {
            return Err(ReadError::TooLong);
        }
        if get.namespace.is_empty() && controller.caches.served().is_namespaced(&self.shared.gvr) {
            return Err(ReadError::NoNamespace(self.shared.gvr.clone()));
        }

        Ok(Filter::named(self.scope(controller, &get.namespace, &get.name)?, &get.name))
    }

    pub(super) fn list_filter(&self, controller: &Controller, list: &List) -> Result<Filter, ReadError> {
        let index_bytes = list.index.as_ref().map_or(0, |index| index.path.len() + index.value.len());
        if list.namespace.len() + list.label_selector.len() + index_bytes > MAX_FILTER_BYTES {
            return Err(ReadError::TooLong);
        }
        if let Some(index) = list.index.as_ref().filter(|index| !self.declared.indexes.contains(&index.path))
        {
            return Err(ReadError::UndeclaredIndex(index.path.clone()));
        }

        Ok(Filter {
            namespace: self.scope(controller, &list.namespace, "")?.to_owned(),
            property: list.index.clone().map_or(Property::Any, Property::Indexed),
            selector: Selector::parse(&list.label_selector).map_err(ReadError::Selector)?,
            selector_text: list.label_selector.clone(),
        })
    }

    /// Returns the namespace to read. It is kept while the resource's scope is unknown.
    fn scope<'q>(
        &self,
        controller: &Controller,
        namespace: &'q str,
        name: &str,
    ) -> Result<&'q str, ReadError> {
        let gvr = &self.shared.gvr;
        let namespace = if controller.caches.served().is_cluster_scoped(gvr) { "" } else { namespace };
        if !self.declared.covers(namespace, name) {
            return Err(ReadError::OutsideDeclared(self.declared.describe()));
        }

        if !controller.confinement.allows_read(gvr, namespace, name) {
            return Err(ReadError::Confined);
        }
        Ok(namespace)
    }

    /// Fails unless the cache can answer reads. Waits for the end of a short interruption.
    pub(super) async fn check(&self, controller: &Controller) -> Result<(), ReadError> {
        let shared = &self.shared;
        let is_served = controller.caches.served().serves(&shared.gvr);
        if !is_served && shared.cache.is_empty() && !controller.cluster_caches.is_defined(&shared.gvr) {
            return Err(ReadError::NotServed(shared.gvr.clone()));
        }
        if !is_served || shared.cache.resource_version() == 0 || controller.is_interrupted(shared).await {
            return Err(ReadError::NotSynced(shared.gvr.clone()));
        }
        Ok(())
    }
}
