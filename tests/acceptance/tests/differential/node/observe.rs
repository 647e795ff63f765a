//! Reads what is compared, without what differs between any two runs: addresses, UIDs, times and tokens.

use super::scenario::{HOST, PROBE, Session};
use crate::differential::objects::{items, text};
use anyhow::Result;
use orlop_tests::capture;
use regex::Regex;
use serde_json::{Map, Value, json};
use std::fs;
use std::time::{Duration, Instant};

/// How long a state may take to appear. After that, the state at that time is compared.
const TIMEOUT: Duration = Duration::from_secs(45);
/// A dozen threads poll at once, and must leave the nodes CPU time.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long a volume must keep failing. A kubelet's first attempt can fail while its caches fill.
const MOUNT_FAILURE: Duration = Duration::from_secs(10);

/// Returns the first value that is final, or else the last one.
pub(super) fn until<T>(
    mut read: impl FnMut() -> Result<T>,
    mut is_final: impl FnMut(&T) -> bool,
) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let value = read()?;
        if is_final(&value) || Instant::now() > deadline {
            return Ok(value);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until the pod has started or cannot start. Returns its status and what its containers have printed.
pub(super) fn start(session: &Session<'_>) -> Result<Value> {
    let began = Instant::now();
    let mut failed_mount = false;
    let pod = until(
        || session.pod(),
        |pod| {
            let is_creating = statuses(pod).all(is_starting);
            failed_mount =
                is_creating && began.elapsed() > MOUNT_FAILURE && has_event(session, "FailedMount");
            failed_mount || has_settled(pod)
        },
    )?;

    let mut containers = Map::new();
    for container in statuses(&pod) {
        let has_run =
            container["state"]["running"].is_object() || container["state"]["terminated"]["exitCode"] == 0;
        if has_run {
            let name = text(container, "/name");
            containers.insert(name.to_owned(), printed(session, &pod, name)?);
        }
    }

    let key = if failed_mount { "statusWithoutVolumes" } else { "status" };
    Ok(json!({key: status(&pod), "containers": containers}))
}

/// Returns what a container's own process saw when it started.
pub(super) fn printed(session: &Session<'_>, pod: &Value, container: &str) -> Result<Value> {
    let log = until(|| Ok(session.log(&format!("container={container}"))), |log| log.contains("\nend\n"))?;
    parse(session, pod, &log)
}

fn statuses(pod: &Value) -> impl Iterator<Item = &Value> {
    items(pod, "/status/initContainerStatuses").iter().chain(items(pod, "/status/containerStatuses"))
}

fn is_starting(container: &Value) -> bool {
    ["ContainerCreating", "PodInitializing"].contains(&text(container, "/state/waiting/reason"))
}

fn has_settled(pod: &Value) -> bool {
    if ["Succeeded", "Failed"].contains(&text(pod, "/status/phase")) {
        return !text(&status(pod), "/conditions/PodReadyToStartContainers").starts_with("True");
    }

    let is_stuck = |container: &Value| container["state"]["waiting"].is_object() && !is_starting(container);
    let is_settled =
        |it: &Value| it["ready"] == true || it["state"]["terminated"].is_object() || is_stuck(it);
    let regular = items(pod, "/status/containerStatuses");
    let has_ended = |it: &Value| it["state"]["terminated"].is_object();
    items(pod, "/status/initContainerStatuses").iter().any(is_stuck)
        || regular.iter().all(is_settled) && !regular.iter().all(has_ended)
}

fn has_event(session: &Session<'_>, reason: &str) -> bool {
    let events = session.node.server.get(&session.path(&format!("events?fieldSelector=reason%3D{reason}")));
    events.is_ok_and(|events| !items(&events.body, "/items").is_empty())
}

/// Returns the parts of a pod's status that do not vary between runs.
pub(super) fn status(pod: &Value) -> Value {
    let conditions = items(pod, "/status/conditions").iter().map(|condition| {
        let summary = ["/status", "/reason", "/message"].map(|field| text(condition, field)).join(" ");
        (text(condition, "/type"), summary)
    });

    let all = statuses(pod).chain(items(pod, "/status/ephemeralContainerStatuses"));
    let containers = all.map(|container| {
        let summary = json!({
            "ready": container["ready"],
            "started": container["started"],
            "restartCount": container["restartCount"],
            "state": state(&container["state"]),
            "lastState": state(&container["lastState"]),
            "image": container["image"],
            "resources": container["resources"],
            "allocatedResources": container["allocatedResources"],
            "volumeMounts": mounts(container),
        });
        (text(container, "/name"), summary)
    });

    json!({
        "phase": pod["status"]["phase"],
        "reason": pod["status"]["reason"],
        "qosClass": pod["status"]["qosClass"],
        "hasPodIP": pod["status"]["podIP"].is_string(),
        "hasHostIP": pod["status"]["hostIP"].is_string(),
        "hasStartTime": pod["status"]["startTime"].is_string(),
        "conditions": conditions.collect::<Value>(),
        "containers": containers.collect::<Value>(),
        "order": statuses(pod).map(|container| container["name"].clone()).collect::<Value>(),
    })
}

fn state(state: &Value) -> Value {
    let details = state.as_object().into_iter().flatten().map(|(kind, detail)| {
        // Other messages are worded by the runtime.
        let is_from_process = ["Completed", "Error"].contains(&text(detail, "/reason"));
        let message = detail.get("message").filter(|_| is_from_process);
        (kind, json!({"reason": detail["reason"], "exitCode": detail["exitCode"], "message": message}))
    });
    details.collect()
}

/// The names are left out, because that of the token's volume is random.
fn mounts(container: &Value) -> Value {
    let flags = |mount: &Value| json!([mount["readOnly"], mount["recursiveReadOnly"]]);
    items(container, "/volumeMounts").iter().map(|mount| (text(mount, "/mountPath"), flags(mount))).collect()
}

/// Returns what a new process in the pod's first container sees now.
pub(super) fn process(session: &Session<'_>, paths: &[&str]) -> Result<Value> {
    let output =
        capture(session.kubectl().args(["exec", "p", "--", "sh", "-c", PROBE, "probe"]).args(paths))?;
    parse(session, &session.pod()?, &output.stdout)
}

/// Parses the output of `probe.sh`.
fn parse(session: &Session<'_>, pod: &Value, output: &str) -> Result<Value> {
    let mut output = output.replace(&*session.host_directory().to_string_lossy(), HOST);
    for (field, placeholder) in
        [("/metadata/uid", "UID"), ("/status/hostIP", "HOST_IP"), ("/status/podIP", "POD_IP")]
    {
        let value = text(pod, field);
        if !value.is_empty() {
            output = Regex::new(&format!(r"\b{}\b", regex::escape(value)))?
                .replace_all(&output, placeholder)
                .into();
        }
    }

    for (pattern, placeholder) in [
        (r"\.\.\d{4}(_\d\d){5}\.\d+", "..DATE"),
        (r"eyJ[\w.-]+", "TOKEN"),
        (r"(/ca\.crt\t-\S+ \S+ ).*", "${1}CERTIFICATE"),
    ] {
        output = Regex::new(pattern)?.replace_all(&output, placeholder).into();
    }

    // The init process of the kubelet's host is `sleep`, which the script reports as `pause`.
    if pod["spec"]["hostPID"] == true {
        output = output.replace(&format!("pid 1\t{}", fs::read_to_string("/proc/1/comm")?), "pid 1\tpause\n");
    }

    let lines = output.lines().filter_map(|line| line.split_once('\t'));
    Ok(lines.map(|(key, value)| (key, value.trim())).collect())
}

/// Returns what a deleted pod has left on the host.
pub(super) fn host(session: &Session<'_>, uid: &str) -> Result<Value> {
    let host_directory = format!("{}/", session.host_directory().display());
    let leftovers = || {
        let table = fs::read_to_string(&session.node.mount_table)?;
        let mounts =
            table.lines().filter(|line| line.contains(uid) || line.contains(&host_directory)).count();
        Ok(json!({"mounts": mounts, "directory": session.node.pods_directory.join(uid).exists()}))
    };
    let leftovers = until(leftovers, |left| *left == json!({"mounts": 0, "directory": false}))?;

    let listing = session.on_host(r"find . -mindepth 1 -printf '%P\t%M %U:%G\n'")?;
    let files: Value = listing.replace(uid, "UID").lines().filter_map(|line| line.split_once('\t')).collect();
    Ok(json!({"leftovers": leftovers, "hostPaths": files}))
}
