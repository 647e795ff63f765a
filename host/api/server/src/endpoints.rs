//! Keeps all live masters in the endpoints of `default/kubernetes`.
//!
//! Each master has a Lease with its address. It renews the Lease only while there are other masters, so a single master
//! writes nothing. A master adds itself to the endpoints and removes masters whose Lease has not changed for a while.
//! It never adds others, so masters with different views do not fight. Clocks are not compared. A stopping master
//! removes itself and records that in its Lease.
//!
//! Source: `pkg/controlplane/reconcilers/lease.go`.

use crate::Config;
use orlop_apimachinery::Status;
use orlop_client::lease::apiserver::{ADDRESS, LABEL, LEAVING, NODE_NAME};
use orlop_client::{Api, ApiClient, ApiError, ListOptions, Patch};
use orlop_types::Kind;
use orlop_types::coordination::v1::Lease;
use orlop_types::core::v1::Endpoints;
use orlop_types::discovery::v1::EndpointSlice;
use orlop_types::resources::{ENDPOINT_SLICES, LEASES};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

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
    seen: HashMap<String, (u64, Instant)>,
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
            resource_version: Some(0),
            ..ListOptions::labels(format!("{LABEL}=kube-apiserver"))
        };
        let leases = self.leases().undecoded().list_matching(&options).await?;

        let mut known = Vec::new();
        for lease in leases {
            let name = lease.name().to_owned();
            let version = lease.meta().resource_version;
            let seen = self.seen.entry(name.clone()).or_insert_with(|| (version, Instant::now()));
            if seen.0 != version {
                *seen = (version, Instant::now());
            }

            let address = lease.annotation(ADDRESS).and_then(|address| address.parse().ok());
            let is_leaving = lease.annotation(LEAVING).is_some();
            known.push(MasterLease { name, address, silent: seen.1.elapsed(), is_leaving });
        }

        self.seen.retain(|name, _| known.iter().any(|k| k.name == *name));
        Ok(known)
    }

    fn leases(&self) -> Api<'_, Lease> {
        Api::namespaced(&*self.client, NAMESPACE)
    }

    /// Updates an object, or creates it if it does not exist.
    async fn put<K: Kind>(&self, namespace: &str, name: &str, object: Value) -> Result<(), ApiError> {
        let api = Api::<K>::namespaced(&*self.client, namespace).with_field_manager("kube-apiserver");
        match api.patch(name, Patch::merge(object.clone())).await {
            Err(error) if error.is_not_found() => api.create(&object).await.map(drop),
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
            self.put::<Lease>(NAMESPACE, &name, lease).await?;
        }
        for lease in known.iter().filter(|k| k.silent > REMOVED_AFTER && k.name != name) {
            self.leases().delete(&lease.name).await?;
        }
        let alive = known
            .iter()
            .filter(|k| k.silent < DEAD_AFTER && !k.is_leaving)
            .filter_map(|k| k.address)
            .collect();
        self.endpoints(&alive).await
    }

    async fn annotate_leaving(&self, word: Value) -> Result<(), ApiError> {
        let patch = Patch::merge(json!({"metadata": {"annotations": {LEAVING: word}}}));
        self.leases().patch(&self.lease(), patch).await.map(drop)
    }

    async fn slice(&self) -> Result<EndpointSlice, ApiError> {
        Ok(Api::namespaced(&*self.client, "default").get_opt("kubernetes").await?.unwrap_or_default())
    }

    /// Updates the endpoints, if necessary, to this master and the listed masters that are alive.
    async fn endpoints(&self, alive: &BTreeSet<IpAddr>) -> Result<(), ApiError> {
        let slice = self.slice().await?;
        let listed: BTreeSet<IpAddr> = addresses(&slice).collect();
        let mut masters: BTreeSet<IpAddr> = listed.intersection(alive).copied().collect();
        masters.insert(self.own);
        masters.retain(|ip| ip.is_ipv4() == self.own.is_ipv4());

        let port = slice.ports.iter().flatten().next().and_then(|first| first.port);
        if listed == masters && port == Some(self.port.into()) {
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
        self.put::<Endpoints>("default", "kubernetes", endpoints).await?;
        let ready = |ip: &IpAddr| json!({"addresses": [ip.to_string()], "conditions": {"ready": true}});
        let slice = json!({
            "apiVersion": ENDPOINT_SLICES.api_version(), "kind": "EndpointSlice",
            "metadata": {
                "name": "kubernetes", "namespace": "default",
                "labels": {"kubernetes.io/service-name": "kubernetes"},
            },
            "addressType": if self.own.is_ipv4() { "IPv4" } else { "IPv6" },
            "endpoints": masters.iter().map(ready).collect::<Vec<Value>>(),
            "ports": port,
        });
        self.put::<EndpointSlice>("default", "kubernetes", slice).await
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

fn addresses(slice: &EndpointSlice) -> impl Iterator<Item = IpAddr> {
    slice.endpoints.iter().flatten().filter_map(|endpoint| endpoint.addresses.first()?.parse().ok())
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
