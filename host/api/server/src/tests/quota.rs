//! Quotas with concurrent writers on several masters.

use super::*;
use futures::future::join_all;
use orlop_client::{ApiClient, ResourceRef, WriteOptions};
use orlop_types::resources;

const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";

/// Stores a quota and writes its status as the controller would. The status defines the enforced limits.
pub(super) async fn limit(f: &Fixture, name: &str, spec: Value) {
    f.post(QUOTAS, &json!({"metadata": {"name": name}, "spec": spec})).await.ok();
    settle(f, name, &spec["hard"]).await;
}

pub(super) async fn settle(f: &Fixture, name: &str, hard: &Value) -> Value {
    let status = json!([{"op": "add", "path": "/status", "value": {"hard": hard, "used": {}}}]);
    let settled = f.patch(&format!("{QUOTAS}/{name}/status"), "json-patch+json", &status).await.ok();
    settled["status"]["used"].clone()
}

pub(super) async fn used(f: &Fixture, name: &str) -> Value {
    f.get(&format!("{QUOTAS}/{name}")).await.ok()["status"]["used"].clone()
}

fn small(name: &str) -> Value {
    let mut pod = pod(name);
    pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "100m"}});
    pod
}

#[test]
fn existing_created_and_deleted_objects_are_counted() {
    run(async {
        let f = start().await;
        f.post(PODS, &small("a")).await.ok();
        f.post(MAPS, &config_map("m", json!({}), "1")).await.ok();
        limit(&f, "q", json!({"hard": {"pods": "2", "requests.cpu": "1", "count/configmaps": "9"}})).await;
        assert_eq!(
            used(&f, "q").await,
            json!({"count/configmaps": "1", "pods": "1", "requests.cpu": "100m"})
        );
        f.post(PODS, &small("b")).await.ok();
        assert_eq!(
            f.post(PODS, &small("c")).await.refused(403),
            "pods \"c\" is forbidden: exceeded quota: q, requested: pods=1, used: pods=2, limited: pods=2"
        );
        assert_eq!(
            f.post(PODS, &pod("c")).await.refused(403),
            "pods \"c\" is forbidden: failed quota: q: must specify requests.cpu for: c"
        );
        assert_eq!(f.post(&format!("{PODS}?dryRun=All"), &small("c")).await.code, 403);
        let ended = json!({"status": {"phase": "Succeeded"}});
        f.patch(&format!("{PODS}/a/status"), "merge-patch+json", &ended).await.ok();
        assert_eq!(used(&f, "q").await["pods"], "1");
        let resize = |cpu: &str| json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]}});
        let path = format!("{PODS}/b/resize");
        f.patch(&path, "strategic-merge-patch+json", &resize("1")).await.ok();
        assert_eq!(used(&f, "q").await["requests.cpu"], "1");
        assert_eq!(
            f.patch(&path, "strategic-merge-patch+json", &resize("1100m")).await.refused(403),
            "pods \"b\" is forbidden: exceeded quota: q, requested: requests.cpu=100m, used: requests.cpu=1, limited: requests.cpu=1"
        );
        f.delete(&format!("{PODS}/b"), None).await.ok();
        assert_eq!(used(&f, "q").await, json!({"count/configmaps": "1", "pods": "0", "requests.cpu": "0"}));
        // A new limit takes effect when the status has it, and a status write recomputes the usage.
        f.patch(&format!("{QUOTAS}/q"), "merge-patch+json", &json!({"spec": {"hard": {"pods": "0"}}}))
            .await
            .ok();
        f.post(PODS, &small("d")).await.ok();
        assert_eq!(settle(&f, "q", &json!({"pods": "0"})).await, json!({"pods": "1"}));
        f.post(PODS, &small("e")).await.refused(403);
        f.delete(&format!("{QUOTAS}/q"), None).await.ok();
        f.post(PODS, &small("e")).await.ok();
    });
}

#[test]
fn services_and_quotas_themselves_are_limited() {
    run(async {
        let f = start().await;
        limit(&f, "q", json!({"hard": {"services": "2", "services.nodeports": "1", "resourcequotas": "2"}}))
            .await;
        assert_eq!(used(&f, "q").await["resourcequotas"], "1");
        let services = "/api/v1/namespaces/default/services";
        let service = |name: &str, kind: &str| json!({"metadata": {"name": name}, "spec": {"type": kind, "ports": [{"port": 80}]}});
        f.post(services, &service("a", "NodePort")).await.ok();
        // `default/kubernetes` counts as well.
        let refused = f.post(services, &service("b", "ClusterIP")).await.refused(403);
        assert!(
            refused
                .ends_with("exceeded quota: q, requested: services=1, used: services=2, limited: services=2"),
            "{refused}"
        );
        let plain = json!({"spec": {"type": "ClusterIP"}});
        f.patch(&format!("{services}/a"), "merge-patch+json", &plain).await.ok();
        assert_eq!(used(&f, "q").await["services.nodeports"], "0");

        f.post(QUOTAS, &json!({"metadata": {"name": "r"}, "spec": {"hard": {"pods": "1"}}})).await.ok();
        f.post(QUOTAS, &json!({"metadata": {"name": "s"}, "spec": {"hard": {"pods": "1"}}}))
            .await
            .refused(403);
        f.delete(&format!("{QUOTAS}/r"), None).await.ok();
        assert_eq!(used(&f, "q").await["resourcequotas"], "1");
        f.delete(&format!("{QUOTAS}/q"), None).await.ok();
        f.get(&format!("{QUOTAS}/q")).await.refused(404);
    });
}

#[test]
fn no_number_of_masters_and_writers_exceeds_a_quota() {
    run(async {
        let f = start().await;
        let other = f.second().await;
        f.post(QUOTAS, &json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "20"}}})).await.ok();
        let admin = orlop_apimachinery::UserInfo::master("admin");
        let masters = [f.server.loopback(admin.clone()), other.loopback(admin)];
        let gvr = resources::PODS.clone();
        let mut unnamed = small("");
        unnamed["metadata"] = json!({"generateName": "web-"});
        let body = Bytes::from(unnamed.to_string());
        let create = async |master: &Arc<dyn ApiClient>| {
            let at = ResourceRef { gvr: &gvr, namespace: "default", name: "", subresource: "" };
            master.create(at, body.clone(), &WriteOptions::default()).await.is_ok()
        };
        // The quota takes effect, and is recounted repeatedly, while both masters write.
        let writes = join_all((0..60).map(|i| create(&masters[i % 2])));
        let counts = async {
            for _ in 0..10 {
                settle(&f, "q", &json!({"pods": "20"})).await;
            }
        };
        let (made, ()) = futures::join!(writes, counts);
        let made = made.into_iter().filter(|made| *made).count();
        let there = f.get(PODS).await.ok()["items"].as_array().unwrap().len();
        assert_eq!(there, made);
        assert_eq!(used(&f, "q").await, json!({"pods": there.to_string()}));
        // Objects from before the quota took effect remain, and no later object exceeds it.
        let more = join_all((0..30).map(|i| create(&masters[i % 2]))).await;
        let there = there + more.into_iter().filter(|made| *made).count();
        assert_eq!(there, 20.max(made));
        assert_eq!(used(&f, "q").await, json!({"pods": there.to_string()}));
    });
}

#[test]
fn a_pod_whose_grace_period_is_shortened_is_refunded_once() {
    run(async {
        let f = start().await;
        f.post(PODS, &pod("stays")).await.ok();
        limit(&f, "q", json!({"hard": {"pods": "2"}})).await;

        for elapsed in [3, 600] {
            let mut stored = pod("p");
            stored["spec"]["nodeName"] = "node".into();
            let mut stored = f.post(PODS, &stored).await.ok();
            let deadline = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + 3600 - elapsed);
            stored["metadata"]["deletionTimestamp"] = deadline.unwrap().to_string().into();
            stored["metadata"]["deletionGracePeriodSeconds"] = 3600.into();
            super::limits::store_unchecked(&f, ("", "pods"), stored).await;

            for seconds in [1, 0] {
                f.delete(&format!("{PODS}/p"), Some(json!({"gracePeriodSeconds": seconds}))).await.ok();
            }
            assert_eq!(used(&f, "q").await["pods"], "1", "after {elapsed} s");
        }
    });
}
