//! Finds the replicas and connects to them, with the permissions of a command's user.

use super::tokens::{self, CA_KEY};
use super::{PREFIX, Purpose, TOKEN_HEADER};
use crate::installation::{DEFAULT_NAMESPACE, DiscoverError, Installation, NAME};
use crate::replicas::{self, Replica};
use crate::secret;
use bytes::Bytes;
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{AsyncBufReadExt, StreamExt, TryStreamExt};
use http::{HeaderMap, HeaderValue, Method};
use orlop_apimachinery::Reason;
use orlop_client::{ApiError, HttpsClient, HttpsConfig};
use orlop_plugin_set::monitor::peers::Lines;
use orlop_types::resources::PLUGINS;
use serde::de::DeserializeOwned;
use std::error::Error;
use std::io;
use std::time::Duration;

/// The time limit for the start of a response. It is longer than a replica waits for its scheduler.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a replica may take to learn a new token.
const ROTATION_DELAY: Duration = Duration::from_secs(1);

/// Why diagnostics are not available.
#[derive(Debug, thiserror::Error)]
pub enum DiagnosticsError {
    #[error("Orlop is not attached to this cluster")]
    NotAttached,
    #[error(
        "Orlop's scheduler is not enabled; set scheduler.enabled in the Helm chart, or add scheduler to --enable"
    )]
    NoScheduler,
    #[error("no replica of Orlop is running; see `kubectl get pods --namespace {namespace}`")]
    NoReplica { namespace: String },
    #[error(
        "you may not query Orlop's replicas; ask an administrator for the Role {role} in Orlop's namespace \
         (unless that is {DEFAULT_NAMESPACE}, you also need `get` on the CRD plugins.orlop.dev)"
    )]
    Forbidden { role: &'static str },
    /// Retryable: a running replica repairs the Secret.
    #[error("the Secret {name} has no valid token yet; try again, or see Orlop's log")]
    NoToken { name: &'static str },
    #[error("cannot query replica {name}")]
    Replica {
        name: String,
        #[source]
        source: io::Error,
    },
    #[error("cannot find Orlop's replicas")]
    Api(#[source] ApiError),
    #[error(transparent)]
    Discover(#[from] DiscoverError),
}

/// Queries all running replicas for one purpose.
pub struct Client {
    cluster: HttpsClient,
    namespace: String,
    purpose: Purpose,
    token: HeaderValue,
    ca: String,
    /// Never empty.
    pub(super) replicas: Vec<Replica>,
}

impl Client {
    /// Reads the token and the replicas' Leases. For streams, `cluster` must have no read timeout.
    ///
    /// # Errors
    /// See [`DiagnosticsError`].
    pub async fn new(cluster: &HttpsClient, purpose: Purpose) -> Result<Self, DiagnosticsError> {
        let name = purpose.secret();
        let classify = |error: ApiError| match error {
            _ if error.is(Reason::Forbidden) => DiagnosticsError::Forbidden { role: name },
            _ if error.is_not_found() => DiagnosticsError::NoToken { name },
            _ => DiagnosticsError::Api(error),
        };

        let namespace = find_namespace(cluster, purpose).await?;
        let replicas = replicas::list(cluster, &namespace).await.map_err(classify)?;
        if replicas.is_empty() {
            return Err(DiagnosticsError::NoReplica { namespace });
        }

        let stored = secret::api(cluster, &namespace).get(name).await;
        let data = stored.and_then(|stored| secret::data(&stored)).map_err(classify)?;
        let token = tokens::token_of(&data).and_then(|token| HeaderValue::try_from(token).ok());
        let mut token = token.ok_or(DiagnosticsError::NoToken { name })?;
        token.set_sensitive(true);

        let ca = secret::text(&data, CA_KEY).unwrap_or_default();
        Ok(Self { cluster: cluster.clone(), namespace, purpose, token, ca, replicas })
    }

    /// Returns what each replica knows about a pod, as the responses arrive. A former leader keeps its records.
    pub fn decisions<'a, T: DeserializeOwned + Send + 'a>(
        &'a self,
        uid: &'a str,
        needs_state: bool,
    ) -> BoxStream<'a, Result<T, DiagnosticsError>> {
        let ask = |replica: &'a Replica| async move {
            let read = async {
                let lines = self.open(replica, uid, format!("state={needs_state}")).await?;
                Ok(serde_json::from_str(&lines.try_collect::<String>().await?)?)
            };
            let response = tokio::time::timeout(TIMEOUT, read).await;
            response.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(failed(replica))
        };
        self.replicas.iter().map(ask).collect::<FuturesUnordered<_>>().boxed()
    }

    /// Requests the data of a plugin or pod from one replica.
    pub(super) async fn open(&self, replica: &Replica, name: &str, query: String) -> io::Result<Lines> {
        let mut path = format!("{PREFIX}{}{name}?{query}", self.purpose.path());
        let client = match &replica.pod {
            Some(pod) => {
                path = format!(
                    "/api/v1/namespaces/{}/pods/https:{pod}:{}/proxy{path}",
                    self.namespace, replica.port
                );
                self.cluster.clone()
            }
            None => self.direct(replica).map_err(io::Error::other)?,
        };
        let client = client.with_headers(HeaderMap::from_iter([(TOKEN_HEADER, self.token.clone())]));

        let send = async {
            match client.stream(&path).await {
                Err(error) if error.is(Reason::Unauthorized) => tokio::time::sleep(ROTATION_DELAY).await,
                result => return result,
            }
            client.stream(&path).await
        };
        let body = tokio::time::timeout(TIMEOUT, send).await.map_err(|_| io::ErrorKind::TimedOut)?;
        let body = body.map_err(|error| match error {
            ApiError::Transport { message } if replica.pod.is_none() => io::Error::other(format!(
                "{message}; check that it is running, and that this host can reach its --listen address"
            )),
            error => io::Error::other(error),
        })?;

        // The client must outlive its stream.
        let body = body.map_err(move |_| {
            let _held = &client;
            io::Error::other("the connection was lost")
        });
        Ok(body.into_async_read().lines().boxed())
    }

    /// Creates a client for a replica outside the cluster. It does not have the user's credentials.
    fn direct(&self, replica: &Replica) -> Result<HttpsClient, Box<dyn Error + Send + Sync>> {
        let url = replica.url.as_deref().ok_or("its Lease has no address")?;
        let mut config = HttpsConfig::new(vec![url.parse()?], orlop_pki::trusting(&self.ca)?, "orlop");
        config.server_name = Some(NAME.try_into()?);
        config.retry_timeout = Duration::ZERO;
        Ok(HttpsClient::new(config)?)
    }
}

/// Returns a function that adds the replica's name to an error.
pub(super) fn failed(replica: &Replica) -> impl Fn(io::Error) -> DiagnosticsError + use<> {
    let name = replica.name.clone();
    move |source| DiagnosticsError::Replica { name: name.clone(), source }
}

async fn find_namespace(cluster: &HttpsClient, purpose: Purpose) -> Result<String, DiagnosticsError> {
    match Installation::discover(cluster).await {
        Ok(None) => Err(DiagnosticsError::NotAttached),
        Ok(Some(found)) if purpose == Purpose::Decisions && !found.features.scheduler => {
            Err(DiagnosticsError::NoScheduler)
        }
        Ok(Some(found)) => Ok(found.namespace),
        Err(DiscoverError::Api(error)) if error.is(Reason::Forbidden) => {
            // Every user may read discovery.
            match cluster.raw(Method::GET, &format!("/apis/{}", PLUGINS.api_version()), Bytes::new()).await {
                Err(error) if error.is_not_found() => Err(DiagnosticsError::NotAttached),
                _ => Ok(DEFAULT_NAMESPACE.to_owned()),
            }
        }
        Err(error) => Err(error.into()),
    }
}
