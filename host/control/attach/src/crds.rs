//! Installs and upgrades the CRDs of the plugin host.

mod definition;

use crate::installation::{ANNOTATION, Installation, NAME};
use orlop_apimachinery::Reason;
use orlop_client::{Api, ApiClient, ApiError};
use orlop_types::definition::Definition;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) use definition::definition;

/// The CRD of Plugins. It is created last, because its annotation announces the installation.
pub(crate) const PLUGINS: &str = "plugins.orlop.dev";

/// The CRD of PolicyExceptions. The RBAC objects of release 0.4.0 do not allow it, so Orlop also runs without it.
pub(crate) const EXCEPTIONS: &str = "policyexceptions.orlop.dev";

/// The names of the CRDs.
pub const NAMES: [&str; 6] = [
    "pluginchunks.orlop.dev",
    "pluginpolicies.orlop.dev",
    "pluginrevisions.orlop.dev",
    EXCEPTIONS,
    "schedulerprofiles.orlop.dev",
    PLUGINS,
];

const TIMEOUT: Duration = Duration::from_mins(1);

/// Why a CRD is not served.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// Retryable, unless a permission is missing.
    #[error("cannot install the CRD {0}")]
    Api(&'static str, #[source] ApiError),
    #[error(
        "the CRD {0} is being deleted; start Orlop when it is gone, and check its objects for finalizers"
    )]
    Terminating(&'static str),
    /// Another CRD may have the same kind.
    #[error(
        "the CRD {0} is not established after {TIMEOUT:?}; see its conditions with `kubectl describe crd {0}`"
    )]
    NotEstablished(&'static str),
    /// A bug.
    #[error("this binary has no schema for the CRD {0}")]
    NoSchema(&'static str),
}

/// Applies the CRDs, and waits until they are established. [`crate::guard::install`] must have succeeded.
///
/// # Errors
/// See [`InstallError`].
pub async fn install(client: &dyn ApiClient, installation: &Installation) -> Result<(), InstallError> {
    let crds = Api::<Definition>::all(client).with_field_manager(NAME);
    let mut installed = Vec::new();
    for name in NAMES {
        let mut crd = definition(name).ok_or(InstallError::NoSchema(name))?;
        if name == PLUGINS {
            let annotations = json!({ ANNOTATION: json!(installation).to_string() });
            json_patch::merge(&mut crd, &json!({ "metadata": { "annotations": annotations } }));
        }

        match crds.apply(name, &crd).await {
            Ok(applied) if applied.is_being_deleted() => return Err(InstallError::Terminating(name)),
            Ok(_) => installed.push(name),
            Err(error) if name == EXCEPTIONS && error.is(Reason::Forbidden) => tracing::warn!(
                %error,
                "cannot install the CRD of PolicyExceptions; apply the RBAC objects that `orlop attach permissions` \
                 prints, and restart Orlop"
            ),
            Err(error) => return Err(InstallError::Api(name, error)),
        }
    }

    let deadline = Instant::now() + TIMEOUT;
    for name in installed {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let established = crds.wait_until(name, remaining, |crd| crd?.is_established().then_some(())).await;
        established
            .map_err(|error| InstallError::Api(name, error))?
            .ok_or(InstallError::NotEstablished(name))?;
    }
    Ok(())
}
