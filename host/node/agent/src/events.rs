//! Records events about pods and the node.

use crate::pod::model::Role;
use jiff::Timestamp;
use orlop_client::write::Reference;
use orlop_client::{ApiClient, EventRecorder, EventSource, Occurrence};
use orlop_types::core::v1::Pod;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// `type` of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Severity {
    Normal,
    Warning,
}

/// The `involvedObject` of an event.
#[derive(Clone, Debug)]
pub(crate) struct Subject {
    reference: Reference,
    field_path: String,
}

impl Subject {
    /// A pod, or one of its containers (`spec.containers{name}`).
    pub(crate) fn pod(pod: &Pod, uid: &str, field_path: Option<String>) -> Self {
        let meta = &pod.metadata;
        let reference = Reference {
            api_version: "v1".to_owned(),
            kind: "Pod".to_owned(),
            namespace: meta.namespace.clone().unwrap_or_default(),
            name: meta.name.clone().unwrap_or_default(),
            uid: uid.to_owned(),
            resource_version: meta.resource_version.clone().unwrap_or_default(),
        };
        Self { reference, field_path: field_path.unwrap_or_default() }
    }

    /// The node.
    pub(crate) fn node(name: &str) -> Self {
        let (kind, name) = ("Node".to_owned(), name.to_owned());
        let reference =
            Reference { api_version: "v1".to_owned(), kind, uid: name.clone(), name, ..Reference::default() };
        Self { reference, field_path: String::new() }
    }
}

/// Sends events; cheap to clone.
#[derive(Clone)]
pub(crate) struct Recorder(EventRecorder);

impl Recorder {
    /// Returns a recorder, and the future that sends its events until `cancel`.
    pub(crate) fn new(
        client: Arc<dyn ApiClient>,
        node: &str,
        cancel: CancellationToken,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let source = EventSource { component: "kubelet".to_owned(), host: node.to_owned() };
        let (recorder, write) = EventRecorder::new(client, source);
        (Self(recorder), async move {
            cancel.run_until_cancelled(write).await;
        })
    }

    /// Records an event about a pod, or about one of its containers.
    pub(crate) fn pod_event(
        &self,
        pod: &Pod,
        uid: &str,
        container: Option<(Role, &str)>,
        severity: Severity,
        reason: impl Into<String>,
        message: impl Into<String>,
    ) {
        let path = container.map(|(role, name)| match role {
            Role::Main => format!("spec.containers{{{name}}}"),
            Role::Init | Role::Sidecar => format!("spec.initContainers{{{name}}}"),
            Role::Ephemeral => format!("spec.ephemeralContainers{{{name}}}"),
        });
        self.record(Subject::pod(pod, uid, path), severity, reason, message);
    }

    pub(crate) fn record(
        &self,
        subject: Subject,
        severity: Severity,
        reason: impl Into<String>,
        message: impl Into<String>,
    ) {
        self.0.record(Occurrence {
            about: subject.reference,
            field_path: subject.field_path,
            kind: match severity {
                Severity::Normal => "Normal".to_owned(),
                Severity::Warning => "Warning".to_owned(),
            },
            reason: reason.into(),
            message: message.into(),
            at: Timestamp::now(),
            ..Occurrence::default()
        });
    }
}
