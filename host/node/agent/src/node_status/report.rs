//! Registers the node and keeps its status up to date.
//!
//! The status is computed every 10 seconds. It is written if it differs from the stored one, and at least every 5
//! minutes. A node that is not ready checks more often, so that it becomes ready without delay.

use super::restore::LastSeen;
use super::{Inputs, differs, node_status, ready};
use crate::config::NodeConfig;
use crate::devices::Devices;
use crate::events::{Recorder, Severity, Subject};
use crate::host_facts::{self, Capacity};
use crate::pod::backoff::signed_delay;
use crate::quantity::Resources;
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::local_path::{FOLDER, PROVISIONER};
use orlop_apimachinery::node_labels::WARNINGS;
use orlop_apimachinery::node_network::BEHIND_NAT;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{Api, ApiClient, ApiError, DynamicApi, Patch};
use orlop_container::Runtime;
use orlop_polling::backoff;
use orlop_types::QuantityText as Quantity;
use orlop_types::core::v1 as core;
use orlop_types::prelude::*;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// An unchanged status is written this often: `nodeStatusReportFrequency`.
const REPORT_INTERVAL: SignedDuration = SignedDuration::from_secs(300);
const FIRST_RESEND: SignedDuration = SignedDuration::from_secs(10);
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_millis(12_800);
/// How often a node that is not ready polls the runtime's status.
const READY_POLL: Duration = Duration::from_millis(200);
/// The maximum delay between attempts to register. It is short because a user is waiting for the node.
const MAX_REGISTER_DELAY: Duration = Duration::from_secs(1);

/// The annotation that marks an `ExternalIP` as this agent's, and not that of a cloud controller or an administrator.
const EXTERNAL_IP: &str = "orlop.dev/external-ip";

/// Returns the labels that every node has.
fn default_labels(node_name: &str) -> [(&'static str, &str); 6] {
    let arch = host_facts::architecture();
    [
        ("kubernetes.io/hostname", node_name),
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", arch),
        ("beta.kubernetes.io/os", "linux"),
        ("beta.kubernetes.io/arch", arch),
        // The default StorageClass is restricted to nodes that provision its directories.
        (PROVISIONER, "true"),
    ]
}

/// Returns whether every node sets this label by itself, so that it cannot be configured.
#[must_use]
pub fn is_own_label(key: &str) -> bool {
    key == BEHIND_NAT || default_labels("").iter().any(|(own, _)| *own == key)
}

/// Returns the labels that the node sets at every start. All others belong to the administrator.
fn own_labels(config: &NodeConfig) -> BTreeMap<String, String> {
    let defaults = default_labels(&config.node_name).map(|(key, value)| (key.to_owned(), value.to_owned()));
    let behind_nat = config.is_behind_nat.then(|| (BEHIND_NAT.to_owned(), "true".to_owned()));
    config.labels.clone().into_iter().chain(defaults).chain(behind_nat).collect()
}

/// The status that was last sent.
struct Sent {
    status: core::NodeStatus,
    at: Timestamp,
    /// How often the same status was sent before, because the API server stored a different one.
    resends: u32,
}

impl Sent {
    /// Decides whether to send `wanted` when the object has `stored`. If so, returns the new number of resends.
    fn due(
        last: Option<&Self>,
        stored: &core::NodeStatus,
        wanted: &core::NodeStatus,
        now: Timestamp,
    ) -> Option<u32> {
        let Some(last) = last else { return Some(0) };
        let since = now.duration_since(last.at);
        if differs(&last.status, wanted) {
            return Some(0);
        }
        if differs(stored, wanted) {
            let pause = signed_delay(FIRST_RESEND, REPORT_INTERVAL, last.resends);
            return (since >= pause).then(|| last.resends.saturating_add(1));
        }
        (since > REPORT_INTERVAL).then_some(0)
    }
}

/// Returns the merge patch from `old` to `new`. Unchanged resources are omitted, because others also write resources
/// and the patch must not undo a change made since `old` was read.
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

/// Logs a Node that cannot be decoded. The node goes on reporting, which may repair it.
fn decode(node: &Object) -> Option<core::Node> {
    core::Node::decode(node)
        .inspect_err(|error| tracing::warn!(error = %ErrorChain(error), "cannot decode this node's Node"))
        .ok()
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
    /// The node's current pressure conditions.
    pub(crate) pressures: watch::Receiver<Vec<&'static str>>,
    /// The message of the `DiskPressure` condition.
    pub(crate) disk_summary: watch::Receiver<String>,
    pub(crate) devices: Arc<Devices>,
}

impl Reporter {
    /// Reports until `cancel`.
    pub(crate) async fn run(self, cancel: CancellationToken) {
        cancel
            .run_until_cancelled(futures::future::join(self.run_status_loop(), self.run_lease_loop()))
            .await;
    }

    async fn run_status_loop(&self) {
        let mut failures: u32 = 0;
        let mut last = None;
        let mut last_seen = LastSeen::default();
        let mut began = false;
        let mut pressures = self.pressures.clone();
        let mut disk_summary = self.disk_summary.clone();
        let mut warnings = self.config.warnings.subscribe();
        let info = self.system_info().await;
        let period = self.config.status_update_frequency;
        loop {
            let shutdown = &self.config.shutdown.begun;
            let reports_shutdown = shutdown.is_cancelled();
            let pause = match self.report(&info, &mut last, &mut last_seen, began).await {
                Err(error) if began && error.is_not_found() => {
                    self.set_deleted(true);
                    last = None;
                    period
                }
                Ok(()) => {
                    if !began {
                        began = true;
                        let about = Subject::node(&self.config.node_name);
                        self.recorder.record(about, Severity::Normal, "Starting", "Starting kubelet.");
                        tracing::info!(node = self.config.node_name, "node registered");
                    }
                    self.set_deleted(false);
                    failures = 0;
                    period
                }
                Err(error) => {
                    failures = failures.saturating_add(1);
                    let node = &self.config.node_name;
                    // Warn once. The first few failures are normal while a cluster starts, and later ones would only
                    // repeat the warning.
                    if failures == 4 {
                        tracing::warn!(node, %error, "cannot report the node's status, retrying");
                    } else {
                        tracing::debug!(node, %error, "cannot report the node's status");
                    }
                    last = None;
                    let longest = if began { period } else { MAX_REGISTER_DELAY.min(period) };
                    let pause = backoff::delay(FIRST_BACKOFF, MAX_BACKOFF.min(longest), failures);
                    // Add jitter, so that nodes that lost the same API server do not all reconnect at once.
                    pause.mul_f64(rand::random_range(0.5..1.0))
                }
            };
            let is_ready = last.as_ref().is_none_or(|sent: &Sent| is_ready(&sent.status));
            let change = async {
                if is_ready || shutdown.is_cancelled() {
                    std::future::pending::<()>().await;
                }
                while !ready(&self.runtime.status().await).0 {
                    tokio::time::sleep(READY_POLL).await;
                }
            };
            tokio::select! {
                _ = tokio::time::timeout(pause, change) => {}
                Ok(()) = pressures.changed() => {}
                Ok(()) = disk_summary.changed() => {}
                Ok(()) = warnings.changed() => last = None,
                () = shutdown.cancelled(), if !reports_shutdown => {}
                () = self.devices.changed.notified() => {}
            }
        }
    }

    fn set_deleted(&self, is_deleted: bool) {
        let has_changed = self
            .config
            .is_node_deleted
            .send_if_modified(|was| std::mem::replace(was, is_deleted) != is_deleted);

        if has_changed && is_deleted {
            let node = &self.config.node_name;
            tracing::error!(node, "the Node was deleted; restart this process to register it again");
            self.uid.send_replace(String::new());
        }
    }

    async fn system_info(&self) -> core::NodeSystemInfo {
        let runtime = match self.runtime.version().await {
            Ok(v) => format!("{}://{}", v.runtime_name, v.runtime_version),
            Err(_) => "unknown".to_owned(),
        };
        host_facts::system_info(&self.config.kubelet_version, &runtime)
    }

    async fn inputs(&self, info: &core::NodeSystemInfo) -> Inputs<'_> {
        let (runtime, images) = tokio::join!(self.runtime.status(), self.runtime.list_images(None));
        Inputs {
            config: &self.config,
            capacity: self.capacity,
            pressures: self.pressures.borrow().clone(),
            disk_summary: self.disk_summary.borrow().clone(),
            devices: self.devices.counts(),
            runtime,
            info: info.clone(),
            images: images.unwrap_or_default(),
            port: self.port,
            now: Timestamp::now(),
        }
    }

    async fn report(
        &self,
        info: &core::NodeSystemInfo,
        last: &mut Option<Sent>,
        last_seen: &mut LastSeen,
        was_registered: bool,
    ) -> Result<(), ApiError> {
        let inputs = self.inputs(info).await;
        let found = match last {
            None => self.register(&inputs, was_registered).await,
            Some(_) => self.nodes().get(&self.config.node_name).await,
        };
        let node = match found {
            Err(error) if error.is_not_found() && last_seen.was_lost(&*self.client).await? => {
                tracing::warn!(
                    "the cluster was restored from a backup without this Node; registering it again"
                );
                *last = None;
                self.register(&inputs, false).await?
            }
            found => found?,
        };
        last_seen.update(&*self.client, &node).await?;

        self.uid.send_if_modified(|uid| {
            let changed = uid != node.uid();
            node.uid().clone_into(uid);
            changed
        });
        let before = decode(&node).and_then(|node| node.status).unwrap_or_default();
        self.report_status(&inputs, &before, last).await
    }

    async fn report_status(
        &self,
        inputs: &Inputs<'_>,
        before: &core::NodeStatus,
        last: &mut Option<Sent>,
    ) -> Result<(), ApiError> {
        let status = node_status(inputs, Some(before));
        let Some(resends) = Sent::due(last.as_ref(), before, &status, inputs.now) else { return Ok(()) };

        let mut patch = json!(status);
        patch["capacity"] = difference(before.capacity.as_ref(), status.capacity.as_ref());
        patch["allocatable"] = difference(before.allocatable.as_ref(), status.allocatable.as_ref());
        self.nodes().patch_status(&self.config.node_name, Patch::strategic(json!({"status": patch}))).await?;

        *last = Some(Sent { status, at: inputs.now, resends });
        Ok(())
    }

    /// Adopts the Node object. Creates it only once, as the kubelet does, so that a deletion holds.
    async fn register(&self, inputs: &Inputs<'_>, was_registered: bool) -> Result<Arc<Object>, ApiError> {
        match self.nodes().get(&self.config.node_name).await {
            Ok(node) => self.adopt(node).await,
            Err(error) if error.is_not_found() && !was_registered => self.create(inputs).await,
            Err(error) => Err(error),
        }
    }

    fn nodes(&self) -> DynamicApi<'_> {
        Api::<core::Node>::all(&*self.client).undecoded()
    }

    /// Returns the annotations that the node sets at every start, with `None` for those that it removes.
    fn own_annotations(&self) -> [(&'static str, Option<String>); 3] {
        let warnings = Vec::from_iter(self.config.warnings.borrow().iter().cloned()).join("\n");
        [
            (EXTERNAL_IP, self.config.external_ip.map(|ip| ip.to_string())),
            (FOLDER, Some(self.config.local_path_dir.to_string_lossy().into_owned())),
            (WARNINGS, Some(warnings).filter(|lines| !lines.is_empty())),
        ]
    }

    /// Returns a spec with the configured podCIDRs, if there are any.
    fn own_spec(&self) -> Option<core::NodeSpec> {
        let cidrs: Vec<String> = self.config.pod_cidr.as_ref()?.split(',').map(str::to_owned).collect();
        Some(core::NodeSpec {
            pod_cidr: cidrs.first().cloned(),
            pod_cidrs: Some(cidrs),
            ..core::NodeSpec::default()
        })
    }

    /// Brings the node's own labels, annotations and podCIDR up to date.
    async fn adopt(&self, node: Arc<Object>) -> Result<Arc<Object>, ApiError> {
        let labels = own_labels(&self.config).into_iter().map(|(key, value)| (key, Some(value)));
        let mut labels: BTreeMap<_, _> = labels.collect();
        labels.entry(BEHIND_NAT.to_owned()).or_default();
        labels.retain(|key, desired| node.label(key) != desired.as_deref());

        let mut annotations = BTreeMap::from(self.own_annotations());
        annotations.retain(|key, desired| node.annotation(key).as_deref() != desired.as_deref());
        if annotations.contains_key(EXTERNAL_IP) {
            // The next status adds the new address, if there is one.
            let removal = json!({"status": {"addresses": [{"type": "ExternalIP", "$patch": "delete"}]}});
            self.nodes().patch_status(node.name(), Patch::strategic(removal)).await?;
        }

        let lacks_cidr =
            || decode(&node).is_some_and(|node| node.spec().pod_cidr.as_deref().is_none_or(str::is_empty));
        let spec = self.own_spec().filter(|_| lacks_cidr());
        if labels.is_empty() && annotations.is_empty() && spec.is_none() {
            return Ok(node);
        }

        let patch = json!({"metadata": {"labels": labels, "annotations": annotations}, "spec": spec.unwrap_or_default()});
        self.nodes().patch(node.name(), Patch::strategic(patch)).await
    }

    async fn create(&self, inputs: &Inputs<'_>) -> Result<Arc<Object>, ApiError> {
        let taints = Some(self.config.taints.clone()).filter(|taints| !taints.is_empty());
        let mut annotations = BTreeMap::from(self.own_annotations());
        annotations.retain(|_, value| value.is_some());

        let body = json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"name": self.config.node_name, "labels": own_labels(&self.config), "annotations": annotations},
            "spec": core::NodeSpec { taints, ..self.own_spec().unwrap_or_default() },
            "status": node_status(inputs, None)
        });
        self.nodes().create(&body).await
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::status_of;
    use super::*;

    #[test]
    fn resources_of_other_writers_are_not_patched() {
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
    fn a_status_that_is_not_stored_is_resent_with_backoff() {
        let wanted = status_of(&[], 1 << 29, None, 1000);
        let stored = core::NodeStatus::default();
        let (mut last, mut at) = (None, Vec::new());
        for second in (0..1500).step_by(10) {
            let now = Timestamp::from_second(second).unwrap();
            if let Some(resends) = Sent::due(last.as_ref(), &stored, &wanted, now) {
                at.push(second);
                last = Some(Sent { status: wanted.clone(), at: now, resends });
            }
        }
        assert_eq!(at, [0, 10, 30, 70, 150, 310, 610, 910, 1210]);
        let now = Timestamp::from_second(1220).unwrap();
        let changed = status_of(&[], 1, Some(&wanted), 1220);
        assert!(Sent::due(last.as_ref(), &stored, &changed, now).is_some(), "another one is sent at once");
    }
}
