//! Queries to a cluster's API. They run on a master, as `orlop cluster ask`, so SSH is the only access needed and no
//! credential leaves the machines.
//!
//! Queries and responses are exchanged between different releases: only add to them, and never change them.

mod drain;

use crate::version::Version;
use bytes::Bytes;
use http::Method;
use jiff::Timestamp;
use orlop_apimachinery::Reason;
use orlop_client::https::HttpsClient;
use orlop_client::{Api, ApiClient, ApiError, ListOptions, Patch};
use orlop_join::master::{Master, Masters, PATH};
use orlop_join::token::{JoinToken, NAMESPACE, Role, SECRET_PREFIX};
use orlop_join::trust;
use orlop_types::coordination::v1::Lease;
use orlop_types::core::v1::{ConfigMap, Endpoints, NodeSystemInfo, Secret};
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::prelude::*;
use orlop_types::resources::NODES;
use orlop_types::{kind, nullable};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The ConfigMap that lists the machines managed by `apply`. Node objects are unsuitable, because a node can modify its
/// own.
const RECORDS: &str = "orlop-machines";
/// The annotation on a Node that was cordoned by one of these commands.
const DRAINED: &str = "orlop.dev/drained";
const TOKEN_TTL: Duration = Duration::from_secs(3600);
/// Maximum lag, in log entries, at which a master counts as caught up.
const MAX_LAG: u64 = 256;
/// How long one query waits for a condition. To wait longer, repeat the query.
const MAX_WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(150);

type Result<T, E = QueryError> = std::result::Result<T, E>;

/// A query failed on the master. It can be repeated.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    #[error("an API request failed")]
    Api(#[from] ApiError),
    #[error("invalid JSON")]
    Json(#[from] serde_json::Error),
    #[error("the cluster does not publish its CA")]
    NoCa,
}

/// A query. Those that wait return a description of what is still pending, or `null`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Query {
    /// Returns a [`View`].
    View,
    /// Creates a join token.
    Token { master: bool },
    /// Revokes a token.
    Revoke { id: String },
    /// Waits until a node is ready and has renewed its Lease after `since`, by its own clock.
    Ready { node: String, since: Timestamp, version: Option<Version> },
    /// Waits until all masters are reachable and have caught up.
    Whole,
    /// Cordons a node and waits until its pods are evicted. Pods without a controller are evicted only if `all` is set.
    Drain { node: String, all: bool },
    /// Uncordons a node that `Drain` cordoned.
    Reopen { node: String },
    /// Removes a master from the store's membership.
    Dismiss { node: String },
    /// Deletes a Node.
    Forget { node: String },
    /// Records machines, or forgets those with `None`, and sets the labels of their Nodes.
    Record(BTreeMap<String, Option<Record>>),
}

/// How `apply` reached a machine, and which labels it set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Record {
    pub host: String,
    pub user: Option<String>,
    pub port: Option<u16>,
    pub labels: BTreeMap<String, String>,
}

/// A Node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Node {
    pub name: String,
    pub version: Option<Version>,
    pub is_ready: bool,
    pub is_drained: bool,
    pub labels: BTreeMap<String, String>,
}

/// The state of a cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct View {
    pub nodes: Vec<Node>,
    /// Empty with an external etcd.
    pub masters: Vec<Master>,
    /// The API server URLs that machines can join.
    pub servers: Vec<String>,
    pub records: BTreeMap<String, Record>,
}

impl View {
    pub(crate) fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }

    pub(crate) fn master(&self, name: &str) -> Option<&Master> {
        self.masters.iter().find(|master| master.name == name)
    }
}

/// A view of a Node. It lacks the times that a node writes, because one unreadable Node would stop every join and upgrade.
#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredNode {
    metadata: ObjectMeta,
    spec: NodeSpec,
    status: NodeStatus,
}

kind!(StoredNode, NODES, metadata);

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeSpec {
    unschedulable: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeStatus {
    #[serde(deserialize_with = "nullable")]
    conditions: Vec<Condition>,
    node_info: NodeSystemInfo,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
}

impl From<StoredNode> for Node {
    fn from(node: StoredNode) -> Self {
        Self {
            name: node.name().to_owned(),
            version: Version::parse(&node.status.node_info.kubelet_version),
            is_ready: node.status.conditions.iter().any(|it| it.r#type == "Ready" && it.status == "True"),
            is_drained: node.annotation(DRAINED).is_some(),
            labels: node.metadata.labels.unwrap_or_default(),
        }
    }
}

/// All Nodes.
///
/// # Errors
/// [`ApiError`]
pub async fn nodes(client: &dyn ApiClient, resource_version: Option<u64>) -> Result<Vec<Node>, ApiError> {
    let options = ListOptions { resource_version, ..ListOptions::default() };
    Api::<StoredNode>::all(client).list_each(&options).await?.map(|node| Ok(node?.into())).collect()
}

async fn masters(client: &HttpsClient) -> Result<Vec<Master>> {
    match client.raw(Method::GET, PATH, Bytes::new()).await {
        Err(error) if error.is(Reason::BadRequest) => Ok(Vec::new()),
        answer => Ok(serde_json::from_slice::<Masters>(&answer?)?.items),
    }
}

async fn records(client: &HttpsClient) -> Result<BTreeMap<String, Record>> {
    let map = Api::<ConfigMap>::namespaced(client, NAMESPACE).get_opt(RECORDS).await?;
    let texts = map.and_then(|map| map.data).into_iter().flatten();
    Ok(texts.filter_map(|(name, text)| Some((name, serde_json::from_str(&text).ok()?))).collect())
}

/// Returns the URLs of the API servers.
async fn servers(client: &HttpsClient) -> Result<Vec<String>> {
    let endpoints = Api::<Endpoints>::namespaced(client, "default").get_opt("kubernetes").await?;
    let subset = endpoints.and_then(|it| it.subsets?.into_iter().next()).unwrap_or_default();

    let port = subset.ports.iter().flatten().next().and_then(|it| it.port.try_into().ok()).unwrap_or(6443);
    let addresses = subset.addresses.iter().flatten().filter_map(|address| address.ip.parse().ok());
    Ok(addresses.map(|ip| format!("https://{}", std::net::SocketAddr::new(ip, port))).collect())
}

async fn view(client: &HttpsClient) -> Result<View> {
    Ok(View {
        servers: servers(client).await?,
        nodes: nodes(client, None).await?,
        masters: masters(client).await?,
        records: records(client).await?,
    })
}

async fn token(client: &HttpsClient, master: bool) -> Result<String> {
    let ca = trust::published_ca(client).await?;
    let token = ca.and_then(|ca| JoinToken::new(&ca)).ok_or(QueryError::NoCa)?;

    let role = if master { Role::Master } else { Role::Worker };
    let secret = token.secret(role, TOKEN_TTL, "orlop cluster apply", Timestamp::now());
    Api::<Secret>::namespaced(client, NAMESPACE).create(&secret).await?;
    Ok(token.to_string())
}

async fn ready(
    client: &HttpsClient,
    name: &str,
    since: Timestamp,
    version: Option<Version>,
) -> Result<Option<String>> {
    let lease = Api::<Lease>::namespaced(client, "kube-node-lease").get_opt(name).await?;
    let renewed = lease.and_then(|lease| lease.spec?.renew_time);
    let node = Api::<StoredNode>::all(client).get_opt(name).await?.map(Node::from).unwrap_or_default();

    let missing = if renewed.is_none_or(|renewed| renewed.0 < since) {
        "the node has not reported to the cluster"
    } else if version.is_some_and(|version| node.version != Some(version)) {
        "its Node has another version"
    } else if !node.is_ready {
        "its Node is not ready"
    } else {
        return Ok(None);
    };
    Ok(Some(missing.to_owned()))
}

async fn masters_healthy(client: &HttpsClient) -> Result<Option<String>> {
    let all = masters(client).await?;
    if all.len() < 2 {
        return Ok(None);
    }
    for Master { name, address, role, lag, .. } in all {
        let connect = tokio::time::timeout(MAX_WAIT, tokio::net::TcpStream::connect(&address));
        if !matches!(connect.await, Ok(Ok(_))) {
            return Ok(Some(format!("the master {name} is not responding at {address}")));
        }
        if role == "learner" || lag.is_none_or(|lag| lag > MAX_LAG) {
            return Ok(Some(format!("the master {name} has not caught up")));
        }
    }
    Ok(None)
}

async fn record(client: &HttpsClient, changes: &BTreeMap<String, Option<Record>>) -> Result<()> {
    let before = records(client).await?;
    let mut data = BTreeMap::new();
    for (name, record) in changes {
        data.insert(name, record.as_ref().map(serde_json::to_string).transpose()?);
        if let Some(record) = record {
            relabel(client, name, before.get(name), record).await?;
        }
    }

    let maps = Api::<ConfigMap>::namespaced(client, NAMESPACE);
    match maps.patch(RECORDS, Patch::merge(json!({"data": data}))).await {
        Err(error) if error.is_not_found() => {
            data.retain(|_, record| record.is_some());
            let map =
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": RECORDS}, "data": data});
            maps.create(&map).await?
        }
        patched => patched?,
    };
    Ok(())
}

/// Replaces the labels of a Node that its previous record had set.
async fn relabel(client: &HttpsClient, name: &str, previous: Option<&Record>, record: &Record) -> Result<()> {
    let removed = previous.into_iter().flat_map(|it| it.labels.keys()).map(|key| (key, None));
    let added = record.labels.iter().map(|(key, value)| (key, Some(value)));
    let labels: BTreeMap<_, _> = removed.chain(added).collect();
    if labels.is_empty() {
        return Ok(());
    }

    match Api::<StoredNode>::all(client)
        .patch(name, Patch::merge(json!({"metadata": {"labels": labels}})))
        .await
    {
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(()),
    }
}

async fn wait(look: impl AsyncFn() -> Result<Option<String>>) -> Result<Value> {
    let started_at = tokio::time::Instant::now();
    loop {
        match look().await? {
            Some(_) if started_at.elapsed() < MAX_WAIT => tokio::time::sleep(POLL_INTERVAL).await,
            missing => return Ok(missing.into()),
        }
    }
}

/// Executes a query. Every query can safely be repeated.
///
/// # Errors
/// [`QueryError`]
pub async fn answer(client: &HttpsClient, query: Query) -> Result<Value> {
    match &query {
        Query::View => return Ok(serde_json::to_value(view(client).await?)?),
        Query::Token { master } => return Ok(token(client, *master).await?.into()),
        Query::Ready { node, since, version } => {
            return wait(async || ready(client, node, *since, *version).await).await;
        }
        Query::Whole => return wait(async || masters_healthy(client).await).await,
        Query::Drain { node, all } => {
            drain::cordon(client, node).await?;
            return wait(async || drain::evict(client, node, *all).await).await;
        }
        Query::Reopen { node } => drain::uncordon(client, node).await?,
        Query::Revoke { id } => {
            Api::<Secret>::namespaced(client, NAMESPACE).delete(&format!("{SECRET_PREFIX}{id}")).await?;
        }
        Query::Dismiss { node } => {
            if let Some(master) = masters(client).await?.iter().find(|master| master.name == *node)
                && let Err(error) =
                    client.raw(Method::DELETE, &format!("{PATH}/{}", master.id), Bytes::new()).await
                && !error.is_not_found()
            {
                return Err(error.into());
            }
        }
        Query::Forget { node } => _ = Api::<StoredNode>::all(client).delete(node).await?,
        Query::Record(changes) => record(client, changes).await?,
    }
    Ok(Value::Null)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_that_a_node_has_written_does_not_make_it_unreadable() {
        let time = "9999-12-31T23:59:59Z";
        let stored = json!({
            "spec": {"taints": [{"key": "a", "effect": "NoExecute", "timeAdded": time}]},
            "status": {"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": time}]},
        });
        assert!(Node::from(StoredNode::from_manifest(&stored).unwrap()).is_ready);
    }
}
