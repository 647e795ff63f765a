//! An API client over HTTPS, with failover between several servers.
//!
//! Requests and watches share one HTTP/2 connection to one server. If that server disconnects, stops responding or
//! keeps failing, the next request goes to another one. Reads are retried automatically, and so are writes that
//! certainly did not reach a server. A write that may have been applied fails with
//! [`ApiError::Transport`](crate::ApiError::Transport).
//!
//! The client works the same way with kube-apiserver.
//!
//! ```no_run
//! use orlop_client::https::{HttpsClient, HttpsConfig};
//! use orlop_client::Api;
//! use orlop_types::core::v1::Node;
//! use tokio_util::sync::CancellationToken;
//!
//! # async fn example(tls: std::sync::Arc<rustls::ClientConfig>) -> Result<(), Box<dyn std::error::Error>> {
//! let servers = vec!["https://10.0.0.1:6443".parse()?, "https://10.0.0.2:6443".parse()?];
//! let client = HttpsClient::new(HttpsConfig::new(servers, tls, "orlop-agent/0.1"))?;
//! // Keeps the list of servers current. The agent saves it for its next start.
//! let follow = client.follow_masters(|masters| println!("{masters:?}"), CancellationToken::new());
//! let nodes = Api::<Node>::all(&client).list().await?;
//! # let _ = (follow, nodes);
//! # Ok(())
//! # }
//! ```

mod address;
mod canonical;
mod connection;
mod discovery;
mod exchange;
mod kubeconfig;
mod masters;
mod objects;
mod paths;
mod pool;
mod servers;
mod token;
mod transport;
mod watch;

pub use address::{AddressError, ServerAddress};
pub use kubeconfig::KubeconfigError;
pub use masters::former_masters;
pub(crate) use objects::Page;
pub use token::TokenSource;
pub use transport::{ResponseBody, Transport, TransportError};
pub use watch::{MAX_LINE, WatchDecoder};

use crate::api::{
    ApiClient, ApiError, ApiResource, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef,
    WatchOptions, WatchStream, WriteOptions,
};
use async_trait::async_trait;
use bytes::Bytes;
use connection::Tasks;
use exchange::{JSON, Request};
use futures::StreamExt;
use futures::stream::BoxStream;
use http::{HeaderMap, HeaderValue, Method};
use objects::ManagedFields;
use orlop_apimachinery::{Gvr, Object};
use paths::Target;
use pool::Pool;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The range of watch timeouts in seconds, as upstream. Restarting a watch is cheap and spreads clients over the
/// servers.
const WATCH_TIMEOUT: std::ops::Range<u64> = 300..600;
/// How long to wait for a server to end a watch after its timeout.
const GRACE: Duration = Duration::from_secs(30);

/// Settings of an [`HttpsClient`].
#[derive(Clone, Debug)]
pub struct HttpsConfig {
    /// The initial servers. They remain as a fallback after the client has discovered the cluster's masters.
    pub servers: Vec<ServerAddress>,
    /// The trust roots and the client certificate. If its resolver or verifier switches certificates, they take effect
    /// with the next connection, which is opened within 40 minutes. See [`HttpsClient::set_tls`].
    pub tls: Arc<ClientConfig>,
    /// The name to verify in every server's certificate, if it differs from the host in the address.
    pub server_name: Option<ServerName<'static>>,
    /// A bearer token, for clients without a certificate.
    pub token: Option<TokenSource>,
    /// `program/version`
    pub user_agent: String,
    /// Additional headers for every request.
    pub headers: HeaderMap,
    /// How long a request is retried.
    pub retry_timeout: Duration,
    /// How long to wait for a response to start, and for each further part of its body.
    pub deadline: Duration,
    /// Tracks the tasks of the connections.
    pub tracker: TaskTracker,
    /// Closes all connections and their requests. Cancel it only when no component needs the API any more, which may be
    /// after other components have stopped.
    pub cancel: CancellationToken,
}

impl HttpsConfig {
    /// Returns the default settings: a retry timeout of 10 s, a deadline of 30 s, and a new tracker and cancellation
    /// token.
    #[must_use]
    pub fn new(servers: Vec<ServerAddress>, tls: Arc<ClientConfig>, user_agent: &str) -> Self {
        Self {
            servers,
            tls,
            server_name: None,
            token: None,
            user_agent: user_agent.to_owned(),
            headers: HeaderMap::new(),
            retry_timeout: Duration::from_secs(10),
            deadline: Duration::from_secs(30),
            tracker: TaskTracker::new(),
            cancel: CancellationToken::new(),
        }
    }
}

/// The settings are invalid, and the caller must correct them.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The list of servers is empty.
    #[error("a client needs the address of at least one API server")]
    NoServers,
    /// The user agent is not a valid header value.
    #[error("invalid user agent {text:?}")]
    UserAgent {
        /// The rejected value.
        text: String,
    },
}

/// The source of a client's connections.
#[derive(Clone, Debug)]
enum Backend {
    Pool(Arc<Pool>),
    Transport(Arc<dyn Transport>),
}

impl Backend {
    fn pool(&self) -> Option<&Pool> {
        match self {
            Self::Pool(pool) => Some(pool),
            Self::Transport(_) => None,
        }
    }
}

/// The media types in which a client asks for an object and for a list.
#[derive(Clone, Copy, Debug)]
struct Accept {
    object: &'static str,
    list: &'static str,
}

impl Accept {
    const OBJECTS: Self = Self { object: JSON, list: JSON };
    const METADATA: Self = Self {
        object: "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1",
        list: "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
    };
}

#[derive(Clone, Debug)]
struct Shared {
    backend: Backend,
    token: Option<TokenSource>,
    user_agent: HeaderValue,
    headers: HeaderMap,
    retry_timeout: Duration,
    deadline: Duration,
    managed_fields: ManagedFields,
    accept: Accept,
}

/// An [`ApiClient`] over HTTPS. Cheap to clone; clones share their connections.
#[derive(Clone, Debug)]
pub struct HttpsClient(Arc<Shared>);

impl HttpsClient {
    /// Creates a client. It connects on the first request.
    ///
    /// # Errors
    /// [`ConfigError`]
    pub fn new(config: HttpsConfig) -> Result<Self, ConfigError> {
        if config.servers.is_empty() {
            return Err(ConfigError::NoServers);
        }
        let user_agent = HeaderValue::from_str(&config.user_agent)
            .map_err(|_| ConfigError::UserAgent { text: config.user_agent })?;
        let tasks = Tasks { tracker: config.tracker, cancel: config.cancel };
        Ok(Self(Arc::new(Shared {
            backend: Backend::Pool(Arc::new(Pool::new(
                config.servers,
                config.server_name,
                &config.tls,
                tasks,
            ))),
            token: config.token,
            user_agent,
            headers: config.headers,
            retry_timeout: config.retry_timeout,
            deadline: config.deadline,
            managed_fields: ManagedFields::Keep,
            accept: Accept::OBJECTS,
        })))
    }

    /// Returns a client on the same connections that also sends these headers, for example to impersonate a user.
    #[must_use]
    pub fn with_headers(&self, headers: HeaderMap) -> Self {
        let mut shared = Shared::clone(&self.0);
        shared.headers.extend(headers);
        Self(Arc::new(shared))
    }

    /// Returns a client on the same connections whose lists and watches discard `metadata.managedFields`, which are
    /// often half of an object. An update without them leaves them unchanged.
    #[must_use]
    pub fn without_managed_fields(&self) -> Self {
        Self(Arc::new(Shared { managed_fields: ManagedFields::Discard, ..Shared::clone(&self.0) }))
    }

    /// Returns a client on the same connections to whose gets, lists and writes the server responds with only the metadata
    /// of objects. Use it with an [undecoded](crate::Api::undecoded) `Api`.
    #[must_use]
    pub fn metadata_only(&self) -> Self {
        Self(Arc::new(Shared { accept: Accept::METADATA, ..Shared::clone(&self.0) }))
    }

    /// Uses these TLS settings from the next request on. Also call it after the certificates in the current settings
    /// have changed. Running watches are not affected.
    pub fn set_tls(&self, tls: &ClientConfig) {
        if let Some(pool) = self.0.backend.pool() {
            pool.set_tls(tls);
        }
    }

    /// Requests a non-resource path and returns the response body unchanged.
    ///
    /// # Errors
    /// [`ApiError`]
    pub async fn raw(&self, method: Method, target: &str, body: Bytes) -> Result<Bytes, ApiError> {
        self.0.whole(&Request { method, target, accept: JSON, content_type: JSON, body }).await
    }

    /// Gets a path and streams the response body. The client must outlive the stream.
    ///
    /// # Errors
    /// [`ApiError`]
    pub async fn stream(
        &self,
        target: &str,
    ) -> Result<BoxStream<'static, Result<Bytes, ApiError>>, ApiError> {
        self.stream_with(Method::GET, target).await
    }

    /// Like [`Self::stream`], with another method. The request has no body.
    ///
    /// # Errors
    /// [`ApiError`]
    pub async fn stream_with(
        &self,
        method: Method,
        target: &str,
    ) -> Result<BoxStream<'static, Result<Bytes, ApiError>>, ApiError> {
        let body = self.0.open(&Request { method, ..Request::get(target) }).await?.body;
        let interrupted = |error: TransportError| ApiError::Transport { message: error.to_string() };
        Ok(body.map(move |chunk| chunk.map_err(interrupted)).boxed())
    }

    async fn write(
        &self,
        method: Method,
        target: &Target,
        content_type: &'static str,
        body: Bytes,
    ) -> Result<Arc<Object>, ApiError> {
        let request =
            Request { method, target: target.as_str(), accept: self.0.accept.object, content_type, body };
        let response = self.0.whole(&request).await?;
        objects::object(&response).map(Arc::new).map_err(|e| objects::invalid_response("an object", &e))
    }
}

/// Sets the object's name from the request path if the body has none.
fn named(body: Bytes, name: &str) -> Bytes {
    if name.is_empty() {
        return body;
    }
    let unnamed = |object: &Value| {
        object.pointer("/metadata/name").is_none() && object.get("metadata").is_some_and(Value::is_object)
    };
    match Object::from_json(body.clone()) {
        Ok(object) if object.name().is_empty() => match object.to_value() {
            mut value if unnamed(&value) => {
                value["metadata"]["name"] = name.into();
                Bytes::from(value.to_string())
            }
            _ => body,
        },
        // Leave it to the server to report what is wrong with the body.
        _ => body,
    }
}

#[async_trait]
impl ApiClient for HttpsClient {
    fn prefers_watch_list(&self) -> bool {
        true
    }

    async fn resources(&self) -> Result<Vec<ApiResource>, ApiError> {
        self.0.resources().await
    }

    async fn get(&self, at: ResourceRef<'_>) -> Result<Arc<Object>, ApiError> {
        let target = Target::object(&at)?;
        let request = Request { accept: self.0.accept.object, ..Request::get(target.as_str()) };
        let response = self.0.whole(&request).await?;
        objects::object(&response).map(Arc::new).map_err(|e| objects::invalid_response("an object", &e))
    }

    async fn query(&self, at: ResourceRef<'_>, parameters: &[(&str, &str)]) -> Result<Bytes, ApiError> {
        let path =
            if at.name.is_empty() { Target::collection(at.gvr, at.namespace) } else { Target::object(&at)? };
        let target = parameters.iter().fold(path, |target, (name, value)| target.with(name, value));
        self.0.whole(&Request::get(target.as_str())).await
    }

    async fn list(&self, gvr: &Gvr, options: &ListOptions) -> Result<ObjectList, ApiError> {
        let target = Target::collection(gvr, &options.namespace).listing(options);
        let request = Request { accept: self.0.accept.list, ..Request::get(target.as_str()) };
        objects::list(&self.0.whole(&request).await?, self.0.managed_fields)
    }

    async fn watch(&self, gvr: &Gvr, options: &WatchOptions) -> Result<WatchStream, ApiError> {
        let lifetime = Duration::from_secs(rand::random_range(WATCH_TIMEOUT));
        let target = Target::collection(gvr, &options.namespace).watching(options, lifetime);
        let opened = self.0.open(&Request::get(target.as_str())).await?;
        let mut decoder = options.delta_bases.as_deref().map(WatchDecoder::with_deltas).unwrap_or_default();
        decoder.managed_fields = self.0.managed_fields;
        Ok(watch::events(opened, decoder, lifetime + GRACE))
    }

    async fn create(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        if at.subresource.is_empty() {
            let target = Target::collection(at.gvr, at.namespace).writing(options);
            return self.write(Method::POST, &target, JSON, named(body, at.name)).await;
        }
        self.write(Method::POST, &Target::object(&at)?.writing(options), JSON, body).await
    }

    async fn update(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        let target = Target::object(&at)?.writing(options);
        self.write(Method::PUT, &target, JSON, named(body, at.name)).await
    }

    async fn patch(
        &self,
        at: ResourceRef<'_>,
        patch: PatchType,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        let content_type = match patch {
            PatchType::Json => "application/json-patch+json",
            PatchType::Merge => "application/merge-patch+json",
            PatchType::StrategicMerge => "application/strategic-merge-patch+json",
            PatchType::Apply => "application/apply-patch+yaml",
        };
        self.write(Method::PATCH, &Target::object(&at)?.writing(options), content_type, body).await
    }

    async fn delete(&self, at: ResourceRef<'_>, options: &DeleteOptions) -> Result<(), ApiError> {
        let target = Target::object(&at)?;
        let request = Request {
            method: Method::DELETE,
            target: target.as_str(),
            accept: JSON,
            content_type: JSON,
            body: paths::deletion(options),
        };
        self.0.whole(&request).await.map(drop)
    }
}
