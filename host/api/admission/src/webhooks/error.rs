//! The reasons why a call to an admission webhook fails.
//!
//! API clients see these messages, which are upstream's. Each message is complete, so a wrapped error is part of it and
//! not a source.

use crate::webhook_client::{CallError, ClientConfigError};

/// A failed call. The webhook's `failurePolicy` decides whether the request is rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum WebhookError {
    #[error(
        "could not create admission objects: webhook does not accept known AdmissionReview versions (v1, v1beta1)"
    )]
    NoKnownVersion,
    #[error("could not get REST client: {0}")]
    Client(ClientConfigError),
    #[error(transparent)]
    Encoding(serde_json::Error),
    #[error("failed to call webhook: {0}")]
    Call(CallError),
    #[error("failed to call webhook: couldn't get version/kind; json parse error: {0}")]
    InvalidJson(serde_json::Error),
    #[error("failed to call webhook: illegal base64 data in response.patch: {0}")]
    InvalidBase64(base64::DecodeError),
    #[error("received invalid webhook response: {0}")]
    InvalidResponse(ResponseError),
}

/// An `AdmissionReview` that is not a valid response to the request.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResponseError {
    #[error("webhook response was absent")]
    Absent,
    #[error("expected response.uid={expected:?}, got {found:?}")]
    WrongUid { expected: String, found: String },
    #[error(
        "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got {api_version}, Kind={kind}"
    )]
    WrongKind { api_version: String, kind: String },
    #[error("webhook returned response.patch but not response.patchType")]
    MissingPatchType,
    #[error("webhook returned response.patchType but not response.patch")]
    MissingPatch,
    #[error("webhook returned invalid response.patchType of \"\"")]
    EmptyPatchType,
    #[error("unsupported patch type {0:?}")]
    UnsupportedPatchType(String),
    #[error("validating webhook may not return response.patch")]
    UnexpectedPatch,
    #[error("validating webhook may not return response.patchType")]
    UnexpectedPatchType,
}
