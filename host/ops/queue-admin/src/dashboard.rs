//! Asks a master's dashboard for summaries of objects that the user may not list.

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::Reason;
use orlop_client::HttpsClient;
use orlop_responses::queues::{ClusterCapacity, OwnUsage, QueueNode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

/// Returns what a user may see who cannot list QueueUsages. The namespace is a valid name, or empty.
pub(crate) async fn own_usage(client: &HttpsClient, namespace: &str) -> Result<OwnUsage> {
    get(client, &format!("queue-usage?namespace={namespace}")).await.context("cannot read your usage")
}

pub(crate) async fn capacity(client: &HttpsClient) -> Result<ClusterCapacity> {
    get(client, "queue-capacity").await.context("cannot read the free capacity")
}

/// Returns all nodes, and whether each matches one of the label selectors. The namespace is a valid name.
pub(crate) async fn nodes(
    client: &HttpsClient,
    namespace: &str,
    selectors: &[String],
) -> Result<Vec<QueueNode>> {
    let selectors = selectors.join("|");
    let selectors = utf8_percent_encode(&selectors, NON_ALPHANUMERIC);
    let route = format!("queue-nodes?namespace={namespace}&selectors={selectors}");
    get(client, &route).await.context("cannot read the names and sizes of the nodes")
}

async fn get<T: DeserializeOwned>(client: &HttpsClient, route: &str) -> Result<T> {
    match client.raw(Method::GET, &format!("/dashboard/api/{route}"), Bytes::new()).await {
        Err(error) if error.is_not_found() || error.is(Reason::Forbidden) => bail!(
            "the master has its dashboard disabled, runs an older version, or does not let you list BatchQueues; \
             ask an administrator"
        ),
        body => Ok(serde_json::from_slice(&body?)?),
    }
}
