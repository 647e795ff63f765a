//! How a machine that is no master follows the cluster's keys, and says which certificates it has.
//!
//! The ConfigMap `kube-public/cluster-info` only says *that* something has changed, since more people may write it than may
//! choose a CA. What has changed, the masters say themselves.

use crate::trust::{NAME, NAMESPACE};
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::https::HttpsClient;
use orlop_client::{ApiClient, ApiError, Informer, ListOptions, PatchType, ResourceRef, WriteOptions};
use orlop_pki::{Description, NodeKeys, Trust};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Where masters give a [`Trust`].
pub const TRUST_PATH: &str = "/orlop/v1/trust";
/// Of a Node: its [`Report`].
const ANNOTATION: &str = "orlop.dev/certificates";
/// The masters are asked that often without a sign.
const PERIOD: Duration = Duration::from_secs(3600);
/// How often a master that does not know of a change yet is asked again; the pause doubles from a tenth of a second.
const TRIES: u32 = 10;

/// The certificates of one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The generation of the keyring that all of them agree with.
    pub generation: u64,
    /// By the names of their files.
    pub certificates: BTreeMap<String, Description>,
}

impl Report {
    /// Of these certificates.
    #[must_use]
    pub fn new(generation: u64, certificates: Vec<(&str, Description)>) -> Self {
        Self {
            generation,
            certificates: certificates.into_iter().map(|(name, it)| (name.to_owned(), it)).collect(),
        }
    }

    /// What a Node says.
    #[must_use]
    pub fn of(node: &Object) -> Option<Self> {
        serde_json::from_str(node.to_value()["metadata"]["annotations"][ANNOTATION].as_str()?).ok()
    }

    pub(crate) async fn tell(&self, client: &dyn ApiClient, node: &str) -> Result<(), ApiError> {
        let patch = json!({"metadata": {"annotations": {ANNOTATION: json!(self).to_string()}}});
        let nodes = Gvr::new("", "v1", "nodes");
        let at = ResourceRef::new(&nodes, "", node);
        client.patch(at, PatchType::Merge, patch.to_string().into(), &WriteOptions::default()).await.map(drop)
    }
}

/// Asks the masters. `None` where they give no answer, or are of a release that has none.
pub async fn ask(client: &HttpsClient) -> Option<Trust> {
    let answer = client.raw(Method::GET, TRUST_PATH, Bytes::new()).await;
    serde_json::from_slice(&answer.inspect_err(|error| tracing::debug!(%error, "no word of the keys")).ok()?)
        .ok()
}

/// Keeps what a node trusts as the masters say, until `cancel`.
pub async fn follow(client: HttpsClient, keys: Arc<NodeKeys>, cancel: CancellationToken) {
    let (sign, mut signs) = watch::channel(0);
    let options = ListOptions {
        namespace: NAMESPACE.to_owned(),
        field_selector: format!("metadata.name={NAME}"),
        ..ListOptions::default()
    };
    let informer = Informer::new(Arc::new(client.clone()), Gvr::new("", "v1", "configmaps"), options);
    let informer = informer.with_handler(Box::new(move |delta| {
        if let Some(info) = &delta.new {
            let said = info.to_value()["data"][orlop_pki::GENERATION].as_str().and_then(|it| it.parse().ok());
            sign.send_replace(said.unwrap_or(0));
        }
    }));
    let (_cache, watching) = informer.start(cancel.clone());
    let work = async {
        loop {
            let is_signed = matches!(tokio::time::timeout(PERIOD, signs.changed()).await, Ok(Ok(())));
            for attempt in 0..TRIES {
                let (said, own) = (*signs.borrow_and_update(), keys.trust().generation);
                if is_signed && said == own {
                    break;
                }
                // An older one counts where the cluster was restored, and not where a master lags.
                if let Some(trust) =
                    ask(&client).await.filter(|it| it.generation == said || it.generation > own)
                {
                    let is_last = trust.generation >= said;
                    if let Err(error) = keys.follow(trust) {
                        tracing::error!(%error, "this node cannot follow the keys of the cluster");
                    } else if is_last {
                        break;
                    }
                }
                tokio::time::sleep(Duration::from_millis(100 << attempt)).await;
            }
        }
    };
    tokio::join!(watching, cancel.run_until_cancelled(work));
}
