//! Events about pods.
//!
//! Where pods are placed by the thousand, their events follow one by one: what a user waits for is the pod.

use crate::engine::PodRef;
use jiff::{SignedDuration, Timestamp};
use orlop_client::write::Reference;
use orlop_client::{ApiClient, EventRecorder, EventSource, Occurrence, RecorderOptions};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The reason of events of placed pods.
const PLACED: &str = "Scheduled";
/// How long the last events may take when the scheduler ends.
const LAST: Duration = Duration::from_secs(1);

const OPTIONS: RecorderOptions =
    RecorderOptions { waiting: 8192, concurrent: 32, count_every: SignedDuration::from_mins(5) };

/// Records events about pods; cheap to clone.
#[derive(Clone)]
pub(crate) struct Recorder(EventRecorder);

impl Recorder {
    /// A recorder, and the future that writes its events until all recorders are gone, or soon after `cancel`.
    pub(crate) fn new(
        client: Arc<dyn ApiClient>,
        cancel: CancellationToken,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (recorder, write) = EventRecorder::with_options(client, EventSource::default(), OPTIONS);
        let ending = async move {
            cancel.cancelled().await;
            tokio::time::sleep(LAST).await;
        };
        (Self(recorder), async move {
            tokio::select! {
                () = write => {}
                () = ending => {}
            }
        })
    }

    /// Records what happened to a pod now. Comes from the profile that the pod names.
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
