//! Runs one watcher for each stranded finalizer, and sums up their results for a plugin.

use super::holders::{Holders, Stranded, Watcher};
use orlop_client::{ApiClient, EventRecorder};
use orlop_plugin_api::Finalizer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};

/// The number of finalizers that a message describes.
const MAX_DESCRIBED: usize = 8;

/// The state of a plugin's stranded finalizers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    /// `None` if no object has one.
    pub(crate) message: Option<String>,
    /// Whether a watcher has no result yet.
    pub(crate) is_pending: bool,
    /// The finalizers that need no record any more.
    pub(crate) gone: Vec<Finalizer>,
}

pub(crate) struct Tracker {
    client: Arc<dyn ApiClient>,
    events: EventRecorder,
    /// Notified when a summary may have changed.
    changed: Arc<Notify>,
    watchers: BTreeMap<Stranded, (watch::Receiver<Holders>, AbortHandle)>,
    tasks: JoinSet<()>,
}

impl Tracker {
    pub(crate) fn new(client: Arc<dyn ApiClient>, events: EventRecorder, changed: Arc<Notify>) -> Self {
        Self { client, events, changed, watchers: BTreeMap::new(), tasks: JoinSet::new() }
    }

    /// Follows these finalizers, and no others.
    pub(crate) fn follow(&mut self, mut wanted: BTreeSet<Stranded>) {
        self.watchers.retain(|stranded, (_, task)| {
            let is_wanted = wanted.remove(stranded);
            if !is_wanted {
                task.abort();
            }
            is_wanted
        });
        while self.tasks.try_join_next().is_some() {}

        for stranded in wanted {
            let (holders, receiver) = watch::channel(Holders::Unknown);
            let watcher = Watcher {
                stranded: stranded.clone(),
                client: self.client.clone(),
                events: self.events.clone(),
                holders,
                changed: self.changed.clone(),
            };
            self.watchers.insert(stranded, (receiver, self.tasks.spawn(watcher.run())));
        }
    }

    /// Describes the finalizers of the Plugin with this UID.
    pub(crate) fn summary(&self, uid: &str) -> Summary {
        let mut summary = Summary::default();
        let mut messages = Vec::new();
        for (stranded, (holders, _)) in self.watchers.iter().filter(|(stranded, _)| stranded.uid == uid) {
            let holders = holders.borrow();
            messages.extend(stranded.describe(&holders));
            summary.is_pending |= *holders == Holders::Unknown;
            summary.gone.extend((*holders == Holders::Gone).then(|| stranded.finalizer.clone()));
        }

        if messages.len() > MAX_DESCRIBED {
            let others = messages.split_off(MAX_DESCRIBED);
            messages.push(format!("and {} more finalizers", others.len()));
        }
        Summary { message: (!messages.is_empty()).then(|| messages.join("; ")), ..summary }
    }
}
