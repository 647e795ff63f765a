//! Explains why pods wait while a master is still loading its plugins.

use super::control_plane::ControlPlane;
use orlop_apimachinery::UserInfo;
use orlop_client::write::Reference;
use orlop_client::{ApiClient, EventRecorder, EventSource, Occurrence};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const THRESHOLD: Duration = Duration::from_secs(10);
const MESSAGE: &str = "This master is still fetching or compiling plugins. Until it has finished, pods wait unless \
                       another master schedules them.";

pub(super) fn start(plane: &ControlPlane<'_>) {
    let client = plane.api.loopback(UserInfo::master("system:apiserver"));
    let reporting = report(client, plane.name.to_owned(), plane.plugins.loaded());
    plane.tasks.spawn(reporting);
}

async fn report(client: Arc<dyn ApiClient>, node: String, mut loaded: watch::Receiver<bool>) {
    if tokio::time::timeout(THRESHOLD, loaded.wait_for(|is_loaded| *is_loaded)).await.is_ok() {
        return;
    }
    tracing::warn!("{MESSAGE}");

    let source = EventSource { component: "plugin-manager".to_owned(), host: node.clone() };
    let (recorder, writing) = EventRecorder::new(client, source);
    recorder.record(Occurrence {
        // As in the kubelet's Events, the name is also the UID, by which `kubectl describe node` finds them.
        about: Reference { kind: "Node".to_owned(), name: node.clone(), uid: node, ..Reference::default() },
        kind: "Warning".to_owned(),
        reason: "PluginsLoading".to_owned(),
        message: MESSAGE.to_owned(),
        at: jiff::Timestamp::now(),
        ..Occurrence::default()
    });

    drop(recorder);
    writing.await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_testkit::MemoryApi;
    use orlop_types::resources::EVENTS;

    #[tokio::test(start_paused = true)]
    async fn only_a_slow_start_is_reported() {
        let api = MemoryApi::new();
        for (node, is_loaded) in [("fast", true), ("slow", false)] {
            let loaded = watch::Sender::new(is_loaded);
            report(api.client(), node.to_owned(), loaded.subscribe()).await;
        }

        let events = api.peek_all(&EVENTS);
        assert_eq!(events.len(), 1);
        assert!(events[0].name().starts_with("slow."));
    }
}
