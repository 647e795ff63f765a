//! The FlowSchemas and PriorityLevelConfigurations that every cluster has.
//!
//! Source: `apiserver/pkg/apis/flowcontrol/bootstrap/default.go`.

use super::GROUP;
use serde_json::{Value, json};

/// The annotation that lets the server update the object's spec to its current default.
const AUTO_UPDATE: &str = "apf.kubernetes.io/autoupdate-spec";

fn object(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": format!("{GROUP}/v1"), "kind": kind, "spec": spec,
        "metadata": {"name": name, "annotations": {AUTO_UPDATE: "true"}}})
}

/// The name, concurrency shares, lendable percent, queues and hand size of each level.
const LEVELS: [(&str, i64, i64, i64, i64); 6] = [
    ("system", 30, 33, 64, 6),
    ("node-high", 40, 25, 64, 6),
    ("leader-election", 10, 0, 16, 4),
    ("workload-high", 40, 50, 128, 6),
    ("workload-low", 100, 90, 128, 6),
    ("global-default", 20, 50, 128, 6),
];

/// Returns the default priority levels. The first two are mandatory and immutable.
#[must_use]
pub fn priority_levels() -> Vec<Value> {
    let kind = "PriorityLevelConfiguration";
    let exempt = json!({"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}});
    let rest = json!({"type": "Limited", "limited":
        {"nominalConcurrencyShares": 5, "lendablePercent": 0, "limitResponse": {"type": "Reject"}}});
    let mut out = vec![object(kind, "exempt", exempt), object(kind, "catch-all", rest)];
    out.extend(LEVELS.map(|(name, shares, lendable, queues, hand)| {
        let queuing = json!({"queues": queues, "handSize": hand, "queueLengthLimit": 50});
        let limited = json!({"nominalConcurrencyShares": shares, "lendablePercent": lendable,
            "limitResponse": {"type": "Queue", "queuing": queuing}});
        object(kind, name, json!({"type": "Limited", "limited": limited}))
    }));
    out
}

fn groups(names: &[&str]) -> Vec<Value> {
    names.iter().map(|name| json!({"kind": "Group", "group": {"name": name}})).collect()
}

fn users(names: &[&str]) -> Vec<Value> {
    names.iter().map(|name| json!({"kind": "User", "user": {"name": name}})).collect()
}

fn system_accounts(names: &[&str]) -> Vec<Value> {
    let account = |name: &&str| json!({"kind": "ServiceAccount", "serviceAccount": {"name": name, "namespace": "kube-system"}});
    names.iter().map(account).collect()
}

/// Builds a resource rule. `has_cluster` makes it match the cluster scope as well.
fn resources(verbs: &[&str], group: &str, names: &[&str], has_cluster: bool) -> Value {
    let mut rule = json!({"verbs": verbs, "apiGroups": [group], "resources": names, "namespaces": ["*"]});
    if has_cluster {
        rule["clusterScope"] = true.into();
    }
    rule
}

fn schema(name: &str, level: &str, precedence: i64, distinguisher: &str, rule: Value) -> Value {
    let mut spec = json!({"priorityLevelConfiguration": {"name": level}, "matchingPrecedence": precedence,
        "rules": [rule]});
    if !distinguisher.is_empty() {
        spec["distinguisherMethod"] = json!({"type": distinguisher});
    }
    object("FlowSchema", name, spec)
}

/// Builds a rule that matches all requests of these subjects.
fn everything(subjects: Vec<Value>) -> Value {
    json!({"subjects": subjects, "resourceRules": [resources(&["*"], "*", &["*"], true)],
        "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}]})
}

/// Returns the default FlowSchemas. The first two are mandatory and immutable.
#[must_use]
pub fn flow_schemas() -> Vec<Value> {
    let anybody = || groups(&["system:unauthenticated", "system:authenticated"]);
    let leases = |subjects: Vec<Value>| {
        let lease = resources(&["get", "create", "update"], "coordination.k8s.io", &["leases"], false);
        json!({"subjects": subjects, "resourceRules": [lease]})
    };
    let health = json!({"subjects": anybody(), "nonResourceRules":
        [{"verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"]}]});
    let nodes = json!({"subjects": groups(&["system:nodes"]), "resourceRules": [
        resources(&["*"], "", &["nodes", "nodes/status"], true),
        resources(&["*"], "coordination.k8s.io", &["leases"], false),
    ]});
    let mut controllers = users(&["system:kube-controller-manager"]);
    controllers.extend(system_accounts(&["endpoint-controller", "endpointslicemirroring-controller"]));
    let endpoints = json!({"subjects": controllers, "resourceRules":
        [resources(&["get", "create", "update"], "", &["endpoints"], false)]});
    let mut leaders = users(&["system:kube-controller-manager", "system:kube-scheduler"]);
    leaders.extend(system_accounts(&["*"]));
    let (user, namespace) = ("ByUser", "ByNamespace");
    vec![
        schema("exempt", "exempt", 1, "", everything(groups(&["system:masters"]))),
        schema("catch-all", "catch-all", 10_000, user, everything(anybody())),
        schema("probes", "exempt", 2, "", health),
        schema("system-leader-election", "leader-election", 100, user, leases(leaders)),
        schema("endpoint-controller", "workload-high", 150, user, endpoints),
        schema("workload-leader-election", "leader-election", 200, user, leases(system_accounts(&["*"]))),
        schema("system-node-high", "node-high", 400, user, nodes),
        schema("system-nodes", "system", 500, user, everything(groups(&["system:nodes"]))),
        schema(
            "kube-controller-manager",
            "workload-high",
            800,
            namespace,
            everything(users(&["system:kube-controller-manager"])),
        ),
        schema(
            "kube-scheduler",
            "workload-high",
            800,
            namespace,
            everything(users(&["system:kube-scheduler"])),
        ),
        schema(
            "kube-system-service-accounts",
            "workload-high",
            900,
            namespace,
            everything(system_accounts(&["*"])),
        ),
        schema(
            "service-accounts",
            "workload-low",
            9_000,
            user,
            everything(groups(&["system:serviceaccounts"])),
        ),
        schema("global-default", "global-default", 9_900, user, everything(anybody())),
    ]
}
