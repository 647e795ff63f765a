//! Registers CSI drivers, and publishes them in the CSINode object and the node's topology labels.

use super::error::CsiError;
use super::{Csi, wire};
use crate::objects::FIRST_READ_TIMEOUT;
use orlop_client::{Api, Patch};
use orlop_grpc::{Client, Code};
use orlop_types::core::v1::Node;
use orlop_types::storage::v1::{CSINode, CSINodeDriver, VolumeNodeResources};
use prost::Message;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a call, which is the kubelet's.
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
        method: &'static str,
        request: &impl Message,
    ) -> Result<A, CsiError> {
        let response = self.client.call(&format!("/csi.v1.Node/{method}"), request, TIMEOUT).await;
        response.map_err(|status| CsiError::Call { method, source: status.into() })
    }

    /// Unpublishes or unstages a volume. `NotFound` counts as success, unless the volume is still mounted.
    pub(super) async fn undo(&self, method: &'static str, request: &wire::Undo) -> Result<(), CsiError> {
        let is_free =
            || crate::volumes::teardown::is_mount(request.path.as_ref()).is_ok_and(|mounted| !mounted);
        match self.client.call(&format!("/csi.v1.Node/{method}"), request, TIMEOUT).await {
            Err(status) if status.code() == Code::NotFound && is_free() => Ok(()),
            response => response.map_err(|status| CsiError::Call { method, source: status.into() }),
        }
    }
}

impl Csi {
    pub(crate) fn driver(&self, name: &str) -> Result<Arc<Driver>, CsiError> {
        self.drivers.lock().get(name).cloned().ok_or_else(|| CsiError::NotRegistered {
            name: name.to_owned(),
            kubelet_dir: self.config.kubelet_dir.clone(),
        })
    }

    pub(crate) async fn register(&self, name: &str, client: Client) -> Result<(), CsiError> {
        let mut driver = Driver { client, capabilities: Vec::new() };
        let info: wire::NodeInfo = driver.call("NodeGetInfo", &()).await?;
        let wire::Capabilities { capabilities } = driver.call("NodeGetCapabilities", &()).await?;
        driver.capabilities = capabilities.into_iter().filter_map(|c| Some(c.rpc?.value)).collect();
        self.drivers.lock().insert(name.to_owned(), Arc::new(driver));

        let labels = info.accessible_topology.unwrap_or_default().segments;
        let max_volumes = i32::try_from(info.max_volumes_per_node).unwrap_or(i32::MAX);
        let entry = CSINodeDriver {
            name: name.to_owned(),
            node_id: info.node_id,
            topology_keys: (!labels.is_empty()).then(|| labels.keys().cloned().collect()),
            allocatable: (info.max_volumes_per_node > 0)
                .then_some(VolumeNodeResources { count: Some(max_volumes) }),
        };

        let metadata = json!({"labels": labels, "annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}});
        let nodes = Api::<Node>::all(&*self.client).with_timeout(FIRST_READ_TIMEOUT);
        let node =
            nodes.patch(&self.config.node_name, Patch::strategic(json!({"metadata": metadata}))).await?;

        let Some(known) = self.csi_nodes().get_opt(node.name()).await? else {
            let owner = json!({"apiVersion": "v1", "kind": "Node", "name": node.name(), "uid": node.uid()});
            let metadata = json!({"name": node.name(), "ownerReferences": [owner]});
            let body = json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "metadata": metadata, "spec": {"drivers": [entry]}});
            self.csi_nodes().create(&body).await?;
            return Ok(());
        };
        if known.spec.drivers.contains(&entry) {
            return Ok(());
        }

        // An entry is immutable, so it is replaced.
        self.announce(json!({"name": name, "$patch": "delete"})).await?;
        self.announce(json!(entry)).await
    }

    /// Removes a driver, unless another instance has registered under its name.
    pub(crate) async fn deregister(&self, name: &str, client: &Client) -> Result<(), CsiError> {
        if self.driver(name).is_ok_and(|driver| driver.client.socket() != client.socket()) {
            return Ok(());
        }
        self.drivers.lock().remove(name);
        self.announce(json!({"name": name, "$patch": "delete"})).await
    }

    async fn announce(&self, entry: Value) -> Result<(), CsiError> {
        let patch = Patch::strategic(json!({"spec": {"drivers": [entry]}}));
        self.csi_nodes().patch(&self.config.node_name, patch).await?;
        Ok(())
    }

    fn csi_nodes(&self) -> Api<'_, CSINode> {
        Api::all(&*self.client).with_timeout(FIRST_READ_TIMEOUT)
    }
}
