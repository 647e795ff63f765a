//! Tracks the resources that the API serves.
//!
//! Discovery runs once, and again when CustomResourceDefinitions change.

use orlop_apimachinery::Gvr;
use orlop_client::{ApiClient, Informer, ListOptions};
use parking_lot::RwLock;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

static DEFINITIONS: Gvr = Gvr::new("apiextensions.k8s.io", "v1", "customresourcedefinitions");

/// The delay before failed discovery is retried.
const RETRY: Duration = Duration::from_secs(5);

/// The latest discovery result.
#[derive(Default)]
pub(crate) struct Discovery {
    served: RwLock<Option<HashSet<Gvr>>>,
}

impl Discovery {
    /// Whether the API is known not to serve a resource.
    pub(crate) fn lacks(&self, gvr: &Gvr) -> bool {
        self.served.read().as_ref().is_some_and(|served| !served.contains(gvr))
    }

    /// Keeps the result up to date until `cancel` fires, and notifies `changed` of changes.
    pub(crate) async fn follow(
        &self,
        client: Arc<dyn ApiClient>,
        changed: &Notify,
        cancel: CancellationToken,
    ) {
        let defined = Arc::new(Notify::new());
        let definitions = Informer::new(client.clone(), DEFINITIONS.clone(), ListOptions::default())
            .with_handler({
                let defined = defined.clone();
                Box::new(move |_| defined.notify_one())
            });
        let (_cache, following) = definitions.start(cancel);
        let discovering = async {
            loop {
                match client.resources().await {
                    Ok(resources) => {
                        let served = Some(resources.into_iter().map(|resource| resource.gvr).collect());
                        if *self.served.read() != served {
                            *self.served.write() = served;
                            changed.notify_one();
                        }
                        defined.notified().await;
                    }
                    Err(error) => {
                        tracing::warn!(%error, "the resources of the API could not be discovered, retrying");
                        tokio::time::sleep(RETRY).await;
                    }
                }
            }
        };
        tokio::select! {
            () = following => {}
            () = discovering => {}
        }
    }
}
