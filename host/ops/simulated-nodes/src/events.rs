//! Builds Events.

use orlop_apimachinery::Object;
use orlop_client::Occurrence;
use orlop_client::write::Reference;

pub(crate) fn normal(reason: &str, message: impl Into<String>) -> Occurrence {
    Occurrence {
        kind: "Normal".to_owned(),
        reason: reason.to_owned(),
        message: message.into(),
        ..Occurrence::default()
    }
}

pub(crate) fn warning(reason: &str, message: impl Into<String>) -> Occurrence {
    Occurrence { kind: "Warning".to_owned(), ..normal(reason, message) }
}

/// Completes an Event about an object of the core group.
pub(crate) fn about(kind: &str, object: &Object, event: Occurrence) -> Occurrence {
    let about = Reference {
        api_version: "v1".to_owned(),
        kind: kind.to_owned(),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        uid: object.uid().to_owned(),
        ..Reference::default()
    };
    Occurrence { about, at: jiff::Timestamp::now(), ..event }
}
