//! Reads the credentials that a pod has for one image: those of its `imagePullSecrets`, and then its ServiceAccount's.
//!
//! They are read for every query, so a Secret that was changed or deleted gets no cached result. As in a kubelet, nothing
//! here fails a look-up. The errors only explain a look-up that fails anyway.

use super::ImageError;
use crate::credentials;
use orlop_apimachinery::{Reason, names};
use orlop_client::{Api, ApiClient, ApiError};
use orlop_container::cri::AuthConfig;
use orlop_container::image::credentials::MalformedKeyring;
use orlop_container::image::reference::ImageName;
use orlop_container::image::store::digest_of;
use orlop_queries::PullSecrets;
use orlop_types::core::v1::{Secret, ServiceAccount};
use serde_json::json;

/// The number of Secrets that are read for one query.
const MAX_SECRETS: usize = 32;
/// The number of credentials that are tried for one query. Each takes requests from the endpoint's rate limit.
const MAX_LOGINS: usize = 8;

/// Why a pod's pull Secrets gave no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum PullSecretError {
    #[error(
        "to use the pod's imagePullSecrets, Orlop needs the permission to get secrets and serviceaccounts in the \
         namespace {0}"
    )]
    Forbidden(String),
    #[error("cannot read the pod's imagePullSecrets")]
    Read(#[source] Box<ApiError>),
    #[error("cannot use the pull Secret {name}")]
    Malformed {
        name: String,
        #[source]
        source: MalformedKeyring,
    },
    #[error("the registry denied access with the pull Secret {0}")]
    Denied(String),
    #[error("with the pull Secret {name}")]
    LookUp {
        name: String,
        #[source]
        source: ImageError,
    },
    #[error("only the first {MAX_SECRETS} pull Secrets, and {MAX_LOGINS} of their entries, are tried")]
    TooMany,
}

/// One entry of a pull Secret.
pub(super) struct Login {
    secret: String,
    pub(super) auth: AuthConfig,
    /// Separates its cached results from those of other namespaces and other credentials.
    pub(super) cache_scope: String,
}

impl Login {
    fn new(namespace: &str, secret: &str, auth: AuthConfig) -> Self {
        let AuthConfig { username, password, auth: encoded, identity_token, registry_token } = &auth;
        let all = json!([namespace, username, password, encoded, identity_token, registry_token]);
        Self { secret: secret.to_owned(), cache_scope: digest_of(all.to_string().as_bytes()), auth }
    }

    pub(super) fn into_error(self, source: ImageError) -> PullSecretError {
        match source {
            ImageError::Denied => PullSecretError::Denied(self.secret),
            source => PullSecretError::LookUp { name: self.secret, source },
        }
    }
}

#[derive(Default)]
pub(super) struct PodLogins {
    /// In the order in which they are tried.
    pub(super) logins: Vec<Login>,
    pub(super) errors: Vec<PullSecretError>,
}

impl PodLogins {
    /// Cancel-safe.
    pub(super) async fn read(api: &dyn ApiClient, pod: &PullSecrets, image: &ImageName) -> Self {
        let mut found = Self::default();
        if !is_name(&pod.namespace) {
            return found;
        }

        let of_account = found.names_of_account(api, pod).await;
        let names: Vec<_> = pod.names.iter().chain(&of_account).filter(|name| is_name(name)).collect();
        for (index, name) in names.iter().enumerate().take(MAX_SECRETS) {
            if names[..index].contains(name) {
                continue;
            }
            match Api::<Secret>::namespaced(api, &pod.namespace).get(name).await {
                Ok(secret) => found.add(&pod.namespace, name, &secret, image),
                Err(error) => found.add_read_error(&pod.namespace, error),
            }
        }

        if names.len() > MAX_SECRETS || found.logins.len() > MAX_LOGINS {
            found.logins.truncate(MAX_LOGINS);
            found.errors.push(PullSecretError::TooMany);
        }
        found
    }

    async fn names_of_account(&mut self, api: &dyn ApiClient, pod: &PullSecrets) -> Vec<String> {
        if !is_name(&pod.service_account) {
            return Vec::new();
        }

        match Api::<ServiceAccount>::namespaced(api, &pod.namespace).get(&pod.service_account).await {
            Ok(account) => {
                account.image_pull_secrets.into_iter().flatten().map(|secret| secret.name).collect()
            }
            Err(error) => {
                self.add_read_error(&pod.namespace, error);
                Vec::new()
            }
        }
    }

    fn add(&mut self, namespace: &str, name: &str, secret: &Secret, image: &ImageName) {
        match credentials::keyring(secret) {
            Ok(keyring) => {
                let entries = keyring.into_iter().flat_map(|keyring| keyring.lookup(image));
                self.logins.extend(entries.map(|auth| Login::new(namespace, name, auth)));
            }
            Err(source) => self.errors.push(PullSecretError::Malformed { name: name.to_owned(), source }),
        }
    }

    /// Keeps only the first, because the others almost always have the same cause.
    fn add_read_error(&mut self, namespace: &str, error: ApiError) {
        use PullSecretError::{Forbidden, Read};
        if error.is_not_found() || self.errors.iter().any(|known| matches!(known, Forbidden(_) | Read(_))) {
            return;
        }

        let is_forbidden = error.is(Reason::Forbidden);
        self.errors.push(if is_forbidden { Forbidden(namespace.to_owned()) } else { Read(Box::new(error)) });
    }
}

/// The mutating phase precedes validation, so a name can be any text.
fn is_name(text: &str) -> bool {
    names::dns1123_subdomain(text).is_empty()
}
