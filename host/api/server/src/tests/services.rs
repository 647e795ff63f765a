//! The IPs and ports of Services, and the objects of a new cluster.

use super::*;
use orlop_types::resources;

const SERVICES: &str = "/api/v1/namespaces/default/services";

fn service(name: &str, spec: Value) -> Value {
    json!({"apiVersion":"v1","kind":"Service","metadata":{"name":name},"spec":spec})
}

#[test]
fn a_fresh_cluster_has_its_own_service_and_namespaces() {
    run(async {
        let f = start().await;
        for name in ["default", "kube-system", "kube-public", "kube-node-lease"] {
            let space = f.get(&format!("/api/v1/namespaces/{name}")).await.ok();
            assert_eq!(space["metadata"]["labels"]["kubernetes.io/metadata.name"], name);
        }
        let own = f.get(&format!("{SERVICES}/kubernetes")).await.ok();
        assert_eq!(own["spec"]["clusterIP"], "10.96.0.1");
        let endpoints = f.get("/api/v1/namespaces/default/endpoints/kubernetes").await.ok();
        assert_eq!(endpoints["subsets"][0]["ports"][0]["port"], f.address.port());
        f.get("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes").await.ok();
    });
}

#[test]
fn the_dns_service_exists_unless_a_user_takes_it_over() {
    run(async {
        let f = start_with(|config| config.cluster_dns = Some("10.96.0.10:10053".parse().unwrap())).await;
        let (service, slice) = (
            "/api/v1/namespaces/kube-system/services/kube-dns",
            "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices/kube-dns",
        );
        let until = async |path: &str, there: bool| loop {
            let answer = f.get(path).await;
            if (answer.code == 200) == there {
                return answer.body;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        };
        let made = until(slice, true).await;
        assert_eq!(made["endpoints"][0]["addresses"], json!(["10.96.0.10"]));
        let port = |name: &str, protocol: &str| json!({"name": name, "port": 10053, "protocol": protocol});
        assert_eq!(made["ports"], json!([port("dns", "UDP"), port("dns-tcp", "TCP")]));
        let own = f.get(service).await.ok();
        assert_eq!(
            (&own["spec"]["clusterIP"], &own["spec"]["ports"][0]["port"]),
            (&json!("10.96.0.10"), &json!(53))
        );
        assert_eq!(own["metadata"]["labels"]["k8s-app"], "kube-dns");

        // As the manifest of CoreDNS does.
        let selector = json!({"spec": {"selector": {"k8s-app": "kube-dns"}}});
        f.patch(service, "merge-patch+json", &selector).await.ok();
        until(slice, false).await;
        f.get(service).await.ok();
    });
}

#[test]
fn addresses_and_ports_are_allocated_once_and_released() {
    run(async {
        let f = start().await;
        let ports = json!([{"port":80,"protocol":"TCP"}]);
        let made = f.post(SERVICES, &service("a", json!({"type":"NodePort","ports":ports}))).await.ok();
        let ip = made["spec"]["clusterIP"].as_str().unwrap().to_owned();
        assert_eq!(made["spec"]["clusterIPs"], json!([ip]));
        let port = made["spec"]["ports"][0]["nodePort"].as_u64().unwrap();
        assert!((30000..=32767).contains(&port));
        let same_ip =
            f.post(SERVICES, &service("b", json!({"clusterIP":ip,"ports":ports}))).await.refused(422);
        assert!(same_ip.contains("provided IP is already allocated"), "{same_ip}");
        let wanted = json!([{"port":80,"nodePort":port}]);
        let same_port =
            f.post(SERVICES, &service("b", json!({"type":"NodePort","ports":wanted}))).await.refused(422);
        assert!(same_port.contains("provided port is already allocated"), "{same_port}");
        let outside =
            f.post(SERVICES, &service("b", json!({"clusterIP":"10.1.0.1","ports":ports}))).await.refused(422);
        assert!(outside.contains("is not in the valid range"), "{outside}");
        f.post(
            &format!("{SERVICES}?dryRun=All"),
            &service("b", json!({"clusterIP":"10.96.0.77","ports":ports})),
        )
        .await
        .ok();
        f.post(SERVICES, &service("b", json!({"clusterIP":"10.96.0.77","ports":ports}))).await.ok();
        f.delete(&format!("{SERVICES}/a"), None).await.ok();
        f.post(SERVICES, &service("c", json!({"clusterIP":ip,"type":"NodePort","ports":wanted}))).await.ok();
        let headless = f.post(SERVICES, &service("h", json!({"clusterIP":"None","ports":ports}))).await.ok();
        assert_eq!(headless["spec"]["clusterIPs"], json!(["None"]));
    });
}

#[test]
fn a_restarted_server_remembers_allocations() {
    run(async {
        let f = start().await;
        let ports = json!([{"port":80}]);
        let made = f.post(SERVICES, &service("a", json!({"ports":ports}))).await.ok();
        let ip = &made["spec"]["clusterIP"];
        let second = f.second().await;
        let client = second.loopback(orlop_apimachinery::UserInfo::master("test"));
        let gvr = resources::SERVICES.clone();
        let at = orlop_client::ResourceRef::new(&gvr, "default", "");
        let body = service("b", json!({"clusterIP":ip,"ports":ports})).to_string();
        let refused = client.create(at, Bytes::from(body), &Default::default()).await.unwrap_err();
        assert!(refused.to_string().contains("provided IP is already allocated"), "{refused}");
    });
}

#[test]
fn an_additional_service_cidr_is_used_until_it_is_deleted() {
    run(async {
        let f = start_with(|config| {
            config.service_network = crate::ServiceNetwork::parse("10.9.0.0/30").unwrap()
        })
        .await;
        let full = f.post(SERVICES, &service("a", json!({"ports":[{"port":80}]}))).await.ok();
        assert_eq!(full["spec"]["clusterIP"], "10.9.0.2");
        let words = f.post(SERVICES, &service("b", json!({"ports":[{"port":80}]}))).await.refused(422);
        assert!(words.contains("range is full"), "{words}");
        let ranges = "/apis/networking.k8s.io/v1/servicecidrs";
        f.post(ranges, &json!({"metadata":{"name":"more"},"spec":{"cidrs":["10.9.1.0/30"]}})).await.ok();
        f.server.cache.wait_current().await.unwrap();
        let more = f.post(SERVICES, &service("b", json!({"ports":[{"port":80}]}))).await.ok();
        assert!(more["spec"]["clusterIP"].as_str().unwrap().starts_with("10.9.1."), "{more}");
        f.delete(&format!("{ranges}/more"), None).await.ok();
        f.server.cache.wait_current().await.unwrap();
        let asked = service("c", json!({"clusterIP":"10.9.1.2","ports":[{"port":80}]}));
        let words = f.post(SERVICES, &asked).await.refused(422);
        assert!(words.contains("The range of valid IPs is 10.9.0.0/30"), "{words}");
    });
}
