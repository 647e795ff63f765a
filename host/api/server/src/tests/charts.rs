//! The requirements of the metrics-server, CoreDNS and prometheus-operator charts.

use super::crds::until;
use super::*;

const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const SERVICES: &str = "/api/v1/namespaces/kube-system/services";
const KUBE_DNS: &str = "/api/v1/namespaces/kube-system/services/kube-dns";

#[test]
fn the_apiservice_for_metrics_is_left_to_a_chart() {
    run(async {
        let f = start().await;
        let path = format!("{API_SERVICES}/v1beta1.metrics.k8s.io");
        let mut service = json!({"metadata": {"name": "v1beta1.metrics.k8s.io"}, "spec": {
            "group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100}});
        f.get(&path).await.refused(404);
        let nodes = "/apis/metrics.k8s.io/v1beta1/nodes";
        f.get(nodes).await.ok();

        service["spec"]["service"] = json!({"namespace": "kube-system", "name": "metrics-server"});
        f.post(API_SERVICES, &service).await.ok();
        until(&f, nodes, 503).await;
        f.delete(&path, None).await.ok();
        until(&f, nodes, 200).await;
    });
}

fn coredns(name: &str) -> Value {
    let port = |name: &str, protocol: &str| json!({"name": name, "port": 53, "protocol": protocol, "targetPort": 1053});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "labels": {"k8s-app": "coredns"}},
        "spec": {"clusterIP": "10.96.0.10", "selector": {"k8s-app": "coredns"},
            "ports": [port("udp-53", "UDP"), port("tcp-53", "TCP")]}})
}

async fn with_dns() -> Fixture {
    let f = start_with(|config| config.cluster_dns = Some("10.96.0.10:10053".parse().unwrap())).await;
    until(&f, KUBE_DNS, 200).await;
    f
}

#[test]
fn helm_adopts_the_dns_service_also_of_an_upgraded_cluster() {
    run(async {
        let f = with_dns().await;
        let mut former = json!({"metadata": {"name": "kube-dns", "labels": {"k8s-app": "kube-dns",
            "dns.orlop.dev/answered-by": "nodes"}}, "spec": coredns("")["spec"]});
        former["spec"]["selector"].take();
        for (at, name) in ["dns", "dns-tcp"].into_iter().enumerate() {
            former["spec"]["ports"][at]["name"] = name.into();
            former["spec"]["ports"][at]["targetPort"] = 53.into();
        }
        f.put(&format!("{KUBE_DNS}?fieldManager=kube-apiserver"), &former).await.ok();
        let apply = format!("{KUBE_DNS}?fieldManager=helm&dryRun=All");
        let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
        loop {
            let service = f.get(KUBE_DNS).await.ok();
            if service["metadata"]["annotations"]["meta.helm.sh/release-name"] == "coredns"
                && f.patch(&apply, "apply-patch+yaml", &coredns("kube-dns")).await.code == 200
            {
                assert_eq!(service["metadata"]["labels"]["app.kubernetes.io/managed-by"], "Helm");
                assert_eq!(service["spec"]["ports"][1]["targetPort"], 53);
                break;
            }
            assert!(tokio::time::Instant::now() < deadline, "the Service was not made adoptable: {service}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
}

#[test]
fn only_a_service_of_kube_system_replaces_the_dns_service() {
    run(async {
        let f = with_dns().await;
        let service = coredns("coredns");
        f.post("/api/v1/namespaces/default/services", &service).await.refused(422);
        let rule = json!({"apiGroups": [""], "resources": ["services"], "verbs": ["create"]});
        let role = json!({"metadata": {"name": "creator"}, "rules": [rule]});
        f.post(&format!("{RBAC}/clusterroles"), &role).await.ok();
        let binding = json!({"metadata": {"name": "creator"}, "roleRef": {"kind": "ClusterRole", "name": "creator"},
            "subjects": [{"kind": "User", "name": "jane"}]});
        f.post(&format!("{RBAC}/clusterrolebindings"), &binding).await.ok();
        let jane = [("impersonate-user", "jane"), ("content-type", "application/json")];
        f.call(Caller::Admin, "POST", SERVICES, &jane, service.to_string()).await.refused(422);
        f.post(&format!("{SERVICES}?dryRun=All"), &service).await.ok();
        f.get(KUBE_DNS).await.ok();

        assert_eq!(f.post(SERVICES, &service).await.ok()["spec"]["clusterIP"], "10.96.0.10");
        f.get(KUBE_DNS).await.refused(404);
        f.delete(&format!("{SERVICES}/coredns"), None).await.ok();
        until(&f, KUBE_DNS, 200).await;
    });
}

/// prometheus-operator asks in this way, and starts no controller if it is denied.
#[test]
fn an_access_review_may_name_the_subresource_within_the_resource() {
    run(async {
        let f = start().await;
        let rule = json!({"apiGroups": [""], "resources": ["pods/status", "nodes"], "verbs": ["update"]});
        f.post(&format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": "r"}, "rules": [rule]}))
            .await
            .ok();
        let binding = json!({"metadata": {"name": "r"}, "roleRef": {"kind": "ClusterRole", "name": "r"},
            "subjects": [{"kind": "User", "name": "jane"}]});
        f.post(&format!("{RBAC}/clusterrolebindings"), &binding).await.ok();
        for (resource, allowed) in [("pods/status", true), ("pods", false), ("nodes/status", false)] {
            let review = json!({"spec": {"user": "jane", "resourceAttributes": {"verb": "update", "resource": resource}}});
            let answer = f.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", &review).await.ok();
            assert_eq!(answer["status"]["allowed"] == true, allowed, "{resource}");
        }
    });
}
