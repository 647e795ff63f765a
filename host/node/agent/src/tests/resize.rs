//! Tests of in-place pod resize.

use super::*;

fn containers(cpu: &str, memory: &str) -> Value {
    let policy = json!([{"resourceName": "memory", "restartPolicy": "RestartContainer"}]);
    let resources = json!({"requests": {"cpu": cpu, "memory": "1Mi"}, "limits": {"memory": memory}});
    json!({"containers": [{"name": "c", "image": "busybox:1", "resources": resources, "resizePolicy": policy}]})
}

/// Requests new resources, as `pods/resize` writes them.
async fn ask(c: &Cluster, cpu: &str, memory: &str) {
    let patch = json!({"spec": containers(cpu, memory)}).to_string();
    let at = ResourceRef::new(&PODS, "default", "web");
    let options = orlop_client::WriteOptions::default();
    c.client().patch(at, orlop_client::PatchType::Merge, patch.into(), &options).await.unwrap();
}

/// Waits until the status has these resources and no resize condition.
async fn has(c: &Cluster, cpu: &str, memory: &str) -> Value {
    let pod = c.until("web", "the container has the requested resources", |pod| {
        let status = &pod["status"]["containerStatuses"][0];
        let conditions = pod["status"]["conditions"].as_array().cloned().unwrap_or_default();
        status["resources"]["requests"]["cpu"] == cpu
            && status["resources"]["limits"]["memory"] == memory
            && status["allocatedResources"]["cpu"] == cpu
            && !conditions.iter().any(|c| c["type"].as_str().unwrap().starts_with("PodResize"))
    });
    pod.await
}

#[tokio::test]
async fn containers_are_resized() {
    let mut c = Cluster::new();
    c.start();
    c.create("web", containers("100m", "64Mi"));
    c.until_ready("web").await;
    has(&c, "100m", "64Mi").await;
    let id = c.runtime.running("c").remove(0);

    ask(&c, "200m", "64Mi").await;
    let pod = has(&c, "200m", "64Mi").await;
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 0);
    assert_eq!(c.runtime.config_of(&id).resources.cpu_shares, 204);

    // More than the node's capacity.
    ask(&c, "100000", "64Mi").await;
    let pending = |pod: &Value| {
        let all = pod["status"]["conditions"].as_array().cloned().unwrap_or_default();
        all.into_iter().find(|c| c["type"] == "PodResizePending")
    };
    let pod = c.until("web", "it waits", |pod| pending(pod).is_some()).await;
    assert_eq!(pending(&pod).unwrap()["reason"], "Infeasible");
    assert_eq!(pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"], "200m");

    // The next agent applies a resize that was requested while no agent was running.
    c.stop().await;
    ask(&c, "300m", "64Mi").await;
    c.start();
    has(&c, "300m", "64Mi").await;
    assert_eq!(c.runtime.config_of(&id).resources.cpu_shares, 307);
    assert_eq!(c.runtime.running("c"), [id.as_str()], "it keeps running");

    // Its resize policy requires a restart when memory changes.
    ask(&c, "300m", "65Mi").await;
    c.until("web", "it starts again", |pod| pod["status"]["containerStatuses"][0]["restartCount"] == 1).await;
    let id = c.runtime.running("c").remove(0);
    assert_eq!(c.runtime.config_of(&id).resources.memory_limit_in_bytes, 65 << 20);
    let pod = has(&c, "300m", "65Mi").await;
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 1, "once is enough");
    c.stop().await;
}

#[tokio::test]
async fn a_running_init_container_is_resized() {
    let init =
        |cpu: &str| json!([{"name": "i", "image": "busybox:1", "resources": {"requests": {"cpu": cpu}}}]);
    let reported =
        |pod: &Value| pod["status"]["initContainerStatuses"][0]["resources"]["requests"]["cpu"].clone();
    let mut c = Cluster::new();
    c.start();
    c.create("web", json!({"initContainers": init("100m"), "containers": one()["containers"]}));
    c.until("web", "it runs", |pod| reported(pod) == "100m").await;
    let id = c.runtime.running("i").remove(0);
    c.api.modify(&PODS, "default", "web", |pod| pod["spec"]["initContainers"] = init("200m")).unwrap();
    c.until("web", "it is resized", |pod| reported(pod) == "200m").await;
    assert_eq!((c.runtime.config_of(&id).resources.cpu_shares, c.runtime.running("i")), (204, vec![id]));
    c.stop().await;
}
