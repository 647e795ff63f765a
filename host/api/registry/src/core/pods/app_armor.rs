//! Converts the legacy AppArmor annotations to the `appArmorProfile` field, so that readers of a pod need to handle
//! only the field.
//!
//! Source: `applyAppArmorVersionSkew` of `pkg/registry/core/pod/strategy.go`, `ValidateAppArmorPodAnnotations`.

use super::{at, items, text};
use orlop_apimachinery::field::{Path, invalid};
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};

pub(super) const PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
const LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// Container and profile of each annotation.
fn annotations(pod: &Value) -> impl Iterator<Item = (&str, &str)> {
    let all = at(pod, &["metadata", "annotations"]).and_then(Value::as_object).into_iter().flatten();
    all.filter_map(|(key, profile)| Some((key.strip_prefix(PREFIX)?, profile.as_str().unwrap_or_default())))
}

/// Returns the field value that corresponds to an annotation's value.
pub(crate) fn field(profile: &str) -> Option<Value> {
    match (profile, profile.strip_prefix("localhost/")) {
        ("unconfined", _) => Some(json!({"type": "Unconfined"})),
        ("runtime/default", _) => Some(json!({"type": "RuntimeDefault"})),
        (_, Some(name)) if !name.is_empty() && name.trim() == name => {
            Some(json!({"type": "Localhost", "localhostProfile": name}))
        }
        _ => None,
    }
}

/// Gives the containers of a new pod the profiles that its annotations name.
pub(crate) fn merge_into_spec(pod: &mut Value) {
    let named: Vec<(String, Value)> =
        annotations(pod).filter_map(|(name, profile)| Some((name.to_owned(), field(profile)?))).collect();
    if named.is_empty() {
        return;
    }
    let of_pod = at(pod, &["spec", "securityContext", "appArmorProfile"]).cloned();
    for list in LISTS {
        let containers = pod.get_mut("spec").and_then(|s| s.get_mut(list)).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            let Some((_, profile)) = named.iter().find(|(name, _)| name == text(container, &["name"])) else {
                continue;
            };
            let own = at(container, &["securityContext", "appArmorProfile"]).filter(|p| !p.is_null());
            if own.is_none() && of_pod.as_ref() != Some(profile) {
                container["securityContext"]["appArmorProfile"] = profile.clone();
            }
        }
    }
}

/// Reports annotations with an unknown container or an invalid profile.
pub(crate) fn errors(pod: &Value) -> Vec<Cause> {
    let mut errors = Vec::new();
    for (name, profile) in annotations(pod) {
        let path = Path::new("metadata").child("annotations").key(&format!("{PREFIX}{name}"));
        let is_there = |list: &&str| items(pod, &["spec", list]).iter().any(|c| text(c, &["name"]) == name);
        if !LISTS.iter().any(is_there) {
            errors.push(invalid(&path, name, "container not found"));
        }
        if !matches!(profile, "" | "runtime/default" | "unconfined") && !profile.starts_with("localhost/") {
            errors.push(invalid(&path, profile, &format!("invalid AppArmor profile name: {profile:?}")));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(container: &str, profile: &str) -> Value {
        json!({
            "metadata": {"annotations": {format!("{PREFIX}{container}"): profile, "other": "x"}},
            "spec": {"containers": [{"name": "a"}, {"name": "b"}]},
        })
    }

    #[test]
    fn an_annotation_becomes_the_field() {
        let mut named = pod("b", "localhost/strict");
        merge_into_spec(&mut named);
        assert_eq!(named["spec"]["containers"][0].get("securityContext"), None);
        let profile = json!({"type": "Localhost", "localhostProfile": "strict"});
        assert_eq!(named["spec"]["containers"][1]["securityContext"], json!({"appArmorProfile": profile}));
        // An existing field takes precedence, and the pod's profile need not be repeated.
        let mut both = pod("b", "unconfined");
        both["spec"]["containers"][1]["securityContext"] = json!({"appArmorProfile": profile});
        let before = both.clone();
        merge_into_spec(&mut both);
        assert_eq!(both, before);
        let mut same = pod("b", "runtime/default");
        same["spec"]["securityContext"] = json!({"appArmorProfile": {"type": "RuntimeDefault"}});
        let before = same.clone();
        merge_into_spec(&mut same);
        assert_eq!(same, before);
    }

    #[test]
    fn an_annotation_names_a_container_and_a_profile() {
        let words = |pod: &Value| errors(pod).into_iter().map(|f| f.message).collect::<Vec<_>>();
        assert_eq!(words(&pod("a", "localhost/x")), [""; 0]);
        assert_eq!(words(&pod("c", "unconfined")), ["Invalid value: \"c\": container not found"]);
        let unknown = "Invalid value: \"strict\": invalid AppArmor profile name: \"strict\"";
        assert_eq!(words(&pod("a", "strict")), [unknown]);
    }
}
