//! A steady stream of pods that pass through an admission plugin and the scheduler.

use super::examples::{REGISTRY, create_namespace};
use super::release::Release;
use anyhow::{Context, Result, ensure};
use orlop_tests::kubernetes::{JSON, Server};
use orlop_tests::within;
use serde_json::{Value, json};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(250);
const BINDING_TIMEOUT: Duration = Duration::from_secs(120);

/// A pod for the nodes without a kubelet.
pub(super) fn pod(name: &str) -> Value {
    json!({
        "metadata": {"name": name},
        "spec": {
            "schedulerName": "orlop",
            "nodeSelector": {"pool": "simulated"},
            "containers": [{"name": "c", "image": "web:1"}],
        },
    })
}

pub(super) fn is_mutated(pod: &Value) -> bool {
    pod["spec"]["containers"][0]["image"].as_str().is_some_and(|image| image.starts_with(REGISTRY))
}

/// Creates pods in a new namespace while `fault` runs. Every accepted pod must be mutated and bound. Returns the errors
/// of the others.
pub(super) fn during(
    r: &mut Release,
    namespace: &str,
    fault: impl FnOnce(&mut Release) -> Result<()>,
) -> Result<Vec<String>> {
    let collection = &create_namespace(r, namespace)?;
    let client =
        Server::new(&r.control_plane.bin, &r.control_plane.kubeconfig(&r.control_plane.admin_token))?;
    r.create(collection, &pod("before"))?;

    let results = std::thread::scope(|scope| {
        let (stop, stopped) = mpsc::channel();
        let creator = scope.spawn(move || create_pods(&client, collection, &stopped));
        fault(r)?;
        drop(stop);
        creator.join().ok().context("the thread that creates pods panicked")
    })?;
    within(BINDING_TIMEOUT, "a pod to be accepted", || Ok(r.create(collection, &pod("after")).ok()))?;

    let pods = wait_until_bound(r, collection)?;
    ensure!(pods.iter().all(is_mutated), "a pod bypassed the policy");
    for name in results.iter().flatten() {
        ensure!(pods.iter().any(|pod| pod["metadata"]["name"] == *name), "the pod {name} is missing");
    }

    let errors: Vec<_> =
        results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    println!("{namespace}: {} pods bound, {} rejected", pods.len(), errors.len());
    Ok(errors)
}

fn create_pods(client: &Server, collection: &str, stopped: &Receiver<()>) -> Vec<Result<String>> {
    let create = |name: String| {
        let answer = client.send("POST", collection, JSON, &pod(&name))?;
        ensure!(answer.is_success(), "{name}: {}", answer.body["message"]);
        Ok(name)
    };

    let mut results = Vec::new();
    while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
        results.push(create(format!("pod-{}", results.len())));
    }
    results
}

/// Returns all pods of the collection.
pub(super) fn wait_until_bound(r: &Release, collection: &str) -> Result<Vec<Value>> {
    let mut pending = Vec::new();
    within(BINDING_TIMEOUT, "all pods to be bound", || {
        pending = r.list(&format!("{collection}?fieldSelector=spec.nodeName="))?;
        Ok(pending.is_empty().then_some(()))
    })
    .with_context(|| format!("{} pods are pending, such as {}", pending.len(), json!(pending.first())))?;
    r.list(collection)
}
