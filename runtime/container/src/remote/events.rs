//! Reports the exits of containers and sandboxes. Not every runtime sends events, so this relists periodically, as the
//! kubelet does.

use super::{RemoteRuntime, wire};
use crate::cri::*;
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast;

const RELIST: Duration = Duration::from_secs(1);

pub(super) struct Events {
    /// The containers and sandboxes last seen running, each with its sandbox ID.
    running: Mutex<HashMap<String, String>>,
    /// Sending `None` ends all streams.
    sender: broadcast::Sender<Option<ContainerEvent>>,
}

impl Events {
    pub(super) fn new() -> Self {
        Self { running: Mutex::default(), sender: broadcast::Sender::new(1024) }
    }

    /// Records that a caller saw this ID running, so that its exit is reported.
    pub(super) fn mark_running(&self, id: &str, sandbox: &str) {
        self.running.lock().insert(id.to_owned(), sandbox.to_owned());
    }

    pub(super) fn subscribe(&self) -> BoxStream<'static, ContainerEvent> {
        futures::stream::unfold(self.sender.subscribe(), |mut events| async {
            Some((events.recv().await.ok()??, events))
        })
        .boxed()
    }
}

impl RemoteRuntime {
    pub(super) async fn follow(self: Arc<Self>) {
        let mut was_away = false;
        loop {
            tokio::time::sleep(RELIST).await;
            let result = self.relist().await;
            match (&result, was_away) {
                (Err(error), false) => {
                    tracing::warn!(%error, "the container runtime is not responding; pods keep running")
                }
                // Ending the streams makes subscribers relist after the outage.
                (Ok(()), true) => drop(self.events.sender.send(None)),
                _ => {}
            }
            was_away = result.is_err();
        }
    }

    async fn relist(&self) -> Result<()> {
        let before = self.events.running.lock().clone();
        if before.is_empty() {
            return Ok(());
        }
        let running = ContainerFilter { state: Some(ContainerState::Running), ..ContainerFilter::default() };
        let ready = PodSandboxFilter { state: Some(PodSandboxState::Ready), ..PodSandboxFilter::default() };
        let (containers, sandboxes): (wire::Ids, wire::Ids) =
            (self.containers(running).await?, self.sandboxes(ready).await?);
        let now: HashSet<String> =
            containers.items.into_iter().chain(sandboxes.items).map(|id| id.text).collect();
        for (container_id, pod_sandbox_id) in before.into_iter().filter(|(id, _)| !now.contains(id)) {
            let config = match self.config_of(&pod_sandbox_id).await {
                Err(e) if e.is_not_found() => None,
                config => Some(config?),
            };
            self.events.running.lock().remove(&container_id);
            if let Some(pod) = config.map(|config| config.metadata.clone()) {
                let (container_event_type, created_at) = (ContainerEventType::Stopped, crate::runc::now());
                // Having no subscribers is not an error.
                let _ = self.events.sender.send(Some(ContainerEvent {
                    container_id,
                    container_event_type,
                    created_at,
                    pod_sandbox_id,
                    pod,
                }));
            }
        }
        Ok(())
    }
}
