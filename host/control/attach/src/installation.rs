//! The settings that all replicas share, and how commands find them.

use orlop_client::{Api, ApiClient, ApiError};
use orlop_types::definition::Definition;
use serde::{Deserialize, Serialize};

/// The name of the webhook configurations, the admission policy and its binding. A cluster has one installation.
pub const NAME: &str = "orlop-attach";
/// The namespace of an installation, unless `--namespace` specifies another.
pub const DEFAULT_NAMESPACE: &str = "orlop-system";
/// The `schedulerName` of the default profile.
pub const SCHEDULER_NAME: &str = "orlop";
/// The annotation of the CRD of Plugins that holds the [`Installation`] as JSON.
pub const ANNOTATION: &str = "orlop.dev/attach";

/// An installation of `orlop attach run`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Installation {
    /// Holds its Leases and Secrets, and its pods if it runs in the cluster.
    pub namespace: String,
    /// The user as which the API server authenticates it.
    pub user: String,
    pub features: Features,
    /// `None` if the API server cannot reach it.
    pub endpoint: Option<Endpoint>,
}

/// The kinds of plugins that run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Features {
    pub controllers: bool,
    pub admission: bool,
    pub scheduler: bool,
}

/// Where the API server sends admission reviews.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Endpoint {
    /// Port 443 of this Service in the installation's namespace.
    Service(String),
    /// `https://HOST:PORT`
    Url(String),
}

/// Why the installation is unknown.
#[derive(Debug, thiserror::Error)]
pub enum DiscoverError {
    #[error("cannot read the CRD plugins.orlop.dev")]
    Api(#[source] ApiError),
    #[error("the CRD plugins.orlop.dev has an invalid annotation {ANNOTATION}")]
    Invalid(#[source] serde_json::Error),
}

impl Installation {
    /// Returns `None` if Orlop is not attached to this cluster, as on an Orlop cluster.
    ///
    /// # Errors
    /// See [`DiscoverError`].
    pub async fn discover(client: &dyn ApiClient) -> Result<Option<Self>, DiscoverError> {
        let crd = Api::<Definition>::all(client).undecoded().get_opt("plugins.orlop.dev").await;
        let Some(crd) = crd.map_err(DiscoverError::Api)? else { return Ok(None) };

        let parsed = crd.annotation(ANNOTATION).map(|text| serde_json::from_str(&text));
        parsed.transpose().map_err(DiscoverError::Invalid)
    }
}
