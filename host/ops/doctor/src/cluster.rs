//! What the API tells, and why it does not.

use crate::nodes::{self, Standpoint};
use crate::probe::{Knock, clock};
use crate::{Report, masters, objects};
use bytes::Bytes;
use http::Method;
use jiff::Timestamp;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::https::{HttpsClient, HttpsConfig, ServerAddress};
use orlop_client::{ApiClient, ApiError, ListOptions, ResourceRef, WriteOptions};
use orlop_join::master::{Masters, PATH};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// A master without a majority says so within this time; one that was started without one says nothing.
const FIRST_ANSWER: Duration = Duration::from_secs(6);
static MAPS: Gvr = Gvr::new("", "v1", "configmaps");

pub(crate) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// `null` where the object has none of this type.
pub(crate) fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|it| it["type"] == kind)
        .unwrap_or(&Value::Null)
}

/// A client of a cluster that serves. Otherwise code, cause and remedy.
pub(crate) async fn connect(
    kubeconfig: &Path,
    own_master: Option<String>,
) -> Result<HttpsClient, (&'static str, String, &'static str)> {
    let renew = "get a new kubeconfig: `orlop kubeconfig` on a master";
    let unusable = |error: &dyn std::error::Error| {
        ("kubeconfig-unusable", orlop_apimachinery::ErrorChain(error).to_string(), renew)
    };
    let mut config =
        HttpsConfig::from_kubeconfig(kubeconfig, None, "orlop-doctor").map_err(|error| unusable(&error))?;
    config.patience = Duration::from_secs(1);
    // The cluster's address may be what is wrong.
    config.servers.extend(own_master.and_then(|own| own.parse().ok()));
    let client = HttpsClient::new(config).map_err(|error| unusable(&error))?;
    let look = "run `orlop doctor` on a master, or with --machines on all of them";
    let read = client.raw(Method::GET, "/api/v1/namespaces/default", Bytes::new());
    match tokio::time::timeout(FIRST_ANSWER, read).await {
        Ok(Ok(_)) => Ok(client),
        Ok(Err(ApiError::Status(status))) => match status.code {
            401 => Err((
                "credentials-refused",
                "the kubeconfig's credentials have ended, or were revoked".to_owned(),
                renew,
            )),
            500.. => Err((
                "store-unavailable",
                format!("the API answers, and its store does not: {}", status.message),
                look,
            )),
            _ => Ok(client),
        },
        Ok(Err(ApiError::Transport { message })) if message.contains("certificate") => Err((
            "certificate-untrusted",
            message,
            "check the clocks here and on the masters; after a new CA, get a new kubeconfig: `orlop kubeconfig` on a master",
        )),
        Ok(Err(ApiError::Transport { message })) => Err(("api-unreachable", message, look)),
        Err(_) => Err((
            "api-unreachable",
            "it gives no answer; a master that starts waits for a majority".to_owned(),
            look,
        )),
    }
}

/// A client of the master at `address` alone.
pub(crate) fn direct(kubeconfig: &Path, address: SocketAddr) -> Option<HttpsClient> {
    let mut config = HttpsConfig::from_kubeconfig(kubeconfig, None, "orlop-doctor").ok()?;
    config.patience = Duration::from_secs(1);
    config.servers = vec![ServerAddress::new(address.ip(), address.port())];
    HttpsClient::new(config).ok()
}

/// Asks for the health of the store, through the first client that gets an answer.
pub(crate) async fn store(clients: impl Iterator<Item = &HttpsClient>, report: &mut Report) {
    for client in clients {
        let answer =
            tokio::time::timeout(FIRST_ANSWER, client.raw(Method::GET, crate::store::PATH, Bytes::new()));
        if let Ok(Ok(answer)) = answer.await
            && let Ok(health) = serde_json::from_slice(&answer)
        {
            return crate::store::judge(&health, Timestamp::now(), report);
        }
    }
    report
        .not_examined
        .push("writes to the store, which takes an administrator and a master of 0.2 or later".to_owned());
}

/// A worker has no way to read the cluster, but knows where its masters are.
/// The `former` ones among them matter only if none responds.
pub(crate) async fn masters_of_worker(urls: &[&str], former: &[&str], report: &mut Report) {
    let addresses: Vec<&str> = urls.iter().filter_map(|url| url.strip_prefix("https://")).collect();
    let seen = futures::future::join_all(addresses.iter().map(|address| clock(address))).await;
    let is_cut_off = seen.iter().all(|(knock, _)| *knock != Knock::Open);
    for (address, (knock, ahead)) in addresses.iter().zip(seen) {
        let (cause, remedy) = match knock {
            Knock::Open => {
                ahead.inspect(|ahead| masters::judge_clock(address, *ahead, report));
                continue;
            }
            _ if !is_cut_off && former.iter().any(|url| url.strip_prefix("https://") == Some(address)) => {
                continue;
            }
            Knock::Unresponsive => (
                "it accepts connections and does not respond: it is paused, or waits for a majority of the masters",
                "run `orlop doctor` on that master",
            ),
            Knock::Refused => {
                ("nobody listens there, or a firewall rejects the port", "run `orlop doctor` on that master")
            }
            Knock::Silent => (
                "no answer: the machine is off, or a firewall drops the port",
                "open that TCP port for all nodes, or switch the master on",
            ),
        };
        let severity = if is_cut_off { crate::Severity::Error } else { crate::Severity::Warning };
        report.add(severity, "api-unreachable", &format!("master at {address}"), cause, remedy);
    }
    report.looked_at("the ways from a worker to the masters");
}

/// All of a resource; where they cannot be read, that is said.
async fn list(client: &HttpsClient, gvr: Gvr, options: ListOptions, report: &mut Report) -> Vec<Arc<Object>> {
    match client.list(&gvr, &options).await {
        Ok(list) => {
            report.looked_at(&gvr.resource);
            list.items
        }
        Err(error) => {
            report.not_examined.push(format!("{}: {error}", gvr.resource));
            Vec::new()
        }
    }
}

/// Tries a write that is not stored.
async fn admission(client: &HttpsClient, report: &mut Report) {
    let body =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "orlop-doctor-"}});
    let dry = WriteOptions { dry_run: true, ..WriteOptions::default() };
    match client.create(ResourceRef::new(&MAPS, "default", ""), body.to_string().into(), &dry).await {
        Err(ApiError::Status(status)) if status.code >= 500 || status.message.contains("failed calling") => {
            let remedy =
                "mend the plugin or webhook that it names, switch it off, or set its failurePolicy to Ignore";
            report.error("writes-refused", "the API", &status.message, remedy);
        }
        _ => report.looked_at("admission"),
    }
}

pub(crate) async fn examine(client: &HttpsClient, is_master: bool, is_node: bool, report: &mut Report) {
    if let Ok(Ok(Masters { items })) =
        client.raw(Method::GET, PATH, Bytes::new()).await.map(|answer| serde_json::from_slice(&answer))
    {
        masters::judge(&items, report);
    }
    let map = async |namespace, name| {
        client.get(ResourceRef::new(&MAPS, namespace, name)).await.map(|it| it.to_value()).unwrap_or_default()
    };
    let values = async |gvr, options, report: &mut Report| -> Vec<Value> {
        list(client, gvr, options, report).await.iter().map(|it| it.to_value()).collect()
    };
    let (all, ours) = (ListOptions::default, |resource| Gvr::new("orlop.dev", "v1", resource));

    let info = map("kube-public", "cluster-info").await;
    let network =
        ["vxlan", "host-gw"].into_iter().find(|mode| is_node && text(&info, "/data/network") == *mode);
    let nodes = values(Gvr::new("", "v1", "nodes"), all(), report).await;
    nodes::examine(&nodes, Standpoint { is_master, network }, report).await;
    nodes::judge(&nodes, report);

    let plugins = values(ours("plugins"), all(), report).await;
    objects::plugins(&plugins, report);
    crate::policies::admission(&plugins, report);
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
    objects::backups(&map("kube-system", "orlop-backup").await, report);

    let selected = |fields: &str| ListOptions { field_selector: fields.to_owned(), ..all() };
    let events = values(Gvr::new("", "v1", "events"), selected("type=Warning"), report).await;
    objects::events(&events, Timestamp::now(), report);
    let mut pods = objects::Pods::new(&events, Timestamp::now());
    match each_pod(client, |pod| pods.see(pod)).await {
        Ok(()) => report.looked_at("pods"),
        Err(error) => report.not_examined.push(format!("pods: {error}")),
    }
    pods.tell(report);
}

/// Page by page: those of a large cluster are more than one answer may be.
async fn each_pod(client: &HttpsClient, mut see: impl FnMut(&Value)) -> Result<(), String> {
    let mut token = String::new();
    loop {
        let path =
            format!("/api/v1/pods?fieldSelector=status.phase!%3DSucceeded&limit=1000&continue={token}");
        let page = client.raw(Method::GET, &path, Bytes::new()).await.map_err(|e| e.to_string())?;
        let page: Value = serde_json::from_slice(&page).map_err(|e| e.to_string())?;
        page["items"].as_array().into_iter().flatten().for_each(&mut see);
        match text(&page, "/metadata/continue") {
            "" => return Ok(()),
            next => token = next.to_owned(),
        }
    }
}
