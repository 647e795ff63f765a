//! Defaults that clients compare with their manifests, and the objects that earlier releases stored with other defaults.

use super::*;

const WORKLOADS: [&str; 3] = [
    DEPLOYMENTS,
    "/apis/apps/v1/namespaces/default/statefulsets",
    "/apis/apps/v1/namespaces/default/daemonsets",
];
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";

fn pod_spec() -> Value {
    let constraint = json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "a"}}});
    json!({"containers": [{"name": "c", "image": "i:1"}], "topologySpreadConstraints": [constraint]})
}

/// [`pod_spec`] as 0.2.1 stored it.
fn legacy_pod_spec() -> Value {
    let mut spec = pod_spec();
    spec["topologySpreadConstraints"][0]["nodeAffinityPolicy"] = "Honor".into();
    spec["topologySpreadConstraints"][0]["nodeTaintsPolicy"] = "Ignore".into();
    spec
}

fn workload(pod_spec: Value) -> Value {
    let labels = json!({"app": "a"});
    json!({"metadata": {"name": "a"}, "spec": {"selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod_spec}}})
}

fn constraints(workload: &Value) -> &Value {
    &workload["spec"]["template"]["spec"]["topologySpreadConstraints"]
}

#[test]
fn a_pod_template_gets_the_defaults_of_kubernetes() {
    run(async {
        let f = start().await;
        let mut spec = pod_spec();
        let file = json!({"fileKeyRef": {"volumeName": "v", "path": "env", "key": "A"}});
        spec["volumes"] = json!([{"name": "v"}]);
        spec["containers"][0]["env"] = json!([{"name": "A", "valueFrom": file}]);

        let stored = f.post(DEPLOYMENTS, &workload(spec)).await.ok();

        assert_eq!(constraints(&stored), &pod_spec()["topologySpreadConstraints"]);
        let variable = &stored["spec"]["template"]["spec"]["containers"][0]["env"][0];
        assert_eq!(variable["valueFrom"]["fileKeyRef"]["optional"], false);
    });
}

#[test]
fn a_workload_keeps_its_legacy_defaults_until_its_next_rollout() {
    run(async {
        let f = start().await;
        for collection in WORKLOADS {
            let path = format!("{collection}/a");
            let stored = f.post(collection, &workload(legacy_pod_spec())).await.ok();

            let replaced = f.put(&path, &workload(pod_spec())).await.ok();
            assert_eq!(replaced["spec"], stored["spec"], "{collection}");
            assert_eq!(replaced["metadata"]["generation"], 1, "{collection}");
            assert_eq!(replaced["metadata"]["annotations"], stored["metadata"]["annotations"]);

            let mut changed = workload(pod_spec());
            changed["spec"]["template"]["spec"]["containers"][0]["image"] = "i:2".into();
            assert_eq!(constraints(&f.put(&path, &changed).await.ok()), constraints(&changed));
        }
    });
}

#[test]
fn a_policy_that_is_not_the_default_can_be_removed() {
    run(async {
        let f = start().await;
        let mut spec = legacy_pod_spec();
        spec["topologySpreadConstraints"][0]["nodeTaintsPolicy"] = "Honor".into();
        f.post(DEPLOYMENTS, &workload(spec)).await.ok();

        let manifest = workload(pod_spec());
        let replaced = f.put(&format!("{DEPLOYMENTS}/a"), &manifest).await.ok();
        assert_eq!(constraints(&replaced), constraints(&manifest));
    });
}

#[test]
fn immutable_specs_with_legacy_defaults_accept_their_original_manifests() {
    run(async {
        let f = start().await;
        let original = json!({"topologySpreadConstraints": pod_spec()["topologySpreadConstraints"]});

        let stored = f.post(PODS, &json!({"metadata": {"name": "a"}, "spec": legacy_pod_spec()})).await.ok();
        let patched =
            f.patch(&format!("{PODS}/a"), "merge-patch+json", &json!({"spec": original})).await.ok();
        assert_eq!(patched["spec"], stored["spec"]);

        let mut job = json!({"metadata": {"name": "a"}, "spec": {"template": {"spec": legacy_pod_spec()}}});
        job["spec"]["template"]["spec"]["restartPolicy"] = "Never".into();
        let stored = f.post(JOBS, &job).await.ok();
        let patch = json!({"spec": {"template": {"spec": original}}});
        let patched = f.patch(&format!("{JOBS}/a"), "merge-patch+json", &patch).await.ok();
        assert_eq!(patched["spec"], stored["spec"]);
    });
}

#[test]
fn a_headless_service_without_a_selector_has_both_families() {
    run(async {
        let f = start().await;
        let services = "/api/v1/namespaces/default/services";
        let manifest = |name: &str| json!({"metadata": {"name": name}, "spec": {"clusterIP": "None"}});

        let created = f.post(services, &manifest("new")).await.ok();
        assert_eq!(created["spec"]["ipFamilyPolicy"], "RequireDualStack");
        assert_eq!(created["spec"]["ipFamilies"], json!(["IPv4", "IPv6"]));
        let selector = json!({"spec": {"selector": {"app": "a"}}});
        f.patch(&format!("{services}/new"), "merge-patch+json", &selector).await.ok();

        let mut legacy = manifest("old");
        legacy["spec"]["ipFamilyPolicy"] = "SingleStack".into();
        let stored = f.post(services, &legacy).await.ok();
        let replaced = f.put(&format!("{services}/old"), &manifest("old")).await.ok();
        assert_eq!(replaced["spec"], stored["spec"]);
    });
}

#[test]
fn the_generation_of_a_csi_driver_counts_the_changes_of_its_spec() {
    run(async {
        let f = start().await;
        let drivers = "/apis/storage.k8s.io/v1/csidrivers";
        let path = format!("{drivers}/d");
        let created = f.post(drivers, &json!({"metadata": {"name": "d"}, "spec": {}})).await.ok();
        assert_eq!(created["metadata"].get("generation"), None);

        for patch in [
            json!({"spec": {"podInfoOnMount": true}}),
            json!({"metadata": {"finalizers": ["example.com/f"]}}),
        ] {
            assert_eq!(f.patch(&path, "merge-patch+json", &patch).await.ok()["metadata"]["generation"], 1);
        }
        assert_eq!(f.delete(&path, None).await.ok()["metadata"]["generation"], 2);
    });
}
