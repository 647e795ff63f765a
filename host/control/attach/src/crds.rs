//! Installs and upgrades the CRDs of the plugin host.

mod definition;

use crate::installation::{ANNOTATION, CRDS, Installation, NAME};
use orlop_apimachinery::json::list;
use orlop_client::{ApiClient, ApiError, PatchType, ResourceRef, WriteOptions};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) use definition::definition;

/// The CRD of Plugins. It is created last, because its annotation announces the installation.
pub(crate) const PLUGINS: &str = "plugins.orlop.dev";

/// The names of the CRDs.
pub const NAMES: [&str; 5] = [
    "pluginchunks.orlop.dev",
    "pluginpolicies.orlop.dev",
    "pluginrevisions.orlop.dev",
    "schedulerprofiles.orlop.dev",
    PLUGINS,
];

const TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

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
    let options = WriteOptions { field_manager: NAME.to_owned(), force: true, dry_run: false, strict: false };
    for name in NAMES {
        let mut crd = definition(name).ok_or(InstallError::NoSchema(name))?;
        if name == PLUGINS {
            crd["metadata"]["annotations"] = json!({ ANNOTATION: json!(installation).to_string() });
        }

        let at = ResourceRef::new(&CRDS, "", name);
        let applied = client.patch(at, PatchType::Apply, crd.to_string().into(), &options).await;
        if applied.map_err(|error| InstallError::Api(name, error))?.is_being_deleted() {
            return Err(InstallError::Terminating(name));
        }
    }

    let deadline = Instant::now() + TIMEOUT;
    for name in NAMES {
        while !is_established(client, name).await.map_err(|error| InstallError::Api(name, error))? {
            if Instant::now() > deadline {
                return Err(InstallError::NotEstablished(name));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn is_established(client: &dyn ApiClient, name: &str) -> Result<bool, ApiError> {
    let status = client.get(ResourceRef::new(&CRDS, "", name)).await?.value_at("status");
    Ok(list(&status["conditions"]).iter().any(|it| it["type"] == "Established" && it["status"] == "True"))
}
