//! Registers the node, and keeps its status current.
//!
//! The status is compared with the object's every 10 s and written where it differs, and at least every 5 minutes. A node
//! that is not ready yet looks more often, so that nobody waits for it.

use super::{Inputs, differs, node_status, ready};
use crate::api::NODES;
use crate::config::NodeConfig;
use crate::events::{Recorder, Severity, Subject};
use crate::host_facts::{self, Capacity};
use crate::quantity::Resources;
use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use orlop_apimachinery::Object;
use orlop_apimachinery::local_path::{FOLDER, PROVISIONER};
use orlop_client::{ApiClient, ApiError, PatchType, ResourceRef, WriteOptions};
use orlop_container::Runtime;
use orlop_container::cri::RuntimeStatus;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// An unchanged status is written this often: `nodeStatusReportFrequency`.
const REPORT: SignedDuration = SignedDuration::from_secs(300);
/// How often the runtime of a node that is not ready is asked whether it is now.
const READY_POLL: Duration = Duration::from_millis(200);
/// Longest pause between two tries to register. Somebody waits for the node.
const REGISTER_PAUSE: Duration = Duration::from_secs(1);

/// Labels that every node has. Others are set when the Node is created, and are nobody's but the administrator's then.
fn own_labels(config: &NodeConfig) -> BTreeMap<String, String> {
    let arch = host_facts::architecture();
    let labels = [
        ("kubernetes.io/hostname", config.node_name.as_str()),
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", arch),
        ("beta.kubernetes.io/os", "linux"),
        ("beta.kubernetes.io/arch", arch),
        // The default StorageClass keeps to nodes that make its folders.
        (PROVISIONER, "true"),
    ];
    labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

/// The status that was last sent.
struct Sent {
    status: core::NodeStatus,
    at: Timestamp,
    /// Before the same is sent again, should the API have stored another.
    pause: SignedDuration,
}

impl Sent {
    /// Whether `wanted` is to be sent where the object has `stored`: the pause after it.
    fn pause(
        last: Option<&Self>,
        stored: &core::NodeStatus,
        wanted: &core::NodeStatus,
        now: Timestamp,
    ) -> Option<SignedDuration> {
        const FIRST: SignedDuration = SignedDuration::from_secs(10);
        let Some(last) = last else { return Some(FIRST) };
        let since = now.duration_since(last.at);
        if differs(&last.status, wanted) {
            return Some(FIRST);
        }
        if differs(stored, wanted) {
            return (since >= last.pause).then(|| (last.pause * 2).min(REPORT));
        }
        (since > REPORT).then_some(FIRST)
    }
}

/// What makes `new` of `old`. Resources merge by name, and others write them too: what stays the same is left out, so that
/// no change is taken back that was made since `old` was read.
fn difference(old: Option<&Resources>, new: Option<&Resources>) -> Value {
    let (old, new) = (old.into_iter().flatten(), new.into_iter().flatten());
    let mut patch: BTreeMap<&String, Option<&Quantity>> = old.clone().map(|(name, _)| (name, None)).collect();
    patch.extend(new.map(|(name, quantity)| (name, Some(quantity))));
    for (name, quantity) in old {
        if patch.get(name) == Some(&Some(quantity)) {
            patch.remove(name);
        }
    }
    json!(patch)
}

fn is_ready(status: &core::NodeStatus) -> bool {
    status.conditions.iter().flatten().any(|c| c.type_ == "Ready" && c.status == "True")
}

/// Registers the node and keeps its status and Lease current.
pub(crate) struct Reporter {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) client: Arc<dyn ApiClient>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) recorder: Recorder,
    pub(crate) capacity: Capacity,
    pub(crate) port: Option<u16>,
    pub(crate) uid: watch::Sender<String>,
    pub(crate) node: Arc<crate::pod::actions::Shared>,
}

impl Reporter {
    /// Reports until `cancel`.
    pub(crate) async fn run(self, cancel: CancellationToken) {
        cancel.run_until_cancelled(futures::future::join(self.keep_status(), self.keep_lease())).await;
    }

    async fn keep_status(&self) {
        let mut failures: u32 = 0;
        let mut last = None;
        let mut began = false;
        let mut pressures = self.node.pressures.subscribe();
        let info = self.system_info().await;
        let period = self.config.status_update_frequency;
        loop {
            let pause = match self.report(&info, &mut last).await {
                Ok(()) => {
                    if !began {
                        began = true;
                        let about = Subject::node(&self.config.node_name);
                        self.recorder.record(about, Severity::Normal, "Starting", "Starting kubelet.");
                        tracing::info!(node = self.config.node_name, "node registered");
                    }
                    failures = 0;
                    period
                }
                Err(error) => {
                    failures = failures.saturating_add(1);
                    let node = &self.config.node_name;
                    // The first failures of a starting cluster are no news, and later ones are old news.
                    if failures == 4 {
                        tracing::warn!(node, %error, "the node's status could not be reported, trying on");
                    } else {
                        tracing::debug!(node, %error, "the node's status could not be reported");
                    }
                    last = None;
                    let longest = if began { period } else { REGISTER_PAUSE.min(period) };
                    let pause = Duration::from_millis(100 << failures.min(7)).min(longest);
                    // Nodes that lost the same API server do not all come back to it at once.
                    pause.mul_f64(rand::random_range(0.5..1.0))
                }
            };
            let is_ready = last.as_ref().is_none_or(|sent: &Sent| is_ready(&sent.status));
            let change = async {
                if is_ready || self.config.shutdown.begun.is_cancelled() {
                    std::future::pending::<()>().await;
                }
                while !ready(&self.runtime_status().await).0 {
                    tokio::time::sleep(READY_POLL).await;
                }
            };
            tokio::select! {
                _ = tokio::time::timeout(pause, change) => {}
                _ = pressures.changed() => {}
                () = self.node.devices.changed.notified() => {}
            }
        }
    }

    async fn runtime_status(&self) -> Result<RuntimeStatus, String> {
        self.runtime.status().await.map_err(|e| e.to_string())
    }

    async fn system_info(&self) -> core::NodeSystemInfo {
        let runtime = match self.runtime.version().await {
            Ok(v) => format!("{}://{}", v.runtime_name, v.runtime_version),
            Err(_) => "unknown".to_owned(),
        };
        host_facts::system_info(&self.config.kubelet_version, &runtime)
    }

    async fn inputs(&self, info: &core::NodeSystemInfo) -> Inputs<'_> {
        let (runtime, images) = tokio::join!(self.runtime_status(), self.runtime.list_images(None));
        Inputs {
            config: &self.config,
            capacity: self.capacity,
            pressures: self.node.pressures.borrow().clone(),
            devices: self.node.devices.counts(),
            runtime,
            info: info.clone(),
            images: images.unwrap_or_default(),
            port: self.port,
            now: Timestamp::now(),
        }
    }

    async fn report(&self, info: &core::NodeSystemInfo, last: &mut Option<Sent>) -> Result<(), ApiError> {
        let inputs = self.inputs(info).await;
        let node = match last {
            None => self.register(&inputs).await?,
            Some(_) => self.client.get(ResourceRef::new(&NODES, "", &self.config.node_name)).await?,
        };
        self.uid.send_if_modified(|uid| {
            let changed = uid != node.uid();
            node.uid().clone_into(uid);
            changed
        });
        let before = node.parse::<core::Node>().ok().and_then(|n| n.status).unwrap_or_default();
        self.report_status(&inputs, &before, last).await
    }

    async fn report_status(
        &self,
        inputs: &Inputs<'_>,
        before: &core::NodeStatus,
        last: &mut Option<Sent>,
    ) -> Result<(), ApiError> {
        let status = node_status(inputs, Some(before));
        let Some(pause) = Sent::pause(last.as_ref(), before, &status, inputs.now) else { return Ok(()) };
        let mut patch = json!({"status": status});
        patch["status"]["capacity"] = difference(before.capacity.as_ref(), status.capacity.as_ref());
        patch["status"]["allocatable"] = difference(before.allocatable.as_ref(), status.allocatable.as_ref());
        let at_status = ResourceRef::new(&NODES, "", &self.config.node_name).subresource("status");
        let body = Bytes::from(patch.to_string());
        self.client.patch(at_status, PatchType::StrategicMerge, body, &WriteOptions::default()).await?;
        *last = Some(Sent { status, at: inputs.now, pause });
        Ok(())
    }

    /// Creates the Node, or adopts the one that is there.
    async fn register(&self, inputs: &Inputs<'_>) -> Result<Arc<Object>, ApiError> {
        let name = &self.config.node_name;
        let at = ResourceRef::new(&NODES, "", name);
        let mut spec = serde_json::Map::new();
        if let Some(cidr) = &self.config.pod_cidr {
            spec.insert("podCIDR".into(), json!(cidr.split(',').next()));
            spec.insert("podCIDRs".into(), cidr.split(',').collect());
        }
        let directory = json!(self.config.local_path_dir.to_string_lossy());
        match self.client.get(at).await {
            Ok(node) => {
                let value = node.to_value();
                let mut patch = json!({});
                let missing: BTreeMap<String, String> = own_labels(&self.config)
                    .into_iter()
                    .filter(|(key, value)| node.label(key) != Some(value.as_str()))
                    .collect();
                if !missing.is_empty() {
                    patch["metadata"]["labels"] = json!(missing);
                }
                if value["metadata"]["annotations"][FOLDER] != directory {
                    patch["metadata"]["annotations"][FOLDER] = directory;
                }
                if !spec.is_empty() && value["spec"]["podCIDR"].as_str().is_none_or(str::is_empty) {
                    patch["spec"] = Value::Object(spec);
                }
                if patch.as_object().is_some_and(serde_json::Map::is_empty) {
                    return Ok(node);
                }
                let body = Bytes::from(patch.to_string());
                self.client.patch(at, PatchType::StrategicMerge, body, &WriteOptions::default()).await
            }
            Err(e) if e.is_not_found() => {
                if !self.config.taints.is_empty() {
                    spec.insert("taints".into(), json!(self.config.taints));
                }
                let mut labels = self.config.labels.clone();
                labels.extend(own_labels(&self.config));
                let body = json!({
                    "apiVersion": "v1", "kind": "Node",
                    "metadata": {"name": name, "labels": labels, "annotations": {FOLDER: directory}},
                    "spec": spec,
                    "status": node_status(inputs, None)
                });
                let at = ResourceRef::new(&NODES, "", "");
                self.client.create(at, Bytes::from(body.to_string()), &WriteOptions::default()).await
            }
            Err(e) => Err(e),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::status_of;
    use super::*;

    #[test]
    fn resources_of_others_are_left_alone() {
        let resources = |of: &[(&str, &str)]| -> Resources {
            of.iter().map(|(name, count)| ((*name).to_owned(), Quantity((*count).to_owned()))).collect()
        };
        let old = resources(&[("cpu", "2"), ("example.com/a", "5"), ("example.com/b", "1")]);
        let new = resources(&[("cpu", "1"), ("example.com/a", "5"), ("memory", "1Gi")]);
        let patch = json!({"cpu": "1", "example.com/b": null, "memory": "1Gi"});
        assert_eq!(difference(Some(&old), Some(&new)), patch);
        assert_eq!(difference(None, Some(&old)), json!(old));
        assert_eq!(difference(Some(&old), Some(&old)), json!({}));
    }

    #[test]
    fn a_status_that_is_not_taken_is_sent_ever_more_seldom() {
        let wanted = status_of(&[], 1 << 29, None, 1000);
        let stored = core::NodeStatus::default();
        let (mut last, mut at) = (None, Vec::new());
        for second in (0..1500).step_by(10) {
            let now = Timestamp::from_second(second).unwrap();
            if let Some(pause) = Sent::pause(last.as_ref(), &stored, &wanted, now) {
                at.push(second);
                last = Some(Sent { status: wanted.clone(), at: now, pause });
            }
        }
        assert_eq!(at, [0, 10, 30, 70, 150, 310, 610, 910, 1210]);
        let now = Timestamp::from_second(1220).unwrap();
        let changed = status_of(&[], 1, Some(&wanted), 1220);
        assert!(Sent::pause(last.as_ref(), &stored, &changed, now).is_some(), "another one is sent at once");
    }
}
