use crate::horizontal_pod_autoscaler::HorizontalPodAutoscaler;
use orlop_sdk::controller::{now_text, parse_time, serve};
use serde_json::{Value, json};

/// An autoscaler and its workload, as the controller sees them.
struct Cluster {
    now: i64,
    autoscaler: Value,
    others: Vec<Value>,
    replicas: i64,
    scale_error: Option<&'static str>,
    metrics_error: Option<&'static str>,
    /// The input `adapterMetrics`.
    adapters: Value,
    /// The CPU usage of each pod in millicores, or -1 if it is unknown.
    usage: Vec<i64>,
    /// Pods that are not ready yet.
    starting: usize,
    /// Whether writes to the scale fail.
    refuses: bool,
    memo: Value,
    failure: Value,
    events: Vec<String>,
}

fn cpu(percent: i64) -> Value {
    json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": percent}}})
}

impl Cluster {
    fn new(more: Value, usage: &[i64]) -> Self {
        let mut spec = json!({"minReplicas": 1, "maxReplicas": 10, "metrics": [cpu(50)],
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}});
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let metadata = json!({"name": "web", "namespace": "default", "uid": "h"});
        Self {
            now: parse_time("2026-01-01T12:00:00Z").unwrap(),
            autoscaler: json!({"metadata": metadata, "spec": spec, "status": {"desiredReplicas": 0}}),
            others: Vec::new(),
            replicas: usage.len() as i64,
            scale_error: None,
            metrics_error: None,
            adapters: json!([]),
            usage: usage.to_vec(),
            starting: 0,
            refuses: false,
            memo: Value::Null,
            failure: Value::Null,
            events: Vec::new(),
        }
    }

    fn pods(&self) -> Vec<Value> {
        let pod = |i: usize| {
            let is_starting = i >= self.usage.len() - self.starting;
            let ready = json!([{"type": "Ready", "status": if is_starting { "False" } else { "True" },
                "lastTransitionTime": now_text(self.now - 3_500_000)}]);
            json!({"metadata": {"name": format!("web-{i}"), "namespace": "default"},
                "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "100m", "memory": "1Mi"}}}]},
                "status": {"phase": if is_starting { "Pending" } else { "Running" }, "conditions": ready,
                    "startTime": now_text(self.now - 3_600_000)}})
        };
        (0..self.usage.len()).map(pod).collect()
    }

    fn metrics(&self) -> Vec<Value> {
        let known = self.usage.iter().enumerate().filter(|(_, used)| **used >= 0);
        let metrics = |(i, used): (usize, &i64)| {
            json!({"metadata": {"name": format!("web-{i}")}, "timestamp": now_text(self.now), "window": "20s",
                "containers": [{"name": "c", "usage": {"cpu": format!("{used}m"), "memory": "1Mi"}}]})
        };
        known.map(metrics).collect()
    }

    /// Reconciles once, applies the writes and returns the events.
    fn look(&mut self) -> Vec<String> {
        let scale = match self.scale_error {
            Some(error) => json!({"error": error}),
            None => json!({"apiVersion": "apps/v1", "resource": "deployments", "scale": {
                "metadata": {"name": "web", "namespace": "default", "uid": "d"},
                "spec": {"replicas": self.replicas}, "status": {"replicas": self.usage.len(), "selector": "app=web"}}}),
        };
        let metrics = match self.metrics_error {
            Some(error) => json!({"error": error}),
            None => json!({"items": self.metrics()}),
        };
        let mut autoscalers = vec![self.autoscaler.clone()];
        autoscalers.extend(self.others.clone());
        let attempt = i64::from(!self.failure.is_null());
        let item = json!({"key": {"namespace": "default", "name": "web"}, "object": self.autoscaler,
            "memo": self.memo, "failure": self.failure, "attempt": attempt,
            "inputs": {"scale": [scale], "pods": self.pods(), "metrics": [metrics], "autoscalers": autoscalers,
                "adapterMetrics": self.adapters}});
        let request = json!({"now": self.now, "items": [item]}).to_string();
        let answer = serve(&HorizontalPodAutoscaler, request.as_bytes()).unwrap();
        let plan = serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone();
        assert_eq!((&plan["error"], &plan["afterMilliseconds"]), (&Value::Null, &json!(15_000)));
        (self.memo, self.failure) = (plan["memo"].clone(), Value::Null);
        self.events.clear();
        for write in plan["writes"].as_array().into_iter().flatten() {
            let mut event = &write["event"];
            if write["subresource"] == "scale" && self.refuses {
                event = &write["failureEvent"];
                self.failure =
                    json!({"op": "patch", "resource": "deployments", "reason": "Forbidden", "message": "no"});
            } else if write["subresource"] == "scale" {
                self.replicas = write["body"]["spec"]["replicas"].as_i64().unwrap();
            } else if write["subresource"] == "status" {
                self.autoscaler["status"] = write["body"]["status"].clone();
            }
            if let Some(reason) = event["reason"].as_str() {
                self.events.push(format!("{reason}: {}", event["message"].as_str().unwrap()));
            }
            if !self.failure.is_null() {
                break;
            }
        }
        self.events.clone()
    }

    fn later(&mut self, seconds: i64) -> Vec<String> {
        self.now += seconds * 1000;
        self.look()
    }

    fn condition(&self, kind: &str) -> (String, String, String) {
        let conditions = self.autoscaler["status"]["conditions"].as_array().unwrap();
        let found = conditions.iter().find(|c| c["type"] == kind).unwrap();
        let text = |key: &str| found[key].as_str().unwrap().to_owned();
        (text("status"), text("reason"), text("message"))
    }

    fn reason(&self, kind: &str) -> String {
        let (status, reason, _) = self.condition(kind);
        format!("{status} {reason}")
    }
}

#[test]
fn higher_usage_adds_replicas() {
    let mut c = Cluster::new(json!({}), &[80, 100]);
    assert_eq!(
        c.look(),
        [
            "SuccessfulRescale: New size: 4; reason: cpu resource utilization (percentage of request) above target"
        ]
    );
    assert_eq!(c.replicas, 4);
    let status = &c.autoscaler["status"];
    assert_eq!((&status["currentReplicas"], &status["desiredReplicas"]), (&json!(2), &json!(4)));
    assert_eq!(status["lastScaleTime"], "2026-01-01T12:00:00Z");
    assert_eq!(
        status["currentMetrics"],
        json!([{"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 90, "averageValue": "90m"}}}])
    );
    assert_eq!(c.reason("AbleToScale"), "True SucceededRescale");
    assert_eq!(c.reason("ScalingActive"), "True ValidMetricFound");
    assert_eq!(c.reason("ScalingLimited"), "False DesiredWithinRange");
}

#[test]
fn usage_within_the_tolerance_changes_nothing() {
    for (usage, replicas) in [([55, 55], 2), ([45, 45], 2), ([56, 56], 3)] {
        let mut c = Cluster::new(json!({}), &usage);
        c.look();
        assert_eq!(c.replicas, replicas, "{usage:?}");
    }
    let behavior = json!({"scaleUp": {"selectPolicy": "Max", "tolerance": "0.2",
        "policies": [{"type": "Pods", "value": 4, "periodSeconds": 15}]}});
    let mut c = Cluster::new(json!({ "behavior": behavior }), &[58, 58]);
    assert_eq!((c.look().len(), c.replicas), (0, 2));
}

#[test]
fn scale_down_waits_five_minutes() {
    let mut c = Cluster::new(json!({}), &[10, 10, 10, 10]);
    assert_eq!((c.look(), c.replicas), (vec![], 4));
    assert_eq!(c.reason("AbleToScale"), "True ScaleDownStabilized");
    assert_eq!((c.later(299), c.replicas), (vec![], 4));
    assert_eq!(c.later(2), ["SuccessfulRescale: New size: 1; reason: All metrics below target"]);
}

#[test]
fn min_and_max_replicas_apply() {
    let mut c = Cluster::new(json!({"maxReplicas": 3}), &[100, 100]);
    c.look();
    assert_eq!((c.replicas, c.reason("ScalingLimited")), (3, "True TooManyReplicas".to_owned()));
    let mut c = Cluster::new(json!({"maxReplicas": 50}), &[500, 500, 500]);
    c.look();
    assert_eq!((c.replicas, c.reason("ScalingLimited")), (6, "True ScaleUpLimit".to_owned()));
    let mut c = Cluster::new(json!({"minReplicas": 3}), &[50]);
    assert_eq!(
        c.look(),
        ["SuccessfulRescale: New size: 3; reason: Current number of replicas below Spec.MinReplicas"]
    );
    let mut c = Cluster::new(json!({"maxReplicas": 1}), &[50, 50]);
    assert_eq!(
        c.look(),
        ["SuccessfulRescale: New size: 1; reason: Current number of replicas above Spec.MaxReplicas"]
    );
    let mut c = Cluster::new(json!({}), &[]);
    assert_eq!((c.look(), c.reason("ScalingActive")), (vec![], "False ScalingDisabled".to_owned()));
}

#[test]
fn missing_metrics_dampen_a_change() {
    // Ignoring the pod without metrics would yield 4.
    let mut c = Cluster::new(json!({}), &[100, 100, -1]);
    c.look();
    assert_eq!(c.replicas, 4);
    let mut c = Cluster::new(json!({}), &[80, -1]);
    c.look();
    assert_eq!(c.replicas, 2);
    let mut c = Cluster::new(json!({}), &[100, 100, 0]);
    c.starting = 1;
    c.look();
    assert_eq!(c.replicas, 4);
    let mut c = Cluster::new(json!({}), &[100]);
    c.starting = 1;
    assert_eq!(
        c.look()[0],
        "FailedGetResourceMetric: failed to get cpu utilization: did not receive metrics for targeted pods (pods might be unready)"
    );
}

#[test]
fn behavior_limits_the_rate() {
    let policies = |kind: &str, value: i64| json!([{"type": kind, "value": value, "periodSeconds": 60}]);
    let behavior = json!({
        "scaleUp": {"selectPolicy": "Max", "stabilizationWindowSeconds": 0, "policies": policies("Pods", 1)},
        "scaleDown": {"selectPolicy": "Max", "stabilizationWindowSeconds": 0, "policies": policies("Percent", 50)}});
    let mut c = Cluster::new(json!({ "behavior": behavior }), &[100, 100]);
    c.look();
    assert_eq!((c.replicas, c.reason("ScalingLimited")), (3, "True ScaleUpLimit".to_owned()));
    c.usage = vec![100; 3];
    assert_eq!((c.later(15), c.replicas), (vec![], 3));
    c.later(46);
    assert_eq!(c.replicas, 4);
    c.usage = vec![1; 4];
    c.later(61);
    assert_eq!((c.replicas, c.reason("ScalingLimited")), (2, "True ScaleDownLimit".to_owned()));
    c.autoscaler["spec"]["behavior"]["scaleDown"]["selectPolicy"] = json!("Disabled");
    c.usage = vec![1; 2];
    assert_eq!((c.later(61), c.replicas), (vec![], 2));
}

#[test]
fn scale_up_can_be_stabilized() {
    let policies = json!([{"type": "Percent", "value": 100, "periodSeconds": 15}]);
    let behavior = json!({
        "scaleUp": {"selectPolicy": "Max", "stabilizationWindowSeconds": 60, "policies": policies},
        "scaleDown": {"selectPolicy": "Max", "policies": policies}});
    let mut c = Cluster::new(json!({ "behavior": behavior }), &[100, 100]);
    assert_eq!((c.look(), c.reason("AbleToScale")), (vec![], "True ScaleUpStabilized".to_owned()));
    c.later(61);
    assert_eq!(c.replicas, 4);
}

#[test]
fn every_failing_source_has_its_message() {
    let mut c = Cluster::new(json!({}), &[50]);
    c.metrics_error = Some("gone");
    let why = "failed to get cpu utilization: unable to get metrics for resource cpu: unable to fetch metrics from resource metrics API: gone";
    assert_eq!(
        c.look(),
        [
            format!("FailedGetResourceMetric: {why}"),
            format!(
                "FailedComputeMetricsReplicas: invalid metrics (1 invalid out of 1), first error is: failed to get cpu resource metric value: {why}"
            ),
        ]
    );
    assert_eq!(
        c.condition("ScalingActive"),
        (
            "False".into(),
            "FailedGetResourceMetric".into(),
            format!("the HPA was unable to compute the replica count: {why}")
        )
    );
    let external = json!({"type": "External", "external": {"metric": {"name": "q", "selector": {"matchLabels": {"a": "b"}}},
        "target": {"type": "AverageValue", "averageValue": "1"}}});
    let pods = json!({"type": "Pods", "pods": {"metric": {"name": "p"}, "target": {"type": "AverageValue", "averageValue": "1"}}});
    let mut c = Cluster::new(json!({"metrics": [external, pods, cpu(50)]}), &[10, 10]);
    c.adapters = json!([{"error": "the server could not find the requested resource"},
        {"error": "no custom metrics API (custom.metrics.k8s.io) registered"}, {}]);
    let events = c.look();
    assert_eq!(
        events[0],
        "FailedGetExternalMetric: unable to get external metric default/q/&LabelSelector{MatchLabels:map[string]string{a: b,},MatchExpressions:[]LabelSelectorRequirement{},}: unable to fetch metrics from external metrics API: the server could not find the requested resource"
    );
    assert_eq!(
        events[1],
        "FailedGetPodsMetric: unable to get metric p: unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered"
    );
    assert!(
        events[2].starts_with("FailedComputeMetricsReplicas: invalid metrics (2 invalid out of 3)"),
        "{events:?}"
    );
    // Scaling up is safe.
    c.usage = vec![100, 100];
    c.look();
    assert_eq!((c.replicas, c.reason("ScalingActive")), (4, "True ValidMetricFound".to_owned()));
}

#[test]
fn container_metrics_and_average_values_are_supported() {
    let of = |name: &str| {
        json!({"metrics": [{"type": "ContainerResource", "containerResource":
        {"name": "cpu", "container": name, "target": {"type": "Utilization", "averageUtilization": 50}}}]})
    };
    let mut c = Cluster::new(of("c"), &[100]);
    assert_eq!(
        c.look(),
        [
            "SuccessfulRescale: New size: 2; reason: cpu container resource utilization (percentage of request) above target"
        ]
    );
    let mut c = Cluster::new(of("other"), &[100]);
    assert!(
        c.look()[0].starts_with("FailedGetContainerResourceMetric: failed to get cpu utilization: did not")
    );
    let memory = json!({"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "512Ki"}}});
    let mut c = Cluster::new(json!({ "metrics": [memory] }), &[1]);
    assert_eq!(c.look(), ["SuccessfulRescale: New size: 2; reason: memory resource above target"]);
    assert_eq!(
        c.autoscaler["status"]["currentMetrics"][0]["resource"]["current"],
        json!({"averageValue": "1Mi"})
    );
}

#[test]
fn a_failed_scale_write_is_reported_and_retried() {
    let mut c = Cluster::new(json!({}), &[100, 100]);
    c.refuses = true;
    assert_eq!(
        c.look(),
        [
            "FailedRescale: New size: 4; reason: cpu resource utilization (percentage of request) above target; error: {error}"
        ]
    );
    assert_eq!(c.look(), [""; 0]);
    assert_eq!(
        c.condition("AbleToScale"),
        (
            "False".into(),
            "FailedUpdateScale".into(),
            "the HPA controller was unable to update the target scale: no".into()
        )
    );
    c.refuses = false;
    c.later(15);
    assert_eq!(c.replicas, 4);
    c.scale_error = Some("deployments.apps \"web\" not found");
    assert_eq!(c.later(15), ["FailedGetScale: deployments.apps \"web\" not found"]);
    assert_eq!(c.reason("AbleToScale"), "False FailedGetScale");
}

#[test]
fn two_autoscalers_of_one_workload_do_nothing() {
    let mut c = Cluster::new(json!({}), &[100]);
    let mut other = c.autoscaler.clone();
    other["metadata"]["name"] = json!("again");
    c.others.push(other);
    let error = "pods by selector app=web are controlled by multiple HPAs: [default/again default/web]";
    assert_eq!(
        c.look(),
        [format!("AmbiguousSelector: {error}"), format!("FailedComputeMetricsReplicas: {error}")]
    );
    assert_eq!((c.replicas, c.reason("ScalingActive")), (1, "False AmbiguousSelector".to_owned()));
}

/// Reconciles an autoscaler of four pods, with one adapter metric and no limit on the rate of change.
fn with_adapter(kind: &str, target: &Value, values: &[&str], starting: usize) -> Cluster {
    let mut source = json!({"metric": {"name": "m"}, "target": target});
    if kind == "Object" {
        source["describedObject"] = json!({"apiVersion": "v1", "kind": "Service", "name": "s"});
    }
    let free = json!({"stabilizationWindowSeconds": 0,
        "policies": [{"type": "Pods", "value": 100, "periodSeconds": 15}]});
    let spec = json!({"metrics": [{"type": kind, kind.to_lowercase(): source}],
        "behavior": {"scaleUp": free, "scaleDown": free}});
    let mut c = Cluster::new(spec, &[0; 4]);
    let items: Vec<Value> =
        values.iter().enumerate().map(|(i, v)| json!({"name": format!("web-{i}"), "value": v})).collect();
    (c.adapters, c.starting) = (json!([{"items": items}]), starting);
    c.look();
    c
}

#[test]
fn adapter_metrics_follow_upstream_arithmetic() {
    let average = json!({"type": "AverageValue", "averageValue": "10"});
    let total = json!({"type": "Value", "value": "10"});
    let huge = "9223372036854775807m";
    /// Metric type, target, reported values, pending pods, and the resulting replicas and current value.
    type Case<'a> = (&'a str, &'a Value, &'a [&'a str], usize, i64, &'a str);
    let cases: [Case<'_>; 16] = [
        ("External", &average, &["30", "31"], 0, 7, "15250m"),
        // Within the tolerance.
        ("External", &average, &["43"], 0, 4, "10750m"),
        ("External", &average, &["0"], 0, 1, "0"),
        ("External", &average, &["-8"], 0, 1, "-2"),
        ("External", &total, &["15"], 0, 6, "15"),
        // Only ready pods count.
        ("External", &total, &["25"], 2, 5, "25"),
        ("External", &total, &["10500m"], 2, 4, "10500m"),
        ("External", &total, &[huge, huge], 0, 10, huge),
        ("Object", &average, &["20"], 0, 2, "5"),
        ("Object", &total, &["20"], 0, 8, "20"),
        ("Pods", &average, &["10", "20", "20", "10"], 0, 6, "15"),
        // A pod without a value counts as 0 for a scale-up, and as the target for a scale-down.
        ("Pods", &average, &["30", "30"], 0, 6, "30"),
        ("Pods", &average, &["2", "2"], 0, 3, "2"),
        ("Pods", &average, &["15", "15"], 0, 4, "15"),
        // The value of a pending pod is ignored.
        ("Pods", &average, &["20", "20", "20", "900"], 1, 6, "20"),
        ("Pods", &average, &[huge; 4], 0, 10, huge),
    ];
    for (kind, target, values, starting, replicas, current) in cases {
        let c = with_adapter(kind, target, values, starting);
        let status = &c.autoscaler["status"]["currentMetrics"][0][kind.to_lowercase()];
        let field = if target["type"] == "Value" { "value" } else { "averageValue" };
        assert_eq!(
            (c.replicas, &status["current"]),
            (replicas, &json!({field: current})),
            "{kind} {values:?}"
        );
        assert_eq!(status["metric"]["name"], "m");
        assert_eq!(c.reason("ScalingActive"), "True ValidMetricFound");
    }
}

#[test]
fn an_adapter_without_a_usable_value_changes_nothing() {
    let average = json!({"type": "AverageValue", "averageValue": "10"});
    let cases: [(&str, &[&str]); 4] =
        [("External", &[]), ("Pods", &[]), ("Object", &[]), ("Object", &["1", "2"])];
    for (kind, values) in cases {
        let c = with_adapter(kind, &average, values, 0);
        assert_eq!((c.replicas, c.reason("ScalingActive")), (4, format!("False FailedGet{kind}Metric")));
    }
}
