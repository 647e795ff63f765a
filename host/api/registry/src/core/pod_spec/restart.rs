//! Validates the restart rules and resize policies of containers.
//!
//! Source: `validateContainerRestartPolicy`, `validateResizePolicy`, `validateInitContainers`.

use crate::json::{items, text};
use orlop_apimachinery::field::{Path, invalid, required, too_many};
use orlop_apimachinery::status::Cause;
use serde_json::Value;

const MAX_RULES: usize = 20;
const MAX_EXIT_CODES: usize = 255;

/// Errors of a container in a pod with the restart policy `pod_policy`.
pub(super) fn errors(
    container: &Value,
    is_init: bool,
    pod_policy: &str,
    path: &Path,
    errors: &mut Vec<Cause>,
) {
    let (policy, rules) = (text(container, &["restartPolicy"]), items(container, &["restartPolicyRules"]));
    if policy.is_empty() && !rules.is_empty() {
        let detail = "must specify restartPolicy when restart rules are used";
        errors.push(required(&path.child("restartPolicy"), detail));
    }
    if rules.len() > MAX_RULES {
        errors.push(too_many(&path.child("restartPolicyRules"), rules.len(), MAX_RULES));
    }
    for (i, rule) in rules.iter().enumerate() {
        let count = items(rule, &["exitCodes", "values"]).len();
        if count > MAX_EXIT_CODES {
            let path = path.child("restartPolicyRules").index(i).child("exitCodes.values");
            errors.push(too_many(&path, count, MAX_EXIT_CODES));
        }
    }
    let resize_policies = items(container, &["resizePolicy"]).iter().enumerate();
    for (i, _) in resize_policies.filter(|(_, one)| one["restartPolicy"] == "RestartContainer") {
        let path = path.child("resizePolicy");
        if pod_policy == "Never" {
            let detail = "must be 'NotRequired' when pod `restartPolicy` is 'Never'";
            errors.push(invalid(&path, "RestartContainer", detail));
        }
        if is_init && policy != "Always" {
            let detail = "must not be set to 'RestartContainer' for non-sidecar initContainers";
            errors.push(invalid(&path.index(i).child("restartPolicy"), "RestartContainer", detail));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn fields(container: &Value, is_init: bool, pod_policy: &str) -> Vec<String> {
        let mut found = Vec::new();
        errors(container, is_init, pod_policy, &Path::new("c"), &mut found);
        found.into_iter().map(|error| error.field).collect()
    }

    #[test]
    fn restart_rules_need_a_policy_and_are_limited() {
        let rule = |codes: usize| json!({"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": vec![1; codes]}});
        for (policy, is_init) in [("Never", false), ("Never", true), ("Always", true)] {
            let container = json!({"restartPolicy": policy, "restartPolicyRules": vec![rule(255); 20]});
            assert_eq!(fields(&container, is_init, "Never"), [""; 0]);
        }
        let container = json!({"restartPolicyRules": [rule(256)]});
        assert_eq!(
            fields(&container, false, "Never"),
            ["c.restartPolicy", "c.restartPolicyRules[0].exitCodes.values"]
        );
        let container = json!({"restartPolicy": "Never", "restartPolicyRules": vec![rule(1); 21]});
        assert_eq!(fields(&container, false, "Never"), ["c.restartPolicyRules"]);
    }

    #[test]
    fn only_a_container_that_can_restart_is_resized_by_a_restart() {
        let mut container =
            json!({"resizePolicy": [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]});
        assert_eq!(fields(&container, false, "Always"), [""; 0]);
        assert_eq!(fields(&container, false, "Never"), ["c.resizePolicy"]);
        assert_eq!(fields(&container, true, "Always"), ["c.resizePolicy[0].restartPolicy"]);
        container["restartPolicy"] = "Always".into();
        assert_eq!(fields(&container, true, "Always"), [""; 0]);
    }
}
