//! Creates a pod, a volume and a Service for each node, and waits for the pods.

use super::{CONCURRENT_NODES, CONTAINER, LABEL, MAX_LIFETIME, POLL_INTERVAL, PORT, VOLUME_PATH};
use crate::Report;
use crate::views::{NodeHealth, WarningEvent};
use bytes::Bytes;
use futures::StreamExt;
use http::Method;
use orlop_apimachinery::local_path::PROVISIONER;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{Api, ApiError, HttpsClient, ListOptions};
use orlop_types::core::v1::{Pod, Service, TopologySelectorLabelRequirement};
use orlop_types::pods::PodPhase;
use orlop_types::prelude::*;
use orlop_types::scheduling::v1::PriorityClass;
use orlop_types::storage::v1::StorageClass;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a pod may be rejected because admission has not seen its ServiceAccount or PriorityClass yet.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(20);

/// A running pod, and the Service of the same name that selects only it.
pub(super) struct ProbePod {
    pub(super) name: String,
    pub(super) node: String,
    pub(super) pod_ips: Vec<IpAddr>,
    pub(super) cluster_ips: Vec<IpAddr>,
}

#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error("it cannot build the probe's image: it is a kubelet, or uses CRI-O")]
    Unsupported,
    #[error("it does not provide the probe's image")]
    Image(#[source] ApiError),
    #[error("cannot create a pod with a Service")]
    Api(#[from] ApiError),
    #[error("a pod does not start: {0}")]
    NotReady(String),
}

/// Returns the pods that have started, and reports the others.
pub(super) async fn start(
    client: &HttpsClient,
    namespace: &Object,
    nodes: &[NodeHealth],
    report: &mut Report,
) -> Result<Vec<ProbePod>, ApiError> {
    Api::<PriorityClass>::all(client).create(&priority_class(namespace)).await?;
    let classes = Api::<StorageClass>::all(client).list().await?;

    let without_class = nodes.iter().filter(|node| storage_class(&classes, node).is_none()).count();
    if without_class > 0 {
        report.not_examined.push(format!(
            "persistent volumes on {without_class} of {} nodes, which have no local-path StorageClass with the \
             reclaim policy Delete",
            nodes.len()
        ));
    }

    let starter = Starter { client, namespace: namespace.name(), classes };
    let starts = nodes.iter().enumerate().map(|(index, node)| starter.start(format!("probe-{index}"), node));
    let results: Vec<_> = futures::stream::iter(starts).buffered(CONCURRENT_NODES).collect().await;

    let mut pods = Vec::new();
    for (node, result) in nodes.iter().zip(results) {
        let subject = format!("node {}", node.name());
        match result {
            Ok(pod) => pods.push(pod),
            Err(error @ StartError::Unsupported) => {
                let remedy = "upgrade the node, or exclude it with --selector";
                report.warning("probe-skipped", &subject, &error.to_string(), remedy);
            }
            Err(error) => {
                let remedy =
                    "fix the cause; `orlop doctor` on that node and the node's log have more details";
                report.error("probe-pod", &subject, &ErrorChain(&error).to_string(), remedy);
            }
        }
    }
    Ok(pods)
}

/// Keeps the pods from preempting others, whatever the default class is. It is deleted with the namespace.
fn priority_class(namespace: &Object) -> Value {
    let owner =
        json!({"apiVersion": "v1", "kind": "Namespace", "name": namespace.name(), "uid": namespace.uid()});

    json!({
        "apiVersion": "scheduling.k8s.io/v1",
        "kind": "PriorityClass",
        "metadata": {"name": namespace.name(), "ownerReferences": [owner]},
        "value": 0,
        "preemptionPolicy": "Never",
    })
}

/// Returns a class whose volumes can be on this node, cost nothing, and are deleted with their claims.
fn storage_class<'c>(classes: &'c [StorageClass], node: &NodeHealth) -> Option<&'c str> {
    let suitable = classes.iter().filter(|class| {
        class.provisioner == PROVISIONER
            && class.reclaim_policy.as_deref() == Some("Delete")
            && class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer")
            && allows_node(class, node)
    });
    suitable.map(|class| class.name()).min_by_key(|name| *name != "local-path")
}

fn allows_node(class: &StorageClass, node: &NodeHealth) -> bool {
    let matches = |expression: &TopologySelectorLabelRequirement| {
        node.label(&expression.key).is_some_and(|label| expression.values.iter().any(|value| value == label))
    };

    let terms = class.allowed_topologies.as_deref().unwrap_or_default();
    terms.is_empty() || terms.iter().any(|term| term.match_label_expressions.iter().flatten().all(matches))
}

struct Starter<'a> {
    client: &'a HttpsClient,
    namespace: &'a str,
    classes: Vec<StorageClass>,
}

impl Starter<'_> {
    async fn start(&self, name: String, node: &NodeHealth) -> Result<ProbePod, StartError> {
        let path = format!("/api/v1/nodes/{}/proxy/probe-image", node.name());
        let image = match self.client.raw(Method::POST, &path, Bytes::new()).await {
            Ok(image) => image,
            Err(error) if error.is_not_found() => return Err(StartError::Unsupported),
            Err(error) => return Err(StartError::Image(error)),
        };

        let service = json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": name},
            "spec": {"selector": {LABEL: name}, "ports": [{"port": PORT}], "ipFamilyPolicy": "PreferDualStack"},
        });
        let created = Api::<Service>::namespaced(self.client, self.namespace).create(&service).await?;
        let service = Service::decode(&created).map_err(ApiError::from)?;

        self.create_pod(&self.manifest(&name, node, &String::from_utf8_lossy(&image))).await?;
        let pod = self.wait_until_ready(&name).await?;

        Ok(ProbePod {
            name,
            node: node.name().to_owned(),
            pod_ips: pod.status().pod_ips.iter().flatten().filter_map(|it| it.ip.parse().ok()).collect(),
            cluster_ips: service
                .spec()
                .cluster_ips
                .iter()
                .flatten()
                .filter_map(|ip| ip.parse().ok())
                .collect(),
        })
    }

    fn manifest(&self, name: &str, node: &NodeHealth, image: &str) -> Value {
        let volume = match storage_class(&self.classes, node) {
            Some(class) => json!({"name": "volume", "ephemeral": {"volumeClaimTemplate": {
                "metadata": {"labels": {"orlop.dev/backup": "false"}},
                "spec": {
                    "storageClassName": class,
                    "accessModes": ["ReadWriteOnce"],
                    "resources": {"requests": {"storage": "16Mi"}},
                },
            }}}),
            None => json!({"name": "volume", "emptyDir": {}}),
        };

        let container = json!({
            "name": CONTAINER,
            "image": image,
            "imagePullPolicy": "Never",
            // Without requests, the pod also fits on a node whose resources are all allocated.
            "resources": {"requests": {"cpu": "0", "memory": "0"}, "limits": {"cpu": "1", "memory": "64Mi"}},
            "volumeMounts": [{"name": "volume", "mountPath": VOLUME_PATH}],
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "readOnlyRootFilesystem": true,
                "capabilities": {"drop": ["ALL"]},
            },
        });

        // Unlike `nodeName`, an affinity involves the scheduler, which a volume needs to be provisioned.
        let terms =
            json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node.name()]}]}]);
        let affinity =
            json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});

        json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": name, "labels": {LABEL: name}},
            "spec": {
                "containers": [container],
                "volumes": [volume],
                "affinity": {"nodeAffinity": affinity},
                "tolerations": [{"operator": "Exists"}],
                "priorityClassName": self.namespace,
                // With the default, /etc/hosts would answer for the name of the Service.
                "hostname": "probe",
                "restartPolicy": "Never",
                "activeDeadlineSeconds": MAX_LIFETIME.as_secs(),
                "terminationGracePeriodSeconds": 1,
                "enableServiceLinks": false,
                "securityContext": {
                    "runAsNonRoot": true,
                    "runAsUser": 65534,
                    "runAsGroup": 65534,
                    "fsGroup": 65534,
                    "seccompProfile": {"type": "RuntimeDefault"},
                },
            },
        })
    }

    async fn create_pod(&self, pod: &Value) -> Result<(), ApiError> {
        let deadline = Instant::now() + ADMISSION_TIMEOUT;
        loop {
            match Api::<Pod>::namespaced(self.client, self.namespace).create(pod).await {
                Err(ApiError::Status(status)) if status.code == 403 && Instant::now() < deadline => {
                    sleep(POLL_INTERVAL).await;
                }
                result => return result.map(drop),
            }
        }
    }

    async fn wait_until_ready(&self, name: &str) -> Result<Pod, StartError> {
        let pods = Api::<Pod>::namespaced(self.client, self.namespace);
        let is_usable =
            |pod: &Pod| pod.is_ready() && pod.status().pod_ip.as_ref().is_some_and(|ip| !ip.is_empty());
        let has_settled = |pod: Pod| is_usable(&pod) || pod.phase() == PodPhase::Failed;
        pods.wait_until(name, START_TIMEOUT, |pod| pod.is_none_or(has_settled).then_some(())).await?;

        let pod = pods.get(name).await?;
        if is_usable(&pod) { Ok(pod) } else { Err(StartError::NotReady(self.explain(name, &pod).await?)) }
    }

    /// Collects the reasons now, because the pod and its Events are deleted before the user can read them.
    async fn explain(&self, name: &str, pod: &Pod) -> Result<String, ApiError> {
        let mut events = Vec::new();
        for object in [name.to_owned(), format!("{name}-volume")] {
            let options = ListOptions::fields(format!(
                "type=Warning,reason!=FailedScheduling,involvedObject.name={object}"
            ));
            events.extend(
                Api::<WarningEvent>::namespaced(self.client, self.namespace)
                    .list_matching(&options)
                    .await?
                    .pop(),
            );
        }

        let state = pod.status().container_statuses.iter().flatten().next().and_then(|it| it.state.as_ref());
        let of_pod = [
            pod.status().message.as_deref(),
            pod.condition("PodScheduled").map(|it| it.message),
            state.and_then(|state| state.waiting.as_ref()?.message.as_deref()),
            state.and_then(|state| state.terminated.as_ref()?.message.as_deref()),
        ];
        let mut reasons: Vec<&str> = of_pod.into_iter().flatten().collect();
        reasons.extend(events.iter().map(|event| event.message.as_str()));
        reasons.retain(|reason| !reason.is_empty());
        reasons.dedup();

        if reasons.is_empty() {
            let state = if pod.node_name().is_none() { "scheduled" } else { "ready" };
            return Ok(format!("it was not {state} within {} s", START_TIMEOUT.as_secs()));
        }
        Ok(reasons.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::decoded;

    fn class(name: &str, disks: &[&str]) -> StorageClass {
        decoded(json!({
            "metadata": {"name": name},
            "provisioner": PROVISIONER,
            "reclaimPolicy": "Delete",
            "volumeBindingMode": "WaitForFirstConsumer",
            "allowedTopologies": [{"matchLabelExpressions": [{"key": "example.com/disk", "values": disks}]}],
        }))
    }

    #[test]
    fn each_node_gets_a_class_that_allows_it() {
        let mut classes = [class("bulk", &["hdd", "ssd"]), class("local-path", &["ssd"])];

        for (disk, expected) in [("ssd", Some("local-path")), ("hdd", Some("bulk")), ("sd-card", None)] {
            let node = json!({"metadata": {"labels": {"example.com/disk": disk}}});
            assert_eq!(storage_class(&classes, &decoded(node)), expected, "{disk}");
        }

        let unlabelled = NodeHealth::default();
        assert_eq!(storage_class(&classes, &unlabelled), None);
        classes[0].allowed_topologies = None;
        assert_eq!(storage_class(&classes, &unlabelled), Some("bulk"));
    }
}
