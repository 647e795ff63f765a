//! Keeps all live masters in the endpoints of `default/kubernetes`.
//!
//! Each master has a Lease with its address. It renews the Lease only while there are other masters, so a single master
//! writes nothing. A master adds itself to the endpoints and removes masters whose Lease has not changed for a while.
//! It never adds others, so masters with different views do not fight. Clocks are not compared. A stopping master
//! removes itself and records that in its Lease.
//!
//! Source: `pkg/controlplane/reconcilers/lease.go`.

use crate::Config;
use bytes::Bytes;
use orlop_apimachinery::{Gvr, Status};
use orlop_client::lease::apiserver::{ADDRESS, LABEL, LEAVING, NODE_NAME};
use orlop_client::{ApiClient, ApiError, DeleteOptions, ListOptions, PatchType, ResourceRef, WriteOptions};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

static LEASES: Gvr = Gvr::new("coordination.k8s.io", "v1", "leases");
static ENDPOINTS: Gvr = Gvr::new("", "v1", "endpoints");
static SLICES: Gvr = Gvr::new("discovery.k8s.io", "v1", "endpointslices");

const NAMESPACE: &str = "kube-system";
const ALIASES: &str = "orlop.dev/aliases";
/// How often a master renews its Lease and checks the others.
const PERIOD: Duration = Duration::from_secs(5);
/// A master is considered dead if its Lease has not changed for this long.
const DEAD_AFTER: Duration = Duration::from_secs(17);
/// A Lease is deleted if it has not changed for this long.
const REMOVED_AFTER: Duration = Duration::from_secs(120);

/// The Lease of a master.
struct MasterLease {
    name: String,
    address: Option<IpAddr>,
    silent: Duration,
    is_leaving: bool,
}

/// Keeps this master in the endpoints.
pub(crate) struct Masters {
    client: Arc<dyn ApiClient>,
    own: IpAddr,
    node_name: String,
    port: u16,
    /// Comma-separated.
    aliases: String,
    /// For each Lease by name: its last seen version, and when that changed.
    seen: HashMap<String, (String, Instant)>,
    /// Whether the mark that a previous process left in this master's Lease has been cleared.
    has_arrived: bool,
}

impl Masters {
    pub(crate) fn new(client: Arc<dyn ApiClient>, config: &Config) -> Self {
        let (own, port, aliases) = (config.advertise_address, config.secure_port, config.aliases.join(","));
        let node_name = config.node_name.clone();
        Self { client, own, node_name, port, aliases, seen: HashMap::new(), has_arrived: false }
    }

    fn lease(&self) -> String {
        let digest = hex::encode(Sha256::digest(self.own.to_string()));
        format!("apiserver-{}", digest.get(..26).unwrap_or_default())
    }

    async fn look(&mut self) -> Result<Vec<MasterLease>, ApiError> {
        let options = ListOptions {
            namespace: NAMESPACE.to_owned(),
            label_selector: format!("{LABEL}=kube-apiserver"),
            resource_version: Some(0),
            ..ListOptions::default()
        };
        let mut known = Vec::new();
        for lease in self.client.list(&LEASES, &options).await?.items {
            let object = lease.to_value();
            let name = lease.name().to_owned();
            let version = object["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned();
            let seen = self.seen.entry(name.clone()).or_insert_with(|| (version.clone(), Instant::now()));
            if seen.0 != version {
                *seen = (version, Instant::now());
            }
            let address = object["metadata"]["annotations"][ADDRESS].as_str().and_then(|a| a.parse().ok());
            let is_leaving = object["metadata"]["annotations"][LEAVING].is_string();
            known.push(MasterLease { name, address, silent: seen.1.elapsed(), is_leaving });
        }
        self.seen.retain(|name, _| known.iter().any(|k| k.name == *name));
        Ok(known)
    }

    /// Updates an object, or creates it if it does not exist.
    async fn put(&self, gvr: &Gvr, namespace: &str, object: &Value) -> Result<(), ApiError> {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let (at, body) = (ResourceRef::new(gvr, namespace, name), Bytes::from(object.to_string()));
        let options = WriteOptions { field_manager: "kube-apiserver".to_owned(), ..WriteOptions::default() };
        match self.client.patch(at, PatchType::Merge, body.clone(), &options).await {
            Err(error) if error.is_not_found() => {
                self.client.create(ResourceRef { name: "", ..at }, body, &options).await.map(drop)
            }
            other => other.map(drop),
        }
    }

    /// Renews this master's Lease if other masters are watching it, and corrects the endpoints.
    pub(crate) async fn reconcile(&mut self) -> Result<(), ApiError> {
        let name = self.lease();
        let known = self.look().await?;
        if known.iter().any(|k| k.name == name && k.is_leaving) {
            if self.has_arrived {
                return Ok(());
            }
            self.annotate_leaving(Value::Null).await?;
        }
        let is_first_time = !std::mem::replace(&mut self.has_arrived, true);
        if is_first_time || known.len() > 1 || !known.iter().any(|k| k.name == name) {
            let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string();
            let lease = json!({
                "apiVersion": LEASES.api_version(), "kind": "Lease",
                "metadata": {
                    "name": name, "namespace": NAMESPACE,
                    "labels": {LABEL: "kube-apiserver"},
                    "annotations": {ADDRESS: self.own.to_string(), ALIASES: self.aliases, NODE_NAME: self.node_name},
                },
                "spec": {"holderIdentity": name, "leaseDurationSeconds": DEAD_AFTER.as_secs(), "renewTime": now},
            });
            self.put(&LEASES, NAMESPACE, &lease).await?;
        }
        for lease in known.iter().filter(|k| k.silent > REMOVED_AFTER && k.name != name) {
            let at = ResourceRef::new(&LEASES, NAMESPACE, &lease.name);
            match self.client.delete(at, &DeleteOptions::default()).await {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        let alive = known
            .iter()
            .filter(|k| k.silent < DEAD_AFTER && !k.is_leaving)
            .filter_map(|k| k.address)
            .collect();
        self.endpoints(&alive).await
    }

    async fn annotate_leaving(&self, word: Value) -> Result<(), ApiError> {
        let patch = Bytes::from(json!({"metadata": {"annotations": {LEAVING: word}}}).to_string());
        let name = self.lease();
        let at = ResourceRef::new(&LEASES, NAMESPACE, &name);
        self.client.patch(at, PatchType::Merge, patch, &WriteOptions::default()).await.map(drop)
    }

    async fn slice(&self) -> Result<Value, ApiError> {
        match self.client.get(ResourceRef::new(&SLICES, "default", "kubernetes")).await {
            Ok(slice) => Ok(slice.to_value()),
            Err(error) if error.is_not_found() => Ok(Value::Null),
            Err(error) => Err(error),
        }
    }

    /// Updates the endpoints, if necessary, to this master and the listed masters that are alive.
    async fn endpoints(&self, alive: &BTreeSet<IpAddr>) -> Result<(), ApiError> {
        let slice = self.slice().await?;
        let listed: BTreeSet<IpAddr> = addresses(&slice).collect();
        let mut masters: BTreeSet<IpAddr> = listed.intersection(alive).copied().collect();
        masters.insert(self.own);
        masters.retain(|ip| ip.is_ipv4() == self.own.is_ipv4());
        if listed == masters && slice["ports"][0]["port"] == self.port {
            return Ok(());
        }
        self.write(&masters).await
    }

    async fn write(&self, masters: &BTreeSet<IpAddr>) -> Result<(), ApiError> {
        let port = json!([{"name": "https", "port": self.port, "protocol": "TCP"}]);
        let ips: Vec<Value> = masters.iter().map(|ip| json!({"ip": ip.to_string()})).collect();
        let endpoints = json!({
            "apiVersion": "v1", "kind": "Endpoints",
            "metadata": {
                "name": "kubernetes", "namespace": "default",
                "labels": {"endpointslice.kubernetes.io/skip-mirror": "true"},
            },
            "subsets": [{"addresses": ips, "ports": port}],
        });
        self.put(&ENDPOINTS, "default", &endpoints).await?;
        let ready = |ip: &IpAddr| json!({"addresses": [ip.to_string()], "conditions": {"ready": true}});
        let slice = json!({
            "apiVersion": SLICES.api_version(), "kind": "EndpointSlice",
            "metadata": {
                "name": "kubernetes", "namespace": "default",
                "labels": {"kubernetes.io/service-name": "kubernetes"},
            },
            "addressType": if self.own.is_ipv4() { "IPv4" } else { "IPv6" },
            "endpoints": masters.iter().map(ready).collect::<Vec<Value>>(),
            "ports": port,
        });
        self.put(&SLICES, "default", &slice).await
    }

    /// Reconciles the endpoints until `cancel` fires.
    pub(crate) async fn keep(mut self, cancel: CancellationToken) {
        let mut said = false;
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(PERIOD.mul_f64(rand::random_range(0.9..1.1))) => {}
            }
            match self.reconcile().await {
                Ok(()) => said = false,
                Err(error) if !said => {
                    tracing::warn!(%error, "failed to update the endpoints of default/kubernetes, retrying");
                    said = true;
                }
                Err(_) => {}
            }
        }
    }
}

fn addresses(slice: &Value) -> impl Iterator<Item = IpAddr> {
    let endpoints = slice["endpoints"].as_array().into_iter().flatten();
    endpoints.filter_map(|endpoint| endpoint["addresses"][0].as_str()?.parse().ok())
}

/// Converts the error for reporting at startup.
pub(crate) fn status(error: ApiError) -> Status {
    match error {
        ApiError::Status(status) => status,
        ApiError::Transport { message } => Status::internal(message),
        ApiError::Decode(_) => Status::internal(error.to_string()),
    }
}

impl Masters {
    /// Removes this master from the endpoints, unless it is the only one. Returns whether there are others.
    pub(crate) async fn withdraw(&self) -> Result<bool, ApiError> {
        let others: BTreeSet<IpAddr> = addresses(&self.slice().await?).filter(|ip| *ip != self.own).collect();
        if others.is_empty() {
            return Ok(false);
        }
        self.annotate_leaving("true".into()).await?;
        self.write(&others).await.map(|()| true)
    }
}
