//! The reasons for rejecting the response of a conversion webhook.
//!
//! API clients see these messages, which are upstream's. Each message is complete, so a wrapped error is part of it and
//! not a source.

use orlop_apimachinery::status::Cause;

/// A `ConversionReview` that is not a successful response to the request.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResponseError {
    #[error("couldn't get version/kind; json parse error: {0}")]
    InvalidJson(serde_json::Error),
    #[error(
        "expected webhook response of apiextensions.k8s.io/v1, Kind=ConversionReview, got {api_version}, Kind={kind}"
    )]
    WrongKind { api_version: String, kind: String },
    #[error("no response provided")]
    Absent,
    #[error("expected response.uid={expected:?}, got {found:?}")]
    WrongUid { expected: String, found: String },
    /// The webhook reported a failure with its own message.
    #[error("{message}")]
    Failed { message: String },
    #[error("response.result.status was '{status}', not 'Success'")]
    NotSuccess { status: String },
}

/// An invalid converted object. `index` is `None` if the review has only one object.
#[derive(Debug, thiserror::Error)]
pub(super) enum ObjectError {
    #[error("returned {found} objects, expected {expected}")]
    WrongCount { expected: usize, found: usize },
    #[error(
        "returned invalid {}: invalid {field} (expected {expected}, received {found})",
        subject(*index, "object at index 0", "converted")
    )]
    WrongType { index: Option<usize>, field: &'static str, expected: String, found: String },
    #[error("returned invalid {}: must have the same {field}: {old} != {new}", subject(*index, "object", "converted"))]
    IdentityChanged { index: Option<usize>, field: &'static str, old: String, new: String },
    #[error("returned invalid {}: {error}", subject(*index, "metadata", "metadata in"))]
    Metadata { index: Option<usize>, error: MetadataError },
}

/// Invalid metadata in a converted object.
#[derive(Debug, thiserror::Error)]
pub(super) enum MetadataError {
    #[error("missing metadata in converted object")]
    Missing,
    #[error("invalid metadata of type in converted object: expected an object")]
    NotObject,
    #[error("invalid metadata.{field} in converted object: expected an object")]
    NotMap { field: &'static str },
    #[error("metadata.{field}[{key}] must be a string in converted object")]
    NotString { field: &'static str, key: String },
    #[error("{}", describe(errors))]
    Invalid { errors: Vec<Cause> },
}

/// Names the invalid object. Upstream words this differently for a single object and for a list.
fn subject(index: Option<usize>, single: &str, list_prefix: &str) -> String {
    index.map_or_else(|| single.to_owned(), |index| format!("{list_prefix} object at index {index}"))
}

fn describe(errors: &[Cause]) -> String {
    crate::aggregate::format(errors.iter().map(|error| format!("{}: {}", error.field, error.message)))
}
