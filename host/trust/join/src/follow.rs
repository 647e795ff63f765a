//! Keeps a worker's trusted CAs up to date, and reports which certificates it has.
//!
//! The ConfigMap `kube-public/cluster-info` only signals that something has changed, because more users may write it
//! than may choose a CA. The new CAs are fetched from the masters.

use crate::trust::{NAME, NAMESPACE};
use backon::{BackoffBuilder, ExponentialBuilder};
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::Object;
use orlop_client::https::HttpsClient;
use orlop_client::{Api, ApiClient, ApiError, Informer, ListOptions, Patch};
use orlop_pki::{Description, NodeKeys, Trust};
use orlop_types::core::v1::{ConfigMap, Node};
use orlop_types::prelude::*;
use orlop_types::resources::CONFIG_MAPS;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The path at which masters serve the [`Trust`].
pub const TRUST_PATH: &str = "/orlop/v1/trust";
/// The Node annotation that holds its [`Report`].
const ANNOTATION: &str = "orlop.dev/certificates";
/// How often the masters are polled when no change is signalled.
const PERIOD: Duration = Duration::from_secs(3600);
/// The retries while a master has not seen a change yet.
const RETRIES: ExponentialBuilder =
    ExponentialBuilder::new().with_min_delay(Duration::from_millis(100)).with_max_times(10);

/// The certificates of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The keyring generation that all the certificates are consistent with.
    pub generation: u64,
    /// The certificates, by file name.
    pub certificates: BTreeMap<String, Description>,
}

impl Report {
    /// Creates a report for these certificates.
    #[must_use]
    pub fn new(generation: u64, certificates: Vec<(&str, Description)>) -> Self {
        Self {
            generation,
            certificates: certificates.into_iter().map(|(name, it)| (name.to_owned(), it)).collect(),
        }
    }

    /// Reads the report from a Node's annotation.
    #[must_use]
    pub fn of(node: &Object) -> Option<Self> {
        serde_json::from_str(&node.annotation(ANNOTATION)?).ok()
    }

    pub(crate) async fn publish(&self, client: &dyn ApiClient, node: &str) -> Result<(), ApiError> {
        let patch = json!({"metadata": {"annotations": {ANNOTATION: json!(self).to_string()}}});
        Api::<Node>::all(client).patch(node, Patch::merge(patch)).await.map(drop)
    }
}

/// Fetches the trusted CAs. Returns `None` if the masters do not respond or their release lacks the endpoint.
pub async fn fetch_trust(client: &HttpsClient) -> Option<Trust> {
    let answer = client.raw(Method::GET, TRUST_PATH, Bytes::new()).await;
    serde_json::from_slice(
        &answer.inspect_err(|error| tracing::debug!(%error, "could not fetch the trusted CAs")).ok()?,
    )
    .ok()
}

/// The generation is only a signal, so an unreadable ConfigMap is like one without it.
fn announced_generation(info: &Object) -> Option<u64> {
    ConfigMap::decode(info).ok()?.data?.get(orlop_pki::GENERATION)?.parse().ok()
}

/// Keeps a node's trusted CAs in sync with the masters until `cancel` fires.
pub async fn follow(client: HttpsClient, keys: Arc<NodeKeys>, cancel: CancellationToken) {
    let (sign, mut signs) = watch::channel(0);
    let options = ListOptions {
        namespace: NAMESPACE.to_owned(),
        field_selector: format!("metadata.name={NAME}"),
        ..ListOptions::default()
    };
    let informer = Informer::new(Arc::new(client.clone()), CONFIG_MAPS.clone(), options);
    let informer = informer.with_handler(Box::new(move |delta| {
        if let Some(info) = &delta.new {
            sign.send_replace(announced_generation(info).unwrap_or(0));
        }
    }));
    let (_cache, watching) = informer.start(cancel.clone());
    let work = async {
        loop {
            let is_signed = matches!(tokio::time::timeout(PERIOD, signs.changed()).await, Ok(Ok(())));
            for pause in RETRIES.build() {
                let (said, own) = (*signs.borrow_and_update(), keys.trust().generation);
                if is_signed && said == own {
                    break;
                }
                // Accept an older generation if the cluster was restored, but not if a master is merely lagging.
                if let Some(trust) =
                    fetch_trust(&client).await.filter(|it| it.generation == said || it.generation > own)
                {
                    let is_last = trust.generation >= said;
                    if let Err(error) = keys.follow(trust) {
                        tracing::error!(%error, "could not update this node's trusted CAs");
                    } else if is_last {
                        break;
                    }
                }
                tokio::time::sleep(pause).await;
            }
        }
    };
    tokio::join!(watching, cancel.run_until_cancelled(work));
}
