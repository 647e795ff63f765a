//! Events about pods.
//!
//! When thousands of pods are scheduled at once, their events are written one at a time, so that they do not delay the
//! bindings.

use crate::engine::PodRef;
use jiff::{SignedDuration, Timestamp};
use orlop_client::write::Reference;
use orlop_client::{ApiClient, EventRecorder, EventSource, Occurrence, RecorderOptions};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The reason of events of placed pods.
const PLACED: &str = "Scheduled";
/// How long pending events may take at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

const OPTIONS: RecorderOptions =
    RecorderOptions { waiting: 8192, concurrent: 32, count_every: SignedDuration::from_mins(5) };

/// Records events about pods; cheap to clone.
#[derive(Clone)]
pub(crate) struct Recorder(EventRecorder);

impl Recorder {
    /// Returns a recorder and the future that writes its events. The future ends when all recorders are dropped, or
    /// soon after `cancel`.
    pub(crate) fn new(
        client: Arc<dyn ApiClient>,
        cancel: CancellationToken,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (recorder, write) = EventRecorder::with_options(client, EventSource::default(), OPTIONS);
        let ending = async move {
            cancel.cancelled().await;
            tokio::time::sleep(SHUTDOWN_TIMEOUT).await;
        };
        (Self(recorder), async move {
            tokio::select! {
                () = write => {}
                () = ending => {}
            }
        })
    }

    /// Records a warning about the object that a user submitted to a batch queue.
    pub(crate) fn warn_owner(
        &self,
        namespace: &str,
        owner: &orlop_batch::Owner,
        reason: &str,
        message: &str,
    ) {
        let orlop_batch::Owner { api_version, kind, name, uid } = owner.clone();
        let namespace = namespace.to_owned();
        self.0.record(Occurrence {
            about: Reference { api_version, kind, namespace, name, uid, resource_version: String::new() },
            field_path: String::new(),
            kind: "Warning".to_owned(),
            reason: reason.to_owned(),
            action: "Queueing".to_owned(),
            message: message.to_owned(),
            at: Timestamp::now(),
            component: "batch-queue".to_owned(),
        });
    }

    /// Records that an object is isolated from a plugin.
    pub(crate) fn warn_isolated(&self, about: Reference, scheduler: &str, message: &str) {
        let Reference { kind, namespace, name, .. } = &about;
        tracing::warn!(kind, namespace, name, reason = message, "object isolated from a scheduler plugin");

        self.0.record(Occurrence {
            about,
            field_path: String::new(),
            kind: "Warning".to_owned(),
            reason: "PluginInputIsolated".to_owned(),
            action: "Scheduling".to_owned(),
            message: message.to_owned(),
            at: Timestamp::now(),
            component: scheduler.to_owned(),
        });
    }

    /// Records an event about a pod. Its source is the pod's scheduler profile.
    pub(crate) fn record(
        &self,
        pod: &PodRef,
        normal: bool,
        reason: &'static str,
        action: &'static str,
        message: &str,
    ) {
        let occurrence = || Occurrence {
            about: Reference {
                api_version: "v1".to_owned(),
                kind: "Pod".to_owned(),
                namespace: pod.namespace.to_string(),
                name: pod.name.to_string(),
                uid: pod.uid.to_string(),
                resource_version: pod.resource_version.to_string(),
            },
            field_path: String::new(),
            kind: if normal { "Normal" } else { "Warning" }.to_owned(),
            reason: reason.to_owned(),
            action: action.to_owned(),
            message: message.to_owned(),
            at: Timestamp::now(),
            component: pod.scheduler.to_string(),
        };
        if reason == PLACED {
            self.0.record_once(occurrence);
        } else {
            self.0.record(occurrence());
        }
    }
}
