//! Tests of ephemeral containers.

use super::*;

#[tokio::test]
async fn an_ephemeral_container_joins_a_pod() {
    let mut c = Cluster::new();
    c.start();
    c.create("web", one());
    c.until_ready("web").await;
    let main = c.runtime.running("c").remove(0);
    let add = |containers: Value| {
        let patch = json!({"spec": {"ephemeralContainers": containers}}).to_string();
        let (client, how) = (c.client(), orlop_client::PatchType::Merge);
        async move {
            let at = ResourceRef::new(&PODS, "default", "web");
            client.patch(at, how, patch.into(), &orlop_client::WriteOptions::default()).await.unwrap();
        }
    };
    let debugger = json!({"name": "d", "image": "busybox:1", "targetContainerName": "c"});
    add(json!([debugger])).await;
    let pod = c
        .until("web", "it runs", |p| {
            p["status"]["ephemeralContainerStatuses"][0]["state"]["running"].is_object()
        })
        .await;
    assert_eq!(pod["status"]["ephemeralContainerStatuses"][0]["name"], "d");
    assert!(pod["status"]["ephemeralContainerStatuses"][0]["started"].is_null());
    assert!(ready(&pod), "readiness does not depend on it: {pod:#}");
    let id = c.runtime.running("d").remove(0);
    let namespaces = c.runtime.config_of(&id).security_context.namespace_options;
    assert_eq!((namespaces.pid, namespaces.target_id), (orlop_container::cri::NamespaceMode::Target, main));

    // It exits and is not restarted. The next ephemeral container starts normally.
    c.runtime.exit(&id, 3);
    add(json!([debugger, {"name": "e", "image": "busybox:1"}])).await;
    let pod = c
        .until("web", "the second one runs", |p| {
            p["status"]["ephemeralContainerStatuses"][1]["state"]["running"].is_object()
        })
        .await;
    let first = &pod["status"]["ephemeralContainerStatuses"][0];
    assert_eq!((&first["state"]["terminated"]["exitCode"], &first["restartCount"]), (&json!(3), &json!(0)));
    assert!(first["resources"].is_object(), "a container that has exited still reports its resources");
    assert_eq!(c.runtime.count("create_container d"), 1);
    c.delete("web").await;
    c.until_gone("web").await;
    eventually("nothing is left", || c.runtime.is_empty()).await.unwrap();
    c.stop().await;
}
