//! The host shuts down, with the default settings.

use super::*;

#[tokio::test]
async fn containers_get_their_grace_period_and_start_again_after_the_boot() {
    let mut c = Cluster::new();
    c.start();
    let container = |name: &str| json!({"name": name, "image": "busybox:1"});
    let sidecar = json!({"name": "proxy", "image": "busybox:1", "restartPolicy": "Always"});
    c.create("db", json!({"containers": [container("db")], "initContainers": [sidecar], "terminationGracePeriodSeconds": 100}));
    c.create("dns", json!({"containers": [container("dns")], "priority": 2_000_000_000}));
    c.until_ready("db").await;
    c.until_ready("dns").await;
    let order = ["db", "proxy", "dns"].map(|name| c.runtime.running(name).remove(0));

    c.config.shutdown.end_pods().await;
    let calls = c.runtime.calls();
    let stops: Vec<_> =
        calls.iter().filter_map(|call| call.strip_prefix("stop_container ")?.split_once(' ')).collect();
    assert_eq!(stops.iter().map(|(id, _)| *id).collect::<Vec<_>>(), order);
    assert!(stops[0].1.parse::<u32>().unwrap() > 60, "the pod's own grace period: {stops:?}");
    assert!(c.runtime.running("db").is_empty(), "nothing is restarted meanwhile");
    c.stop().await;

    c.config.shutdown = crate::Shutdown::default();
    c.start();
    c.until("db", "it runs again", |pod| {
        ready(pod) && pod["status"]["containerStatuses"][0]["restartCount"] == 1
    })
    .await;
    c.stop().await;
}
