//! Follows one watch of the plugins, also while its resource is defined, removed and defined again.
//!
//! No pod is scheduled between the start of a watch and its first list, so that no plugin takes the resource for empty.
//! That lasts at most [`SYNC_TIMEOUT`], and ends at once if the resource is not served or the user may not read it.

use super::{RETRY_INTERVAL, SYNC_TIMEOUT};
use crate::objects::WatchKey;
use crate::runner::inbox::{Hold, Inbox};
use futures::FutureExt;
use orlop_apimachinery::{Gvr, Reason};
use orlop_client::{ApiClient, Cache, Delta, Discovery, DynamicApi, Informer, ListOptions};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// How long a watch waits to learn whether its CRD exists.
const DEFINITION_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a watch of pods is checked for a lost permission.
const PERMISSION_INTERVAL: Duration = Duration::from_secs(1);

/// See the module.
pub(super) struct PluginWatch {
    pub(super) key: Arc<WatchKey>,
    pub(super) gvr: Gvr,
    /// The API server, as the watch's user.
    pub(super) client: Arc<dyn ApiClient>,
    /// Only if a custom plugin watches what may be a custom resource.
    pub(super) discovery: Option<Discovery>,
    pub(super) inbox: Arc<Inbox>,
    pub(super) settled: watch::Sender<bool>,
}

impl PluginWatch {
    /// Runs until it is dropped. `hold` must have been taken before the watch's plugins were installed.
    pub(super) async fn run(self, mut hold: Hold) {
        let Some(discovery) = &self.discovery else { return self.follow(hold).await };
        _ = timeout(DEFINITION_TIMEOUT, discovery.changes().wait_for(|served| served.is_discovered())).await;

        // Each definition has other objects, so the plugins start again without any.
        let mut definitions = discovery.definitions();
        loop {
            let uid = discovery.definition_uid(&self.gvr);
            let redefined = async {
                while definitions.changed().await.is_ok() && discovery.definition_uid(&self.gvr) == uid {}
            };
            tokio::select! {
                () = self.follow(hold) => return,
                () = redefined => {}
            }

            hold = self.inbox.hold();
            self.inbox.begun(&self.key);
        }
    }

    fn options(&self) -> ListOptions {
        ListOptions::labels(&self.key.label_selector).within(&self.key.namespace)
    }

    fn informer(&self) -> Informer {
        let inbox = self.inbox.clone();
        let key = self.key.clone();
        let handler = move |delta: &Delta| {
            if let Some(object) = delta.latest() {
                inbox.watched(&key, object, delta.new.clone());
            }
        };

        let informer = Informer::new(self.client.clone(), self.gvr.clone(), self.options())
            .with_handler(Box::new(handler));
        match &self.discovery {
            Some(discovery) => informer.with_discovery(discovery.clone()),
            None if self.key.user.is_empty() => informer.with_not_served_retry(RETRY_INTERVAL),
            None => informer,
        }
    }

    /// Delivers the objects, and ends the hold.
    async fn follow(&self, hold: Hold) {
        let (cache, run) = self.informer().start(CancellationToken::new());

        let (release, mut released) = watch::channel(false);
        let holding = async {
            tokio::select! {
                () = cache.not_served() => {}
                () = cache.forbidden() => {}
                _ = released.wait_for(|is_released| *is_released) => {}
                () = sleep(SYNC_TIMEOUT) => {
                    tracing::warn!(gvk = %self.gvr, "timed out listing objects that a scheduler plugin watches");
                }
            }
            drop(hold);
        };

        // This may be known only after the hold has timed out.
        let missing = async {
            cache.not_served().await;
            self.settled.send_replace(true);
        };

        tokio::join!(run, holding, missing, async {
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
        loop {
            sleep(PERMISSION_INTERVAL).await;
            if cache.watching().now_or_never().is_none() && self.is_forbidden().await {
                self.inbox.permitted(&self.key, false);
                cache.watching().await;
                self.inbox.permitted(&self.key, true);
            }
        }
    }

    /// Asks the API server, because the informer may be in a long backoff.
    async fn is_forbidden(&self) -> bool {
        // No object has this name, so none is transferred.
        let options = ListOptions {
            field_selector: "metadata.name=-".to_owned(),
            resource_version: Some(0),
            ..self.options()
        };
        let listed = DynamicApi::dynamic(&*self.client, &self.gvr, "").list_matching(&options).await;
        listed.is_err_and(|error| error.is(Reason::Forbidden))
    }
}
