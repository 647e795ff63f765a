//! The subresources of a pod in each of its phases.

use super::observe::until;
use super::scenario::{IMAGE, Scenario, Session};
use crate::differential::servers::{JSON, MERGE};
use anyhow::Result;
use orlop_tests::capture;
use serde_json::{Value, json};

const STRATEGIC: &str = "application/strategic-merge-patch+json";
/// Ends the output as `probe.sh` does.
const STARTED: &str = "printf '\\nend\\n'";

pub(super) fn scenarios() -> Vec<Scenario> {
    let waits = "trap 'exit 0' TERM; sleep 3600 & wait";
    let mut pending = scenario("pending", waits, subresources);
    pending.pod["spec"]["containers"][0]["image"] = "localhost/absent:1".into();

    let mut terminating = scenario("terminating", "trap '' TERM; sleep 3600", while_terminating);
    terminating.pod["spec"]["terminationGracePeriodSeconds"] = 20.into();

    vec![
        pending,
        scenario("running", waits, subresources),
        finished("succeeded", "exit 0"),
        finished("failed", "exit 1"),
        terminating,
    ]
}

/// Its container is never ready, so the pod is not observed while it still runs.
fn finished(phase: &str, script: &str) -> Scenario {
    let mut finished = scenario(phase, script, subresources);
    finished.pod["spec"]["containers"][0]["readinessProbe"] = json!({"tcpSocket": {"port": 1}});
    finished
}

fn scenario(phase: &str, script: &str, change: fn(&Session<'_>) -> Result<Value>) -> Scenario {
    let container = json!({
        "name": "main", "image": IMAGE, "imagePullPolicy": "Never",
        "command": ["sh", "-c", format!("{STARTED}; {script}")],
        "resources": {"requests": {"cpu": "10m"}},
    });

    Scenario {
        name: format!("subresources-when-{phase}"),
        pod: json!({"spec": {"restartPolicy": "Never", "containers": [container]}}),
        change: Some(change),
        ..Scenario::default()
    }
}

fn while_terminating(session: &Session<'_>) -> Result<Value> {
    session.delete("pods/p")?;
    until(|| session.pod(), |pod| pod["metadata"]["deletionTimestamp"].is_string())?;
    subresources(session)
}

/// Returns the status code of each request. The writes are dry runs.
fn subresources(session: &Session<'_>) -> Result<Value> {
    let server = session.node.server;
    let mut codes = json!({});

    for read in
        ["log", "log?previous=true", "log?container=absent", "status", "resize", "ephemeralcontainers"]
    {
        codes[read] = server.get(&session.path(&format!("pods/p/{read}")))?.code.into();
    }

    let resources = json!({"name": "main", "resources": {"requests": {"cpu": "20m"}}});
    let debugger = json!({"name": "debug", "image": IMAGE});
    let named = |api_version: &str, kind: &str| json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "p"}});
    let mut binding = named("v1", "Binding");
    binding["target"] = json!({"kind": "Node", "name": "other"});

    for (method, subresource, content_type, body) in [
        ("PATCH", "resize", STRATEGIC, json!({"spec": {"containers": [resources]}})),
        ("PATCH", "ephemeralcontainers", STRATEGIC, json!({"spec": {"ephemeralContainers": [debugger]}})),
        ("PATCH", "status", MERGE, json!({"status": {"phase": "Running"}})),
        ("POST", "binding", JSON, binding),
        ("POST", "eviction", JSON, named("policy/v1", "Eviction")),
    ] {
        let path = session.path(&format!("pods/p/{subresource}?dryRun=All"));
        codes[format!("{method} {subresource}")] =
            server.send(method, &path, content_type, &body)?.code.into();
    }

    codes["exec"] = capture(session.kubectl().args(["exec", "p", "--", "true"]))?.success.into();
    Ok(codes)
}
