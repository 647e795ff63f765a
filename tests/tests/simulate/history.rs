//! A replay of a real cluster's history makes the decisions that the cluster made.

use anyhow::{Context, Result, ensure};
use orlop_plugin_fixtures::scheduler as fixture;
use orlop_tests::api::node_without_agent;
use orlop_tests::{Cluster, Options, eventually, plugin_cache};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;

const SECRET: &str = "hunter2";

/// The node and the GPU of each pod, by name.
type Placements = BTreeMap<String, (String, String)>;

fn apply(c: &Cluster, items: impl IntoIterator<Item = Value>) -> Result<()> {
    let items: Vec<Value> = items.into_iter().collect();
    c.apply(&json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string()).map(drop)
}

/// A node without an agent, whose pods stay until they are removed by force.
fn node(number: u32) -> Value {
    let labels = json!({ "pool": "lab", "kubernetes.io/hostname": format!("lab-{number}"), "topology.kubernetes.io/zone": format!("z{}", number % 2) });
    let allocatable = json!({ "cpu": (8 + number % 3 * 8).to_string(), "memory": "64Gi", "pods": "50", "nvidia.com/gpu": (number % 2 * 4).to_string() });
    node_without_agent(&format!("lab-{number}"), &labels, &allocatable)
}

fn spec(limits: &Value) -> Value {
    let container = json!({
        "name": "c", "image": "busybox", "resources": { "limits": limits }, "args": [SECRET], "env": [{ "name": "A", "value": SECRET }],
    });
    json!({ "containers": [container], "nodeSelector": { "pool": "lab" }, "tolerations": [{ "operator": "Exists" }] })
}

fn pod(name: &str, limits: &Value, fraction: Option<&str>) -> Value {
    let labels = fraction.map(|fraction| json!({ "orlop.dev/gpu-fraction": fraction }));
    let metadata = json!({ "name": name, "labels": labels, "annotations": { "note": SECRET } });
    json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec(limits) })
}

fn varied_pod(number: usize) -> Value {
    let mut limits = json!({ "cpu": format!("{}m", 200 + number * 370 % 1500), "memory": format!("{}Mi", 256 << (number % 4)) });
    if number.is_multiple_of(9) {
        limits["nvidia.com/gpu"] = "1".into();
    }
    pod(
        &format!("pod-{number}"),
        &limits,
        (number % 3 == 1).then_some(["0.3", "0.6", "0.25", "0.45"][number % 4]),
    )
}

/// Waits until `count` pods have been bound so far, and adds them to `placements`.
fn wait_until_bound(c: &Cluster, placements: &mut Placements, count: usize) -> Result<()> {
    eventually(&format!("{count} bound pods"), || {
        let pods: Value = serde_json::from_str(&c.kubectl(&["get", "pods", "-o", "json"])?)?;
        for pod in
            pods["items"].as_array().into_iter().flatten().filter(|pod| pod["spec"]["nodeName"].is_string())
        {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let device = text(&pod["metadata"]["labels"]["orlop.dev/gpu-device"]);
            placements.insert(text(&pod["metadata"]["name"]), (text(&pod["spec"]["nodeName"]), device));
        }
        Ok((placements.len() == count).then_some(()))
    })
}

/// Runs `orlop simulate LINE`, and returns its bindings.
fn replay(c: &Cluster, line: &str) -> Result<Placements> {
    let (cache, file) = (plugin_cache()?, c.dir().join("placements.csv"));
    let paths =
        ["--plugin-cache", cache.to_str().context("path")?, "--placements", file.to_str().context("path")?];
    c.orlop(&[&["simulate"], &line.split(' ').collect::<Vec<_>>()[..], &paths].concat())?;
    let rows = fs::read_to_string(file)?;
    let rows = rows.lines().skip(1).map(|row| row.split(',').map(str::to_owned).collect::<Vec<_>>());
    Ok(rows.map(|row| (row[3].clone(), (row[6].clone(), row[7].clone()))).collect())
}

#[test]
fn a_replay_of_the_history_places_every_pod_as_the_cluster_did() -> Result<()> {
    // `orlop dev` may stop before a slow host has written the last changes.
    let mut c = Cluster::start_with(Options { without_image: true, ..Options::default() })?;
    c.wait_for(&["plugin", "gpu-packing"], "{.status.state}", "Active")?;
    c.plugin("enable GpuPacking --weight 2", 0, "")?;
    // A custom plugin, whose module the replay has to get from the cluster.
    let manifest = fixture::manifest(r#"{"hooks": ["pre-enqueue"]}"#);
    fs::write(c.dir().join("fixture.wasm"), fixture::build(&manifest, &fixture::OPTIONAL, &[]))?;
    c.plugin("apply fixture.wasm", 0, "is active")?;
    c.plugin("enable Fixture", 0, "")?;
    eventually("the history to start", || {
        Ok((!c.kubectl(&["get", "schedulinghistories", "-o", "name"])?.is_empty()).then_some(()))
    })?;
    let mut real = Placements::new();
    apply(&c, (0..6).map(node))?;

    let template =
        json!({ "metadata": { "labels": { "app": "web" } }, "spec": spec(&json!({ "cpu": "500m" })) });
    let spec =
        json!({ "replicas": 8, "selector": { "matchLabels": { "app": "web" } }, "template": template });
    apply(
        &c,
        [
            json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "web" }, "spec": spec }),
        ],
    )?;
    wait_until_bound(&c, &mut real, 8)?;
    apply(&c, (0..30).map(varied_pod))?;
    wait_until_bound(&c, &mut real, 38)?;

    // One pod completes, others are deleted, and one has to wait for a node that joins later.
    c.kubectl(&[
        "patch",
        "pod",
        "pod-29",
        "--subresource=status",
        "-p",
        r#"{"status": {"phase": "Succeeded"}}"#,
    ])?;
    c.kubectl(&["delete", "pod", "pod-1", "pod-9", "pod-14", "--force", "--grace-period=0"])?;
    apply(&c, [pod("large", &json!({ "cpu": "60" }), None)])?;
    apply(&c, (30..45).map(varied_pod))?;
    wait_until_bound(&c, &mut real, 53)?;
    let mut large = node(6);
    large["status"]["allocatable"]["cpu"] = "64".into();
    apply(&c, [large])?;
    wait_until_bound(&c, &mut real, 54)?;
    ensure!(real.values().filter(|(_, device)| !device.is_empty()).count() == 15, "{real:?}");

    // Stopping writes the last changes, and the history is there after the restart.
    c.stop()?;
    c.restart()?;
    c.wait_for(&["plugin", "gpu-packing"], "{.status.state}", "Active")?;
    let saved = c.dir().join("history.json");
    let replayed = replay(&c, &format!("--history 1h --save {}", saved.display()))?;
    let differences: Vec<_> = real.iter().filter(|(pod, place)| replayed.get(*pod) != Some(place)).collect();
    ensure!(replayed == real, "{differences:?} differ in {replayed:?}");

    // The comparison can fail: another policy places the same pods elsewhere.
    c.stop()?;
    ensure!(!fs::read_to_string(&saved)?.contains(SECRET));
    ensure!(replay(&c, &saved.display().to_string())? == real);
    ensure!(replay(&c, &format!("{} --no-baseline --disable GpuPacking", saved.display()))? != real);
    Ok(())
}
