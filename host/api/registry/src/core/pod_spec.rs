//! Defaults a pod spec, for pods and pod templates.
//!
//! Source: `pkg/apis/core/v1/defaults.go`.

mod downward;
pub(crate) mod environment;
pub(crate) mod legacy_defaults;
pub(crate) mod mounts;
pub(crate) mod placement;
mod probes;
pub(crate) mod resources;
mod restart;
pub(crate) mod validation;
pub(crate) mod warnings;

use crate::core::persistentvolumeclaims::default_claim;
use crate::json::{objects, set_default, set_text};
use resources::{canonical, limits_become_requests};
use serde_json::{Map, Value, json};

/// 0644
const DEFAULT_MODE: i64 = 0o644;

/// Applies `SetDefaults_PodSpec` and the defaults of all nested types.
pub(crate) fn default_pod_spec(spec: &mut Map<String, Value>) {
    set_text(spec, "dnsPolicy", "ClusterFirst");
    set_text(spec, "restartPolicy", "Always");
    set_default(spec, "terminationGracePeriodSeconds", 30);
    set_text(spec, "schedulerName", "default-scheduler");
    set_default(spec, "securityContext", Map::new());
    // Keep the deprecated `serviceAccount` in sync with `serviceAccountName`.
    match (
        spec.get("serviceAccountName").and_then(Value::as_str),
        spec.get("serviceAccount").and_then(Value::as_str),
    ) {
        (Some(name), other) if !name.is_empty() && other != Some(name) => {
            let name = name.to_owned();
            spec.insert("serviceAccount".into(), name.into());
        }
        (None | Some(""), Some(old)) if !old.is_empty() => {
            let old = old.to_owned();
            spec.insert("serviceAccountName".into(), old.into());
        }
        _ => {}
    }
    for list in ["initContainers", "containers", "ephemeralContainers"] {
        objects(spec, list).for_each(default_container);
    }
    for volume in objects(spec, "volumes") {
        default_volume(volume);
    }
}

/// Applies the defaults for pods that templates do not get: `SetDefaults_Pod`.
pub(crate) fn default_pod_only(spec: &mut Map<String, Value>) {
    set_default(spec, "enableServiceLinks", true);
    if let Some(seconds) =
        spec.get_mut("terminationGracePeriodSeconds").filter(|s| s.as_i64().is_some_and(|s| s < 0))
    {
        *seconds = 1.into();
    }
    canonical(spec);
    let host_network = spec.get("hostNetwork").and_then(Value::as_bool).unwrap_or(false);
    for list in ["initContainers", "containers"] {
        for container in objects(spec, list) {
            limits_become_requests(container);
            if host_network {
                default_host_ports(container);
            }
        }
    }
    resources::default_pod_level(spec);
}

/// Defaults `hostPort` to `containerPort`, for pods on the host network.
fn default_host_ports(container: &mut Map<String, Value>) {
    for port in objects(container, "ports") {
        if let Some(number) = port.get("containerPort").cloned() {
            set_default(port, "hostPort", number);
        }
    }
}

fn default_container(container: &mut Map<String, Value>) {
    let image = container.get("image").and_then(Value::as_str).unwrap_or_default();
    let policy = if pulls_always(image) { "Always" } else { "IfNotPresent" };
    set_text(container, "imagePullPolicy", policy);
    set_text(container, "terminationMessagePath", "/dev/termination-log");
    set_text(container, "terminationMessagePolicy", "File");
    set_default(container, "resources", Map::new());
    for port in objects(container, "ports") {
        set_text(port, "protocol", "TCP");
    }
    for env in objects(container, "env") {
        if let Some(source) = env.get_mut("valueFrom").and_then(Value::as_object_mut) {
            default_field_ref(source);
            if let Some(file) = source.get_mut("fileKeyRef").and_then(Value::as_object_mut) {
                set_default(file, "optional", false);
            }
        }
    }
    for name in ["livenessProbe", "readinessProbe", "startupProbe"] {
        if let Some(probe) = container.get_mut(name).and_then(Value::as_object_mut) {
            default_probe(probe);
        }
    }
    if let Some(lifecycle) = container.get_mut("lifecycle").and_then(Value::as_object_mut) {
        for name in ["postStart", "preStop"] {
            if let Some(handler) = lifecycle.get_mut(name).and_then(Value::as_object_mut) {
                default_http_get(handler);
            }
        }
    }
    canonical(container);
}

/// Returns whether the image's tag is `latest`, explicitly or by default, so that it is pulled on every start.
fn pulls_always(image: &str) -> bool {
    let (name, digest) = image.split_once('@').map_or((image, None), |(name, digest)| (name, Some(digest)));
    let last = name.rsplit('/').next().unwrap_or(name);
    // A placeholder that is not a valid image reference has no tag.
    let is_reference =
        !last.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-/:[]".contains(c));
    match last.split_once(':') {
        Some((_, tag)) => is_reference && tag == "latest",
        None => is_reference && digest.is_none() && !last.contains(|c: char| c.is_ascii_uppercase()),
    }
}

fn default_probe(probe: &mut Map<String, Value>) {
    for (name, value) in
        [("timeoutSeconds", 1), ("periodSeconds", 10), ("successThreshold", 1), ("failureThreshold", 3)]
    {
        // Zero means unset here, as in upstream's Go types.
        if probe.get(name).and_then(Value::as_i64) == Some(0) {
            probe.remove(name);
        }
        set_default(probe, name, value);
    }
    default_http_get(probe);
    if let Some(grpc) = probe.get_mut("grpc").and_then(Value::as_object_mut) {
        set_default(grpc, "service", "");
    }
}

fn default_http_get(handler: &mut Map<String, Value>) {
    if let Some(http) = handler.get_mut("httpGet").and_then(Value::as_object_mut) {
        set_text(http, "path", "/");
        set_text(http, "scheme", "HTTP");
    }
}

fn default_field_ref(source: &mut Map<String, Value>) {
    if let Some(field) = source.get_mut("fieldRef").and_then(Value::as_object_mut) {
        set_text(field, "apiVersion", "v1");
    }
    if let Some(field) = source.get_mut("resourceFieldRef").and_then(Value::as_object_mut) {
        set_default(field, "divisor", "0");
    }
}

fn default_volume(volume: &mut Map<String, Value>) {
    let has_source = volume.iter().any(|(key, value)| key != "name" && !value.is_null());
    if !has_source {
        volume.insert("emptyDir".into(), json!({}));
    }
    for (source, settings) in volume.iter_mut() {
        let Some(settings) = settings.as_object_mut() else { continue };
        match source.as_str() {
            "secret" | "configMap" => set_default(settings, "defaultMode", DEFAULT_MODE),
            "hostPath" => set_default(settings, "type", ""),
            "downwardAPI" => {
                set_default(settings, "defaultMode", DEFAULT_MODE);
                objects(settings, "items").for_each(default_field_ref);
            }
            "projected" => {
                set_default(settings, "defaultMode", DEFAULT_MODE);
                for source in objects(settings, "sources") {
                    if let Some(token) = source.get_mut("serviceAccountToken").and_then(Value::as_object_mut)
                    {
                        set_default(token, "expirationSeconds", 3600);
                    }
                    if let Some(downward) = source.get_mut("downwardAPI").and_then(Value::as_object_mut) {
                        objects(downward, "items").for_each(default_field_ref);
                    }
                }
            }
            "iscsi" => set_text(settings, "iscsiInterface", "default"),
            "ephemeral" => {
                if let Some(claim) = settings.get_mut("volumeClaimTemplate").and_then(Value::as_object_mut) {
                    default_claim(claim);
                }
            }
            "image" => {
                let reference = settings.get("reference").and_then(Value::as_str).unwrap_or_default();
                let policy = if pulls_always(reference) { "Always" } else { "IfNotPresent" };
                set_text(settings, "pullPolicy", policy);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tag_decides_the_pull_policy() {
        for (image, always) in [
            ("busybox", true),
            ("busybox:latest", true),
            ("busybox:1.36", false),
            ("localhost:5000/busybox", true),
            ("localhost:5000/busybox:1", false),
            ("busybox@sha256:00", false),
            ("busybox:latest@sha256:00", true),
            (" ", false),
            ("IMAGE", false),
        ] {
            assert_eq!(pulls_always(image), always, "{image}");
        }
    }

    #[test]
    fn defaults_are_idempotent() {
        let mut pod = json!({
            "containers": [{"name": "c", "image": "i", "ports": [{"containerPort": 80}],
                "livenessProbe": {"httpGet": {"port": 80}},
                "resources": {"limits": {"cpu": "1000m", "memory": "64Mi"}},
                "env": [{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]}],
            "volumes": [{"name": "v"}, {"name": "s", "secret": {"secretName": "x"}}],
            "hostNetwork": true,
        });
        let apply = |pod: &mut Value| {
            let spec = pod.as_object_mut().expect("an object");
            default_pod_spec(spec);
            default_pod_only(spec);
        };
        apply(&mut pod);
        let once = pod.clone();
        apply(&mut pod);
        assert_eq!(pod, once);
        assert_eq!(pod["containers"][0]["resources"]["requests"], json!({"cpu": "1", "memory": "64Mi"}));
        assert_eq!(pod["containers"][0]["ports"][0]["hostPort"], 80);
        assert_eq!(pod["containers"][0]["livenessProbe"]["failureThreshold"], 3);
        assert_eq!(pod["volumes"][0]["emptyDir"], json!({}));
        assert_eq!(pod["volumes"][1]["secret"]["defaultMode"], 420);
    }
}
