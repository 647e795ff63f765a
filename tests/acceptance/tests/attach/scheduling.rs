//! Orlop as a second scheduler, with only the documented permissions.

use crate::attach::example;
use anyhow::{Result, ensure};
use orlop_tests::attach::{Cluster, Parts};
use orlop_tests::eventually;
use orlop_tests::kubernetes::MERGE;
use serde_json::{Value, json};

const PODS: &str = "/api/v1/namespaces/default/pods";

#[test]
fn it_schedules_only_its_own_pods() -> Result<()> {
    let cluster = Cluster::start(Parts::Scheduler)?;
    cluster.service_account("default", "default")?;
    for (name, pool) in [("cheap", "general"), ("dear", "general"), ("shared", "contended")] {
        cluster.add_node(name, &json!({"pool": pool, "node.kubernetes.io/instance-type": name}))?;
    }
    let _replica = cluster.attach("scheduler", &[])?;

    profiles(&cluster)?;
    unsupported_features(&cluster)?;
    nominations_and_preemption(&cluster)?;
    volumes(&cluster)?;
    example_plugins(&cluster)?;

    for event in cluster.audit_events()? {
        let object = &event["objectRef"];
        ensure!(object["apiGroup"] != "resource.k8s.io" && object["name"] != "foreign", "{event}");
    }
    Ok(())
}

fn profiles(cluster: &Cluster) -> Result<()> {
    let profiles = "/apis/orlop.dev/v1/schedulerprofiles";
    let profile = json!({
        "apiVersion": "orlop.dev/v1", "kind": "SchedulerProfile", "metadata": {"name": "third"}, "spec": {},
    });
    cluster.create(profiles, &profile)?;
    eventually("the profile is refused", || {
        let status = cluster.get(&format!("{profiles}/third"))?["status"].to_string();
        Ok(status.contains("another scheduler").then_some(()))
    })?;

    // The objects of the built-in plugins appear shortly after the first replica is ready.
    eventually("GpuPacking is enabled", || {
        Ok(cluster.try_orlop(&["plugin", "enable", "GpuPacking"])?.success.then_some(()))
    })?;
    cluster.create(PODS, &pod("plain", "general", "10m"))?;
    wait_for_event(cluster, "plain", "Successfully assigned")
}

fn unsupported_features(cluster: &Cluster) -> Result<()> {
    let mut claimant = pod("claimant", "general", "10m");
    claimant["spec"]["resourceClaims"] = json!([{"name": "gpu", "resourceClaimName": "gpu"}]);
    cluster.create(PODS, &claimant)?;
    wait_for_event(cluster, "claimant", "ResourceClaims")?;
    wait_for(cluster, "claimant", "/status/conditions/0/reason", "UnsupportedFeature")?;

    let job = json!({
        "metadata": {"name": "train", "labels": {"orlop.dev/queue": "main"}},
        "spec": {"template": pod("train", "general", "10m")},
    });
    cluster.create("/apis/batch/v1/namespaces/default/jobs", &job)?;
    wait_for_event(cluster, "train", "orlop.dev/queue from the Job train")?;
    cluster.kubectl(&["label", "job", "train", "orlop.dev/queue-"])?;
    wait_for_event(cluster, "train", "Successfully assigned")
}

fn nominations_and_preemption(cluster: &Cluster) -> Result<()> {
    for (name, scheduler) in [("victim", "orlop"), ("foreign", "third")] {
        let mut pod = pod(name, "contended", "2");
        pod["spec"]["schedulerName"] = scheduler.into();
        cluster.create(PODS, &pod)?;
    }
    wait_for(cluster, "victim", "/spec/nodeName", "shared")?;
    let nomination = json!({"status": {"nominatedNodeName": "shared"}});
    cluster.send("PATCH", &format!("{PODS}/foreign/status"), MERGE, &nomination)?;

    cluster.create(PODS, &pod("equal", "contended", "1"))?;
    wait_for_event(cluster, "equal", "Insufficient cpu")?;

    let class = json!({"metadata": {"name": "high"}, "value": 100});
    cluster.create("/apis/scheduling.k8s.io/v1/priorityclasses", &class)?;
    let mut urgent = pod("urgent", "contended", "4");
    urgent["spec"]["priorityClassName"] = "high".into();
    eventually("admission knows the PriorityClass", || Ok(cluster.create(PODS, &urgent).ok()))?;
    wait_for(cluster, "urgent", "/spec/nodeName", "shared")?;
    wait_for_event(cluster, "victim", "Preempted by pod")?;
    wait_for(cluster, "foreign", "/status/nominatedNodeName", "shared")
}

/// The first claim gets an existing volume. For the second, the test acts as the provisioner.
fn volumes(cluster: &Cluster) -> Result<()> {
    let class = json!({
        "metadata": {"name": "late"}, "provisioner": "example.com/disk", "volumeBindingMode": "WaitForFirstConsumer",
        "allowedTopologies": [{"matchLabelExpressions": [{"key": "pool", "values": ["contended"]}]}],
    });
    cluster.create("/apis/storage.k8s.io/v1/storageclasses", &class)?;

    add_volume(cluster, "existing", "dear", &Value::Null)?;
    cluster.wait_for(&["pv", "existing"], "{.status.phase}", "Available")?;
    add_pod_with_claim(cluster, "static", "general")?;
    wait_for(cluster, "static", "/spec/nodeName", "dear")?;

    add_pod_with_claim(cluster, "dynamic", "contended")?;
    let selected = r"{.metadata.annotations.volume\.kubernetes\.io/selected-node}";
    cluster.wait_for(&["pvc", "dynamic"], selected, "shared")?;
    let uid = cluster.jsonpath(&["pvc", "dynamic"], "{.metadata.uid}")?;
    add_volume(
        cluster,
        "provisioned",
        "shared",
        &json!({"namespace": "default", "name": "dynamic", "uid": uid}),
    )?;
    wait_for(cluster, "dynamic", "/spec/nodeName", "shared")
}

fn example_plugins(cluster: &Cluster) -> Result<()> {
    let prices = json!({"metadata": {"name": "node-prices"}, "data": {"cheap": "1", "dear": "9"}});
    cluster.create("/api/v1/namespaces/kube-system/configmaps", &prices)?;
    for (name, setting) in [
        ("cost-aware", "--weight=100"),
        ("licence-count", r#"--config={"licences": {"cad": 2}}"#),
        ("gang", "--weight=1"),
    ] {
        cluster.orlop(&["plugin", "apply", &example(name)?, "--grant"])?;
        cluster.orlop(&["plugin", "enable", name, setting])?;
    }

    let create_member = |name| {
        let mut pod = pod(name, "general", "1");
        pod["metadata"]["labels"] = json!({"gang": "pair"});
        pod["metadata"]["annotations"] = json!({"gang-size": "2", "licence": "cad"});
        cluster.create(PODS, &pod)
    };
    create_member("first")?;
    wait_for(cluster, "first", "/status/nominatedNodeName", "cheap")?;
    create_member("second")?;
    wait_for(cluster, "first", "/spec/nodeName", "cheap")?;
    wait_for(cluster, "second", "/spec/nodeName", "cheap")?;
    create_member("unlicensed")?;
    wait_for_event(cluster, "unlicensed", "licence")
}

fn pod(name: &str, pool: &str, cpu: &str) -> Value {
    json!({
        "metadata": {"name": name},
        "spec": {
            "schedulerName": "orlop",
            "nodeSelector": {"pool": pool},
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "main", "image": "none", "resources": {"requests": {"cpu": cpu}}}],
        },
    })
}

fn add_pod_with_claim(cluster: &Cluster, name: &str, pool: &str) -> Result<()> {
    let spec = json!({
        "storageClassName": "late", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}},
    });
    let claim = json!({"metadata": {"name": name}, "spec": spec});
    cluster.create("/api/v1/namespaces/default/persistentvolumeclaims", &claim)?;

    let mut pod = pod(name, pool, "0");
    pod["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": name}}]);
    cluster.create(PODS, &pod).map(drop)
}

fn add_volume(cluster: &Cluster, name: &str, node: &str, claim: &Value) -> Result<()> {
    let on_node = json!({"key": "node.kubernetes.io/instance-type", "operator": "In", "values": [node]});
    let spec = json!({
        "storageClassName": "late",
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "claimRef": claim,
        "local": {"path": "/data"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
    });
    cluster.create("/api/v1/persistentvolumes", &json!({"metadata": {"name": name}, "spec": spec})).map(drop)
}

fn wait_for(cluster: &Cluster, pod: &str, pointer: &str, expected: &str) -> Result<()> {
    eventually(&format!("{pointer} of the pod {pod} is {expected}"), || {
        let pod = cluster.get(&format!("{PODS}/{pod}"))?;
        Ok(pod.pointer(pointer).is_some_and(|value| value == expected).then_some(()))
    })
}

/// Waits for an Event from Orlop about a pod whose name has this prefix.
fn wait_for_event(cluster: &Cluster, prefix: &str, text: &str) -> Result<()> {
    let matches = |event: &Value| {
        event["involvedObject"]["name"].as_str().is_some_and(|name| name.starts_with(prefix))
            && event["message"].as_str().is_some_and(|message| message.contains(text))
    };
    eventually(&format!("the pod {prefix} has the Event {text:?}"), || {
        let events = cluster.list("/api/v1/namespaces/default/events?fieldSelector=source%3Dorlop")?;
        Ok(events.iter().any(matches).then_some(()))
    })
}
