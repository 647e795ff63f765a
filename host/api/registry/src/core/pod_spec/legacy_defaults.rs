//! Keeps updates harmless for the pod specs that releases up to 0.2.1 stored.
//!
//! Those releases wrote the defaults of `nodeAffinityPolicy` and `nodeTaintsPolicy` into each topology spread
//! constraint. A client that sends its original manifest again omits them, which must neither start a rollout nor count
//! as a change of an immutable spec.

use crate::json::set_default;
use serde_json::Value;

const DEFAULTS: [(&str, &str); 2] = [("nodeAffinityPolicy", "Honor"), ("nodeTaintsPolicy", "Ignore")];
const POD: &str = "/spec/topologySpreadConstraints";
const TEMPLATE: &str = "/spec/template/spec/topologySpreadConstraints";

/// Keeps the stored defaults of a pod.
pub(crate) fn keep_in_pod(new: &mut Value, old: &Value) {
    keep(new, old, POD);
}

/// Keeps the stored defaults of an immutable pod template.
pub(crate) fn keep_in_template(new: &mut Value, old: &Value) {
    keep(new, old, TEMPLATE);
}

/// Keeps the stored defaults of a pod template, unless the update replaces the pods anyway.
pub(crate) fn keep_until_rollout(new: &mut Value, old: &Value) {
    let Some(sent) = keep(new, old, TEMPLATE) else { return };

    if new.pointer("/spec/template") != old.pointer("/spec/template")
        && let Some(constraints) = new.pointer_mut(TEMPLATE)
    {
        *constraints = sent;
    }
}

/// Restores the stored constraints if the new ones lack only the defaults, and returns the new ones in that case.
fn keep(new: &mut Value, old: &Value, pointer: &str) -> Option<Value> {
    let stored = old.pointer(pointer)?;
    let sent = new.pointer_mut(pointer).filter(|sent| **sent != *stored)?;

    let mut defaulted = sent.clone();
    for (constraint, before) in defaulted.as_array_mut()?.iter_mut().zip(stored.as_array()?) {
        // A constraint that lacks a policy was added after the upgrade.
        if DEFAULTS.iter().all(|(policy, _)| before.get(policy).is_some()) {
            for (policy, default) in DEFAULTS {
                set_default(constraint.as_object_mut()?, policy, default);
            }
        }
    }
    (defaulted == *stored).then(|| std::mem::replace(sent, defaulted))
}
