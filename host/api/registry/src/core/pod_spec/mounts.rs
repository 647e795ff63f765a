//! Validates a pod's volumes and its containers' mounts.
//!
//! Source of the rules and messages: `ValidateVolumes`, `ValidateVolumeMounts`, `ValidateVolumeDevices`.

use super::environment;
use super::validation::one_of;
use crate::core::persistentvolumeclaims::claim_spec;
use crate::json::{items, number, text};
use orlop_apimachinery::field::{Path, duplicate, forbidden, invalid, not_found, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::quantity::Quantity;
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Names of the volumes that containers can mount, and whether each may be a block device.
pub(crate) type Volumes<'a> = BTreeMap<&'a str, bool>;

/// Validates `spec.volumes`. `claims` are PVC templates, each of which adds a volume of the same name.
pub(crate) fn volumes<'a>(
    spec: &'a Value,
    claims: &'a [Value],
    path: &Path,
    errors: &mut Vec<Cause>,
) -> Volumes<'a> {
    let mut known = Volumes::new();
    for (i, volume) in items(spec, &["volumes"]).iter().enumerate() {
        let at = path.child("volumes").index(i);
        let name = text(volume, &["name"]);
        let name_at = at.child("name");
        if name.is_empty() {
            errors.push(required(&name_at, ""));
        } else {
            errors.extend(names::dns1123_label(name).iter().map(|reason| invalid(&name_at, name, reason)));
            let is_claim = ["persistentVolumeClaim", "ephemeral"].iter().any(|s| !volume[*s].is_null());
            if known.insert(name, is_claim).is_some() {
                errors.push(duplicate(&name_at, name));
            }
        }
        let sources = volume.as_object().into_iter().flatten().filter(|(k, v)| *k != "name" && !v.is_null());
        for (n, (source, settings)) in sources.enumerate() {
            if n > 0 {
                errors.push(forbidden(&at.child(source), "may not specify more than 1 volume type"));
                continue;
            }
            volume_source(source, settings, &at.child(source), errors);
        }
    }
    // A PVC template replaces a volume of the same name.
    known.extend(claims.iter().map(|claim| (text(claim, &["metadata", "name"]), true)));
    known
}

fn volume_source(source: &str, settings: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let need = |key: &str, errors: &mut Vec<Cause>| {
        if text(settings, &[key]).is_empty() {
            errors.push(required(&path.child(key), ""));
        }
    };
    match source {
        "secret" => {
            need("secretName", errors);
            environment::file_items(settings, true, path, errors);
        }
        "configMap" => {
            need("name", errors);
            environment::file_items(settings, true, path, errors);
        }
        "downwardAPI" => environment::file_items(settings, false, path, errors),
        "hostPath" => {
            need("path", errors);
            if text(settings, &["path"]).split('/').any(|part| part == "..") {
                errors.push(invalid(&path.child("path"), text(settings, &["path"]), "must not contain '..'"));
            }
        }
        "persistentVolumeClaim" => need("claimName", errors),
        "ephemeral" => match settings.get("volumeClaimTemplate").filter(|t| !t.is_null()) {
            None => errors.push(required(&path.child("volumeClaimTemplate"), "")),
            Some(template) => {
                let path = path.child("volumeClaimTemplate").child("spec");
                errors.extend(claim_spec(template.get("spec").unwrap_or(&Value::Null), &path));
            }
        },
        "image" => {
            need("reference", errors);
            one_of(
                text(settings, &["pullPolicy"]),
                &["Always", "IfNotPresent", "Never"],
                &path.child("pullPolicy"),
                errors,
            );
        }
        "emptyDir" => {
            if let Some(limit) = settings.get("sizeLimit").and_then(Value::as_str)
                && Quantity::parse(limit).is_ok_and(|q| q.value() < 0)
            {
                errors.push(forbidden(
                    &path.child("sizeLimit"),
                    "SizeLimit field must be a valid resource quantity",
                ));
            }
        }
        "projected" => {
            for (i, one) in items(settings, &["sources"]).iter().enumerate() {
                let at = path.child("sources").index(i);
                let Some(one) = one.as_object() else { continue };
                if one.len() > 1 {
                    errors.push(forbidden(&at, "may not specify more than 1 volume type"));
                }
                for (kind, keyed) in [("secret", true), ("configMap", true), ("downwardAPI", false)] {
                    let Some(source) = one.get(kind) else { continue };
                    if keyed && text(source, &["name"]).is_empty() {
                        errors.push(required(&at.child(kind).child("name"), ""));
                    }
                    environment::file_items(source, keyed, &at.child(kind), errors);
                }
                if let Some(token) = one.get("serviceAccountToken") {
                    let at = at.child("serviceAccountToken");
                    if text(token, &["path"]).is_empty() {
                        errors.push(required(&at.child("path"), ""));
                    }
                    if number(token, &["expirationSeconds"]) < 600 {
                        let seconds = number(token, &["expirationSeconds"]);
                        let detail = "may not specify a duration less than 10 minutes";
                        errors.push(invalid(&at.child("expirationSeconds"), seconds, detail));
                    }
                }
            }
        }
        _ => {}
    }
    if let Some(mode) = settings.get("defaultMode").and_then(Value::as_i64)
        && !(0..=0o777).contains(&mode)
    {
        errors.push(invalid(&path.child("defaultMode"), mode, environment::MODE));
    }
}

/// Validates a container's `volumeMounts` and `volumeDevices`.
pub(crate) fn mounts(container: &Value, volumes: &Volumes<'_>, path: &Path, errors: &mut Vec<Cause>) {
    let mut paths = BTreeSet::new();
    for (i, mount) in items(container, &["volumeMounts"]).iter().enumerate() {
        let at = path.child("volumeMounts").index(i);
        let name = text(mount, &["name"]);
        if name.is_empty() {
            errors.push(required(&at.child("name"), ""));
        } else if !volumes.contains_key(name) {
            errors.push(not_found(&at.child("name"), name));
        }
        let target = text(mount, &["mountPath"]);
        if target.is_empty() {
            errors.push(required(&at.child("mountPath"), ""));
        } else if !paths.insert(target) {
            errors.push(invalid(&at.child("mountPath"), target, "must be unique"));
        }
        for key in ["subPath", "subPathExpr"] {
            environment::relative_path(text(mount, &[key]), &at.child(key), errors);
        }
        if !text(mount, &["subPath"]).is_empty() && !text(mount, &["subPathExpr"]).is_empty() {
            let detail = "subPathExpr and subPath are mutually exclusive";
            errors.push(invalid(&at.child("subPathExpr"), text(mount, &["subPathExpr"]), detail));
        }
        let propagation = text(mount, &["mountPropagation"]);
        let modes = ["Bidirectional", "HostToContainer", "None"];
        if !propagation.is_empty() && !modes.contains(&propagation) {
            errors.push(not_supported(&at.child("mountPropagation"), propagation, &modes));
        }
        if propagation == "Bidirectional"
            && crate::at(container, &["securityContext", "privileged"]).and_then(Value::as_bool) != Some(true)
        {
            let detail = "Bidirectional mount propagation is available only to privileged containers";
            errors.push(forbidden(&at.child("mountPropagation"), detail));
        }
    }
    devices(container, volumes, path, errors);
}

fn devices(container: &Value, volumes: &Volumes<'_>, path: &Path, errors: &mut Vec<Cause>) {
    let mounted = |key: &str, value: &str| {
        items(container, &["volumeMounts"])
            .iter()
            .any(|mount| !value.is_empty() && text(mount, &[key]) == value)
    };
    let (mut names, mut paths) = (BTreeSet::new(), BTreeSet::new());
    for (i, device) in items(container, &["volumeDevices"]).iter().enumerate() {
        let at = path.child("volumeDevices").index(i);
        let (at_name, at_path) = (at.child("name"), at.child("devicePath"));
        let (name, target) = (text(device, &["name"]), text(device, &["devicePath"]));
        match volumes.get(name) {
            _ if name.is_empty() => errors.push(required(&at_name, "")),
            None => errors.push(not_found(&at_name, name)),
            Some(false) => {
                let detail =
                    "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
                errors.push(invalid(&at_name, name, detail));
            }
            Some(true) if !names.insert(name) => errors.push(invalid(&at_name, name, "must be unique")),
            Some(true) => {}
        }
        if target.is_empty() {
            errors.push(required(&at_path, ""));
        } else if target.split('/').any(|part| part == "..") {
            errors.push(invalid(&at_path, target, "can not contain backsteps ('..')"));
        } else if !paths.insert(target) {
            errors.push(invalid(&at_path, target, "must be unique"));
        }
        if mounted("name", name) {
            errors.push(invalid(&at_name, name, "must not already exist in volumeMounts"));
        }
        if mounted("mountPath", target) {
            errors.push(invalid(&at_path, target, "must not already exist as a path in volumeMounts"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[track_caller]
    fn check(spec: Value, claims: &[Value], expected: &[&str]) {
        let mut errors = Vec::new();
        let path = Path::new("spec");
        let volumes = volumes(&spec, claims, &path, &mut errors);
        for container in items(&spec, &["containers"]) {
            mounts(container, &volumes, &path.child("containers").index(0), &mut errors);
        }
        let found: Vec<String> = errors.iter().map(|f| format!("{}: {}", f.field, f.message)).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn mounts_must_name_a_volume_or_a_claim_template() {
        let spec = json!({"containers": [{"volumeMounts": [{"name": "data", "mountPath": "/data"}],
            "volumeDevices": [{"name": "raw", "devicePath": "/dev/x"}]}]});
        let claim = |name: &str| json!({"metadata": {"name": name}});
        check(spec.clone(), &[claim("data"), claim("raw")], &[]);
        let missing = [
            "spec.containers[0].volumeMounts[0].name: Not found: \"data\"",
            "spec.containers[0].volumeDevices[0].name: Not found: \"raw\"",
        ];
        check(spec, &[], &missing);
    }

    #[test]
    fn only_claims_are_devices() {
        let spec = json!({
            "volumes": [{"name": "a", "emptyDir": {}}, {"name": "b", "persistentVolumeClaim": {"claimName": "b"}}],
            "containers": [{
                "volumeMounts": [{"name": "b", "mountPath": "/b"}],
                "volumeDevices": [{"name": "a", "devicePath": "/../a"}, {"name": "b", "devicePath": "/b"}],
            }],
        });
        let at = "spec.containers[0].volumeDevices";
        let expected = [
            format!(
                "{at}[0].name: Invalid value: \"a\": can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode"
            ),
            format!("{at}[0].devicePath: Invalid value: \"/../a\": can not contain backsteps ('..')"),
            format!("{at}[1].name: Invalid value: \"b\": must not already exist in volumeMounts"),
            format!(
                "{at}[1].devicePath: Invalid value: \"/b\": must not already exist as a path in volumeMounts"
            ),
        ];
        check(spec, &[], &expected.each_ref().map(String::as_str));
    }

    #[test]
    fn an_ephemeral_claim_is_validated_like_any_other() {
        let volume = |source: Value| json!({"volumes": [{"name": "a", "ephemeral": source}]});
        check(volume(json!({})), &[], &["spec.volumes[0].ephemeral.volumeClaimTemplate: Required value"]);
        let good = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        check(volume(json!({"volumeClaimTemplate": {"spec": good}})), &[], &[]);
        let modes = "spec.volumes[0].ephemeral.volumeClaimTemplate.spec.accessModes: Required value: at least 1 access mode is required";
        let none = json!({"resources": {"requests": {"storage": "1Gi"}}});
        check(volume(json!({"volumeClaimTemplate": {"spec": none}})), &[], &[modes]);
    }
}
