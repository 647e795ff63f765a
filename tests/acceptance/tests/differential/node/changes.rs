//! Scenarios in which something changes under a running pod.

use super::observe::{self, until};
use super::scenario::{HOST, IMAGE, Scenario, Session, WAIT, config_map, probe_command, secret};
use crate::differential::objects::text;
use anyhow::{Context, Result};
use orlop_tests::{Running, capture};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

const PATHS: [&str; 7] = ["/settings", "/keys", "/optional", "/pinned", "/labels", "/scratch", "/host"];
/// Exits with code 3 once the file `/tmp/exit` exists.
const UNTIL_TOLD: &str = "trap 'exit 0' TERM; until [ -e /tmp/exit ]; do sleep 0.2; done; printf bye > /dev/termination-log; exit 3";

pub(super) fn scenarios() -> Vec<Scenario> {
    let mut scenarios = vec![
        scenario("sources-are-updated", sources_are_updated),
        scenario("a-source-is-deleted", a_source_is_deleted),
        scenario("a-key-is-removed", a_key_is_removed),
        scenario("an-optional-source-comes-and-goes", an_optional_source_comes_and_goes),
        scenario("a-host-path-is-removed", a_host_path_is_removed),
        scenario("the-container-restarts", the_container_restarts),
        scenario("a-restart-without-its-source", a_restart_without_its_source),
        scenario("the-image-is-updated", the_image_is_updated),
        scenario("a-deadline-is-set", a_deadline_is_set),
        scenario("a-debug-container-is-added", a_debug_container_is_added),
        scenario("an-exec-client-disconnects", an_exec_client_disconnects),
        scenario("exec-fails", exec_fails),
        scenario("the-name-is-reused", the_name_is_reused),
        scenario("the-node-is-queried", the_node_is_queried),
    ];

    for policy in ["Always", "OnFailure", "Never"] {
        let mut replaced =
            scenario(&format!("a-new-image-with-{}", policy.to_lowercase()), the_image_is_replaced);
        replaced.pod["spec"]["restartPolicy"] = policy.into();
        scenarios.push(replaced);
    }
    scenarios
}

fn scenario(name: &str, change: fn(&Session<'_>) -> Result<Value>) -> Scenario {
    let volumes = json!([
        {"name": "settings", "configMap": {"name": "settings", "items": [{"key": "a", "path": "a"}]}},
        {"name": "host", "hostPath": {"path": format!("{HOST}/dir"), "type": "Directory"}},
        {"name": "keys", "secret": {"secretName": "keys"}},
        {"name": "optional", "configMap": {"name": "optional", "optional": true}},
        {"name": "labels", "downwardAPI": {"items": [{"path": "all", "fieldRef": {"fieldPath": "metadata.labels"}}]}},
        {"name": "scratch", "emptyDir": {}},
    ]);
    let mount = |path: &str| match path {
        "/pinned" => json!({"name": "keys", "mountPath": path, "subPath": "a"}),
        _ => json!({"name": path.trim_start_matches('/'), "mountPath": path}),
    };

    let mut container = json!({
        "name": "main",
        "image": IMAGE,
        "imagePullPolicy": "Never",
        "env": [{"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "keys", "key": "a"}}}],
        "volumeMounts": PATHS.map(mount),
    });
    container["command"] = probe_command(&container, UNTIL_TOLD);

    let spec = json!({"containers": [container], "volumes": volumes, "securityContext": {"fsGroup": 2000}});
    Scenario {
        name: name.to_owned(),
        sources: vec![
            config_map("settings", json!({"a": "old"})),
            secret("keys", json!({"a": "old", "b": "old"})),
        ],
        prepare_host: "mkdir dir".to_owned(),
        pod: json!({"metadata": {"labels": {"app": "old"}}, "spec": spec}),
        change: Some(change),
    }
}

/// Waits until a shell condition holds in the container. The comparison shows it if it never does.
fn wait_in_pod(session: &Session<'_>, condition: &str) -> Result<()> {
    until(|| session.exec(condition), |output| output.success).map(drop)
}

fn snapshot(session: &Session<'_>) -> Result<Value> {
    Ok(json!({"status": observe::status(&session.pod()?), "process": observe::process(session, &PATHS)?}))
}

fn rotate_secret(session: &Session<'_>) -> Result<Value> {
    session.patch("secrets/keys", &json!({"data": {"a": "bmV3", "b": null, "c": "bmV3"}}))?;
    wait_in_pod(session, "grep new /keys/c && [ ! -L /keys/b ]")?;
    snapshot(session)
}

fn restart(session: &Session<'_>) -> Result<Value> {
    session.exec("touch /tmp/exit")?;
    let is_back = |pod: &Value| {
        let container = &pod["status"]["containerStatuses"][0];
        container["restartCount"] == 1 && container["ready"] == true
    };
    until(|| session.pod(), is_back)
}

fn sources_are_updated(session: &Session<'_>) -> Result<Value> {
    session.patch("configmaps/settings", &json!({"data": {"a": "new"}}))?;
    session.patch("pods/p", &json!({"metadata": {"labels": {"app": "new"}}}))?;
    wait_in_pod(session, "grep new /settings/a && grep new /labels/all")?;
    rotate_secret(session)
}

fn a_source_is_deleted(session: &Session<'_>) -> Result<Value> {
    session.delete("configmaps/settings")?;
    rotate_secret(session)
}

fn a_key_is_removed(session: &Session<'_>) -> Result<Value> {
    session.patch("configmaps/settings", &json!({"data": {"a": null}}))?;
    rotate_secret(session)
}

fn an_optional_source_comes_and_goes(session: &Session<'_>) -> Result<Value> {
    session.create(&config_map("optional", json!({"a": "new"})))?;
    wait_in_pod(session, "[ -e /optional/a ]")?;
    let created = snapshot(session)?;

    session.delete("configmaps/optional")?;
    wait_in_pod(session, "[ ! -L /optional/a ]")?;
    Ok(json!({"created": created, "deleted": snapshot(session)?}))
}

fn a_host_path_is_removed(session: &Session<'_>) -> Result<Value> {
    session.on_host("mv dir moved")?;
    rotate_secret(session)
}

fn the_container_restarts(session: &Session<'_>) -> Result<Value> {
    session.exec("echo kept > /scratch/a; chmod 600 /scratch/a; echo kept > /dev/shm/a; echo 192.0.2.9 x >> /etc/hosts")?;
    rotate_secret(session)?;
    restart(session)?;

    let has_previous_log = session.log("previous=true").ends_with("\nend\n");
    Ok(json!({"after": snapshot(session)?, "hasPreviousLog": has_previous_log}))
}

fn a_restart_without_its_source(session: &Session<'_>) -> Result<Value> {
    session.delete("configmaps/settings")?;
    rotate_secret(session)?;
    restart(session)?;
    snapshot(session)
}

fn the_image_is_updated(session: &Session<'_>) -> Result<Value> {
    session.patch(
        "pods/p",
        &json!({"spec": {"containers": [{"name": "main", "image": "localhost/absent:1"}]}}),
    )?;
    let is_waiting = |pod: &Value| pod["status"]["containerStatuses"][0]["state"]["waiting"].is_object();
    Ok(observe::status(&until(|| session.pod(), is_waiting)?))
}

fn the_image_is_replaced(session: &Session<'_>) -> Result<Value> {
    session
        .patch("pods/p", &json!({"spec": {"containers": [{"name": "main", "image": "busybox:latest"}]}}))?;

    let is_settled = |pod: &Value| {
        let container = &pod["status"]["containerStatuses"][0];
        pod["status"]["phase"] != "Running" || container["restartCount"] == 1 && container["ready"] == true
    };
    Ok(observe::status(&until(|| session.pod(), is_settled)?))
}

fn a_deadline_is_set(session: &Session<'_>) -> Result<Value> {
    session.patch("pods/p", &json!({"spec": {"activeDeadlineSeconds": 1}}))?;
    let has_ended = |pod: &Value| {
        let status = observe::status(pod);
        status["phase"] == "Failed"
            && text(&status, "/conditions/PodReadyToStartContainers").starts_with("False")
    };
    Ok(observe::status(&until(|| session.pod(), has_ended)?))
}

fn a_debug_container_is_added(session: &Session<'_>) -> Result<Value> {
    let mut container = json!({
        "name": "debug",
        "image": IMAGE,
        "imagePullPolicy": "Never",
        "targetContainerName": "main",
        "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}],
    });
    container["command"] = probe_command(&container, WAIT);
    session.patch("pods/p/ephemeralcontainers", &json!({"spec": {"ephemeralContainers": [container]}}))?;

    let is_running =
        |pod: &Value| pod["status"]["ephemeralContainerStatuses"][0]["state"]["running"].is_object();
    let pod = until(|| session.pod(), is_running)?;
    Ok(json!({"status": observe::status(&pod), "process": observe::printed(session, &pod, "debug")?}))
}

fn an_exec_client_disconnects(session: &Session<'_>) -> Result<Value> {
    let script = "read -r line; echo started; cat > /dev/null; sleep 1; echo $line > /scratch/done";
    let mut command = session.kubectl();
    command
        .args(["exec", "--stdin", "p", "--", "sh", "-c", script])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());

    let mut client = Running(command.spawn()?);
    client.0.stdin.as_mut().context("no stdin")?.write_all(b"sent\n")?;
    BufReader::new(client.0.stdout.as_mut().context("no stdout")?).read_line(&mut String::new())?;
    drop(client);

    wait_in_pod(session, "[ -s /scratch/done ]")?;
    Ok(session.exec("cat /scratch/done")?.stdout.into())
}

fn exec_fails(session: &Session<'_>) -> Result<Value> {
    let commands: [&[&str]; 4] =
        [&["sh", "-c", "exit 7"], &["sh", "-c", "kill -9 $$"], &["absent"], &["/etc"]];
    let mut codes = Vec::new();
    for command in commands {
        codes.push(session.kubectl().args(["exec", "p", "--"]).args(command).output()?.status.code());
    }
    Ok(json!({"exitCodes": codes}))
}

fn the_name_is_reused(session: &Session<'_>) -> Result<Value> {
    let pod = |script: &str| {
        let container = json!({"name": "main", "image": IMAGE, "imagePullPolicy": "Never", "command": ["sh", "-c", script]});
        json!({"spec": {"restartPolicy": "Never", "containers": [container]}})
    };
    let replace = |script: &str, phase: &str| {
        session.delete("pods/p?gracePeriodSeconds=0")?;
        session.create_pod(&pod(script))?;
        until(|| session.pod(), |pod| pod["status"]["phase"] == phase)
    };
    replace("echo old; sleep 3600", "Running")?;
    replace("echo new", "Succeeded")?;

    let exec = capture(session.kubectl().args(["exec", "p", "--", "true"]))?;
    Ok(json!({"log": session.log(""), "exec": exec.success}))
}

fn the_node_is_queried(session: &Session<'_>) -> Result<Value> {
    let paths = [
        "configz",
        "healthz",
        "healthz/log",
        "healthz/ping",
        "healthz/syncloop",
        "metrics",
        "metrics/cadvisor",
        "metrics/probes",
        "metrics/resource",
        "metrics/slis",
        "pods",
        "pods/",
        "runningpods/",
        "stats/summary",
        "stats/summary/",
    ];
    let mut codes = json!({});
    for path in paths {
        codes[path] =
            session.node.server.get(&format!("/api/v1/nodes/{}/proxy/{path}", super::NODE))?.code.into();
    }
    Ok(codes)
}
