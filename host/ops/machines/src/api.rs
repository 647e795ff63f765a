//! Queries to a cluster's API. They run on a master, as `orlop cluster ask`, so SSH is the only access needed and no
//! credential leaves the machines.
//!
//! Queries and responses are exchanged between different releases: only add to them, and never change them.

mod drain;

use crate::version::Version;
use bytes::Bytes;
use http::Method;
use jiff::Timestamp;
use orlop_apimachinery::json::{items, text};
use orlop_apimachinery::{Gvr, Reason};
use orlop_client::https::HttpsClient;
use orlop_client::{ApiClient, ApiError, DeleteOptions, ListOptions, PatchType, ResourceRef, WriteOptions};
use orlop_join::master::{Master, Masters, PATH};
use orlop_join::token::{JoinToken, NAMESPACE, Role, SECRET_PREFIX};
use orlop_join::trust;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

static NODES: Gvr = Gvr::new("", "v1", "nodes");
static CONFIG_MAPS: Gvr = Gvr::new("", "v1", "configmaps");
static SECRETS: Gvr = Gvr::new("", "v1", "secrets");
static LEASES: Gvr = Gvr::new("coordination.k8s.io", "v1", "leases");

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

fn node(object: &Value) -> Node {
    let (meta, status) = (&object["metadata"], &object["status"]);
    let mut conditions = items(&status["conditions"]);
    Node {
        name: text(&meta["name"]).to_owned(),
        version: status["nodeInfo"]["kubeletVersion"].as_str().and_then(Version::parse),
        is_ready: conditions.any(|one| one["type"] == "Ready" && one["status"] == "True"),
        is_drained: meta["annotations"][DRAINED].is_string(),
        labels: serde_json::from_value(meta["labels"].clone()).unwrap_or_default(),
    }
}

/// All Nodes.
///
/// # Errors
/// [`ApiError`]
pub async fn nodes(client: &dyn ApiClient, resource_version: Option<u64>) -> Result<Vec<Node>, ApiError> {
    let all = client.list(&NODES, &ListOptions { resource_version, ..ListOptions::default() }).await?;
    Ok(all.items.iter().map(|object| node(&object.to_value())).collect())
}

/// Maps "not found" to `None`.
fn found<T>(result: Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        other => other.map(Some),
    }
}

async fn get(client: &HttpsClient, gvr: &Gvr, namespace: &str, name: &str) -> Result<Value> {
    let object = found(client.get(ResourceRef::new(gvr, namespace, name)).await)?;
    Ok(object.map(|object| object.to_value()).unwrap_or_default())
}

/// Returns whether the object exists.
async fn patch(client: &HttpsClient, at: ResourceRef<'_>, patch: &Value) -> Result<bool> {
    let body = Bytes::from(patch.to_string());
    Ok(found(client.patch(at, PatchType::Merge, body, &WriteOptions::default()).await)?.is_some())
}

async fn masters(client: &HttpsClient) -> Result<Vec<Master>> {
    match client.raw(Method::GET, PATH, Bytes::new()).await {
        Err(error) if error.is(Reason::BadRequest) => Ok(Vec::new()),
        answer => Ok(serde_json::from_slice::<Masters>(&answer?)?.items),
    }
}

async fn records(client: &HttpsClient) -> Result<BTreeMap<String, Record>> {
    let map = get(client, &CONFIG_MAPS, NAMESPACE, RECORDS).await?;
    let read =
        |(name, text): (&String, &Value)| Some((name.clone(), serde_json::from_str(text.as_str()?).ok()?));
    Ok(map["data"].as_object().into_iter().flatten().filter_map(read).collect())
}

async fn view(client: &HttpsClient) -> Result<View> {
    let endpoints = get(client, &Gvr::new("", "v1", "endpoints"), "default", "kubernetes").await?;
    let subset = &endpoints["subsets"][0];
    let port = subset["ports"][0]["port"].as_u64().and_then(|port| port.try_into().ok()).unwrap_or(6443);
    let addresses = items(&subset["addresses"]);
    let servers = addresses.filter_map(|one| one["ip"].as_str()?.parse().ok());
    let servers = servers.map(|ip| format!("https://{}", std::net::SocketAddr::new(ip, port))).collect();
    let (nodes, masters) = (nodes(client, None).await?, masters(client).await?);
    Ok(View { nodes, masters, servers, records: records(client).await? })
}

async fn token(client: &HttpsClient, master: bool) -> Result<String> {
    let ca = trust::ca_of(&get(client, &CONFIG_MAPS, trust::NAMESPACE, trust::NAME).await?);
    let token = ca.and_then(|ca| JoinToken::new(&ca)).ok_or(QueryError::NoCa)?;
    let role = if master { Role::Master } else { Role::Worker };
    let secret = token.secret(role, TOKEN_TTL, "orlop cluster apply", Timestamp::now()).to_string();
    client.create(ResourceRef::new(&SECRETS, NAMESPACE, ""), secret.into(), &WriteOptions::default()).await?;
    Ok(token.to_string())
}

async fn ready(
    client: &HttpsClient,
    name: &str,
    since: Timestamp,
    version: Option<Version>,
) -> Result<Option<String>> {
    let lease = get(client, &LEASES, "kube-node-lease", name).await?;
    let renewed = lease["spec"]["renewTime"].as_str().and_then(|time| time.parse::<Timestamp>().ok());
    let node = node(&get(client, &NODES, "", name).await?);
    let missing = if renewed.is_none_or(|renewed| renewed < since) {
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
    let (before, mut data) = (records(client).await?, serde_json::Map::new());
    for (name, record) in changes {
        data.insert(name.clone(), record.as_ref().map(serde_json::to_string).transpose()?.into());
        let Some(record) = record else { continue };
        let old = before.get(name).into_iter().flat_map(|old| old.labels.keys()).map(|key| (key, None));
        let labels: BTreeMap<_, _> =
            old.chain(record.labels.iter().map(|(key, value)| (key, Some(value)))).collect();
        if !labels.is_empty() {
            patch(client, ResourceRef::new(&NODES, "", name), &json!({"metadata": {"labels": labels}}))
                .await?;
        }
    }
    if !patch(client, ResourceRef::new(&CONFIG_MAPS, NAMESPACE, RECORDS), &json!({"data": data})).await? {
        data.retain(|_, record| !record.is_null());
        let map =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": RECORDS}, "data": data});
        client
            .create(
                ResourceRef::new(&CONFIG_MAPS, NAMESPACE, ""),
                map.to_string().into(),
                &WriteOptions::default(),
            )
            .await?;
    }
    Ok(())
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
    let delete = async |at| found(client.delete(at, &DeleteOptions::default()).await);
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
            let name = format!("{SECRET_PREFIX}{id}");
            found(
                client.delete(ResourceRef::new(&SECRETS, NAMESPACE, &name), &DeleteOptions::default()).await,
            )?;
        }
        Query::Dismiss { node } => {
            if let Some(master) = masters(client).await?.iter().find(|master| master.name == *node) {
                found(client.raw(Method::DELETE, &format!("{PATH}/{}", master.id), Bytes::new()).await)?;
            }
        }
        Query::Forget { node } => _ = delete(ResourceRef::new(&NODES, "", node)).await?,
        Query::Record(changes) => record(client, changes).await?,
    }
    Ok(Value::Null)
}
