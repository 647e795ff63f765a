use super::*;
use orlop_apimachinery::UserInfo;

fn with<T>(f: impl FnOnce(&Context<'_>) -> T) -> T {
    let user = UserInfo::master("admin");
    f(&Context { now: "2026-01-01T01:00:00Z".parse().unwrap(), user: &user, random: 0 })
}

fn autoscaler(more: Value) -> Value {
    let mut spec = json!({"maxReplicas": 5, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}});
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    json!({"apiVersion": "autoscaling/v2", "spec": spec,
        "metadata": {"name": "web", "creationTimestamp": "2026-01-01T00:50:00Z"}})
}

fn said(errors: Vec<Cause>) -> Vec<String> {
    errors.iter().map(|f| format!("{}: {}", f.field, f.message)).collect()
}

#[track_caller]
fn errors(more: Value, expected: &[&str]) {
    let mut object = autoscaler(more);
    Autoscalers.default(&mut object);
    assert_eq!(said(with(|cx| Autoscalers.validate(cx, &object))), expected);
}

#[test]
fn defaults_match_upstream() {
    let mut object = autoscaler(json!({"behavior": {"scaleDown": {"selectPolicy": "Min"}}}));
    Autoscalers.default(&mut object);
    let spec = &object["spec"];
    assert_eq!((&spec["minReplicas"], &spec["metrics"]), (&json!(1), &json!([utilization(json!(80))])));
    let percent = json!({"type": "Percent", "value": 100, "periodSeconds": 15});
    let pods = json!({"type": "Pods", "value": 4, "periodSeconds": 15});
    assert_eq!(
        spec["behavior"],
        json!({
            "scaleUp": {"selectPolicy": "Max", "stabilizationWindowSeconds": 0, "policies": [pods, percent]},
            "scaleDown": {"selectPolicy": "Min", "policies": [percent]},
        })
    );
}

#[test]
fn errors_match_upstream() {
    errors(json!({}), &[]);
    errors(
        json!({"minReplicas": 0, "maxReplicas": 0, "scaleTargetRef": {"apiVersion": "v1", "kind": "Pod"}}),
        &[
            "spec.minReplicas: Invalid value: 0: must be greater than or equal to 1",
            "spec.maxReplicas: Required value: must be set and greater than 0",
            "spec.scaleTargetRef.name: Required value",
            "spec.scaleTargetRef.apiVersion: Invalid value: \"v1\": apiVersion must specify API group",
            "spec.metrics: Forbidden: must specify at least one Object or External metric to support scaling to zero replicas",
        ],
    );
    errors(
        json!({"scaleTargetRef": {"apiVersion": "v1", "kind": "ReplicationController", "name": "a"}}),
        &[],
    );
    errors(
        json!({"minReplicas": 6}),
        &["spec.maxReplicas: Invalid value: 5: must be greater than or equal to `minReplicas`"],
    );
    let up = json!({"stabilizationWindowSeconds": 4000, "selectPolicy": "Some", "tolerance": "-1",
        "policies": [{"type": "Nodes", "value": 0, "periodSeconds": 1801}]});
    errors(
        json!({"behavior": {"scaleUp": up, "scaleDown": {"policies": []}}}),
        &[
            "spec.behavior.scaleUp.stabilizationWindowSeconds: Invalid value: 4000: must be less than or equal to 3600",
            "spec.behavior.scaleUp.selectPolicy: Unsupported value: \"Some\": supported values: \"Disabled\", \"Max\", \"Min\"",
            "spec.behavior.scaleUp.policies[0].type: Unsupported value: \"Nodes\": supported values: \"Percent\", \"Pods\"",
            "spec.behavior.scaleUp.policies[0].value: Invalid value: 0: must be greater than zero",
            "spec.behavior.scaleUp.policies[0].periodSeconds: Invalid value: 1801: must be less than or equal to 1800",
            "spec.behavior.scaleUp.tolerance: Invalid value: \"-1\": must be greater than or equal to 0",
            "spec.behavior.scaleDown.policies: Required value: must specify at least one Policy",
        ],
    );
}

#[test]
fn metrics_have_one_source_and_a_target() {
    let both = json!({"type": "Utilization", "averageUtilization": 0, "averageValue": "0"});
    for (metric, expected) in [
        (
            json!({"type": "Resource"}),
            vec!["resource: Required value: must populate information for the given metric source"],
        ),
        (
            json!({"type": "Resource", "resource": {"name": "cpu", "target": both}}),
            vec![
                "resource.target.averageValue: Invalid value: \"0\": must be positive",
                "resource.target.averageUtilization: Invalid value: 0: must be greater than 0",
                "resource.target.averageValue: Forbidden: may not set both a target raw value and a target utilization",
            ],
        ),
        (
            json!({"type": "ContainerResource", "containerResource": {"name": "gpu", "target": {"type": "Utilization"}}}),
            vec![
                "containerResource.name: Invalid value: \"gpu\": must be a standard resource for containers",
                "containerResource.container: Required value: must specify a container",
                "containerResource.target.averageUtilization: Required value: must set either a target raw value or a target utilization",
            ],
        ),
        (
            json!({"type": "Pods", "pods": {"metric": {"name": "a/b"}, "target": {"type": "Some"}},
                "external": {"metric": {"name": "q"}, "target": {"type": "Value", "value": "1"}}}),
            vec!["external: Forbidden: must populate the given metric source only"],
        ),
        (
            json!({"type": "Pods", "pods": {"metric": {"name": "a/b"}, "target": {"type": "Some"}}}),
            vec![
                "pods.metric.name: Invalid value: \"a/b\": may not contain '/'",
                "pods.target.type: Invalid value: \"Some\": must be either Utilization, Value, or AverageValue",
                "pods.target.averageValue: Required value: must specify a positive target averageValue",
            ],
        ),
        (
            json!({"type": "Nodes"}),
            vec![
                "type: Unsupported value: \"Nodes\": supported values: \"ContainerResource\", \"External\", \"Object\", \"Pods\", \"Resource\"",
            ],
        ),
    ] {
        let expected: Vec<String> = expected.iter().map(|e| format!("spec.metrics[0].{e}")).collect();
        let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
        errors(json!({"metrics": [metric]}), &expected);
    }
}

#[test]
fn stored_invalid_values_may_stay() {
    let old = autoscaler(json!({"minReplicas": 0, "scaleTargetRef": {"kind": "Deployment", "name": "web"},
        "metrics": [{"type": "External", "external":
            {"metric": {"name": "q"}, "target": {"type": "Value", "value": "1"}}}]}));
    assert_eq!(said(with(|cx| Autoscalers.validate_update(cx, &old, &old))), [""; 0]);
    assert_eq!(with(|cx| Autoscalers.validate(cx, &old)).len(), 2);
}

/// Every kind of metric.
fn all_metrics() -> Value {
    let selector = json!({"matchLabels": {"a": "b"}});
    json!([
        {"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "1Gi"}}},
        {"type": "ContainerResource", "containerResource":
            {"name": "cpu", "container": "c", "target": {"type": "Utilization", "averageUtilization": 50}}},
        {"type": "Pods", "pods": {"metric": {"name": "p", "selector": selector},
            "target": {"type": "AverageValue", "averageValue": "1k"}}},
        {"type": "Object", "object": {"describedObject": {"kind": "Ingress", "name": "i"}, "metric": {"name": "o"},
            "target": {"type": "AverageValue", "averageValue": "2"}}},
        {"type": "External", "external": {"metric": {"name": "e"}, "target": {"type": "Value", "value": "3"}}},
        utilization(json!(60)),
    ])
}

#[test]
fn conversion_to_v1_is_lossless() {
    let mut stored = autoscaler(json!({"minReplicas": 2, "metrics": all_metrics(),
        "behavior": {"scaleUp": {"selectPolicy": "Disabled", "policies": [{"type": "Pods", "value": 1, "periodSeconds": 9}]}}}));
    Autoscalers.default(&mut stored);
    stored["metadata"]["annotations"] = json!({"mine": "stays"});
    stored["status"] = json!({"currentReplicas": 3, "desiredReplicas": 4,
        "conditions": [{"type": "AbleToScale", "status": "True", "reason": "ReadyForNewScale"}],
        "currentMetrics": [{"type": "Resource", "resource":
            {"name": "cpu", "current": {"averageUtilization": 12, "averageValue": "24m"}}}]});
    let mut old = stored.clone();
    AutoscalersV1.from_storage(&mut old);
    assert_eq!(old["apiVersion"], "autoscaling/v1");
    assert_eq!(old["spec"]["targetCPUUtilizationPercentage"], 60);
    assert_eq!((&old["spec"]["metrics"], &old["spec"]["behavior"]), (&Value::Null, &Value::Null));
    assert_eq!(
        old["status"],
        json!({"currentReplicas": 3, "desiredReplicas": 4, "currentCPUUtilizationPercentage": 12})
    );
    let annotations = &old["metadata"]["annotations"];
    let read = |name: &str| -> Value {
        let text = annotations[format!("autoscaling.alpha.kubernetes.io/{name}")].as_str().unwrap();
        serde_json::from_str(text).unwrap()
    };
    assert_eq!(
        read("metrics")[0],
        json!({"type": "Resource", "resource": {"name": "memory", "targetAverageValue": "1Gi"}})
    );
    assert_eq!(read("metrics")[3]["object"]["targetValue"], "0");
    assert_eq!(read("behavior")["ScaleUp"]["Policies"][0]["PeriodSeconds"], 9);
    assert_eq!(read("conditions")[0]["type"], "AbleToScale");
    assert_eq!(with(|cx| AutoscalersV1.cells(cx, &old)), with(|cx| Autoscalers.cells(cx, &stored)));
    assert_eq!(with(|cx| AutoscalersV1.validate(cx, &old)), []);
    AutoscalersV1.to_storage(&mut old);
    assert_eq!(old, stored);
}

#[test]
fn a_v1_object_targets_cpu() {
    let mut old = autoscaler(json!({}));
    old["apiVersion"] = json!("autoscaling/v1");
    AutoscalersV1.default(&mut old);
    with(|cx| AutoscalersV1.prepare_for_create(cx, &mut old));
    assert_eq!(old["spec"]["targetCPUUtilizationPercentage"], 80);
    assert_eq!(old["metadata"].get("annotations"), None);
    let mut bad = old.clone();
    bad["spec"]["targetCPUUtilizationPercentage"] = json!(0);
    assert_eq!(
        said(with(|cx| AutoscalersV1.validate(cx, &bad))),
        ["spec.metrics[0].resource.target.averageUtilization: Invalid value: 0: must be greater than 0"]
    );
    AutoscalersV1.to_storage(&mut old);
    assert_eq!(old["spec"]["metrics"], json!([utilization(json!(80))]));
}

#[test]
fn the_table_matches_kubectl() {
    let cells = |metrics: Value, current: Value| {
        let mut object = autoscaler(json!({"minReplicas": 1, "metrics": metrics}));
        object["status"] = json!({"currentReplicas": 2, "currentMetrics": current});
        with(|cx| Autoscalers.cells(cx, &object))
    };
    let used = json!([{"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 7, "averageValue": "7m"}}}]);
    assert_eq!(
        cells(json!([utilization(json!(60))]), used),
        [
            "web".into(),
            "Deployment/web".into(),
            "cpu: 7%/60%".into(),
            "1".into(),
            json!(5),
            json!(2),
            "10m".into()
        ]
    );
    assert_eq!(cells(all_metrics(), Value::Null)[2], "memory: <unknown>/1Gi, cpu: <unknown>/50% + 4 more...");
    let last = json!([all_metrics()[3], all_metrics()[4]]);
    assert_eq!(cells(last, Value::Null)[2], "<unknown>/2 (avg), <unknown>/3");
}
