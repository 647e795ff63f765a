//! Follows one watch of the plugins, also while its resource is defined, removed and defined again.
//!
//! No pod is scheduled between the start of a watch and its first list, so that no plugin takes the resource for empty.
//! That lasts at most [`SYNC_TIMEOUT`], and ends at once if the resource is not served or the user may not read it.

use super::{SYNC_TIMEOUT, probe};
use crate::objects::WatchKey;
use crate::runner::inbox::{Hold, Inbox};
use futures::FutureExt;
use orlop_apimachinery::json::items;
use orlop_apimachinery::{Gvr, Object, Reason};
use orlop_client::{ApiClient, Cache, Delta, Informer, ListOptions};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

static CRDS: Gvr = Gvr::new("apiextensions.k8s.io", "v1", "customresourcedefinitions");

/// How often a custom plugin's resource is retried without a CRD, since an aggregated API has none.
const UNDEFINED_RETRY: Duration = Duration::from_secs(1);
/// An API server serves a resource shortly after its CRD is established.
const DEFINED_RETRY: Duration = Duration::from_millis(50);
/// How long a watch waits to learn whether its CRD exists.
const DEFINITION_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a watch of pods is checked for a lost permission.
const PERMISSION_INTERVAL: Duration = Duration::from_secs(1);

/// The UID of the established CRD that serves the resource.
type Definition = Option<Box<str>>;

/// See the module.
pub(super) struct PluginWatch {
    pub(super) key: Arc<WatchKey>,
    /// The API server, as the watch's user.
    pub(super) client: Arc<dyn ApiClient>,
    pub(super) definitions: Arc<dyn ApiClient>,
    pub(super) inbox: Arc<Inbox>,
    pub(super) settled: watch::Sender<bool>,
}

impl PluginWatch {
    /// Runs until it is dropped. `hold` must have been taken before the watch's plugins were installed.
    pub(super) async fn run(self, hold: Hold) {
        let gvr = self.gvr();
        // The group of a CRD always has a dot.
        if self.key.user.is_empty() || !gvr.group.contains('.') {
            return self.follow(hold, false).await;
        }

        let (sender, definition) = watch::channel(None);
        let options = ListOptions {
            field_selector: format!("metadata.name={}.{}", gvr.resource, gvr.group),
            ..ListOptions::default()
        };
        let handler = move |delta: &Delta| {
            let serving = delta.new.as_ref().filter(|crd| serves(crd, &gvr.version));
            let uid: Definition = serving.map(|crd| crd.uid().into());
            sender.send_if_modified(|known| std::mem::replace(known, uid.clone()) != uid);
        };
        let informer = Informer::new(self.definitions.clone(), CRDS.clone(), options);
        let (cache, run) = informer.with_handler(Box::new(handler)).start(CancellationToken::new());

        tokio::join!(run, async {
            _ = timeout(DEFINITION_TIMEOUT, cache.synced()).await;
            self.follow_each_definition(definition, hold).await;
        });
    }

    fn gvr(&self) -> Gvr {
        Gvr::from_api_version(&self.key.api_version, &self.key.resource)
    }

    fn options(&self) -> ListOptions {
        ListOptions {
            namespace: self.key.namespace.clone(),
            label_selector: self.key.label_selector.clone(),
            ..ListOptions::default()
        }
    }

    /// Starts the watch again whenever its definition changes. An informer alone would notice that only after a pause.
    async fn follow_each_definition(&self, mut definition: watch::Receiver<Definition>, mut hold: Hold) {
        loop {
            let is_defined = definition.borrow_and_update().is_some();
            tokio::select! {
                () = self.follow(hold, is_defined) => return,
                Ok(()) = definition.changed() => {}
            }

            hold = self.inbox.hold();
            self.inbox.begun(&self.key);
        }
    }

    /// Delivers the objects, and ends the hold.
    async fn follow(&self, hold: Hold, is_defined: bool) {
        let (release, mut released) = watch::channel(false);
        let holding = async {
            if timeout(SYNC_TIMEOUT, released.wait_for(|it| *it)).await.is_err() {
                tracing::warn!(gvk = %self.gvr(), "timed out listing objects that a scheduler plugin watches");
            }
            drop(hold);
        };

        tokio::join!(holding, async {
            self.until_served(is_defined, &release).await;
            self.inform(&release).await;
        });
    }

    async fn until_served(&self, is_defined: bool, release: &watch::Sender<bool>) {
        let began = tokio::time::Instant::now();
        let interval = if self.key.user.is_empty() { super::RETRY_INTERVAL } else { UNDEFINED_RETRY };

        while let Err(error) = probe(self.client.as_ref(), &self.gvr(), &self.options()).await {
            if !error.is_not_found() {
                release.send_modify(|is_released| *is_released |= error.is(Reason::Forbidden));
                return;
            }
            if is_defined && began.elapsed() < SYNC_TIMEOUT {
                sleep(DEFINED_RETRY).await;
                continue;
            }

            self.settled.send_replace(true);
            if !release.send_replace(true) {
                tracing::info!(gvk = %self.gvr(), "resource is not served; the scheduler treats it as empty");
            }
            sleep(interval).await;
        }
    }

    async fn inform(&self, release: &watch::Sender<bool>) {
        let inbox = self.inbox.clone();
        let key = self.key.clone();
        let handler = move |delta: &Delta| {
            if let Some(object) = delta.latest() {
                inbox.watched(&key, object, delta.new.clone());
            }
        };
        let informer = Informer::new(self.client.clone(), self.gvr(), self.options());
        let (cache, run) = informer.with_handler(Box::new(handler)).start(CancellationToken::new());

        tokio::join!(run, async {
            cache.synced().await;
            self.inbox.permitted(&self.key, true);
            self.settled.send_replace(true);
            release.send_replace(true);

            if self.key.is_of_pods() {
                self.follow_permission(&cache).await;
            }
        });
    }

    /// Reports when the user may no longer read the pods, and when it may again.
    async fn follow_permission(&self, cache: &Cache) {
        let is_forbidden = async || {
            let result = probe(self.client.as_ref(), &self.gvr(), &self.options()).await;
            result.is_err_and(|error| error.is(Reason::Forbidden))
        };

        loop {
            sleep(PERMISSION_INTERVAL).await;
            if cache.watching().now_or_never().is_none() && is_forbidden().await {
                self.inbox.permitted(&self.key, false);
                cache.watching().await;
                self.inbox.permitted(&self.key, true);
            }
        }
    }
}

/// Whether a CRD is established and serves a version.
fn serves(crd: &Object, version: &str) -> bool {
    let conditions = crd.value_at("status.conditions");
    let versions = crd.value_at("spec.versions");

    items(&conditions).any(|it| it["type"] == "Established" && it["status"] == "True")
        && items(&versions).any(|it| it["name"] == version && it["served"] == true)
}
