//! What must hold once the faults have ended.

use super::clients::Acknowledged;
use super::workload::{WEB_REPLICAS, service_address};
use super::{MASTERS, NODES};
use anyhow::{Context, Result, ensure};
use orlop_apimachinery::json::{items, text};
use orlop_tests::{Machines, succeed, within};
use serde_json::Value;
use std::collections::HashSet;
use std::fs;
use std::time::Duration;

/// Covers the restart back-off of a container that has failed several times.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(180);

fn list(machines: &Machines, resource: &str) -> Result<Vec<Value>> {
    let list: Value = serde_json::from_str(&machines.kubectl(0, &["get", resource, "-o", "json"])?)?;
    Ok(items(&list["items"]).cloned().collect())
}

fn is_ready(object: &Value) -> bool {
    items(&object["status"]["conditions"]).any(|it| it["type"] == "Ready" && it["status"] == "True")
}

fn get(machines: &Machines, from: u8, url: &str) -> Result<String> {
    succeed(machines.lan().command(from, "curl").args(["-fsS", "--max-time", "3", url]))
}

pub(super) fn converges(machines: &Machines) -> Result<()> {
    let mut last = None;
    let result = within(CONVERGENCE_TIMEOUT, "the cluster to converge", || {
        Ok(is_converged(machines).map_err(|error| last = Some(error)).ok())
    });
    result.map_err(|error| last.unwrap_or(error).context("the cluster does not converge"))
}

fn is_converged(machines: &Machines) -> Result<()> {
    let nodes = list(machines, "nodes")?;
    let is_usable = |node: &&Value| is_ready(node) && node["spec"]["taints"].is_null();
    ensure!(
        nodes.iter().filter(is_usable).count() == usize::from(NODES),
        "a node is not ready, or is tainted"
    );

    // Evicted pods stay until they are collected.
    let mut pods = list(machines, "pods")?;
    pods.retain(|pod| pod["status"]["phase"] != "Failed");
    ensure!(
        pods.len() == WEB_REPLICAS + 1 && pods.iter().all(is_ready),
        "a pod is missing, extra or not ready"
    );

    for node in 0..NODES {
        all_are_reachable(machines, node, &pods)?;
        nothing_has_leaked(machines, node, &pods)?;
    }

    for node in 0..NODES {
        let doctor = machines.orlop(node, &["doctor"])?;
        ensure!(doctor.success, "the doctor on {} reports: {}", machines.name(node), doctor.stdout);
    }
    Ok(())
}

fn all_are_reachable(machines: &Machines, from: u8, pods: &[Value]) -> Result<()> {
    let mut targets: Vec<(String, &str)> = pods
        .iter()
        .map(|pod| (text(&pod["status"]["podIP"]).to_owned(), text(&pod["metadata"]["labels"]["app"])))
        .collect();
    for service in ["db", "web"] {
        targets.push((service_address(machines, service)?.to_string(), service));
    }

    for (address, app) in targets {
        let response = get(machines, from, &format!("http://{address}/")).with_context(|| {
            format!("{} does not reach the Ready {app} at {address}", machines.name(from))
        })?;
        ensure!(response.trim() == app, "{address} belongs to {app}, and responds with {response}");
    }
    Ok(())
}

/// Each pod has one container and one network interface.
fn nothing_has_leaked(machines: &Machines, node: u8, pods: &[Value]) -> Result<()> {
    let (name, data) = (machines.name(node), machines.data(node));
    let running = pods.iter().filter(|pod| pod["spec"]["nodeName"] == name).count();

    let prefix = format!("overlay {}/", data.display());
    let mounts = fs::read_to_string("/proc/mounts")?;
    let roots: HashSet<&str> = mounts.lines().filter(|line| line.starts_with(&prefix)).collect();
    ensure!(roots.len() == running, "{name} has {} root file systems for {running} pods", roots.len());

    let links = succeed(machines.lan().command(node, "ip").args(["-o", "link", "show", "master", "orlop0"]))?;
    ensure!(
        links.lines().count() == running,
        "{name} runs {running} pods, and has these interfaces: {links}"
    );

    let has_database =
        pods.iter().any(|pod| pod["metadata"]["name"] == "db-0" && pod["spec"]["nodeName"] == name);
    let entries = fs::read_dir(data.join("volumes"))?.flatten().map(|entry| entry.file_name());
    let volumes: Vec<_> = entries.filter(|entry| entry != ".records").collect();
    ensure!(volumes.len() == usize::from(has_database), "{name} has the volumes {volumes:?}");
    Ok(())
}

pub(super) fn nothing_is_lost(machines: &Machines, acknowledged: &Acknowledged) -> Result<()> {
    let Acknowledged { config_maps, rows, denials, .. } = acknowledged;
    println!("{} writes, {} rows and {denials} denials", config_maps.len(), rows.len());
    ensure!(!rows.is_empty() && *denials > 0, "the clients did not reach the database or the policy");

    for master in 0..MASTERS {
        let names =
            machines.kubectl(master, &["get", "configmaps", "-o", "jsonpath={.items[*].metadata.name}"])?;
        let names: HashSet<&str> = names.split(' ').collect();
        let lost: Vec<_> = config_maps.iter().filter(|name| !names.contains(name.as_str())).collect();
        ensure!(lost.is_empty(), "{} has lost {lost:?}", machines.name(master));
    }

    let stored = get(machines, 0, &format!("http://{}/rows", service_address(machines, "db")?))?;
    let stored: HashSet<&str> = stored.lines().filter_map(|line| line.strip_suffix(';')).collect();
    let lost: Vec<_> = rows.iter().filter(|row| !stored.contains(row.as_str())).collect();
    ensure!(lost.is_empty(), "the database has lost {lost:?}");
    Ok(())
}

/// Describes a cluster that has failed the test.
pub(super) fn diagnosis(machines: &Machines) -> String {
    let objects = machines.try_kubectl(0, &["get", "nodes,pods", "-o", "wide", "--request-timeout=10s"]);
    let mut parts = vec![objects.map(|out| out.stdout + &out.stderr).unwrap_or_default()];

    for node in 0..NODES {
        parts.push(machines.orlop(node, &["doctor"]).map(|out| out.stdout).unwrap_or_default());
        parts.push(machines.log_tail(node));
    }
    parts.join("\n")
}
