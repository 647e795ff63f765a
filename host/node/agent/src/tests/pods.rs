//! Tests of the pod lifecycle, including failures and restarts of the agent.

use super::*;

#[tokio::test]
async fn a_pod_runs_and_is_deleted() {
    let mut c = Cluster::new();
    c.start();
    let uid = c.create("web", one());
    let pod = c.until_ready("web").await;
    assert_eq!(pod["status"]["phase"], "Running");
    assert_eq!(pod["status"]["podIP"], "10.0.0.7");
    assert_eq!(pod["status"]["containerStatuses"][0]["containerID"], "fake://container-2");
    let id = c.runtime.running("c").remove(0);
    let config = c.runtime.config_of(&id);
    let env: Vec<String> = config.envs.iter().map(|e| format!("{}={}", e.key, e.value)).collect();
    assert!(env.contains(&"KUBERNETES_SERVICE_HOST=10.96.0.1".to_owned()), "{env:?}");
    let hosts = config.mounts.iter().find(|m| m.container_path == "/etc/hosts").unwrap();
    assert!(std::fs::read_to_string(&hosts.host_path).unwrap().contains("10.0.0.7\tweb\n"));
    for (reason, message) in
        [("Pulled", "busybox:1"), ("Created", "Container created"), ("Started", "Container started")]
    {
        c.until_event(reason, message).await;
    }
    c.delete("web").await;
    c.until_gone("web").await;
    c.until_event("Killing", "Stopping container c").await;
    let directories = [c.config.pod_dir(&uid), c.config.pod_log_dir("default", "web", &uid)];
    eventually("nothing is left", || c.runtime.is_empty() && !directories.iter().any(|f| f.exists()))
        .await
        .unwrap();
    c.stop().await;
}

#[tokio::test]
async fn a_killed_container_restarts() {
    let mut c = Cluster::new();
    c.start();
    c.create("web", one());
    c.until_ready("web").await;
    let first = c.runtime.running("c").remove(0);
    c.runtime.exit(&first, 137);
    let pod = c
        .until("web", "it was restarted", |p| {
            p["status"]["containerStatuses"][0]["restartCount"] == 1 && ready(p)
        })
        .await;
    let last = &pod["status"]["containerStatuses"][0]["lastState"]["terminated"];
    assert_eq!((&last["exitCode"], &last["containerID"]), (&json!(137), &json!(format!("fake://{first}"))));
    let second = c.runtime.running("c").remove(0);
    c.runtime.exit(&second, 1);
    let pod = c
        .until("web", "it waits", |p| {
            p["status"]["containerStatuses"][0]["state"]["waiting"]["reason"] == "CrashLoopBackOff"
        })
        .await;
    let message = &pod["status"]["containerStatuses"][0]["state"]["waiting"]["message"];
    assert!(
        message.as_str().unwrap().starts_with("back-off 10s restarting failed container=c pod=web_default(")
    );
    c.until_event("BackOff", "Back-off restarting failed container c in pod web_default(").await;
    assert_eq!(c.runtime.most_live(), 1);
    c.stop().await;
}

#[tokio::test]
async fn a_lost_sandbox_is_recreated() {
    let mut c = Cluster::new();
    c.start();
    c.create("web", one());
    c.until_ready("web").await;
    c.runtime.kill_sandboxes();
    c.until("web", "it runs again", |p| p["status"]["containerStatuses"][0]["restartCount"] == 1 && ready(p))
        .await;
    c.until_event("SandboxChanged", "Pod sandbox changed").await;
    assert_eq!(c.runtime.count("run_pod_sandbox web 1"), 1);
    assert_eq!(c.runtime.most_live(), 1);
    c.stop().await;
}

#[tokio::test]
async fn a_new_agent_adopts_running_containers() {
    let mut c = Cluster::new();
    c.start();
    let probe = json!({"exec": {"command": ["check"]}});
    c.create("web", json!({"containers": [{"name": "c", "image": "busybox:1", "readinessProbe": probe}]}));
    c.create("going", one());
    c.until_ready("web").await;
    c.until_ready("going").await;
    c.stop().await;
    let before = c.pod("web").unwrap();
    let calls = c.runtime.calls().len();
    // While the agent is down, one pod is deleted from the API.
    c.api
        .delete(
            ResourceRef::new(&PODS, "default", "going"),
            &DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() },
        )
        .await
        .unwrap();
    // The pod must stay Ready until its probe has actually failed.
    c.start();
    eventually("the orphan is ended", || c.runtime.running("c").len() == 1).await.unwrap();
    c.until_ready("web").await;
    let again: Vec<String> = c.runtime.calls().split_off(calls);
    assert!(
        !again.iter().any(|call| call.starts_with("run_pod") || call.starts_with("create")),
        "{again:#?}"
    );
    let after = c.pod("web").unwrap();
    assert_eq!(before["status"]["conditions"], after["status"]["conditions"], "Ready did not flap");
    assert_eq!(after["status"]["containerStatuses"][0]["restartCount"], 0);
    c.stop().await;
}

#[tokio::test]
async fn init_containers_jobs_and_start_errors() {
    let mut c = Cluster::new();
    c.start();
    c.create(
        "job",
        json!({"restartPolicy": "Never",
            "initContainers": [{"name": "i", "image": "busybox:1", "command": ["0"]}],
            "containers": [{"name": "c", "image": "busybox:1", "command": ["3"]}]}),
    );
    let pod = c.until("job", "it failed", |p| p["status"]["phase"] == "Failed").await;
    assert_eq!(pod["status"]["initContainerStatuses"][0]["state"]["terminated"]["reason"], "Completed");
    assert_eq!(pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 3);
    c.create("bad", json!({"containers": [{"name": "c", "image": "busybox:1", "command": ["fails"]}]}));
    c.until_event("Failed", "Error: start: no such file").await;
    c.until("bad", "it waits", |p| {
        let s = &p["status"]["containerStatuses"][0];
        s["lastState"]["terminated"]["reason"] == "StartError"
            || s["state"]["terminated"]["reason"] == "StartError"
    })
    .await;
    c.delete("bad").await;
    c.until_gone("bad").await;
    c.delete("job").await;
    c.until_gone("job").await;
    eventually("nothing is left", || c.runtime.is_empty()).await.unwrap();
    c.stop().await;
}

#[tokio::test]
async fn missing_objects_are_reported_and_awaited() {
    let mut c = Cluster::new();
    c.start();
    c.create(
        "env",
        json!({"containers": [{"name": "c", "image": "busybox:1",
            "env": [{"name": "A", "valueFrom": {"configMapKeyRef": {"name": "m", "key": "a"}}}]}]}),
    );
    c.create(
        "vol",
        json!({"volumes": [{"name": "v", "configMap": {"name": "m"}}],
            "containers": [{"name": "c", "image": "busybox:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]}),
    );
    let pod = c
        .until("env", "its config is missing", |p| {
            p["status"]["containerStatuses"][0]["state"]["waiting"]["reason"] == "CreateContainerConfigError"
        })
        .await;
    assert_eq!(
        pod["status"]["containerStatuses"][0]["state"]["waiting"]["message"],
        "configmap \"m\" not found"
    );
    c.until_event("FailedMount", "MountVolume.SetUp failed for volume \"v\" : configmap \"m\" not found")
        .await;
    let map = |text: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m", "namespace": "default"}, "data": {"a": text}});
    c.api.put(&CONFIG_MAPS, map("1")).unwrap();
    c.until_ready("env").await;
    let vol = c.until_ready("vol").await;
    let uid = vol["metadata"]["uid"].as_str().unwrap();
    let file = c.config.pod_dir(uid).join("volumes/kubernetes.io~configmap/v/a");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "1");
    c.api.modify(&CONFIG_MAPS, "default", "m", |m| m["data"]["a"] = json!("2"));
    eventually("the volume follows", || std::fs::read_to_string(&file).is_ok_and(|t| t == "2"))
        .await
        .unwrap();
    c.create("img", json!({"containers": [{"name": "c", "image": "missing:1"}]}));
    c.until("img", "it backs off", |p| {
        p["status"]["containerStatuses"][0]["state"]["waiting"]["reason"] == "ImagePullBackOff"
    })
    .await;
    c.until_event("Failed", "Error: ErrImagePull").await;
    c.create("name", json!({"containers": [{"name": "c", "image": "not a name"}]}));
    c.until("name", "the name is bad", |p| {
        p["status"]["containerStatuses"][0]["state"]["waiting"]["reason"] == "InvalidImageName"
    })
    .await;
    for name in ["env", "vol", "img", "name"] {
        c.delete(name).await;
    }
    for name in ["env", "vol", "img", "name"] {
        c.until_gone(name).await;
    }
    c.stop().await;
}

#[tokio::test]
async fn probes_control_readiness_and_restarts() {
    let mut c = Cluster::new();
    c.start();
    c.runtime.exec_exits("ready", 1);
    let probe =
        |command: &str| json!({"exec": {"command": [command]}, "periodSeconds": 1, "failureThreshold": 1});
    c.create(
        "web",
        json!({"containers": [{"name": "c", "image": "busybox:1", "readinessProbe": probe("ready"), "livenessProbe": probe("alive")}]}),
    );
    c.until("web", "it runs", |p| p["status"]["phase"] == "Running" && !ready(p)).await;
    c.until_event("Unhealthy", "Readiness probe failed: ready").await;
    c.runtime.exec_exits("ready", 0);
    c.until_ready("web").await;
    c.runtime.exec_exits("alive", 1);
    c.until_event("Killing", "Container c failed liveness probe, will be restarted").await;
    c.runtime.exec_exits("alive", 0);
    c.until("web", "it was restarted", |p| {
        p["status"]["containerStatuses"][0]["restartCount"].as_u64() >= Some(1) && ready(p)
    })
    .await;
    c.stop().await;
}

#[tokio::test]
async fn static_pods_and_their_mirrors() {
    let mut c = Cluster::new();
    let manifest = c.dir.path().join("manifests/s.yaml");
    let write = |image: &str| {
        let text = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: s}}\nspec: {{containers: [{{name: st, image: {image}}}]}}\n"
        );
        std::fs::write(&manifest, text).unwrap();
    };
    write("busybox:1");
    // The API server is unreachable at first. Static pods do not need it.
    c.api.intercept(|_| Err(orlop_client::ApiError::Transport { message: "away".into() }));
    c.start();
    eventually("it runs without the API", || c.runtime.running("st").len() == 1).await.unwrap();
    c.api.pass();
    let mirror = c.until_ready("s-node-a").await;
    assert_eq!(mirror["metadata"]["ownerReferences"][0]["kind"], "Node");
    let hash = mirror["metadata"]["annotations"]["kubernetes.io/config.mirror"].clone();
    let first = c.runtime.running("st").remove(0);
    c.delete("s-node-a").await;
    let uid = mirror["metadata"]["uid"].clone();
    c.until("s-node-a", "the mirror is back", |p| p["metadata"]["uid"] != uid && ready(p)).await;
    assert_eq!(
        c.runtime.running("st"),
        std::slice::from_ref(&first),
        "deleting a mirror does not touch the pod"
    );
    write("busybox:2");
    c.until("s-node-a", "the new version runs", |p| {
        p["metadata"]["annotations"]["kubernetes.io/config.mirror"] != hash && ready(p)
    })
    .await;
    assert_ne!(c.runtime.running("st"), [first]);
    std::fs::remove_file(&manifest).unwrap();
    c.until_gone("s-node-a").await;
    eventually("it is gone", || c.runtime.is_empty()).await.unwrap();
    assert_eq!(c.runtime.most_live(), 1);
    c.stop().await;
}

#[tokio::test]
async fn many_pods_start_and_excess_pods_are_rejected() {
    let mut c = Cluster::new();
    c.config.max_pods = 50;
    c.start();
    for i in 0..50 {
        c.create(&format!("p{i}"), one());
    }
    for i in 0..50 {
        c.until_ready(&format!("p{i}")).await;
    }
    c.create("late", one());
    let late = c.until("late", "it is rejected", |p| p["status"]["phase"] == "Failed").await;
    assert_eq!(late["status"]["reason"], "OutOfpods");
    for i in 0..50 {
        c.delete(&format!("p{i}")).await;
    }
    for i in 0..50 {
        c.until_gone(&format!("p{i}")).await;
    }
    c.stop().await;
}

#[tokio::test]
async fn the_node_reports_itself() {
    let mut c = Cluster::new();
    c.start();
    eventually("it has a Lease", || c.api.peek(&LEASES, "kube-node-lease", "node-a").is_some())
        .await
        .unwrap();
    let node = c.api.peek(&NODES, "", "node-a").unwrap().to_value();
    assert_eq!(node["metadata"]["labels"]["kubernetes.io/hostname"], "node-a");
    let ready =
        node["status"]["conditions"].as_array().unwrap().iter().find(|c| c["type"] == "Ready").unwrap();
    assert_eq!((&ready["status"], &ready["reason"]), (&json!("True"), &json!("KubeletReady")));
    assert_eq!(node["status"]["capacity"]["pods"], "110");
    assert_eq!(node["status"]["images"][0]["names"], json!(["busybox:1"]));
    let lease = c.api.peek(&LEASES, "kube-node-lease", "node-a").unwrap().to_value();
    assert_eq!(lease["spec"]["leaseDurationSeconds"], 40);
    c.stop().await;
}

#[tokio::test]
async fn hooks_deadlines_and_tokens() {
    let mut c = Cluster::new();
    c.start();
    c.create(
        "web",
        json!({"serviceAccountName": "robot",
            "volumes": [{"name": "t", "projected": {"sources": [
                {"serviceAccountToken": {"path": "token"}},
                {"downwardAPI": {"items": [{"path": "ns", "fieldRef": {"fieldPath": "metadata.namespace"}}]}}]}}],
            "containers": [{"name": "c", "image": "busybox:1", "volumeMounts": [{"name": "t", "mountPath": "/t"}],
                "lifecycle": {"postStart": {"exec": {"command": ["hello"]}}, "preStop": {"exec": {"command": ["bye"]}}}}]}),
    );
    let pod = c.until_ready("web").await;
    let dir =
        c.config.pod_dir(pod["metadata"]["uid"].as_str().unwrap()).join("volumes/kubernetes.io~projected/t");
    assert_eq!(std::fs::read_to_string(dir.join("token")).unwrap(), "token-of-robot");
    assert_eq!(std::fs::read_to_string(dir.join("ns")).unwrap(), "default");
    let id = c.runtime.running("c").remove(0);
    c.delete("web").await;
    c.until_gone("web").await;
    let calls = c.runtime.calls();
    let at = |what: String| calls.iter().position(|c| c.starts_with(&what)).unwrap();
    assert!(at(format!("exec {id} hello")) < at(format!("exec {id} bye")));
    assert!(at(format!("exec {id} bye")) < at(format!("stop_container {id}")));
    c.create(
        "short",
        json!({"activeDeadlineSeconds": 1, "containers": [{"name": "c", "image": "busybox:1"}]}),
    );
    let pod = c.until("short", "its deadline has passed", |p| p["status"]["phase"] == "Failed").await;
    assert_eq!(pod["status"]["reason"], "DeadlineExceeded");
    c.stop().await;
}

/// Failed starts are retried with back-off, and so is a status that the API server rejects.
#[tokio::test]
async fn failures_are_retried_with_backoff() {
    let mut c = Cluster::new();
    c.start();
    let fails = |name: &str| json!({"name": name, "image": "busybox:1", "command": ["fails"]});
    c.create("main", json!({"containers": [fails("m")]}));
    c.create(
        "init",
        json!({"initContainers": [fails("i")], "containers": [{"name": "c", "image": "busybox:1"}]}),
    );
    for (pod, group) in [("main", "containerStatuses"), ("init", "initContainerStatuses")] {
        c.until(pod, "it backs off", |p| {
            let s = &p["status"][group][0];
            s["restartCount"] == 1 && s["state"]["waiting"]["reason"] == "CrashLoopBackOff"
        })
        .await;
    }
    assert_eq!(c.runtime.count("create_container m"), 2, "ten seconds have not passed");
    let sent = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let log = sent.clone();
    c.api.intercept(move |call| {
        if call.name == "odd" && call.subresource == "status" {
            log.lock().push(std::time::Instant::now());
            return Err(orlop_apimachinery::Status::bad_request("no such phase").into());
        }
        Ok(())
    });
    c.create("odd", one());
    eventually("a refused status is tried again", || sent.lock().len() == 3).await.unwrap();
    let pauses: Vec<_> = sent.lock().windows(2).map(|w| w[1] - w[0]).collect();
    assert!(pauses.iter().all(|p| p.as_millis() >= 900), "{pauses:?}");
    c.delete("odd").await;
    c.until_gone("odd").await;
    c.stop().await;
}

/// The API server sets the QoS class, and may know more than the spec that the node sees.
#[tokio::test]
async fn the_qos_class_is_never_changed() {
    let mut c = Cluster::new();
    c.start();
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "default"},
        "spec": one(), "status": {"phase": "Pending", "qosClass": "Burstable"}});
    pod["spec"]["nodeName"] = json!("node-a");
    c.api.put(&PODS, pod).unwrap();
    let pod = c.until_ready("web").await;
    assert_eq!(pod["status"]["qosClass"], "Burstable");
    c.stop().await;
}

/// The pod is deleted, then force-deleted while its containers are still stopping. Nothing of it remains.
#[tokio::test]
async fn a_forced_deletion_overtakes_another() {
    let mut c = Cluster::new();
    c.start();
    c.create("web", one());
    c.until_ready("web").await;
    c.runtime.hold_stops(true);
    c.delete("web").await;
    eventually("it is being stopped", || c.runtime.count("stop_container") == 1).await.unwrap();
    let force = DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() };
    c.client().delete(ResourceRef::new(&PODS, "default", "web"), &force).await.unwrap();
    c.until_gone("web").await;
    c.runtime.hold_stops(false);
    eventually("nothing is left", || c.runtime.is_empty()).await.unwrap();
    c.stop().await;
}

#[tokio::test]
async fn a_force_deleted_pod_loses_its_grace_period() {
    for is_terminating in [false, true] {
        let mut c = Cluster::new();
        let mut spec = one();
        spec["terminationGracePeriodSeconds"] = json!(86400);
        c.start();
        c.runtime.hold_stops(true);
        let uid = c.create("web", spec);
        c.until_ready("web").await;
        let stop = format!("stop_container {}", c.runtime.running("c")[0]);
        if is_terminating {
            c.delete("web").await;
            eventually("the first signal", || c.runtime.count(&stop) > 0).await.unwrap();
        }

        crate::pods::delete_pod(c.client().as_ref(), "default", "web", &uid).await.unwrap();
        let is_short = || [1, 2].iter().any(|grace| c.runtime.calls().contains(&format!("{stop} {grace}")));
        eventually("a short grace period", is_short).await.unwrap();
        c.runtime.hold_stops(false);
        c.stop().await;
    }
}

#[tokio::test]
async fn a_pod_is_not_terminal_while_a_sidecar_runs() {
    let mut c = Cluster::new();
    let mut spec = one();
    spec["restartPolicy"] = json!("Never");
    spec["initContainers"] = json!([{"name": "s", "image": "busybox:1", "restartPolicy": "Always"}]);
    c.start();
    c.runtime.hold_stops(true);
    c.create("job", spec);
    c.until_ready("job").await;

    c.runtime.exit(&c.runtime.running("c")[0], 0);
    let pod = c.until("job", "it is not ready", |p| !ready(p)).await;
    assert_eq!(pod["status"]["phase"], "Running");
    assert!(pod["status"]["initContainerStatuses"][0]["state"]["running"].is_object());

    c.runtime.hold_stops(false);
    c.until("job", "it has succeeded", |p| p["status"]["phase"] == "Succeeded").await;
    c.stop().await;
}

#[tokio::test]
async fn a_pod_that_cannot_be_decoded_at_startup_is_kept_until_it_is_deleted() {
    let mut c = Cluster::new();
    c.start();
    let mut uids = Vec::new();
    for name in ["fixed", "deleted", "orphan"] {
        let containers = json!([{"name": name, "image": "busybox:1"}]);
        uids.push(
            c.create(name, json!({"containers": containers, "volumes": [{"name": "v", "emptyDir": {}}]})),
        );
        c.until_ready(name).await;
    }
    c.stop().await;

    let directory = |index: usize| c.config.pod_dir(&uids[index]);
    let [fixed, deleted, orphan] = [0, 1, 2].map(directory);
    let before = c.runtime.running("fixed");
    for name in ["fixed", "deleted"] {
        c.api.modify(&PODS, "default", name, |pod| pod["spec"]["priority"] = json!("high")).unwrap();
    }
    c.force_delete("orphan").await;
    c.start();
    eventually("the orphan is removed", || !orphan.exists()).await.unwrap();
    c.until_event("FailedValidation", "cannot decode").await;
    assert!(fixed.exists() && deleted.exists());
    assert_eq!(c.runtime.running("deleted").len(), 1);

    c.api.modify(&PODS, "default", "fixed", |pod| pod["spec"]["priority"] = json!(1)).unwrap();
    c.force_delete("deleted").await;
    eventually("the deleted pod is removed", || !deleted.exists()).await.unwrap();
    assert!(c.runtime.running("deleted").is_empty());
    assert_eq!(c.runtime.running("fixed"), before);

    c.runtime.exit(&before[0], 1);
    c.until("fixed", "it is adopted", |pod| pod["status"]["containerStatuses"][0]["restartCount"] == 1).await;
    c.stop().await;
}
