//! Informers for the objects that plugins watch, that affect computed pod fields, or that belong to the batch queue. Plugins
//! with the same watch share an informer. A resource that is not served counts as empty until it is.

mod watch;

use super::Clients;
use super::inbox::{Inbox, Report};
use crate::batch::BatchKind;
use crate::objects::WatchKey;
use crate::surroundings::Surrounding;
use orlop_apimachinery::Gvr;
use orlop_client::{ApiClient, Caches, Coverage, Delta, Discovery, DynamicApi, Informer, ListOptions};
use orlop_types::resources::PODS;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch::{Receiver, channel};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use watch::PluginWatch;

/// How long to wait for the initial lists. After that, plugins work with the objects that have arrived.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to retry a resource that is not served.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

struct Running {
    cancel: CancellationToken,
    /// Whether the initial list has arrived or the resource is not served.
    settled: Receiver<bool>,
}

/// See the module.
#[derive(Clone)]
pub(crate) struct Informers {
    clients: Clients,
    definitions: Arc<dyn ApiClient>,
    /// Started by the first watch that needs it.
    discovery: Arc<OnceLock<Discovery>>,
    inbox: Arc<Inbox>,
    tracker: TaskTracker,
    cancel: CancellationToken,
    watched: Arc<Mutex<HashMap<WatchKey, Running>>>,
    surroundings: Arc<Mutex<Vec<Running>>>,
    is_secondary: bool,
}

impl Informers {
    pub(crate) fn new(
        clients: Clients,
        definitions: Arc<dyn ApiClient>,
        inbox: Arc<Inbox>,
        tracker: TaskTracker,
        cancel: CancellationToken,
        is_secondary: bool,
    ) -> Self {
        Self {
            clients,
            definitions,
            discovery: Arc::default(),
            inbox,
            tracker,
            cancel,
            watched: Arc::default(),
            surroundings: Arc::default(),
            is_secondary,
        }
    }

    /// Starts watching namespaces, Services and controllers.
    pub(crate) fn follow_surroundings(&self) {
        for kind in Surrounding::ALL.into_iter().chain(self.is_secondary.then_some(Surrounding::Job)) {
            let mut options = ListOptions::default();
            if kind == Surrounding::Job {
                options.label_selector = orlop_batch::QUEUE_LABEL.into();
            }

            let inbox = self.inbox.clone();
            let handler = move |delta: &Delta| {
                if let Some(object) = delta.latest() {
                    inbox.surrounding(kind, object, delta.new.clone());
                }
            };
            let running = self.start(kind.gvr(), options, handler);
            self.surroundings.lock().push(running);
        }
    }

    /// Starts watching the batch queue's objects, and reports when all have arrived. Queued pods wait for that without a
    /// timeout, because usage would be lost. This call, and with it other pods, waits only for a while: until then,
    /// they could take reserved nodes.
    pub(crate) async fn follow_batch(&self) {
        let this = self.clone();
        let loaded = self.tracker.spawn(self.cancel.clone().run_until_cancelled_owned(async move {
            let ended = ListOptions {
                label_selector: orlop_batch::JOB_LABEL.to_owned(),
                field_selector: "status.phase!=Pending,status.phase!=Running".to_owned(),
                ..ListOptions::default()
            };
            for kind in BatchKind::ALL {
                let inbox = this.inbox.clone();
                let options =
                    if kind == BatchKind::EndedPod { ended.clone() } else { ListOptions::default() };
                let mut running = this.start(kind.gvr().clone(), options, move |delta: &Delta| {
                    if let Some(object) = delta.latest() {
                        inbox.batch_object(kind, object, delta.new.clone());
                    }
                });
                _ = running.settled.wait_for(|settled| *settled).await;
            }

            let client = (this.clients)("");
            loop {
                match DynamicApi::dynamic(&*client, &PODS, "").list_matching(&ended).await {
                    Ok(pods) => return this.inbox.report(Report::BatchLoaded(pods)),
                    Err(error) => tracing::warn!(%error, "queued pods could not be listed; retrying"),
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }));
        if tokio::time::timeout(SYNC_TIMEOUT, loaded).await.is_err() {
            tracing::warn!("timed out listing the objects of the batch queue; queued pods keep waiting");
        }
    }

    /// Starts these plugin watches and stops all others.
    pub(crate) fn follow(&self, watches: BTreeSet<WatchKey>) {
        let mut running = self.watched.lock();
        running.retain(|key, running| {
            let wanted = watches.contains(key);
            if !wanted {
                running.cancel.cancel();
            }
            wanted
        });
        for key in watches {
            if running.contains_key(&key) {
                continue;
            }
            running.insert(key.clone(), self.start_watch(Arc::new(key)));
        }
    }

    fn start_watch(&self, key: Arc<WatchKey>) -> Running {
        let cancel = self.cancel.child_token();
        let (sender, settled) = channel(false);
        self.inbox.begun(&key);
        let gvr = Gvr::from_api_version(&key.api_version, &key.resource);
        if key.user.is_empty() && self.is_unreadable(&gvr) {
            sender.send_replace(true);
            return Running { cancel, settled };
        }

        // The group of a CRD always has a dot.
        let may_be_custom = !key.user.is_empty() && gvr.group.contains('.');
        let watch = PluginWatch {
            client: (self.clients)(&key.user),
            key,
            gvr,
            discovery: may_be_custom.then(|| self.discovery()),
            inbox: self.inbox.clone(),
            settled: sender,
        };
        self.tracker.spawn(cancel.clone().run_until_cancelled_owned(watch.run(self.inbox.hold())));
        Running { cancel, settled }
    }

    fn discovery(&self) -> Discovery {
        let start = || {
            let discovery = Discovery::default();
            let followed = discovery.clone();
            let caches = Caches::new(self.definitions.clone(), self.tracker.clone(), self.cancel.clone());
            self.tracker.spawn(self.cancel.clone().run_until_cancelled_owned(async move {
                followed.follow(&caches, Coverage::CustomResources).await;
            }));
            discovery
        };
        self.discovery.get_or_init(start).clone()
    }

    /// A secondary scheduler has no permission to read devices. Built-in plugins see none.
    fn is_unreadable(&self, gvr: &Gvr) -> bool {
        self.is_secondary && gvr.group == Surrounding::ResourceClaim.gvr().group
    }

    /// Waits for all initial lists, up to a timeout.
    pub(crate) async fn settled(&self) {
        let mut all: Vec<Receiver<bool>> = self.watched.lock().values().map(|r| r.settled.clone()).collect();
        all.extend(self.surroundings.lock().iter().map(|r| r.settled.clone()));
        let wait = async {
            for mut settled in all {
                _ = settled.wait_for(|settled| *settled).await;
            }
        };
        if tokio::time::timeout(SYNC_TIMEOUT, wait).await.is_err() {
            tracing::warn!("timed out listing the objects that scheduler plugins watch");
        }
    }

    fn start(
        &self,
        gvr: Gvr,
        options: ListOptions,
        handler: impl Fn(&Delta) + Send + Sync + 'static,
    ) -> Running {
        let client = (self.clients)("");
        let cancel = self.cancel.child_token();
        let (sender, settled) = channel(false);
        if self.is_unreadable(&gvr) {
            sender.send_replace(true);
            return Running { cancel, settled };
        }

        let (cache, run) = Informer::new(client, gvr, options)
            .with_not_served_retry(RETRY_INTERVAL)
            .with_handler(Box::new(handler))
            .start(cancel.clone());
        self.tracker.spawn(async move {
            tokio::join!(run, async {
                tokio::select! {
                    _ = cache.synced() => {}
                    () = cache.not_served() => {}
                }
                sender.send_replace(true);
            });
        });
        Running { cancel, settled }
    }
}
