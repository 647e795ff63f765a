//! The checks of the cluster before `orlop attach run` changes anything.

use crate::installation::{ANNOTATION, DiscoverError, Installation};
use crate::permissions::{self, PermissionError, Rule};
use crate::replicas;
use http::Method;
use orlop_apimachinery::Reason;
use orlop_client::{Api, ApiClient, ApiError, HttpsClient};
use orlop_types::authentication::v1::SelfSubjectReview;
use orlop_types::core::v1::Namespace;
use serde::Deserialize;
use serde_json::json;

/// The first minor version in which CRDs have selectable fields by default.
const MIN_MINOR: u32 = 31;

/// Why Orlop cannot attach to this cluster. The operator must act, unless an API error is temporary.
#[derive(Debug, thiserror::Error)]
pub enum PreflightError {
    #[error("cannot {action}")]
    Api {
        action: &'static str,
        #[source]
        source: ApiError,
    },
    #[error("the API server does not report {0}")]
    Unreported(&'static str),
    #[error("this is an Orlop cluster, which runs plugins itself; use `orlop plugin apply`")]
    Orlop,
    #[error("Kubernetes 1.{MIN_MINOR} or later is required, but the cluster runs {0}")]
    Version(String),
    #[error(transparent)]
    Permissions(#[from] PermissionError),
    #[error(
        "Orlop is already installed in the namespace {0}; use that namespace, or stop that installation and run \
         `kubectl annotate crd plugins.orlop.dev {ANNOTATION}-`"
    )]
    OtherNamespace(String),
    #[error("the replica {replica} is running as {user}; stop it, or use the same user and webhook address")]
    OtherSettings { replica: String, user: String },
    #[error(
        "the recorded installation is invalid; remove it with `kubectl annotate crd plugins.orlop.dev {ANNOTATION}-`"
    )]
    Unreadable(#[source] serde_json::Error),
}

fn failed(action: &'static str) -> impl Fn(ApiError) -> PreflightError {
    move |source| PreflightError::Api { action, source }
}

/// Checks the API server's version, and returns the name of the client's user.
///
/// # Errors
/// See [`PreflightError`].
pub async fn identify(client: &HttpsClient) -> Result<String, PreflightError> {
    let body = client
        .raw(Method::GET, "/version", bytes::Bytes::new())
        .await
        .map_err(failed("read the cluster's version"))?;
    let version =
        serde_json::from_slice::<Version>(&body).map_err(|_| PreflightError::Unreported("its version"))?;
    check_version(&version.git_version)?;

    let review = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview" });
    let review = Api::<SelfSubjectReview>::all(client).review(&review).await;
    let status = review.map_err(failed("create a SelfSubjectReview"))?.status;
    status.and_then(|status| status.user_info?.username).ok_or(PreflightError::Unreported("the user's name"))
}

/// The response of `/version`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    git_version: String,
}

fn check_version(version: &str) -> Result<(), PreflightError> {
    if version.contains("+orlop") {
        return Err(PreflightError::Orlop);
    }

    let numbers: Vec<u32> =
        version.trim_start_matches('v').split('.').map_while(|part| part.parse().ok()).collect();
    if numbers[..] < [1, MIN_MINOR][..] {
        return Err(PreflightError::Version(version.to_owned()));
    }
    Ok(())
}

/// Checks the permissions, and that no other installation exists. Only then does it create a missing namespace.
///
/// # Errors
/// See [`PreflightError`].
pub async fn prepare(
    client: &dyn ApiClient,
    installation: &Installation,
    is_pod: bool,
) -> Result<(), PreflightError> {
    let namespaces = Api::<Namespace>::all(client).undecoded();
    let is_missing = match namespaces.get(&installation.namespace).await {
        Err(error) if error.is_not_found() => true,
        Err(error) if !error.is(Reason::Forbidden) => return Err(failed("read the namespace")(error)),
        _ => false,
    };

    let mut rules = permissions::start(installation.features, &installation.namespace);
    rules.extend(is_missing.then(|| Rule::new("", "namespaces", &["create"])));
    permissions::require(client, &rules).await?;
    check_existing(client, installation, is_pod).await?;

    let namespace =
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": installation.namespace } });
    if is_missing
        && let Err(error) = namespaces.create(&namespace).await
        && !error.is(Reason::AlreadyExists)
    {
        return Err(failed("create the namespace")(error));
    }
    Ok(())
}

async fn check_existing(
    client: &dyn ApiClient,
    installation: &Installation,
    is_pod: bool,
) -> Result<(), PreflightError> {
    let existing = match Installation::discover(client).await {
        Ok(Some(existing)) => existing,
        Ok(None) => return Ok(()),
        Err(DiscoverError::Api(error)) => return Err(failed("read the CRD plugins.orlop.dev")(error)),
        Err(DiscoverError::Invalid(error)) => return Err(PreflightError::Unreadable(error)),
    };
    if existing.namespace != installation.namespace {
        return Err(PreflightError::OtherNamespace(existing.namespace));
    }

    // This process would lock the others out, or remove their webhooks. A rolling update must be able to change both.
    if (existing.user != installation.user || existing.endpoint != installation.endpoint) && !is_pod {
        let mut running =
            replicas::list(client, &existing.namespace).await.map_err(failed("list the replicas"))?;
        if let Some(replica) = running.pop() {
            return Err(PreflightError::OtherSettings { replica: replica.name, user: existing.user });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_may_have_a_vendor_suffix() {
        for version in ["v1.31.0-eks-a737599", "v1.34.1+k3s1", "v1.33.5-gke.1080000", "v2.0.0"] {
            assert!(check_version(version).is_ok(), "{version}");
        }
        for version in ["v1.30.14", "v1.9.0", "unknown", "v1.36.0+orlop.0.5.0"] {
            assert!(check_version(version).is_err(), "{version}");
        }
    }
}
