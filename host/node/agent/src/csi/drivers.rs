//! Drivers that have registered, and what the API is told of them: the CSINode, and labels of their topology.

use super::{Csi, wire};
use crate::api::{self, NODES};
use orlop_apimachinery::Gvr;
use orlop_client::{ResourceRef, WriteOptions};
use orlop_grpc::{Client, Code, describe};
use prost::Message;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

static CSI_NODES: Gvr = Gvr::new("storage.k8s.io", "v1", "csinodes");
/// How long a call may take, as with the kubelet.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Driver {
    client: Client,
    capabilities: Vec<i64>,
}

impl Driver {
    pub(crate) fn can(&self, capability: i64) -> bool {
        self.capabilities.contains(&capability)
    }

    pub(crate) async fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<A, String> {
        let answer = self.client.call(&format!("/csi.v1.Node/{method}"), request, TIMEOUT).await;
        answer.map_err(|status| format!("{method}: {}", describe(&status)))
    }

    /// Of a volume that is gone there is nothing to undo, unless it is still mounted.
    pub(super) async fn undo(&self, method: &str, request: &wire::Undo) -> Result<(), String> {
        let is_free =
            || crate::volumes::teardown::is_mount(request.path.as_ref()).is_ok_and(|mounted| !mounted);
        match self.client.call(&format!("/csi.v1.Node/{method}"), request, TIMEOUT).await {
            Err(status) if status.code() == Code::NotFound && is_free() => Ok(()),
            answer => answer.map_err(|status| format!("{method}: {}", describe(&status))),
        }
    }
}

impl Csi {
    pub(crate) fn driver(&self, name: &str) -> Result<Arc<Driver>, String> {
        self.drivers.lock().get(name).cloned().ok_or_else(|| {
            let dir = self.config.kubelet_dir.display();
            format!("driver name {name} not found in the list of registered CSI drivers: run it on this node, with {dir} as the kubelet's folder")
        })
    }

    pub(crate) async fn register(&self, name: &str, client: Client) -> Result<(), String> {
        let mut driver = Driver { client, capabilities: Vec::new() };
        let info: wire::NodeInfo = driver.call("NodeGetInfo", &()).await?;
        let wire::Capabilities { capabilities } = driver.call("NodeGetCapabilities", &()).await?;
        driver.capabilities = capabilities.into_iter().filter_map(|c| Some(c.rpc?.value)).collect();
        self.drivers.lock().insert(name.to_owned(), Arc::new(driver));
        let labels = info.accessible_topology.unwrap_or_default().segments;
        let mut entry = json!({"name": name, "nodeID": info.node_id});
        if !labels.is_empty() {
            entry["topologyKeys"] = labels.keys().cloned().collect();
        }
        if info.max_volumes_per_node > 0 {
            entry["allocatable"] = json!({"count": info.max_volumes_per_node.min(i32::MAX.into())});
        }
        let metadata = json!({"labels": labels, "annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}});
        let at = ResourceRef::new(&NODES, "", &self.config.node_name);
        let node = api::patch(self.client.as_ref(), at, &json!({"metadata": metadata})).await?;
        let known = match api::get(self.client.as_ref(), &CSI_NODES, "", node.name()).await {
            Err(e) if e.is_not_found() => {
                let owner =
                    json!({"apiVersion": "v1", "kind": "Node", "name": node.name(), "uid": node.uid()});
                let metadata = json!({"name": node.name(), "ownerReferences": [owner]});
                let body = json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "metadata": metadata, "spec": {"drivers": [entry]}});
                self.client
                    .create(
                        ResourceRef::new(&CSI_NODES, "", ""),
                        body.to_string().into(),
                        &WriteOptions::default(),
                    )
                    .await
            }
            known => known,
        };
        if known.map_err(|e| e.to_string())?.to_value()["spec"]["drivers"]
            .as_array()
            .is_some_and(|all| all.contains(&entry))
        {
            return Ok(());
        }
        // An entry cannot be changed.
        self.announce(json!({"name": name, "$patch": "delete"})).await?;
        self.announce(entry).await
    }

    /// Unless another process of the driver has taken its place.
    pub(crate) async fn deregister(&self, name: &str, client: &Client) -> Result<(), String> {
        if self.driver(name).is_ok_and(|driver| driver.client.socket() != client.socket()) {
            return Ok(());
        }
        self.drivers.lock().remove(name);
        self.announce(json!({"name": name, "$patch": "delete"})).await
    }

    async fn announce(&self, entry: Value) -> Result<(), String> {
        let at = ResourceRef::new(&CSI_NODES, "", &self.config.node_name);
        api::patch(self.client.as_ref(), at, &json!({"spec": {"drivers": [entry]}})).await.map(drop)
    }
}
