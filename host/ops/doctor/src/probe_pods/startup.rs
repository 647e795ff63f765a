//! Creates a pod, a volume and a Service for each node, and waits for the pods.

use super::{
    CONCURRENT_NODES, CONTAINER, LABEL, MAX_LIFETIME, POLL_INTERVAL, PORT, SERVICES, VOLUME_PATH, create,
};
use crate::Report;
use crate::cluster::condition;
use bytes::Bytes;
use futures::StreamExt;
use http::Method;
use orlop_apimachinery::json::pointer::{items, list, text};
use orlop_apimachinery::local_path::PROVISIONER;
use orlop_apimachinery::{ErrorChain, Gvr, Object};
use orlop_client::{ApiClient, ApiError, HttpsClient, ListOptions, ResourceRef};
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a pod may be rejected because admission has not seen its ServiceAccount or PriorityClass yet.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(20);

static EVENTS: Gvr = Gvr::new("", "v1", "events");
static PODS: Gvr = Gvr::new("", "v1", "pods");
static PRIORITY_CLASSES: Gvr = Gvr::new("scheduling.k8s.io", "v1", "priorityclasses");
static STORAGE_CLASSES: Gvr = Gvr::new("storage.k8s.io", "v1", "storageclasses");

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
    nodes: &[Arc<Object>],
    report: &mut Report,
) -> Result<Vec<ProbePod>, ApiError> {
    create(client, &PRIORITY_CLASSES, "", &priority_class(namespace)).await?;

    let classes = client.list(&STORAGE_CLASSES, &ListOptions::default()).await?.items;
    let classes: Vec<Value> = classes.iter().map(|class| class.to_value()).collect();

    let without_class =
        nodes.iter().filter(|node| storage_class(&classes, &node.to_value()).is_none()).count();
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
fn storage_class<'c>(classes: &'c [Value], node: &Value) -> Option<&'c str> {
    let suitable = classes.iter().filter(|class| {
        class["provisioner"] == PROVISIONER
            && class["reclaimPolicy"] == "Delete"
            && class["volumeBindingMode"] == "WaitForFirstConsumer"
            && allows_node(class, node)
    });
    suitable.map(|class| text(class, "/metadata/name")).min_by_key(|name| *name != "local-path")
}

fn allows_node(class: &Value, node: &Value) -> bool {
    let labels = &node["metadata"]["labels"];
    let matches =
        |expression: &Value| list(expression, "/values").contains(&labels[text(expression, "/key")]);

    let terms = list(class, "/allowedTopologies");
    terms.is_empty() || terms.iter().any(|term| items(term, "/matchLabelExpressions").all(matches))
}

struct Starter<'a> {
    client: &'a HttpsClient,
    namespace: &'a str,
    classes: Vec<Value>,
}

impl Starter<'_> {
    async fn start(&self, name: String, node: &Object) -> Result<ProbePod, StartError> {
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
        let service = create(self.client, &SERVICES, self.namespace, &service).await?.to_value();

        self.create_pod(&self.manifest(&name, node, &String::from_utf8_lossy(&image))).await?;
        let pod = self.wait_until_ready(&name).await?;

        Ok(ProbePod {
            name,
            node: node.name().to_owned(),
            pod_ips: items(&pod, "/status/podIPs").filter_map(|ip| text(ip, "/ip").parse().ok()).collect(),
            cluster_ips: items(&service, "/spec/clusterIPs")
                .filter_map(|ip| ip.as_str()?.parse().ok())
                .collect(),
        })
    }

    fn manifest(&self, name: &str, node: &Object, image: &str) -> Value {
        let volume = match storage_class(&self.classes, &node.to_value()) {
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
            match create(self.client, &PODS, self.namespace, pod).await {
                Err(ApiError::Status(status)) if status.code == 403 && Instant::now() < deadline => {
                    sleep(POLL_INTERVAL).await;
                }
                result => return result.map(drop),
            }
        }
    }

    async fn wait_until_ready(&self, name: &str) -> Result<Value, StartError> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let pod = self.client.get(ResourceRef::new(&PODS, self.namespace, name)).await?.to_value();
            if condition(&pod, "Ready")["status"] == "True" && !text(&pod, "/status/podIP").is_empty() {
                return Ok(pod);
            }
            if pod["status"]["phase"] == "Failed" || Instant::now() >= deadline {
                return Err(StartError::NotReady(self.explain(name, &pod).await?));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Collects the reasons now, because the pod and its Events are deleted before the user can read them.
    async fn explain(&self, name: &str, pod: &Value) -> Result<String, ApiError> {
        let mut events = Vec::new();
        for object in [name.to_owned(), format!("{name}-volume")] {
            let options = ListOptions {
                namespace: self.namespace.to_owned(),
                field_selector: format!("type=Warning,reason!=FailedScheduling,involvedObject.name={object}"),
                ..ListOptions::default()
            };
            events.extend(self.client.list(&EVENTS, &options).await?.items.last().map(|it| it.to_value()));
        }

        let mut reasons = vec![
            text(pod, "/status/message"),
            text(condition(pod, "PodScheduled"), "/message"),
            text(pod, "/status/containerStatuses/0/state/waiting/message"),
            text(pod, "/status/containerStatuses/0/state/terminated/message"),
        ];
        reasons.extend(events.iter().map(|event| text(event, "/message")));
        reasons.retain(|reason| !reason.is_empty());
        reasons.dedup();

        if reasons.is_empty() {
            let state = if pod["spec"]["nodeName"].is_null() { "scheduled" } else { "ready" };
            return Ok(format!("it was not {state} within {} s", START_TIMEOUT.as_secs()));
        }
        Ok(reasons.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class(name: &str, disks: &[&str]) -> Value {
        json!({
            "metadata": {"name": name},
            "provisioner": PROVISIONER,
            "reclaimPolicy": "Delete",
            "volumeBindingMode": "WaitForFirstConsumer",
            "allowedTopologies": [{"matchLabelExpressions": [{"key": "example.com/disk", "values": disks}]}],
        })
    }

    #[test]
    fn each_node_gets_a_class_that_allows_it() {
        let mut classes = [class("bulk", &["hdd", "ssd"]), class("local-path", &["ssd"])];

        for (disk, expected) in [("ssd", Some("local-path")), ("hdd", Some("bulk")), ("sd-card", None)] {
            let node = json!({"metadata": {"labels": {"example.com/disk": disk}}});
            assert_eq!(storage_class(&classes, &node), expected, "{disk}");
        }

        let unlabelled = json!({"metadata": {}});
        assert_eq!(storage_class(&classes, &unlabelled), None);
        classes[0]["allowedTopologies"] = Value::Null;
        assert_eq!(storage_class(&classes, &unlabelled), Some("bulk"));
    }
}
