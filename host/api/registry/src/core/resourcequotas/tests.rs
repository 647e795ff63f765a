use super::*;
use orlop_apimachinery::{Gvr, UserInfo};
use serde_json::json;

fn footprint(resource: &'static str, object: &Value) -> Footprint {
    Footprint::of(&Gvr::new("", "v1", resource), object, jiff::Timestamp::UNIX_EPOCH)
}

fn pod(resources: Value) -> Value {
    json!({"spec": {"containers": [{"name": "c", "resources": resources}]}})
}

fn quota(spec: Value, hard: Value, used: Value) -> Value {
    json!({"metadata": {"name": "q"}, "spec": spec, "status": {"hard": hard, "used": used}})
}

fn new(object: Footprint) -> Consumption {
    Consumption { old: None, new: Some(object), is_limited: true }
}

#[track_caller]
fn takes(resource: &'static str, object: &Value, expected: Value) {
    let found: Map<String, Value> =
        footprint(resource, object).amounts.iter().map(|(n, q)| (n.clone(), q.to_string().into())).collect();
    assert_eq!(Value::Object(found), expected);
}

#[test]
fn a_pod_uses_its_effective_requests() {
    let amount =
        |cpu: &str| json!({"requests": {"cpu": cpu}, "limits": {"cpu": cpu, "example.com/gpu": "1"}});
    let object = json!({"spec": {
        "containers": [{"name": "a", "resources": amount("100m")}, {"name": "b", "resources": {"requests": {"example.com/gpu": "2"}}}],
        "initContainers": [{"name": "s", "restartPolicy": "Always", "resources": amount("50m")}, {"name": "i", "resources": amount("1")}],
        "overhead": {"cpu": "10m", "memory": "1Mi"}}});
    takes(
        "pods",
        &object,
        json!({"count/pods": "1", "pods": "1", "cpu": "1060m", "requests.cpu": "1060m", "limits.cpu": "1060m",
            "memory": "1Mi", "requests.memory": "1Mi", "requests.example.com/gpu": "2"}),
    );
    let mut ended = object;
    ended["status"] = json!({"phase": "Succeeded"});
    takes("pods", &ended, json!({"count/pods": "1"}));
}

#[test]
fn services_and_claims_use_more_than_their_count() {
    let service = |kind: &str| json!({"spec": {"type": kind, "ports": [{"port": 1}, {"port": 2}]}});
    takes(
        "services",
        &service("LoadBalancer"),
        json!({"count/services": "1", "services": "1", "services.loadbalancers": "1", "services.nodeports": "2"}),
    );
    let claim = json!({"spec": {"storageClassName": "gold", "resources": {"requests": {"storage": "5Gi"}}}});
    takes(
        "persistentvolumeclaims",
        &claim,
        json!({"count/persistentvolumeclaims": "1", "persistentvolumeclaims": "1", "requests.storage": "5Gi",
            "gold.storageclass.storage.k8s.io/persistentvolumeclaims": "1",
            "gold.storageclass.storage.k8s.io/requests.storage": "5Gi"}),
    );
    takes("secrets", &json!({}), json!({"count/secrets": "1", "secrets": "1"}));
}

#[test]
fn error_messages_match_upstream() {
    let hard = json!({"pods": "2", "requests.cpu": "1", "limits.memory": "1Gi"});
    let used = json!({"pods": "2", "requests.cpu": "500m", "limits.memory": "0"});
    let full = quota(json!({}), hard.clone(), used);
    let object =
        new(footprint("pods", &pod(json!({"requests": {"cpu": "600m"}, "limits": {"memory": "1Mi"}}))));
    assert_eq!(demand(&full, &object), Ok(()));
    assert_eq!(
        charge(&full, &object).unwrap_err().to_string(),
        "exceeded quota: q, requested: pods=1,requests.cpu=600m, used: pods=2,requests.cpu=500m, limited: pods=2,requests.cpu=1"
    );
    assert_eq!(
        demand(&full, &new(footprint("pods", &pod(json!({}))))).unwrap_err().to_string(),
        "failed quota: q: must specify limits.memory for: c; requests.cpu for: c"
    );
    let unknown = quota(json!({}), hard, json!({"pods": "0"}));
    assert_eq!(
        demand(&unknown, &object).unwrap_err().to_string(),
        "status unknown for quota: q, resources: limits.memory,pods,requests.cpu"
    );
}

#[test]
fn decreases_are_counted_and_never_rejected() {
    let over = quota(
        json!({}),
        json!({"services": "1", "services.nodeports": "1"}),
        json!({"services": "3", "services.nodeports": "0"}),
    );
    let service =
        |kind: &str| footprint("services", &json!({"spec": {"type": kind, "ports": [{"port": 1}]}}));
    let (plain, port) = (service("ClusterIP"), service("NodePort"));
    let gone = Consumption { old: Some(plain.clone()), new: None, is_limited: false };
    assert_eq!(charge(&over, &gone).unwrap(), Some(json!({"services": "2", "services.nodeports": "0"})));
    // An exceeded quota does not block changes that do not increase the exceeded resource.
    let changed = Consumption { old: Some(plain.clone()), new: Some(port), is_limited: true };
    assert_eq!(charge(&over, &changed).unwrap(), Some(json!({"services": "3", "services.nodeports": "1"})));
    let same = Consumption { old: Some(plain.clone()), new: Some(plain), is_limited: true };
    assert_eq!(charge(&over, &same).unwrap(), None);
}

#[test]
fn scopes_choose_pods() {
    let hard = json!({"pods": "0"});
    let counts = |spec: Value, object: &Value| {
        charge(&quota(spec, hard.clone(), json!({"pods": "0"})), &new(footprint("pods", object))).is_err()
    };
    let selector = |scope: &str, operator: &str, values: Value| json!({"scopeSelector": {"matchExpressions": [{"scopeName": scope, "operator": operator, "values": values}]}});
    let plain = pod(json!({}));
    let mut special = pod(json!({"requests": {"cpu": "1"}}));
    special["spec"]["activeDeadlineSeconds"] = 5.into();
    special["spec"]["priorityClassName"] = "high".into();
    let term = json!({"topologyKey": "z", "namespaces": ["other"]});
    special["spec"]["affinity"] =
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    for (spec, expected) in [
        (json!({}), (true, true)),
        (json!({"scopes": ["BestEffort"]}), (true, false)),
        (json!({"scopes": ["NotBestEffort"]}), (false, true)),
        (json!({"scopes": ["Terminating"]}), (false, true)),
        (json!({"scopes": ["NotTerminating"]}), (true, false)),
        (json!({"scopes": ["PriorityClass"]}), (false, true)),
        (json!({"scopes": ["NotTerminating", "NotBestEffort"]}), (false, false)),
        (selector("PriorityClass", "In", json!(["high"])), (false, true)),
        (selector("PriorityClass", "NotIn", json!(["high"])), (true, false)),
        (selector("CrossNamespacePodAffinity", "Exists", json!([])), (false, true)),
    ] {
        assert_eq!((counts(spec.clone(), &plain), counts(spec.clone(), &special)), expected, "{spec}");
    }
}

#[test]
fn a_recount_reports_every_resource_in_the_spec() {
    let hard =
        json!({"pods": "5", "count/deployments.apps": "5", "requests.cpu": "1", "example.com/odd": "1"});
    let mut asked = quota(json!({"hard": hard}), hard, json!({}));
    let all: Vec<(String, String)> = tracked(&asked).into_iter().collect();
    assert_eq!(all, [("".to_owned(), "pods".to_owned()), ("apps".to_owned(), "deployments".to_owned())]);
    assert!(!is_settled(&asked));
    let pods = [json!({"requests": {"cpu": "200m"}}), json!({"requests": {"cpu": "300m"}})];
    let used = count(&asked, pods.into_iter().map(|resources| footprint("pods", &pod(resources))));
    assert_eq!(used, json!({"pods": "2", "count/deployments.apps": "0", "requests.cpu": "500m"}));
    asked["status"]["used"] = used;
    assert!(is_settled(&asked));
}

#[track_caller]
fn check(spec: Value, expected: &[&str]) {
    let user = UserInfo::master("admin");
    let cx = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user, random: 0 };
    let found = ResourceQuotas.validate(&cx, &json!({"metadata": {"name": "q"}, "spec": spec}));
    let found: Vec<String> = found.iter().map(|f| format!("{}: {}", f.field, f.message)).collect();
    assert_eq!(found, expected);
}

#[test]
fn validation_errors_match_upstream() {
    check(json!({"hard": {"pods": "1", "count/jobs.batch": "1", "requests.example.com/gpu": "1"}}), &[]);
    check(
        json!({"hard": {"gpus": "1", "pods": "1500m", "cpu": "-1"}}),
        &[
            "spec.hard[cpu]: Invalid value: \"-1\": must be greater than or equal to 0",
            "spec.hard[gpus]: Invalid value: \"gpus\": must be a standard resource for quota",
            "spec.hard[pods]: Invalid value: \"1500m\": must be an integer",
        ],
    );
    check(
        json!({"hard": {"pods": "1"}, "scopes": ["BestEffort", "NotBestEffort"]}),
        &["spec.scopes: Invalid value: [\"BestEffort\",\"NotBestEffort\"]: conflicting scopes"],
    );
    check(
        json!({"hard": {"services": "1"}, "scopes": ["Terminating"]}),
        &["spec.scopes: Invalid value: [\"Terminating\"]: unsupported scope applied to resource"],
    );
    check(
        json!({"hard": {"pods": "1"}, "scopeSelector": {"matchExpressions": [{"scopeName": "PriorityClass", "operator": "In"}]}}),
        &[
            "spec.scopeSelector.matchExpressions.values: Required value: must be at least one value when `operator` is 'In' or 'NotIn' for scope selector",
        ],
    );
}

#[test]
fn devices_are_counted_by_class() {
    let option =
        |class, count| json!({"deviceClassName": class, "allocationMode": "ExactCount", "count": count});
    let claim = json!({"spec": {"devices": {"requests": [
        {"exactly": option("gpu", 2)},
        {"firstAvailable": [option("gpu", 1), option("gpu", 3), {"deviceClassName": "nic", "allocationMode": "All"}]}]}}});
    let gvr = Gvr::new("resource.k8s.io", "v1", "resourceclaims");
    let claim = new(Footprint::of(&gvr, &claim, jiff::Timestamp::UNIX_EPOCH));
    let devices = |gpu: &str, nic: &str| json!({"gpu.deviceclass.resource.k8s.io/devices": gpu, "nic.deviceclass.resource.k8s.io/devices": nic});
    let with_used = |used| quota(json!({}), devices("5", "40"), used);
    assert_eq!(charge(&with_used(devices("0", "1")), &claim), Ok(Some(devices("5", "33"))));
    assert!(charge(&with_used(devices("1", "0")), &claim).is_err());
    assert_eq!(tracked(&with_used(json!({}))), [("resource.k8s.io".into(), "resourceclaims".into())].into());
}

#[test]
fn a_claim_counts_for_each_attributes_class_that_it_refers_to() {
    let claim = |wanted: &str, current: &str| {
        let claim = json!({"spec": {"volumeAttributesClassName": wanted},
            "status": {"currentVolumeAttributesClassName": current}});
        footprint("persistentvolumeclaims", &claim)
    };
    let scope = json!({"scopeName": "VolumeAttributesClass", "operator": "In", "values": ["gold"]});
    let spec =
        json!({"hard": {"persistentvolumeclaims": "1"}, "scopeSelector": {"matchExpressions": [scope]}});
    let mut errors = Vec::new();
    scopes::errors(&spec, &Path::new("spec"), &mut errors);
    assert_eq!(errors, []);

    let full = quota(spec.clone(), spec["hard"].clone(), spec["hard"].clone());
    let claims = [claim("gold", ""), claim("silver", "gold"), claim("silver", "silver"), claim("", "")];
    assert_eq!(count(&full, claims.into_iter()), json!({"persistentvolumeclaims": "2"}));
    let change = Consumption { old: Some(claim("silver", "silver")), ..new(claim("gold", "silver")) };
    assert!(charge(&full, &change).is_err());
}
