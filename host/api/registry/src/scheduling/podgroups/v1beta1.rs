//! Converts PodGroups between `v1beta1` of Kubernetes 1.37 and the stored `v1alpha2`.
//!
//! Values without an equivalent are left unchanged, for validation to reject.

use super::PodGroups;
use crate::json::text;
use serde_json::{Map, Value, json};

fn convert_disruption_mode(spec: &mut Map<String, Value>, from: &PodGroups, to: &PodGroups) {
    if let Some(mode) = spec.get_mut("disruptionMode")
        && let Some(is_gang) =
            [true, false].into_iter().find(|is_gang| *mode == from.disruption_mode(*is_gang))
    {
        *mode = to.disruption_mode(is_gang);
    }
}

pub(super) fn from_v1alpha2(group: &mut Value) {
    let Some(spec) = group.get_mut("spec").and_then(Value::as_object_mut) else { return };
    convert_disruption_mode(spec, &PodGroups::V1alpha2, &PodGroups::V1beta1);

    if let Some(template) = spec.remove("podGroupTemplateRef")
        && let Some(workload) = template.get("workload")
    {
        let reference = json!({
            "templateName": text(workload, &["podGroupTemplateName"]),
            "workloadName": text(workload, &["workloadName"]),
        });
        spec.insert("workloadRef".to_owned(), reference);
    }
}

pub(super) fn to_v1alpha2(group: &mut Value) {
    let Some(spec) = group.get_mut("spec").and_then(Value::as_object_mut) else { return };
    convert_disruption_mode(spec, &PodGroups::V1beta1, &PodGroups::V1alpha2);

    if let Some(reference) = spec.remove("workloadRef") {
        let workload = json!({
            "podGroupTemplateName": text(&reference, &["templateName"]),
            "workloadName": text(&reference, &["workloadName"]),
        });
        spec.insert("podGroupTemplateRef".to_owned(), json!({"workload": workload}));
    }
}
