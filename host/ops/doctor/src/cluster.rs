//! Checks that use the API, and diagnosis of an API that is unavailable.

use crate::addresses::HostNetworks;
use crate::nodes::{self, VantagePoint};
use crate::pods::Pods;
use crate::probe::{ProbeResult, clock};
use crate::read::{self, entry};
use crate::views::{DeploymentHealth, NodeHealth, PodHealth, WarningEvent};
use crate::{Report, batch, masters, objects, plugins};
use bytes::Bytes;
use http::Method;
use jiff::Timestamp;
use orlop_apimachinery::local_path::PersistentVolume;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::https::{HttpsClient, HttpsConfig, ServerAddress};
use orlop_client::{Api, ApiError, DynamicApi, ListOptions, WriteOptions};
use orlop_join::master::{Masters, PATH};
use orlop_plugin_api::{Plugin, PluginPolicy, SchedulerProfile};
use orlop_types::DecodeError;
use orlop_types::core::v1::ConfigMap;
use orlop_types::prelude::*;
use orlop_types::resources::{
    BATCH_QUEUES, DEPLOYMENTS, EVENTS, NODES, PERSISTENT_VOLUMES, PLUGIN_CHUNKS, PODS, QUEUED_JOBS,
};
use serde_json::json;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// A master that lost its quorum reports that within this time. One that started without a quorum never responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);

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
        Ok(Err(ApiError::Decode(_))) => Ok(client),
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
pub(crate) async fn masters_of_worker(urls: &[String], former: &[String], report: &mut Report) {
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

async fn plugin_chunks(client: &HttpsClient, all: &[Plugin], report: &mut Report) {
    if !all.iter().any(|plugin| plugins::chunks_of(plugin).next().is_some()) {
        return;
    }

    match DynamicApi::dynamic(client, &PLUGIN_CHUNKS, "").list().await {
        Ok(chunks) => {
            let stored: Vec<_> = chunks.iter().map(|chunk| chunk.name()).collect();
            plugins::check_chunks(all, &stored, report);
        }
        Err(error) => report.not_examined.push(format!("pluginchunks: {error}")),
    }
}

/// Tests admission with a dry-run write.
async fn admission(client: &HttpsClient, report: &mut Report) {
    let body =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "orlop-doctor-"}});
    let dry = WriteOptions { dry_run: true, ..WriteOptions::default() };
    match Api::<ConfigMap>::namespaced(client, "default").with_options(&dry).create(&body).await {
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
) -> Vec<NodeHealth> {
    if let Ok(Ok(Masters { items })) =
        client.raw(Method::GET, PATH, Bytes::new()).await.map(|answer| serde_json::from_slice(&answer))
    {
        masters::check(&items, report);
    }

    let all = ListOptions::default();
    let info = read::config_map(client, "kube-public", "cluster-info", report).await.unwrap_or_default();
    let mut nodes = Vec::new();
    // These include the Nodes that cannot be decoded.
    let mut node_names = BTreeSet::new();
    for node in read::objects(client, &NODES, &all, report).await {
        node_names.insert(node.name().to_owned());
        nodes.extend(read::readable(NodeHealth::decode(&node), report));
    }

    // The other nodes have no route to the pods of a deleted Node.
    let is_in_pod_network = is_node && !report.has("node-deleted");
    let network = ["vxlan", "wireguard", "host-gw"]
        .into_iter()
        .find(|mode| is_in_pod_network && entry(&info, "network") == *mode);
    nodes::examine(&nodes, VantagePoint { is_master, network }, report).await;
    nodes::check(&nodes, report);
    crate::volumes::check(&nodes, report);
    crate::policies::files(&nodes, report);

    crate::network::check(&nodes, entry(&info, "network"), Timestamp::now(), report);
    crate::ranges::check(&info, &nodes, report);
    crate::dns::examine(entry(&info, "cluster-dns"), is_node, report).await;
    crate::network::tunnels(client, &nodes, report).await;
    crate::network::cluster_cidrs(&read::list(client, &all, report).await, report);
    if is_node {
        let pools = read::list(client, &all, report).await;
        crate::addresses::check_pools(&pools, &nodes, &HostNetworks::read(), report);
    }

    plugins_and_policies(client, report).await;
    admission(client, report).await;
    objects::extensions(&read::list(client, &all, report).await, report);
    let leases = read::list(client, &all.within("kube-system"), report).await;
    objects::leaders(&leases, Timestamp::now(), report);

    match read::config_map(client, "kube-system", "orlop-backup", report).await {
        None => crate::backups::check_local(&nodes, report),
        Some(status) => crate::backups::check_schedule(&status, Timestamp::now(), report),
    }
    if let Some(status) = read::config_map(client, "kube-system", "orlop-manifests", report).await {
        objects::manifests(&status, report);
    }

    workloads(client, report).await;
    // A list of Nodes that could not be read is empty.
    if !node_names.is_empty() {
        volumes(client, &node_names, report).await;
    }
    batch_queue(client, report).await;
    nodes
}

/// Examines what `orlop attach` runs on Kubernetes. Returns `None` if nothing is attached.
pub async fn examine_attached(client: &HttpsClient) -> Option<Report> {
    let listed = orlop_client::DynamicApi::dynamic(client, &orlop_types::resources::PLUGINS, "").list().await;
    if listed.is_err_and(|error| error.is_not_found()) {
        return None;
    }

    let mut report = Report { has_reached_api: true, ..Report::default() };
    let installed: Vec<Plugin> = read::list(client, &ListOptions::default(), &mut report).await;
    plugins::check(&installed, &mut report);
    crate::exceptions::examine(client, &installed, &mut report).await;
    Some(report)
}

async fn plugins_and_policies(client: &HttpsClient, report: &mut Report) {
    let all = ListOptions::default();
    let installed: Vec<Plugin> = read::list(client, &all, report).await;
    plugins::check(&installed, report);

    let stranded = ListOptions::labels("orlop.dev/stranded-finalizers").within("kube-system");
    plugins::check_deleted(&read::list(client, &stranded, report).await, report);
    plugin_chunks(client, &installed, report).await;

    crate::policies::admission(&installed, report);
    crate::policies::plugin_grants(&installed, report);
    crate::policies::authorization(client, report).await;
    crate::exceptions::examine(client, &installed, report).await;

    for profile in read::list::<SchedulerProfile>(client, &all, report).await {
        plugins::check_policy("schedulerprofile", profile.name(), &profile.status, report);
    }
    for policy in read::list::<PluginPolicy>(client, &all, report).await {
        plugins::check_policy("pluginpolicy", policy.name(), &policy.status, report);
    }
}

/// Checks Events, pods and Deployments. Only the Events that matter and the pods with devices stay in memory.
async fn workloads(client: &HttpsClient, report: &mut Report) {
    let mut events = Vec::new();
    let keep = |event: WarningEvent, _: &mut Report| {
        if objects::event_advice(&event).is_some() || crate::pods::is_setup_failure(&event) {
            events.push(event);
        }
    };
    let listed = read::each(Api::all(client), "type=Warning", report, keep).await;
    read::note(&EVENTS, listed, report);
    objects::events(&events, Timestamp::now(), report);

    let mut pods = Pods::new(&events, Timestamp::now());
    let mut with_devices = Vec::new();
    let mut observe = |pod: Arc<Object>| {
        match orlop_device_report::object_uses_devices(&pod)? {
            true => with_devices.push(pod),
            false => pods.observe(&PodHealth::decode(&pod)?, None),
        }
        Ok(())
    };
    let visit = |pod, report: &mut Report| read::readable(observe(pod), report).unwrap_or_default();
    let listed =
        read::each(DynamicApi::dynamic(client, &PODS, ""), "status.phase!=Succeeded", report, visit).await;
    crate::devices::examine(client, &with_devices, listed.is_ok(), &mut pods, report).await;
    read::note(&PODS, listed, report);
    pods.add_findings(report);

    let check = |deployment: DeploymentHealth, report: &mut Report| objects::deployment(&deployment, report);
    let listed = read::each(Api::all(client), "", report, check).await;
    read::note(&DEPLOYMENTS, listed, report);
}

async fn volumes(client: &HttpsClient, nodes: &BTreeSet<String>, report: &mut Report) {
    let check = |object: Arc<Object>, report: &mut Report| {
        let volume = PersistentVolume::of(&object)
            .map_err(|error| DecodeError::new(&PERSISTENT_VOLUMES, &object, error));
        if let Some(volume) = read::readable(volume, report) {
            crate::volumes::check_volume(&volume, nodes, report);
        }
    };
    let listed = read::each(DynamicApi::dynamic(client, &PERSISTENT_VOLUMES, ""), "", report, check).await;
    read::note(&PERSISTENT_VOLUMES, listed, report);
}

async fn batch_queue(client: &HttpsClient, report: &mut Report) {
    let queues = read::each(Api::all(client), "", report, |queue, report| batch::queue(&queue, report)).await;
    read::note(&BATCH_QUEUES, queues, report);

    let mut blocked = batch::BlockedJobs::default();
    let jobs =
        read::each(Api::all(client), "status.phase=Blocked", report, |job, _| blocked.observe(job)).await;

    let mut failed = batch::FailedJobs::default();
    let now = Timestamp::now();
    let finished =
        read::each(Api::all(client), "status.phase=Finished", report, |job, _| failed.observe(job, now))
            .await;
    read::note(&QUEUED_JOBS, jobs.and(finished), report);

    blocked.add_findings(report);
    failed.add_finding(report);
}
