//! The reasons why an image look-up has no result.

use super::cosign::KeyError;
use super::pull_secrets::PullSecretError;
use crate::error::GatewayError;
use crate::health::{Failure, Reason};
use http::StatusCode;
use orlop_apimachinery::ErrorChain;
use orlop_container::image::client::RegistryError;
use std::fmt;
use std::sync::Arc;

/// Messages never quote a response body, which could contain credentials.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ImageError {
    #[error("invalid reference format")]
    Reference,
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Gateway(Arc<GatewayError>),
    #[error("not found in the registry")]
    NotFound,
    #[error(
        "the registry denied access; check the image's name, the pod's imagePullSecrets and the endpoint's Secret"
    )]
    Denied,
    #[error("its token contains characters that cannot be in a header")]
    UnusableToken,
    #[error("the registry responded with {0}")]
    Status(StatusCode),
    #[error(
        "the registry refers to {0:.260}, which is not granted; add it to the endpoint's allowedHosts (`allow=` in --registry)"
    )]
    HostNotAllowed(String),
    #[error("the registry sent an invalid {0}")]
    Invalid(&'static str),
    #[error("the registry sent content that does not match its digest")]
    DigestMismatch,
    #[error("the image has too many signatures and other artifacts to check them all")]
    TooManySignatures,
}

/// A look-up has failed with all credentials.
pub(crate) struct LookUpFailure {
    /// With the endpoint's own credentials. Only this error can show an outage.
    pub(crate) error: ImageError,
    /// Why the pod's pull Secrets did not help.
    pub(super) pull_secrets: Vec<PullSecretError>,
}

impl<E: Into<ImageError>> From<E> for LookUpFailure {
    fn from(error: E) -> Self {
        Self { error: error.into(), pull_secrets: Vec::new() }
    }
}

impl fmt::Display for LookUpFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", ErrorChain(&self.error))?;
        self.pull_secrets.iter().try_for_each(|error| write!(f, " ({})", ErrorChain(error)))
    }
}

impl From<GatewayError> for ImageError {
    fn from(error: GatewayError) -> Self {
        Self::Gateway(Arc::new(error))
    }
}

impl From<ImageError> for RegistryError {
    fn from(error: ImageError) -> Self {
        Self::Transport(Box::new(error))
    }
}

/// Drops the client's URLs and its quotes from the response.
impl From<RegistryError> for ImageError {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Transport(error) => error.downcast().map_or(Self::Invalid("response"), |own| *own),
            RegistryError::Status { status: StatusCode::NOT_FOUND, .. } => Self::NotFound,
            RegistryError::Status { status, .. } | RegistryError::TokenStatus { status, .. } => {
                match status {
                    StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Self::Denied,
                    _ => Self::Status(status),
                }
            }
            RegistryError::DigestMismatch { .. } => Self::DigestMismatch,
            RegistryError::TooManyRedirects { .. } => Self::Invalid("chain of redirects"),
            RegistryError::NoLocation { .. } => Self::Invalid("HTTPS URL"),
            RegistryError::NoToken { .. } | RegistryError::InvalidToken => Self::Invalid("token"),
            _ => Self::Invalid("response"),
        }
    }
}

impl ImageError {
    /// Whether the registry or the plugin is broken. Naming or pushing an image must not be enough to cause this, because
    /// an outage exempts some requests from admission.
    pub(crate) fn is_outage(&self) -> bool {
        match self {
            Self::Gateway(error) => error.failure().is_some_and(|failure| {
                matches!(
                    failure.reason,
                    Reason::InvalidSecret | Reason::Unreachable | Reason::Throttled | Reason::Slow
                )
            }),
            Self::Status(status) => status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS,
            Self::Key(_) => true,
            _ => false,
        }
    }

    /// Whether another namespace might have got a result.
    pub(super) fn is_throttled(&self) -> bool {
        self.failure().is_some_and(|failure| failure.reason == Reason::Throttled)
    }

    /// Returns the problem of the registry, unless the error concerns only one image.
    pub(super) fn failure(&self) -> Option<Failure> {
        let reason = match self {
            Self::Gateway(error) => return error.failure(),
            Self::HostNotAllowed(_) => Reason::NotGranted,
            Self::Status(status) if status.is_server_error() => Reason::Failing,
            Self::Invalid(_) | Self::DigestMismatch => Reason::Failing,
            _ => return None,
        };
        Some(Failure { reason, message: self.to_string() })
    }
}
