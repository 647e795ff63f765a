//! A fake node, which makes the API requests of a kubelet.
//!
//! Unlike the simulated nodes of `orlop dev`, it acts in rounds, can be disconnected or rebooted, and records what each
//! container did, so that the checks do not depend on the server's own statuses.

use super::container::{Cause, Container, seconds};
use super::objects::{find, is_terminal, name, node_name, number, text};
use super::server::Server;
use anyhow::Result;
use jiff::Timestamp;
use orlop_tests::api::node_without_agent;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub(super) const NODES: &str = "/api/v1/nodes";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Kubelet<'a> {
    server: &'a Server,
    pub(super) name: String,
    pub(super) gpus: u64,
    pub(super) is_connected: bool,
    pub(super) was_disconnected: bool,
    /// By pod name. Containers that have ended are kept for the checks.
    pub(super) containers: BTreeMap<String, Container>,
    last_heartbeat: Instant,
}

impl<'a> Kubelet<'a> {
    pub(super) fn register(server: &'a Server, name: String, resource: &str, gpus: u64) -> Result<Self> {
        let capacity = json!({"cpu": "8", "memory": "8Gi", "pods": "110", resource: gpus.to_string()});
        server.create(NODES, &node_without_agent(&name, &json!({}), &capacity))?;

        let lease = json!({"holderIdentity": name, "leaseDurationSeconds": 40});
        server.create(LEASES, &json!({"metadata": {"name": name}, "spec": lease}))?;

        let mut kubelet = Self {
            server,
            name,
            gpus,
            is_connected: true,
            was_disconnected: false,
            containers: BTreeMap::new(),
            last_heartbeat: Instant::now(),
        };
        kubelet.connect()?;
        Ok(kubelet)
    }

    /// Stops all requests. The containers keep running.
    pub(super) fn disconnect(&mut self) {
        self.is_connected = false;
        self.was_disconnected = true;
    }

    /// Writes the condition that the node lifecycle controller would write after its grace period.
    /// With a short grace period instead, a slow host would lose healthy nodes.
    pub(super) fn mark_unreachable(&self) -> Result<()> {
        self.set_ready("Unknown", "NodeStatusUnknown")
    }

    pub(super) fn connect(&mut self) -> Result<()> {
        self.is_connected = true;
        for container in self.containers.values_mut().filter(|it| it.exit().is_none()) {
            container.reported = None;
        }
        self.renew_lease()?;
        self.set_ready("True", "KubeletReady")
    }

    pub(super) fn reboot(&mut self) -> Result<()> {
        for container in self.containers.values_mut() {
            container.terminate(Cause::Reboot, 255);
        }
        self.connect()
    }

    /// Advances and reports this node's pods. Returns a line for each change.
    pub(super) fn sync(&mut self, pods: &[Value]) -> Result<Vec<String>> {
        if !self.is_connected {
            return Ok(Vec::new());
        }
        match self.last_heartbeat.elapsed() {
            // After a stall of the host, the node may have been marked as unreachable.
            silence if silence > 3 * HEARTBEAT_INTERVAL => self.connect()?,
            silence if silence > HEARTBEAT_INTERVAL => self.renew_lease()?,
            _ => {}
        }

        let mut changes = Vec::new();
        for (pod, container) in &mut self.containers {
            let before = container.state;
            container.advance(find(pods, pod));
            if container.state != before {
                changes.push(format!("pod {pod} on {}: {:?}", self.name, container.state));
            }
        }

        for pod in pods.iter().filter(|pod| node_name(pod) == self.name) {
            let container = self.containers.entry(name(pod).to_owned()).or_insert(Container::new(pod)?);
            report(self.server, pod, container)?;
        }
        Ok(changes)
    }

    fn renew_lease(&mut self) -> Result<()> {
        self.last_heartbeat = Instant::now();
        let patch = json!({"spec": {"renewTime": format!("{:.6}", Timestamp::now())}});
        self.server.patch(&format!("{LEASES}/{}", self.name), &patch).map(drop)
    }

    fn set_ready(&self, status: &str, reason: &str) -> Result<()> {
        let now = seconds(Timestamp::now());
        let patch = json!({"status": {"conditions": [{
            "type": "Ready",
            "status": status,
            "reason": reason,
            "lastHeartbeatTime": now,
            "lastTransitionTime": now,
        }]}});
        self.server.patch_status(&format!("{NODES}/{}", self.name), &patch).map(drop)
    }
}

/// Updates a pod's status, and completes its graceful deletion once that status is terminal.
fn report(server: &Server, pod: &Value, container: &mut Container) -> Result<()> {
    let metadata = &pod["metadata"];
    let path = format!("/api/v1/namespaces/{}/pods/{}", text(&metadata["namespace"]), name(pod));

    if is_terminal(pod) {
        if container.exit().is_some() && number(&metadata["deletionGracePeriodSeconds"]) > 0 {
            server.delete(&format!("{path}?gracePeriodSeconds=0"))?;
        }
    } else if container.reported != Some(container.state) {
        let precondition = json!({"resourceVersion": metadata["resourceVersion"]});
        if server.patch_status(&path, &json!({"metadata": precondition, "status": container.pod_status()}))? {
            container.reported = Some(container.state);
        }
    }
    Ok(())
}
