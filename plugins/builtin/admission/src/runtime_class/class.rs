//! Applies and validates a pod's RuntimeClass. Source: `plugin/pkg/admission/runtimeclass`.

use orlop_sdk::admission::Patch;
use orlop_sdk::apimachinery::json::key::text;
use serde_json::Value;

const OTHER_OVERHEAD: &str = "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead";

/// Returns the value at a pointer, unless it is null or an empty object.
fn at<'v>(object: &'v Value, pointer: &str) -> Option<&'v Value> {
    object.pointer(pointer).filter(|v| match v {
        Value::Null => false,
        Value::Object(map) => !map.is_empty(),
        _ => true,
    })
}

fn exists(pod: &Value, class: &Value) -> Result<(), String> {
    match at(pod, "/spec/runtimeClassName").and_then(Value::as_str) {
        Some(name) if !name.is_empty() && class.is_null() => {
            Err(format!("pod rejected: RuntimeClass {name:?} not found"))
        }
        _ => Ok(()),
    }
}

/// Returns the patch that applies a RuntimeClass to a new pod. The error follows `is forbidden: ` in the response.
pub(crate) fn apply(pod: &Value, class: &Value) -> Result<Patch, String> {
    exists(pod, class)?;
    let mut patch = Patch::new();
    if let Some(overhead) = at(class, "/overhead/podFixed") {
        match at(pod, "/spec/overhead") {
            None => patch.set(pod, &["spec", "overhead"], overhead.clone()),
            Some(given) if given != overhead => return Err(OTHER_OVERHEAD.to_owned()),
            Some(_) => {}
        }
    }
    if let Some(wanted) = at(class, "/scheduling/nodeSelector").and_then(Value::as_object) {
        let given = at(pod, "/spec/nodeSelector").and_then(Value::as_object).cloned().unwrap_or_default();
        let mut merged = given.clone();
        for (key, value) in wanted {
            let value_text = value.as_str().unwrap_or_default();
            match given.get(key).and_then(Value::as_str) {
                Some(other) if other != value_text => {
                    return Err(format!(
                        "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value_text}; pod.spec.nodeSelector[{key}] = {other}"
                    ));
                }
                _ => merged.insert(key.clone(), value.clone()),
            };
        }
        if merged != given {
            patch.set(pod, &["spec", "nodeSelector"], merged.into());
        }
    }
    let of = |object: &Value, pointer: &str| {
        object.pointer(pointer).and_then(Value::as_array).cloned().unwrap_or_default()
    };
    let (given, wanted) = (of(pod, "/spec/tolerations"), of(class, "/scheduling/tolerations"));
    if !wanted.is_empty() {
        let merged = merge(given.iter().chain(&wanted).cloned().collect());
        if merged != given {
            patch.set(pod, &["spec", "tolerations"], merged.into());
        }
    }
    Ok(patch)
}

/// Checks that a pod's overhead matches its class, and is unset if the class has none.
pub(crate) fn check(pod: &Value, class: &Value) -> Result<(), String> {
    exists(pod, class)?;
    match (at(class, "/overhead/podFixed"), at(pod, "/spec/overhead")) {
        (wanted, given) if wanted == given => Ok(()),
        (None, _) => {
            Err("pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead"
                .to_owned())
        }
        (Some(_), _) => Err(OTHER_OVERHEAD.to_owned()),
    }
}

/// Drops each toleration that another one covers.
fn merge(all: Vec<Value>) -> Vec<Value> {
    let mut merged: Vec<Value> = Vec::new();
    for (i, toleration) in all.iter().enumerate() {
        let mut later = all.iter().skip(i + 1);
        let is_covered = merged.iter().any(|other| covers(other, toleration))
            || later.any(|other| other != toleration && covers(other, toleration));
        if !is_covered {
            merged.push(toleration.clone());
        }
    }
    merged
}

/// Whether `wide` tolerates all that `narrow` does.
fn covers(wide: &Value, narrow: &Value) -> bool {
    if wide == narrow {
        return true;
    }
    let exists = text(wide, "operator") == "Exists";
    if text(wide, "key") != text(narrow, "key") && !(text(wide, "key").is_empty() && exists) {
        return false;
    }
    let effect = text(wide, "effect");
    if !effect.is_empty() && effect != text(narrow, "effect") {
        return false;
    }
    let seconds = |t: &Value| t.get("tolerationSeconds").and_then(Value::as_i64);
    if effect == "NoExecute"
        && let Some(most) = seconds(wide)
        && seconds(narrow).is_none_or(|n| n > most)
    {
        return false;
    }
    exists || (text(narrow, "operator") != "Exists" && text(wide, "value") == text(narrow, "value"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn applied(spec: Value, class: Value) -> Value {
        match apply(&json!({ "spec": spec }), &class) {
            Ok(patch) => serde_json::from_slice(&patch.into_bytes()).unwrap_or_default(),
            Err(why) => why.into(),
        }
    }

    #[test]
    fn a_missing_class_is_rejected() {
        let named = json!({"runtimeClassName": "gvisor"});
        let refusal = "pod rejected: RuntimeClass \"gvisor\" not found";
        assert_eq!(applied(named.clone(), Value::Null), refusal);
        assert_eq!(check(&json!({ "spec": named }), &Value::Null), Err(refusal.to_owned()));
        assert_eq!(applied(json!({}), Value::Null), Value::Null);
        assert_eq!(check(&json!({"spec": {}}), &Value::Null), Ok(()));
    }

    #[test]
    fn the_overhead_comes_from_the_class() {
        let class = json!({"handler": "x", "overhead": {"podFixed": {"memory": "64Mi"}}});
        let named = json!({"runtimeClassName": "a"});
        let expected = json!([{"op": "add", "path": "/spec/overhead", "value": {"memory": "64Mi"}}]);
        assert_eq!(applied(named, class.clone()), expected);
        let own = json!({"runtimeClassName": "a", "overhead": {"memory": "1Mi"}});
        assert_eq!(applied(own.clone(), class.clone()), OTHER_OVERHEAD);
        assert_eq!(check(&json!({ "spec": own }), &class), Err(OTHER_OVERHEAD.to_owned()));
        let none = check(&json!({"spec": {"overhead": {"memory": "1Mi"}}}), &Value::Null).unwrap_err();
        assert!(none.contains("without corresponding RuntimeClass"), "{none}");
    }

    #[test]
    fn scheduling_constraints_are_merged() {
        let scheduling =
            json!({"nodeSelector": {"vm": "yes"}, "tolerations": [{"key": "vm", "operator": "Exists"}]});
        let class = json!({"scheduling": scheduling});
        let pod = json!({"runtimeClassName": "a", "nodeSelector": {"disk": "ssd"},
            "tolerations": [{"key": "vm", "operator": "Equal", "value": "x"}, {"key": "other"}]});
        let patch = applied(pod, class.clone());
        assert_eq!(patch[0]["value"], json!({"disk": "ssd", "vm": "yes"}));
        assert_eq!(patch[1]["value"], json!([{"key": "other"}, {"key": "vm", "operator": "Exists"}]));
        let other = json!({"runtimeClassName": "a", "nodeSelector": {"vm": "no"}});
        assert_eq!(
            applied(other, class),
            "conflict: runtimeClass.scheduling.nodeSelector[vm] = yes; pod.spec.nodeSelector[vm] = no"
        );
    }
}
