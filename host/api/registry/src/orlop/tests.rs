//! The batch queue's types, against the Rust types that write and read them, and the validation of policies.

use crate::{Context, find, schemas};
use jiff::Timestamp;
use orlop_apimachinery::UserInfo;
use orlop_batch::{AdvanceReservation, BatchQueue, QueueUsage, QueuedJob};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn with_context<T>(run: impl FnOnce(&Context<'_>) -> T) -> T {
    let now: Timestamp = "2026-01-31T10:00:00Z".parse().unwrap();
    run(&Context { now, user: &UserInfo::master("admin"), random: 0 })
}

/// Decodes strictly, applies defaults and validates. Returns the object and the fields that have errors.
fn admit(resource: &str, mut object: Value) -> (Value, Vec<String>) {
    let row = find("orlop.dev", "v1", resource).unwrap();
    let unknown = schemas().normalize(schemas().by_kind(&row.gvk()).unwrap(), &mut object).unwrap();
    assert_eq!(unknown, [""; 0]);
    row.strategy.default(&mut object);
    let errors = with_context(|cx| row.strategy.validate(cx, &object));
    (object, errors.into_iter().map(|error| error.field).collect())
}

/// Checks that what a `T` writes is accepted and read back unchanged, and returns the table row.
#[track_caller]
fn round_trip<T: Serialize + DeserializeOwned>(resource: &str, example: Value) -> Vec<Value> {
    let written = serde_json::to_value(serde_json::from_value::<T>(example).unwrap()).unwrap();
    let (stored, errors) = admit(resource, written.clone());
    assert_eq!(errors, [""; 0]);
    assert_eq!(serde_json::to_value(T::deserialize(&stored).unwrap()).unwrap(), written);
    let strategy = &find("orlop.dev", "v1", resource).unwrap().strategy;
    let cells = with_context(|cx| strategy.cells(cx, &stored));
    assert_eq!(cells.len(), strategy.columns().len());
    cells
}

#[test]
fn empty_batch_objects_are_accepted() {
    round_trip::<BatchQueue>("batchqueues", json!({}));
    round_trip::<QueuedJob>("queuedjobs", json!({}));
    round_trip::<QueueUsage>("queueusages", json!({}));
}

#[test]
fn batch_objects_keep_every_field() {
    let queue = json!({
        "spec": {"parent": "lab", "namespaces": ["*", "a"], "weight": 2, "guaranteed": {"cpu": "2"}, "paused": true,
            "limit": {"cpu": "2", "nvidia.com/gpu": "8"}, "defaultTimeLimit": "1d1s", "maxTimeLimit": "7d",
            "startTimeout": "5m", "retention": "1d", "priorityClasses": [], "defaultImage": "i", "homes": {"path": "/home"},
            "userLimit": {"cpu": "1", "gpu:a100": "2", "gpu:inherited": "1"}, "minRunTime": "30m",
            "gpuTypes": {"a100": {"nodeSelector": {"gpu": "a100"}}, "1g.10gb": {"resource": "nvidia.com/mig-1g.10gb"},
                "A100_80GB": {"deviceClass": "a100.example.com"}},
            "features": {"2080ti": {"nodeSelector": {"example.com/gpu": "2080ti"}}},
            "fileSystems": ["/home", "/opt/software", "/usr/local/apps"],
            "budgets": [{"resource": "cpu", "hours": 0.5, "period": "Week", "perUser": true}]},
        "status": {"waiting": 3, "running": 1, "allocated": {"memory": "1Gi"},
            "conditions": [{"type": "Ready", "status": "False", "reason": "Cycle"}]}});
    let cells = round_trip::<BatchQueue>("batchqueues", queue);
    assert_eq!(json!(cells[1..5]), json!(["lab", "False (Cycle)", 3, 1]));

    let time = "2026-01-31T15:00:00Z";
    let job = json!({"spec": {"hold": true}, "status": {
        "queue": "q", "user": "ann", "owner": {"apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": "u"},
        "phase": "Held", "reason": "Held", "message": "m", "waitingPods": 2, "runningPods": 1, "requests": {"cpu": "3"},
        "timeLimit": "1h", "submitTime": time, "position": 4, "expectedStartTime": time, "reserved": true,
        "reservationTime": time, "startTime": time, "nodes": ["n"]}});
    let cells = round_trip::<QueuedJob>("queuedjobs", job);
    assert_eq!(json!(cells[1..7]), json!(["q", "ann", "Held", "4", "in 5h", "Held"]));

    let finished = json!({"spec": {"timeLimit": "9d"}, "status": {"phase": "Finished", "outcome": "Succeeded",
        "exitCode": 0, "endTime": time, "succeededPods": 2, "failedPods": 0, "hours": {"cpu": 0.000_012_5}}});
    let cells = round_trip::<QueuedJob>("queuedjobs", finished);
    assert_eq!(json!([cells[7], cells[9]]), json!(["Succeeded", "0"]));

    let windows = json!([
        {"start": "2026-02-09T10:00:00Z", "end": "2026-02-09T11:00:00Z"},
        {"start": time, "end": "2026-01-31T18:00:00Z"},
        {"start": "2026-01-01T10:00:00Z", "end": "2026-01-01T11:00:00Z"}]);
    let reservation = json!({"spec": {"nodeSelector": {}, "windows": windows, "queues": ["a", "b"]}});
    let cells = round_trip::<AdvanceReservation>("advancereservations", reservation);
    assert_eq!(json!(cells[1..4]), json!(["in 5h, for 3h", "a,b", "<none>"]));

    let usage = json!({"usage": {"queue": "q", "user": "ann", "asOf": "2026-01-31T09:59:00.123Z", "runTimes": ["61001ms"],
        "allocated": {"cpu": "1"}, "days": [{"date": "2026-01-31", "hours": {"cpu": 0.000_012_5, "memory": 2.0}}, {}]}});
    round_trip::<QueueUsage>("queueusages", usage);
}

#[test]
fn invalid_queues_are_rejected() {
    let budget = |budgets| json!({"maxTimeLimit": "1h", "budgets": budgets});
    let cpu = json!({"resource": "cpu", "hours": 1});
    for (spec, field) in [
        (json!({"parent": "Lab"}), "parent"),
        (json!({"namespaces": ["team-*"]}), "namespaces[0]"),
        (json!({"weight": 0}), "weight"),
        (json!({"limit": {"gpu": 1}}), "limit[gpu]"),
        (json!({"limit": {"requests.cpu": 1}}), "limit[requests.cpu]"),
        (json!({"limit": {"cpu": -1}}), "limit[cpu]"),
        (json!({"guaranteed": {"cpu": "1001m"}, "limit": {"cpu": 1}}), "guaranteed[cpu]"),
        (json!({"userLimit": {"gpu": 1}}), "userLimit[gpu]"),
        (json!({"userLimit": {"cpu": -1}}), "userLimit[cpu]"),
        (json!({"limit": {"gpu:a100": 1}}), "limit[gpu:a100]"),
        (json!({"limit": {"gpu:a": 1}, "gpuTypes": {"a": {"deviceClass": "a"}}}), "limit[gpu:a]"),
        (json!({"parent": "lab", "limit": {"gpu:": 1}}), "limit[gpu:]"),
        (json!({"parent": "lab", "guaranteed": {"gpu:a100": 1}}), "guaranteed[gpu:a100]"),
        (budget(json!([{"resource": "gpu:a100", "hours": 1}])), "budgets[0].resource"),
        (json!({"gpuTypes": {"a100": {}}}), "gpuTypes[a100]"),
        (json!({"gpuTypes": {"4": {"resource": "a.io/gpu"}}}), "gpuTypes[4]"),
        (json!({"gpuTypes": {"a": {"resource": "cpu"}}}), "gpuTypes[a].resource"),
        (json!({"gpuTypes": {"a": {"deviceClass": "A"}}}), "gpuTypes[a].deviceClass"),
        (json!({"gpuTypes": {"a": {"resource": "a.io/gpu", "deviceClass": "a"}}}), "gpuTypes[a].deviceClass"),
        (json!({"gpuTypes": {"a": {"nodeSelector": {"gpu": "a b"}}}}), "gpuTypes[a].nodeSelector[gpu]"),
        (json!({"features": {"ib": {}}}), "features[ib].nodeSelector"),
        (json!({"features": {"a|b": {"nodeSelector": {"a": "b"}}}}), "features[a|b]"),
        (json!({"minRunTime": "5"}), "minRunTime"),
        (json!({"maxTimeLimit": "0s"}), "maxTimeLimit"),
        (json!({"maxTimeLimit": ""}), "maxTimeLimit"),
        (json!({"defaultTimeLimit": "25h", "maxTimeLimit": "1d"}), "defaultTimeLimit"),
        (json!({"startTimeout": "15"}), "startTimeout"),
        (json!({"retention": "0s"}), "retention"),
        (json!({"priorityClasses": "high"}), "priorityClasses"),
        (json!({"priorityClasses": ["high", 1]}), "priorityClasses[1]"),
        (json!({"defaultImage": ""}), "defaultImage"),
        (json!({"fileSystems": "/data"}), "fileSystems"),
        (json!({"fileSystems": [1]}), "fileSystems[0]"),
        (json!({"fileSystems": ["/"]}), "fileSystems[0]"),
        (json!({"fileSystems": ["data"]}), "fileSystems[0]"),
        (json!({"fileSystems": ["/data/"]}), "fileSystems[0]"),
        (json!({"fileSystems": ["/data/../etc"]}), "fileSystems[0]"),
        (json!({"fileSystems": ["/usr"]}), "fileSystems[0]"),
        (json!({"fileSystems": ["/var/lib/orlop/pki"]}), "fileSystems[0]"),
        (json!({"fileSystems": ["/data", "/data/vision"]}), "fileSystems[1]"),
        (json!({"homes": {}}), "homes.path"),
        (json!({"homes": {"path": "/"}}), "homes.path"),
        (json!({"homes": {"path": "/home/../etc"}}), "homes.path"),
        (json!({"budgets": [cpu]}), "defaultTimeLimit"),
        (budget(json!([{"resource": "cpu"}])), "budgets[0].hours"),
        (budget(json!([{"resource": "cpu", "hours": -0.5}])), "budgets[0].hours"),
        (budget(json!([{"hours": 1}])), "budgets[0].resource"),
        (budget(json!([{"resource": "cpu", "hours": 1, "period": "month"}])), "budgets[0].period"),
        (budget(json!([cpu, cpu])), "budgets[1]"),
    ] {
        assert_eq!(admit("batchqueues", json!({"spec": spec})).1, [format!("spec.{field}")]);
    }
    assert_eq!(admit("batchqueues", json!({"metadata": {"name": "q".repeat(64)}})).1, ["metadata.name"]);
    assert!(admit("batchqueues", json!({"metadata": {"name": "q"}, "spec": {"parent": "q"}})).1.is_empty());
}

#[test]
fn invalid_reservations_and_records_are_rejected() {
    let errors = |spec| admit("advancereservations", json!({"spec": spec})).1;
    let (start, end) = ("2026-01-31T12:00:00Z", "2026-01-31T13:00:00Z");
    assert_eq!(errors(json!({})), ["spec.nodeSelector", "spec.windows"]);
    let windows = json!([{"start": start, "end": start}, {"end": end}]);
    assert_eq!(
        errors(json!({"nodeSelector": {}, "windows": windows, "queues": [""], "namespaces": ["*"]})),
        ["spec.windows[0].end", "spec.windows[1].start", "spec.queues[0]", "spec.namespaces[0]"]
    );
    let many = vec![json!({"start": start, "end": end}); 1001];
    assert_eq!(errors(json!({"nodeSelector": {}, "windows": many})), ["spec.windows"]);

    assert_eq!(admit("queuedjobs", json!({"status": {"phase": "Asleep"}})).1, ["status"]);
    let usage = |day| admit("queueusages", json!({"usage": {"days": [day]}})).1;
    assert_eq!(usage(json!({"date": "today"})), ["usage"]);
    assert_eq!(usage(json!({"date": "2026-01-31", "hours": {"cpu": -1}})), ["usage.days[0].hours[cpu]"]);
}

#[test]
fn an_exception_needs_policies_a_scope_a_reason_and_an_expiry() {
    let errors = |spec| admit("policyexceptions", json!({"spec": spec})).1;
    assert_eq!(errors(json!({})), ["spec.policies", "spec.namespaces", "spec.reason", "spec.expires"]);

    let mut spec = json!({"policies": ["no-latest"], "namespaces": ["*", "team-*"], "reason": "migration",
        "objects": [{"kind": "Deployment", "name": "web-*"}], "expires": "2026-02-03T10:00:00Z"});
    let (stored, valid) = admit("policyexceptions", json!({"spec": spec}));
    assert_eq!(valid, [""; 0]);

    let strategy = &find("orlop.dev", "v1", "policyexceptions").unwrap().strategy;
    let cells = with_context(|cx| strategy.cells(cx, &stored));
    assert_eq!(cells[1..6], ["no-latest", "*,team-*", "Deployment/web-*", "in 3d", "migration"]);

    spec["policies"] = json!(["*"]);
    spec["namespaces"] = json!(["Shop"]);
    spec["objects"] = json!([{"kind": "pods", "name": "shop/web"}]);
    assert_eq!(
        errors(spec),
        ["spec.policies[0]", "spec.namespaces[0]", "spec.objects[0].kind", "spec.objects[0].name"]
    );
}

#[test]
fn the_settings_of_a_policy_are_validated() {
    let errors = |spec| admit("plugins", json!({"spec": spec})).1;
    let valid = json!({"mode": "Warn", "workloads": "Ignore", "existingViolations": "Allow", "exemptNamespaces": ["kube-*"]});
    assert_eq!(errors(valid), [""; 0]);
    assert_eq!(
        errors(json!({"mode": "warn", "exemptNamespaces": [""]})),
        ["spec.exemptNamespaces[0]", "spec.mode"]
    );
}
