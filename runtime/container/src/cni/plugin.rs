//! Runs the plugins of an attachment according to the CNI specification.

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::statfs::{NSFS_MAGIC, statfs};
use serde_json::{Map, Value, json};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::Attachment;
use crate::cri::NetworkError;

const INTERFACE: &str = "eth0";
/// The timeout for one call to one plugin.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum number of characters of a plugin's error to report.
const MAX_MESSAGE: usize = 1000;

type Conf = Map<String, Value>;

fn name(conf: &Conf) -> &str {
    conf.get("type").and_then(Value::as_str).unwrap_or_default()
}

/// The executable of a plugin.
pub(super) fn find(conf: &Conf, directories: &[PathBuf]) -> Result<PathBuf, NetworkError> {
    let name = name(conf);
    let mut paths = directories.iter().map(|directory| directory.join(name));
    paths.find(|path| !name.contains('/') && path.is_file()).ok_or_else(|| {
        NetworkError::new(format!(
            "CNI plugin {name:?} is not in {directories:?}; install it, or set --cni-bin-dir"
        ))
    })
}

/// Runs the chain, and returns the result of its last plugin.
pub(super) async fn add(attachment: &Attachment) -> Result<Value, NetworkError> {
    let mut result = None;
    for conf in &attachment.network.plugins {
        let output = call(attachment, conf, "ADD", result.as_ref()).await?;
        result = Some(serde_json::from_slice(&output).map_err(|error| {
            NetworkError::new(format!("CNI plugin {:?} returned an invalid result: {error}", name(conf)))
        })?);
    }
    Ok(result.unwrap_or_default())
}

/// Runs the chain in reverse. A failing plugin does not prevent the others from releasing their resources.
pub(super) async fn del(attachment: &Attachment) -> Result<(), NetworkError> {
    let previous = attachment.result.as_ref().filter(|_| attachment.network.del_has_result());
    let mut result = Ok(());
    for conf in attachment.network.plugins.iter().rev() {
        result = result.and(call(attachment, conf, "DEL", previous).await.map(drop));
    }
    result
}

fn input(attachment: &Attachment, conf: &Conf, previous: Option<&Value>) -> Value {
    let mut input = Value::Object(conf.clone());
    input["name"] = json!(attachment.network.name);
    input["cniVersion"] = json!(attachment.network.cni_version);
    if let Some(previous) = previous {
        input["prevResult"] = previous.clone();
    }
    let mut runtime = attachment.capabilities.clone();
    runtime.retain(|capability, _| input["capabilities"][capability.as_str()] == true);
    if !runtime.is_empty() {
        input["runtimeConfig"] = runtime.into();
    }
    input
}

async fn call(
    attachment: &Attachment,
    conf: &Conf,
    command: &str,
    previous: Option<&Value>,
) -> Result<Vec<u8>, NetworkError> {
    let failed =
        |why: String| NetworkError::new(format!("CNI plugin {:?} failed ({command}): {why}", name(conf)));
    let Attachment { pod, netns, bin_dirs, .. } = attachment;
    let args = format!(
        "IgnoreUnknown=1;K8S_POD_NAMESPACE={};K8S_POD_NAME={};K8S_POD_INFRA_CONTAINER_ID={};K8S_POD_UID={}",
        pod.namespace, pod.name, pod.sandbox_id, pod.uid
    );
    // If the namespace is gone, DEL gets an empty path.
    let has_netns =
        command == "ADD" || statfs(netns).is_ok_and(|found| found.filesystem_type() == NSFS_MAGIC);
    let mut child = Command::new(find(conf, bin_dirs)?)
        .env("CNI_COMMAND", command)
        .env("CNI_CONTAINERID", &pod.sandbox_id)
        .env("CNI_NETNS", if has_netns { netns.as_os_str() } else { "".as_ref() })
        .env("CNI_IFNAME", INTERFACE)
        .env("CNI_ARGS", args)
        .env("CNI_PATH", std::env::join_paths(bin_dirs).map_err(|e| failed(e.to_string()))?)
        .env_remove("ORLOP_TOKEN")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|e| failed(e.to_string()))?;
    let (stdin, input) = (child.stdin.take(), input(attachment, conf, previous).to_string());
    let write = async move {
        if let Some(mut stdin) = stdin {
            // A plugin that exits without reading its input reports the failure through its exit code.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
    };
    let ((), output) = tokio::time::timeout(TIMEOUT, futures::future::join(write, child.wait_with_output()))
        .await
        .map_err(|_| failed(format!("no result within {TIMEOUT:?}")))?;
    let output = output.map_err(|e| failed(e.to_string()))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let error: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let message = match (error["msg"].as_str(), error["details"].as_str()) {
        (Some(message), Some(details)) => format!("{message}; {details}"),
        (Some(message), None) => message.to_owned(),
        (None, _) => format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim()),
    };
    Err(failed(message.chars().take(MAX_MESSAGE).collect()))
}

/// The pod's addresses in a result: the first of each family, IPv4 first.
pub(super) fn addresses(result: &Value) -> Result<Vec<IpAddr>, NetworkError> {
    let is_of_pod = |ip: &&Value| {
        let index = ip["interface"].as_u64().and_then(|index| usize::try_from(index).ok());
        index
            .and_then(|index| result["interfaces"].get(index))
            .is_none_or(|interface| interface["name"] == INTERFACE)
    };
    let ips = result["ips"].as_array().into_iter().flatten().filter(is_of_pod).map(|ip| &ip["address"]);
    // The last two are the form of versions before 0.3.0.
    let cidrs = ips.chain([&result["ip4"]["ip"], &result["ip6"]["ip"]]);
    let mut all: Vec<IpAddr> =
        cidrs.filter_map(|cidr| cidr.as_str()?.split('/').next()?.parse().ok()).collect();
    all.sort_by_key(IpAddr::is_ipv6);
    all.dedup_by_key(|ip| ip.is_ipv6());
    if all.is_empty() {
        return Err(NetworkError::new(format!(
            "the CNI plugins assigned no address to {INTERFACE}; check their ipam section"
        )));
    }
    Ok(all)
}
