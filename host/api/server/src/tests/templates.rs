//! The template cache must not be observable when identical bodies are posted.

use super::*;
use orlop_apimachinery::Gvr;
use orlop_client::admission::{Admission, AdmissionRequest, Grounds, Operation, Verdict};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Labels objects with a number.
#[derive(Default)]
pub(super) struct Numbers {
    number: Arc<AtomicUsize>,
    asked: AtomicUsize,
}

struct Unchanged(Arc<AtomicUsize>, usize);

impl Grounds for Unchanged {
    fn hold(&self) -> bool {
        self.0.load(Ordering::SeqCst) == self.1
    }
}

#[async_trait::async_trait]
impl Admission for Numbers {
    fn handles(&self, _operation: Operation, gvr: &Gvr, _subresource: &str) -> bool {
        gvr.resource == "pods"
    }

    fn grounds(&self, _operation: Operation, _gvr: &Gvr, _subresource: &str) -> Option<Arc<dyn Grounds>> {
        Some(Arc::new(Unchanged(self.number.clone(), self.number.load(Ordering::SeqCst))))
    }

    async fn mutate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        for request in requests.iter_mut() {
            let number = self.number.load(Ordering::SeqCst).to_string();
            if let Some(object) = &mut request.object {
                object["metadata"]["labels"]["number"] = number.into();
            }
        }
        requests.iter().map(|_| Verdict { changed: true, ..Verdict::allow() }).collect()
    }

    async fn validate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        requests.iter().map(|_| Verdict::allow()).collect()
    }
}

pub(super) fn unnamed() -> Value {
    let mut pod = pod("");
    pod["metadata"] = json!({"generateName": "web-", "labels": {"app": "web"}});
    pod
}

/// Returns the fields that all pods from one body share.
fn common(pod: &Value) -> Value {
    let mut pod = pod.clone();
    for field in ["name", "uid", "resourceVersion", "creationTimestamp"] {
        assert!(pod["metadata"][field].as_str().is_some_and(|text| !text.is_empty()), "{field}");
        pod["metadata"][field] = Value::Null;
    }
    pod["metadata"]["managedFields"][0]["time"] = Value::Null;
    pod
}

#[test]
fn a_cached_copy_equals_the_result_of_the_pipeline() {
    run(async {
        let f = start().await;
        let admission = Arc::new(Numbers::default());
        f.server.set_admission(admission.clone());
        let mut made = Vec::new();
        for _ in 0..5 {
            made.push(f.post(PODS, &unnamed()).await.ok());
        }
        assert_eq!(admission.asked.load(Ordering::SeqCst), 2, "the others come from the template cache");
        for pod in &made {
            assert_eq!(common(pod), common(&made[0]));
            let meta = &pod["metadata"];
            assert_eq!(meta["creationTimestamp"], meta["managedFields"][0]["time"]);
            let name = meta["name"].as_str().unwrap();
            assert!(name.starts_with("web-") && name.len() == 9, "{name}");
            assert_eq!(f.get(&format!("{PODS}/{name}")).await.ok(), *pod);
        }
        let distinct =
            |field: &str| made.iter().map(|p| p["metadata"][field].to_string()).collect::<BTreeSet<_>>();
        assert_eq!((distinct("name").len(), distinct("uid").len()), (5, 5));
        let selected =
            f.get(&format!("{PODS}?fieldSelector=status.phase%3DPending&labelSelector=number%3D0")).await;
        assert_eq!(selected.ok()["items"].as_array().unwrap().len(), 5);
    });
}

#[test]
fn a_template_is_invalidated_when_its_inputs_change() {
    run(async {
        let f = start().await;
        let admission = Arc::new(Numbers::default());
        f.server.set_admission(admission.clone());
        let asked = || admission.asked.load(Ordering::SeqCst);
        for number in 0..3 {
            admission.number.store(number, Ordering::SeqCst);
            for _ in 0..3 {
                let pod = f.post(PODS, &unnamed()).await.ok();
                assert_eq!(pod["metadata"]["labels"]["number"], number.to_string());
            }
        }
        assert_eq!(asked(), 4, "twice for the first template, and once for each replacement");
        // A different field manager gets a different template, and a dry run gets none.
        for (query, expected) in [("?fieldManager=me", 6), ("?dryRun=All", 9)] {
            for _ in 0..3 {
                let pod = f.post(&format!("{PODS}{query}"), &unnamed()).await.ok();
                let manager = &pod["metadata"]["managedFields"][0]["manager"];
                assert_eq!(manager == "me", query.contains("me"), "{pod}");
            }
            assert_eq!(asked(), expected, "{query}");
        }
    });
}

#[test]
fn generated_names_are_not_reused() {
    run(async {
        let f = start().await;
        f.server.set_admission(Arc::new(Numbers::default()));
        let mut named = unnamed();
        named["metadata"]["name"] = "web-bcdfg".into();
        for _ in 0..4 {
            assert_eq!(f.post(PODS, &named).await.ok()["metadata"]["name"], "web-bcdfg");
            f.post(PODS, &named).await.refused(409);
            f.delete(&format!("{PODS}/web-bcdfg?gracePeriodSeconds=0"), None).await.ok();
        }
    });
}
