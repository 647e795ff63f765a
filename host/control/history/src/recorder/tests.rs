use super::*;
use async_trait::async_trait;
use bytes::Bytes;
use orlop_apimachinery::{Reason, Status};
use orlop_client::{
    ApiError, DeleteOptions, ObjectList, PatchType, ResourceRef, WatchOptions, WatchStream, WriteOptions,
};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Stores segments, and fails every write whose number is a multiple of `period`.
struct Segments {
    objects: Mutex<BTreeMap<String, Arc<Object>>>,
    writes: AtomicUsize,
    period: usize,
}

impl Segments {
    fn new(period: usize) -> Arc<Self> {
        Arc::new(Self { objects: Mutex::default(), writes: AtomicUsize::new(1), period })
    }

    fn count_write(&self) -> Result<(), ApiError> {
        if self.writes.fetch_add(1, Ordering::Relaxed).is_multiple_of(self.period) {
            Err(unsupported())
        } else {
            Ok(())
        }
    }

    fn history(&self) -> History {
        History::merge(self.objects.lock().values().map(|object| Segment::decode(object).unwrap().history))
    }
}

fn unsupported() -> ApiError {
    Status::failure(Reason::ServiceUnavailable, "unavailable").into()
}

#[async_trait]
impl ApiClient for Segments {
    async fn get(&self, at: ResourceRef<'_>) -> Result<Arc<Object>, ApiError> {
        self.objects
            .lock()
            .get(at.name)
            .cloned()
            .ok_or_else(|| Status::failure(Reason::NotFound, "not found").into())
    }

    async fn list(&self, _: &Gvr, _: &ListOptions) -> Result<ObjectList, ApiError> {
        Ok(ObjectList { items: self.objects.lock().values().cloned().collect(), resource_version: 1 })
    }

    async fn watch(&self, _: &Gvr, _: &WatchOptions) -> Result<WatchStream, ApiError> {
        Err(unsupported())
    }

    async fn create(
        &self,
        _: ResourceRef<'_>,
        body: Bytes,
        _: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        self.count_write()?;
        let object = Arc::new(Object::from_json(body).unwrap());
        assert!(object.size() < 1 << 20, "a segment must fit in the store");
        assert!(self.objects.lock().insert(object.name().to_owned(), object.clone()).is_none());
        Ok(object)
    }

    async fn update(&self, _: ResourceRef<'_>, _: Bytes, _: &WriteOptions) -> Result<Arc<Object>, ApiError> {
        Err(unsupported())
    }

    async fn patch(
        &self,
        _: ResourceRef<'_>,
        _: PatchType,
        _: Bytes,
        _: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        Err(unsupported())
    }

    async fn delete(&self, at: ResourceRef<'_>, _: &DeleteOptions) -> Result<(), ApiError> {
        self.count_write()?;
        self.objects.lock().remove(at.name);
        Ok(())
    }
}

fn pod(number: Millis, spec: serde_json::Value, phase: &str) -> Arc<Object> {
    let metadata = json!({ "name": format!("p{number}"), "uid": format!("u{number}"), "labels": { "n": number.to_string() } });
    Arc::new(
        Object::from_value(&json!({ "metadata": metadata, "spec": spec, "status": { "phase": phase } }))
            .unwrap(),
    )
}

fn arrival(number: Millis) -> (Millis, Change) {
    (
        number * 1000,
        Change::Pod { object: pod(number, json!({}), "Pending"), from: None, to: Some(Stage::Pending) },
    )
}

#[tokio::test]
async fn small_segments_are_merged_and_failures_and_restarts_lose_nothing() {
    for period in [usize::MAX, 41, 7] {
        let client = Segments::new(period);
        let mut archive = Archive::open(client.clone(), 1 << 20).await;
        for number in 0..200 {
            archive.enqueue(segments(vec![arrival(number)], Some("config")));
            archive.maintain(0).await;
            if number % 45 == 0 {
                while archive.write().await.is_err() {}
                archive = Archive::open(client.clone(), 1 << 20).await;
            }
        }
        while archive.write().await.is_err() {}
        let history = client.history();
        assert!(history.pods.iter().map(|pod| pod.arrived).eq((0..200).map(|n| n * 1000)), "period {period}");
        assert_eq!(history.scheduler_config.as_deref(), Some("config"));
        assert!(client.objects.lock().len() <= 40, "period {period}");
    }
}

#[tokio::test]
async fn the_oldest_segments_are_deleted_to_stay_within_the_size_and_age() {
    let (client, limit) = (Segments::new(usize::MAX), 100 << 10);
    let mut archive = Archive::open(client.clone(), limit).await;
    for batch in 0..4 {
        archive.enqueue(segments((batch * 6000..(batch + 1) * 6000).map(arrival).collect(), None));
        archive.maintain(0).await;
        assert!(client.objects.lock().values().map(|object| object.size() as u64).sum::<u64>() <= limit);
    }
    let pods = client.history().pods;
    assert!(pods[0].arrived > 0 && pods.last().unwrap().name == "p23999");

    archive.maintain(100 * 24 * 3600 * 1000).await;
    assert_eq!(client.objects.lock().len(), 1);
    Recorder { client: client.clone(), max_bytes: 0, scheduler_config: None }
        .run(CancellationToken::new())
        .await;
    assert!(client.objects.lock().is_empty());
}

#[test]
fn only_changes_that_matter_for_scheduling_are_recorded() {
    let gated = || Some(pod(1, json!({ "schedulingGates": [{ "name": "g" }] }), "Pending"));
    let pending = || Some(pod(1, json!({}), "Pending"));
    let bound = |phase| Some(pod(1, json!({ "nodeName": "a" }), phase));
    for (old, new, is_recorded) in [
        (None, gated(), false),
        (gated(), None, false),
        (gated(), pending(), true),
        (pending(), bound("Pending"), true),
        (bound("Pending"), bound("Running"), false),
        (bound("Running"), bound("Failed"), true),
        (bound("Failed"), None, false),
        (bound("Running"), None, true),
    ] {
        let delta = Delta { old, new };
        assert_eq!(pod_change(&delta).is_some(), is_recorded, "{delta:?}");
    }
    let node = |cpu: &str, heartbeat: &str| {
        let status =
            json!({ "allocatable": { "cpu": cpu }, "conditions": [{ "lastHeartbeatTime": heartbeat }] });
        Some(Arc::new(Object::from_value(&json!({ "metadata": { "name": "a" }, "status": status })).unwrap()))
    };
    assert!(node_change(&Delta { old: node("2", "1"), new: node("2", "2") }).is_none());
    assert!(node_change(&Delta { old: node("2", "1"), new: node("4", "1") }).is_some());
}
