//! Tests of the Events that the recorder writes to the API.

use jiff::Timestamp;
use orlop_apimachinery::Status;
use orlop_client::write::Reference;
use orlop_client::{ApiError, EventRecorder, EventSource, Occurrence};
use orlop_testkit::{MemoryApi, eventually};
use orlop_types::resources::EVENTS;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

fn happened(message: &str) -> Occurrence {
    Occurrence {
        about: Reference {
            api_version: "v1".into(),
            kind: "Pod".into(),
            namespace: "shop".into(),
            name: "web".into(),
            uid: "u".into(),
            resource_version: "7".into(),
        },
        field_path: "spec.containers{c}".into(),
        kind: "Warning".into(),
        reason: "BackOff".into(),
        message: message.into(),
        at: Timestamp::now(),
        ..Occurrence::default()
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_events_are_counted_and_rejected_ones_dropped() {
    let api = MemoryApi::new();
    let source = EventSource { component: "kubelet".into(), host: "node-a".into() };
    let (recorder, write) = EventRecorder::new(api.client(), source);
    let task = tokio::spawn(write);
    for _ in 0..3 {
        recorder.record(happened("again"));
    }
    let all = || api.peek_all(&EVENTS).iter().map(|o| o.to_value()).collect::<Vec<_>>();
    eventually("a count of three", || all().iter().any(|e| e["count"] == 3)).await.unwrap();
    let events = all();
    assert_eq!(events.len(), 1);
    let event = &events[0];
    assert_eq!(event["involvedObject"]["fieldPath"], "spec.containers{c}");
    assert_eq!(event["source"], json!({"component": "kubelet", "host": "node-a"}));

    let calls = Arc::new(AtomicU64::new(0));
    let counted = calls.clone();
    api.intercept(move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        Err(Status::bad_request("no").into())
    });
    recorder.record(happened("refused"));
    eventually("it was tried", || calls.load(Ordering::Relaxed) == 1).await.unwrap();
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(calls.load(Ordering::Relaxed), 1, "what is refused is not tried again");

    api.intercept(|_| Err(ApiError::Transport { message: "away".into() }));
    recorder.record(happened("late"));
    tokio::time::sleep(Duration::from_secs(30)).await;
    api.pass();
    eventually("it waited for the API", || all().iter().any(|e| e["message"] == "late")).await.unwrap();
    drop(recorder);
    task.await.unwrap();
}
