//! A creation is retried if its generated name or its allocated address is taken.

use super::holding_store::Holding;
use super::*;
use orlop_apimachinery::{Gvr, UserInfo};
use orlop_client::admission::{Admission, AdmissionRequest, Grounds, Operation, Verdict};
use orlop_client::{ResourceRef, WriteOptions};
use orlop_store::Op;
use orlop_types::resources;
use tokio::sync::{Notify, mpsc};

/// Reports the name of each object that has `generateName`, and holds its request until it is told to continue.
struct Pause {
    names: mpsc::UnboundedSender<String>,
    resume: Notify,
}

#[async_trait::async_trait]
impl Admission for Pause {
    fn handles(&self, operation: Operation, _gvr: &Gvr, _subresource: &str) -> bool {
        operation == Operation::Create
    }

    fn grounds(&self, _operation: Operation, _gvr: &Gvr, _subresource: &str) -> Option<Arc<dyn Grounds>> {
        None
    }

    async fn mutate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        requests.iter().map(|_| Verdict::allow()).collect()
    }

    async fn validate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        for request in requests.iter() {
            if request.object.as_ref().is_some_and(|object| object["metadata"]["generateName"].is_string()) {
                self.names.send(request.name.clone()).unwrap();
                self.resume.notified().await;
            }
        }
        requests.iter().map(|_| Verdict::allow()).collect()
    }
}

#[test]
fn an_object_whose_generated_name_is_taken_is_stored_whole_under_another() {
    run(async {
        let f = start().await;
        let (names, mut generated) = mpsc::unbounded_channel();
        let pause = Arc::new(Pause { names, resume: Notify::new() });
        f.server.set_admission(pause.clone());
        // This version is stored as autoscaling/v2.
        let autoscaler = json!({"apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler",
            "spec": {"maxReplicas": 3, "targetCPUUtilizationPercentage": 42,
                "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}}});
        let autoscalers = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers";
        for (path, object) in [(PODS, pod("")), (autoscalers, autoscaler)] {
            let with = |metadata: Value| {
                let mut object = object.clone();
                object["metadata"] = metadata;
                object
            };
            let unnamed = with(json!({"generateName": "web-", "labels": {"app": "web"}}));
            let take_the_name = async {
                let taken = f.post(path, &with(json!({"name": generated.recv().await}))).await.ok();
                pause.resume.notify_one();
                taken
            };
            let (renamed, taken) = tokio::join!(f.post(path, &unnamed), take_the_name);
            let renamed = renamed.ok();
            let name = renamed["metadata"]["name"].as_str().unwrap();
            assert!(name.starts_with("web-") && taken["metadata"]["name"] != name, "{name}");
            assert_eq!(renamed["metadata"]["labels"], json!({"app": "web"}));
            assert_eq!(renamed["spec"], taken["spec"]);
            assert_eq!(f.get(&format!("{path}/{name}")).await.ok(), renamed);
        }
    });
}

#[test]
fn a_service_whose_address_another_master_takes_is_stored_whole_with_another() {
    const ADDRESSES: &str = "/registry/ipaddresses/";
    run(async {
        let f = start().await;
        let (sender, mut transactions) = mpsc::unbounded_channel();
        let server = f.second_with(Arc::new(Holding(f.store.clone(), sender, ADDRESSES))).await;
        let (client, gvr) = (server.loopback(UserInfo::master("admin")), resources::SERVICES.clone());
        let service = |name: &str, address: &str| {
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "labels": {"app": name}},
                "spec": {"clusterIP": address, "ports": [{"port": 80}]}})
        };
        let (body, options) = (service("web", "").to_string().into(), WriteOptions::default());
        let take_the_address = async {
            let (first, reply) = transactions.recv().await.unwrap();
            let address = first.success.iter().find_map(|op| match op {
                Op::Put { key, .. } => str::from_utf8(key).ok()?.strip_prefix(ADDRESSES),
                _ => None,
            });
            let rival = service("rival", address.unwrap());
            let rival = f.post("/api/v1/namespaces/default/services", &rival).await.ok();
            reply.send(f.store.txn(first).await).unwrap();
            let (second, reply) = transactions.recv().await.unwrap();
            reply.send(f.store.txn(second).await).unwrap();
            rival
        };
        let create = client.create(ResourceRef::new(&gvr, "default", ""), body, &options);
        let (web, rival) = tokio::join!(create, take_the_address);
        let web = web.unwrap().to_value();
        assert!(web["spec"]["clusterIP"].as_str().unwrap().parse::<std::net::IpAddr>().is_ok(), "{web}");
        assert_ne!(web["spec"]["clusterIP"], rival["spec"]["clusterIP"]);
        assert_eq!(web["spec"]["ports"], rival["spec"]["ports"]);
        assert_eq!(web["metadata"]["labels"], json!({"app": "web"}));
    });
}
