//! Turns the pod templates of manifests into pods that run without their images, sources or hosts.

use super::scenario::{HOST, IMAGE, Scenario, WAIT, config_map, probe_command, secret};
use crate::differential::objects::{Project, items, text};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// Fields that need other objects or a particular node.
const POD_FIELDS: [&str; 11] = [
    "activeDeadlineSeconds",
    "affinity",
    "nodeSelector",
    "priority",
    "priorityClassName",
    "readinessGates",
    "resourceClaims",
    "runtimeClassName",
    "schedulingGates",
    "serviceAccount",
    "serviceAccountName",
];
/// Fields that need the real image.
const CONTAINER_FIELDS: [&str; 6] =
    ["args", "lifecycle", "livenessProbe", "readinessProbe", "startupProbe", "volumeDevices"];
const LOCAL_VOLUMES: [&str; 6] = ["configMap", "downwardAPI", "emptyDir", "hostPath", "projected", "secret"];

pub(super) fn scenarios(projects: &[Project]) -> Vec<Scenario> {
    let mut scenarios = Vec::new();
    for project in projects {
        for manifest in &project.manifests {
            let pod = ["/spec/template", "/spec/jobTemplate/spec/template", ""]
                .into_iter()
                .filter_map(|pointer| manifest.pointer(pointer))
                .find(|pod| pod["spec"]["containers"].is_array());
            let Some(pod) = pod else { continue };

            let name = format!("t{}-{}-{}", scenarios.len(), project.name, text(manifest, "/metadata/name"));
            let name: String =
                name.replace(|c: char| !c.is_ascii_alphanumeric(), "-").chars().take(60).collect();
            scenarios.push(scenario(name.trim_end_matches('-').to_lowercase(), pod));
        }
    }
    scenarios
}

fn scenario(name: String, template: &Value) -> Scenario {
    let mut spec = template["spec"].clone();
    remove(&mut spec, &POD_FIELDS);
    spec["restartPolicy"] = "Never".into();
    // Without pod cgroups, the kubelet 1.34 can crash when a pod is deleted with a grace period of zero.
    spec["terminationGracePeriodSeconds"] = 5.into();

    for list in ["initContainers", "containers"] {
        for container in list_mut(&mut spec, list) {
            let keeps_running = list == "containers" || container["restartPolicy"] == "Always";
            replace_image(container, keeps_running);
        }
    }

    let mut prepare_host = String::new();
    for (index, volume) in list_mut(&mut spec, "volumes").enumerate() {
        if volume["hostPath"].is_object() {
            prepare_host += &move_host_path(&mut volume["hostPath"], index);
        } else if !LOCAL_VOLUMES.iter().any(|kind| volume[kind].is_object()) {
            *volume = json!({"name": volume["name"], "emptyDir": {}});
        }
    }

    let metadata = &template["metadata"];
    Scenario {
        name,
        sources: sources(&spec),
        prepare_host,
        pod: json!({"metadata": {"labels": metadata["labels"], "annotations": metadata["annotations"]}, "spec": spec}),
        change: None,
    }
}

fn remove(object: &mut Value, fields: &[&str]) {
    if let Some(object) = object.as_object_mut() {
        object.retain(|field, _| !fields.contains(&field.as_str()));
    }
}

fn list_mut<'v>(object: &'v mut Value, field: &str) -> impl Iterator<Item = &'v mut Value> {
    object.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten()
}

fn replace_image(container: &mut Value, keeps_running: bool) {
    remove(container, &CONTAINER_FIELDS);
    container["image"] = IMAGE.into();
    container["imagePullPolicy"] = "Never".into();
    container["command"] = probe_command(container, if keeps_running { WAIT } else { "" });

    // Several pods share one small node.
    let limits = container["resources"]["limits"].as_object().cloned().unwrap_or_default();
    let limits: Map<_, _> =
        limits.into_iter().filter(|(name, _)| ["cpu", "memory"].contains(&&**name)).collect();
    container["resources"] = json!({"limits": limits, "requests": {"cpu": "1m", "memory": "1Mi"}});
    for port in list_mut(container, "ports") {
        remove(port, &["hostPort"]);
    }
}

/// Moves a `hostPath` into the scenario's directory. Returns the shell commands that create what it expects.
fn move_host_path(source: &mut Value, index: usize) -> String {
    source["path"] = format!("{HOST}/{index}").into();
    if ["Socket", "CharDevice", "BlockDevice"].contains(&text(source, "/type")) {
        source["type"] = "File".into();
    }
    match text(source, "/type") {
        "Directory" => format!("mkdir {index}\n"),
        "File" => format!("touch {index}\n"),
        _ => String::new(),
    }
}

/// The keys of each ConfigMap and Secret, by its kind and name.
type Keys = BTreeMap<(&'static str, String), Map<String, Value>>;

/// Returns the ConfigMaps and Secrets that a pod requires, with the keys that it names.
fn sources(spec: &Value) -> Vec<Value> {
    let mut keys = Keys::new();
    collect_keys(spec, &mut keys);
    keys.remove(&("configMap", "kube-root-ca.crt".to_owned()));

    let object = |((kind, name), data): ((&str, String), Map<_, _>)| match kind {
        "secret" => secret(&name, data.into()),
        _ => config_map(&name, data.into()),
    };
    keys.into_iter().map(object).collect()
}

fn collect_keys(value: &Value, keys: &mut Keys) {
    for item in value.as_array().into_iter().flatten() {
        collect_keys(item, keys);
    }

    for (field, inner) in value.as_object().into_iter().flatten() {
        let kind = match field.as_str() {
            "configMap" | "configMapRef" | "configMapKeyRef" => "configMap",
            "secret" | "secretRef" | "secretKeyRef" => "secret",
            _ => {
                collect_keys(inner, keys);
                continue;
            }
        };
        if inner["optional"] == true {
            continue;
        }

        let name = inner.get("secretName").unwrap_or(&inner["name"]).as_str().unwrap_or_default();
        let named = items(inner, "/items").iter().chain([inner]).filter_map(|item| item["key"].as_str());
        let data = keys.entry((kind, name.to_owned())).or_default();
        data.extend(named.chain(["example"]).map(|key| (key.to_owned(), format!("value of {key}").into())));
    }
}
