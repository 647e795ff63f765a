//! Checks that use the API, and diagnosis of an API that is unavailable.

use crate::addresses::HostNetworks;
use crate::nodes::{self, VantagePoint};
use crate::probe::{ProbeResult, clock};
use crate::{Report, batch, masters, objects};
use bytes::Bytes;
use http::Method;
use jiff::Timestamp;
use orlop_apimachinery::json::{items, pointer::text};
use orlop_apimachinery::{ErrorChain, Gvr, Object};
use orlop_client::https::{HttpsClient, HttpsConfig, ServerAddress};
use orlop_client::{ApiClient, ApiError, ListOptions, ResourceRef, WriteOptions};
use orlop_join::master::{Masters, PATH};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// A master that lost its quorum reports that within this time. One that started without a quorum never responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);
static CONFIG_MAPS: Gvr = Gvr::new("", "v1", "configmaps");

/// Returns the object's condition of type `kind`, or `null`.
pub(crate) fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    items(&object["status"]["conditions"]).find(|it| it["type"] == kind).unwrap_or(&Value::Null)
}

/// Connects to a cluster that is serving. Otherwise returns the code, cause and remedy of a finding.
pub(crate) async fn connect(
    kubeconfig: &Path,
    provided: Option<&Result<HttpsClient, Box<dyn std::error::Error + Send + Sync>>>,
    own_master: Option<String>,
) -> Result<HttpsClient, (&'static str, String, &'static str)> {
    let renew = "get a new kubeconfig: `orlop kubeconfig` on a master";
    let unusable =
        |error: &dyn std::error::Error| ("kubeconfig-unusable", ErrorChain(error).to_string(), renew);
    let client = if let Some(provided) = provided {
        provided.as_ref().map_err(|error| unusable(&**error))?.clone()
    } else {
        let mut config = HttpsConfig::from_kubeconfig(kubeconfig, None, "orlop-doctor")
            .map_err(|error| unusable(&error))?;
        config.retry_timeout = Duration::from_secs(1);
        // Also try this host's own master, in case the cluster's address is the problem.
        config.servers.extend(own_master.and_then(|own| own.parse().ok()));
        HttpsClient::new(config).map_err(|error| unusable(&error))?
    };
    let look = "run `orlop doctor` on a master, or with --machines on all of them";
    let read = client.raw(Method::GET, "/api/v1/namespaces/default", Bytes::new());
    match tokio::time::timeout(RESPONSE_TIMEOUT, read).await {
        Ok(Ok(_)) => Ok(client),
        Ok(Err(ApiError::Status(status))) => match status.code {
            401 => Err((
                "credentials-refused",
                "the kubeconfig's credentials have expired or were revoked".to_owned(),
                renew,
            )),
            500.. => Err((
                "store-unavailable",
                format!("the API server responds, but its store does not: {}", status.message),
                look,
            )),
            _ => Ok(client),
        },
        Ok(Err(ApiError::Transport { message })) if message.contains("certificate") => Err((
            "certificate-untrusted",
            message,
            "if the certificate lacks this address, add it to --tls-san on every master; otherwise check the clocks \
             here and on the masters; after a new CA, get a new kubeconfig: `orlop kubeconfig` on a master",
        )),
        Ok(Err(ApiError::Transport { message })) => Err(("api-unreachable", message, look)),
        Err(_) => Err((
            "api-unreachable",
            "the API server is not responding; a starting master waits for a majority".to_owned(),
            look,
        )),
    }
}

/// Creates a client for only the master at `address`.
pub(crate) fn direct(kubeconfig: &Path, address: SocketAddr) -> Option<HttpsClient> {
    let mut config = HttpsConfig::from_kubeconfig(kubeconfig, None, "orlop-doctor").ok()?;
    config.retry_timeout = Duration::from_secs(1);
    config.servers = vec![ServerAddress::new(address.ip(), address.port())];
    HttpsClient::new(config).ok()
}

/// Fetches the store's health through the first client that responds.
pub(crate) async fn store(clients: impl Iterator<Item = &HttpsClient>, report: &mut Report) {
    for client in clients {
        let answer =
            tokio::time::timeout(RESPONSE_TIMEOUT, client.raw(Method::GET, crate::store::PATH, Bytes::new()));
        if let Ok(Ok(answer)) = answer.await
            && let Ok(health) = serde_json::from_slice(&answer)
        {
            return crate::store::check(&health, Timestamp::now(), report);
        }
    }
    report.not_examined.push(
        "writes to the store; this check needs an administrator and a master of version 0.2 or later"
            .to_owned(),
    );
}

/// Probes the masters from a worker, which cannot read the cluster but knows their addresses. The `former` masters are
/// reported only if no master responds.
pub(crate) async fn masters_of_worker(urls: &[&str], former: &[&str], report: &mut Report) {
    let addresses: Vec<&str> = urls.iter().filter_map(|url| url.strip_prefix("https://")).collect();
    let seen = futures::future::join_all(addresses.iter().map(|address| clock(address))).await;
    let is_cut_off = seen.iter().all(|(probe, _)| *probe != ProbeResult::Open);
    for (address, (probe, ahead)) in addresses.iter().zip(seen) {
        let (cause, remedy) = match probe {
            ProbeResult::Open => {
                ahead.inspect(|ahead| masters::check_clock(address, *ahead, report));
                continue;
            }
            _ if !is_cut_off && former.iter().any(|url| url.strip_prefix("https://") == Some(address)) => {
                continue;
            }
            ProbeResult::Unresponsive => (
                "it accepts connections and does not respond: it is paused, or waits for a majority of the masters",
                "run `orlop doctor` on that master",
            ),
            ProbeResult::Refused => (
                "nothing is listening there, or a firewall rejects the port",
                "run `orlop doctor` on that master",
            ),
            ProbeResult::Silent => (
                "no response: the host is down, or a firewall drops the port",
                "open that TCP port for all nodes, or start the master's host",
            ),
        };
        let subject = format!("master at {address}");
        if is_cut_off {
            let remedy = format!(
                "{remedy}; if the masters have new addresses, restart this worker once with `--server https://NEW_ADDRESS:6443`"
            );
            report.error("api-unreachable", &subject, cause, &remedy);
        } else {
            report.warning("api-unreachable", &subject, cause, remedy);
        }
    }
    report.mark_examined("connectivity from this worker to the masters");
}

/// Lists a resource. A failure is reported as not examined.
async fn list(client: &HttpsClient, gvr: Gvr, options: ListOptions, report: &mut Report) -> Vec<Arc<Object>> {
    match client.list(&gvr, &options).await {
        Ok(list) => {
            report.mark_examined(&gvr.resource);
            list.items
        }
        Err(error) => {
            report.not_examined.push(format!("{}: {error}", gvr.resource));
            Vec::new()
        }
    }
}

async fn plugin_chunks(client: &HttpsClient, plugins: &[Value], report: &mut Report) {
    if !plugins.iter().any(|plugin| objects::chunks_of(plugin).next().is_some()) {
        return;
    }

    match client.list(&Gvr::new("orlop.dev", "v1", "pluginchunks"), &ListOptions::default()).await {
        Ok(chunks) => {
            let stored: Vec<_> = chunks.items.iter().map(|chunk| chunk.name()).collect();
            objects::plugin_chunks(plugins, &stored, report);
        }
        Err(error) => report.not_examined.push(format!("pluginchunks: {error}")),
    }
}

/// Tests admission with a dry-run write.
async fn admission(client: &HttpsClient, report: &mut Report) {
    let body =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "orlop-doctor-"}});
    let dry = WriteOptions { dry_run: true, ..WriteOptions::default() };
    match client.create(ResourceRef::new(&CONFIG_MAPS, "default", ""), body.to_string().into(), &dry).await {
        Err(ApiError::Status(status)) if status.code >= 500 || status.message.contains("failed calling") => {
            let remedy =
                "fix or disable the plugin or webhook named in the cause, or set its failurePolicy to Ignore";
            report.error("writes-refused", "the API", &status.message, remedy);
        }
        _ => report.mark_examined("admission"),
    }
}

/// Returns the Nodes.
pub(crate) async fn examine(
    client: &HttpsClient,
    is_master: bool,
    is_node: bool,
    report: &mut Report,
) -> Vec<Value> {
    if let Ok(Ok(Masters { items })) =
        client.raw(Method::GET, PATH, Bytes::new()).await.map(|answer| serde_json::from_slice(&answer))
    {
        masters::check(&items, report);
    }
    let map = async |namespace, name| {
        client
            .get(ResourceRef::new(&CONFIG_MAPS, namespace, name))
            .await
            .map(|it| it.to_value())
            .unwrap_or_default()
    };
    let values = async |gvr, options, report: &mut Report| -> Vec<Value> {
        list(client, gvr, options, report).await.iter().map(|it| it.to_value()).collect()
    };
    let (all, ours) = (ListOptions::default, |resource| Gvr::new("orlop.dev", "v1", resource));

    let info = map("kube-public", "cluster-info").await;
    // The other nodes have no route to the pods of a deleted Node.
    let is_in_pod_network = is_node && !report.has("node-deleted");
    let network = ["vxlan", "wireguard", "host-gw"]
        .into_iter()
        .find(|mode| is_in_pod_network && text(&info, "/data/network") == *mode);
    let nodes = values(Gvr::new("", "v1", "nodes"), all(), report).await;
    nodes::examine(&nodes, VantagePoint { is_master, network }, report).await;
    nodes::check(&nodes, report);
    crate::volumes::check(&nodes, report);
    crate::policies::files(&nodes, report);
    crate::network::check(&nodes, text(&info, "/data/network"), Timestamp::now(), report);
    crate::ranges::check(&info, &nodes, report);
    crate::dns::examine(text(&info, "/data/cluster-dns"), is_node, report).await;
    crate::network::tunnels(client, &nodes, report).await;
    crate::network::cluster_cidrs(&values(ours("clustercidrs"), all(), report).await, report);
    if is_node {
        let pools = values(ours("addresspools"), all(), report).await;
        crate::addresses::check_pools(&pools, &nodes, &HostNetworks::read(), report);
    }

    let plugins = values(ours("plugins"), all(), report).await;
    objects::plugins(&plugins, report);
    let stranded = ListOptions {
        namespace: "kube-system".to_owned(),
        label_selector: "orlop.dev/stranded-finalizers".to_owned(),
        ..all()
    };
    objects::deleted_plugins(&values(Gvr::new("", "v1", "configmaps"), stranded, report).await, report);
    plugin_chunks(client, &plugins, report).await;
    crate::policies::admission(&plugins, report);
    crate::policies::plugin_grants(&plugins, report);
    crate::policies::authorization(client, report).await;
    objects::policies("schedulerprofile", &values(ours("schedulerprofiles"), all(), report).await, report);
    objects::policies("pluginpolicy", &values(ours("pluginpolicies"), all(), report).await, report);
    admission(client, report).await;
    objects::extensions(
        &values(Gvr::new("apiregistration.k8s.io", "v1", "apiservices"), all(), report).await,
        report,
    );
    let system = ListOptions { namespace: "kube-system".to_owned(), ..all() };
    let leases = values(Gvr::new("coordination.k8s.io", "v1", "leases"), system, report).await;
    objects::leaders(&leases, Timestamp::now(), report);
    match map("kube-system", "orlop-backup").await {
        Value::Null => crate::backups::check_local(&nodes, report),
        status => crate::backups::check_schedule(&status, Timestamp::now(), report),
    }
    objects::manifests(&map("kube-system", "orlop-manifests").await, report);

    let selected = |fields: &str| ListOptions { field_selector: fields.to_owned(), ..all() };
    let events = values(Gvr::new("", "v1", "events"), selected("type=Warning"), report).await;
    objects::events(&events, Timestamp::now(), report);
    let mut pods = objects::Pods::new(&events, Timestamp::now());
    let mut with_devices = Vec::new();
    let observe = |pod: &Value| match orlop_device_report::uses_devices(pod) {
        true => with_devices.extend(Object::from_value(pod).map(Arc::new)),
        false => pods.observe(pod, None),
    };
    let listed = each(client, "/api/v1/pods", "status.phase!%3DSucceeded", observe).await;
    crate::devices::examine(client, &with_devices, listed.is_ok(), &mut pods, report).await;
    match listed {
        Ok(()) => report.mark_examined("pods"),
        Err(error) => report.not_examined.push(format!("pods: {}", ErrorChain(&error))),
    }
    pods.add_findings(report);

    match each(client, "/apis/apps/v1/deployments", "", |it| objects::deployment(it, report)).await {
        Ok(()) => report.mark_examined("deployments"),
        Err(error) => report.not_examined.push(format!("deployments: {}", ErrorChain(&error))),
    }

    // A list of Nodes that could not be read is empty.
    if !nodes.is_empty() {
        let names = nodes.iter().map(|node| text(node, "/metadata/name")).collect();
        let check = |volume: &Value| crate::volumes::check_volume(volume, &names, report);
        match each(client, "/api/v1/persistentvolumes", "", check).await {
            Ok(()) => report.mark_examined("persistentvolumes"),
            Err(error) => report.not_examined.push(format!("persistentvolumes: {}", ErrorChain(&error))),
        }
    }
    batch_queue(client, report).await;
    nodes
}

async fn batch_queue(client: &HttpsClient, report: &mut Report) {
    let mut blocked = batch::BlockedJobs::default();
    let queues =
        each(client, "/apis/orlop.dev/v1/batchqueues", "", |queue| batch::queue(queue, report)).await;
    let jobs =
        each(client, "/apis/orlop.dev/v1/queuedjobs", "status.phase%3DBlocked", |job| blocked.observe(job))
            .await;

    let mut failed = batch::FailedJobs::default();
    let now = Timestamp::now();
    let observe = |job: &Value| failed.observe(job, now);
    let finished = each(client, "/apis/orlop.dev/v1/queuedjobs", "status.phase%3DFinished", observe).await;

    for (resource, result) in [("batchqueues", queues), ("queuedjobs", jobs.and(finished))] {
        match result {
            Ok(()) => report.mark_examined(resource),
            Err(error) => report.not_examined.push(format!("{resource}: {}", ErrorChain(&error))),
        }
    }
    blocked.add_findings(report);
    failed.add_finding(report);
}

/// A page of a list could not be fetched.
#[derive(Debug, thiserror::Error)]
enum ListError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Visits objects page by page, because those of a large cluster do not fit in one response. `fields` is percent-encoded.
async fn each(
    client: &HttpsClient,
    collection: &str,
    fields: &str,
    mut observe: impl FnMut(&Value),
) -> Result<(), ListError> {
    let mut token = String::new();
    loop {
        let path = format!("{collection}?fieldSelector={fields}&limit=1000&continue={token}");
        let page = client.raw(Method::GET, &path, Bytes::new()).await?;
        let page: Value = serde_json::from_slice(&page)?;
        items(&page["items"]).for_each(&mut observe);
        match text(&page, "/metadata/continue") {
            "" => return Ok(()),
            next => token = next.to_owned(),
        }
    }
}
