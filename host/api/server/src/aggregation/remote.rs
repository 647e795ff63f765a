//! The client for one aggregated API server, and its cached documents.

use super::error::{RemoteError, RequestError, TlsError};
use super::identity;
use crate::aggregation::Aggregation;
use crate::proxy::Backend;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Either, Full, Limited};
use orlop_admission::tasks::Tasks;
use orlop_admission::webhook_client::endpoints;
use orlop_apimachinery::UserInfo;
use orlop_auth::trust::Trust;
use orlop_pki::FrontProxy;
use orlop_registry::at;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The size limit of a fetched document.
const MAX_DOCUMENT_BYTES: usize = 32 << 20;

/// An aggregated API server.
pub(crate) struct Remote {
    /// The name of the APIService.
    pub(crate) name: Box<str>,
    pub(crate) group: Box<str>,
    pub(crate) version: Box<str>,
    /// `groupPriorityMinimum` and `versionPriority`
    pub(crate) priority: (i64, i64),
    /// Whether the APIService has the `Available` condition.
    pub(crate) is_available: bool,
    pub(super) service: Service,
    spec: Value,
    tls: Result<Arc<ClientConfig>, Arc<TlsError>>,
    discovered: Arc<Mutex<Discovered>>,
}

/// The Service in front of the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Service {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) port: i64,
}

/// The documents fetched from a server.
#[derive(Clone, Default)]
pub(crate) struct Discovered {
    /// Its resources, in the aggregated discovery format.
    pub(crate) resources: Option<Arc<Value>>,
    /// The URL of its OpenAPI v3 document, including the hash.
    pub(crate) openapi_v3: Option<String>,
    /// Its OpenAPI v2 paths and definitions, with their `ETag`.
    pub(crate) openapi_v2: Option<(String, Arc<Value>)>,
}

impl Remote {
    /// Parses an APIService. Returns `None` for a local one. `before` is its previous state.
    pub(super) fn read(service: &Value, before: Option<Arc<Self>>, proxy: &FrontProxy) -> Option<Self> {
        let spec = service.get("spec")?;
        let place = spec.get("service").filter(|place| !place.is_null())?;
        let text =
            |value: &Value, key: &str| value.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
        let number = |value: &Value, key: &str| value.get(key).and_then(Value::as_i64);
        let conditions = at(service, &["status", "conditions"]).and_then(Value::as_array);
        let is_available =
            conditions.into_iter().flatten().any(|c| c["type"] == "Available" && c["status"] == "True");
        let before = before.filter(|before| before.spec == *spec);
        let tls = match &before {
            Some(before) => before.tls.clone(),
            None => tls(spec, proxy).map_err(Arc::new),
        };
        Some(Self {
            name: at(service, &["metadata", "name"]).and_then(Value::as_str)?.into(),
            group: text(spec, "group").into(),
            version: text(spec, "version").into(),
            priority: (
                number(spec, "groupPriorityMinimum").unwrap_or(0),
                number(spec, "versionPriority").unwrap_or(0),
            ),
            is_available,
            service: Service {
                namespace: text(place, "namespace"),
                name: text(place, "name"),
                port: number(place, "port").unwrap_or(443),
            },
            spec: spec.clone(),
            tls,
            discovered: before.map(|before| before.discovered.clone()).unwrap_or_default(),
        })
    }

    /// Whether both refer to the same server with the same settings.
    pub(super) fn has_same_spec(&self, other: &Self) -> bool {
        self.spec == other.spec
    }

    /// Returns the documents fetched so far.
    pub(crate) fn discovered(&self) -> Discovered {
        self.discovered.lock().clone()
    }

    pub(super) fn update_discovered(&self, change: impl FnOnce(&mut Discovered)) {
        change(&mut self.discovered.lock());
    }

    /// `/apis/<group>/<version>`
    pub(crate) fn root(&self) -> String {
        if self.group.is_empty() {
            return format!("/api/{}", self.version);
        }
        format!("/apis/{}/{}", self.group, self.version)
    }

    /// Returns the endpoints, starting at a random one.
    ///
    /// # Errors
    /// There is no endpoint, or the TLS configuration is invalid.
    pub(super) fn backends(&self, aggregation: &Aggregation) -> Result<Vec<Backend>, RemoteError> {
        let Service { namespace, name, port } = &self.service;
        #[cfg(test)]
        let found = match aggregation.places.lock().clone() {
            places if places.is_empty() => {
                endpoints(&aggregation.cache, namespace, name, *port).map_err(RemoteError::Endpoints)?
            }
            places => places,
        };
        #[cfg(not(test))]
        let found = endpoints(&aggregation.cache, namespace, name, *port).map_err(RemoteError::Endpoints)?;
        let tls = self.tls.clone()?;
        let server = ServerName::try_from(format!("{name}.{namespace}.svc"))?;
        let backend = |place: &SocketAddr| Backend {
            ip: place.ip(),
            port: place.port(),
            tls: Some(tls.clone()),
            name: Some(server.clone()),
            node: None,
            tunnel: None,
        };
        let mut backends: Vec<Backend> = found.iter().map(backend).collect();
        if !backends.is_empty() {
            let first = rand::random_range(0..backends.len());
            backends.rotate_left(first);
        }
        Ok(backends)
    }

    /// Fetches a document from one endpoint, using this server's own identity.
    ///
    /// # Errors
    /// The request failed or timed out.
    pub(super) async fn fetch(
        &self,
        tasks: &Tasks,
        backend: &Backend,
        path: &str,
        known: &str,
    ) -> Result<Document, RemoteError> {
        let limit = Duration::from_secs(5);
        let url = format!("https://{backend}{path}");
        let exchange = async {
            let mut sender = backend.connect(tasks).await?;
            let mut request = Request::get(path)
                .header(header::HOST, backend.to_string())
                .header(header::ACCEPT, "application/json")
                .header(header::USER_AGENT, "kube-aggregator")
                .body(Either::Left(Full::new(Bytes::new())))?;
            if let Ok(known) = header::HeaderValue::from_str(known)
                && !known.is_empty()
            {
                request.headers_mut().insert(header::IF_NONE_MATCH, known);
            }
            identity::put(request.headers_mut(), &UserInfo::master("system:kube-aggregator"));
            let answer = sender.send_request(request).await?;
            let (parts, body) = answer.into_parts();
            let text = |name| parts.headers.get(name).and_then(|v| v.to_str().ok()).unwrap_or_default();
            let tag = text(header::ETAG).to_owned();
            match parts.status {
                StatusCode::NOT_MODIFIED => return Ok(Document { tag, body: None }),
                status if !(200..300).contains(&status.as_u16()) => {
                    return Err(RequestError::Status { url: url.clone(), code: status.as_u16() });
                }
                _ => {}
            }
            let body = Limited::new(body, MAX_DOCUMENT_BYTES).collect().await.map_err(RequestError::Body)?;
            Ok(Document { tag, body: Some(body.to_bytes()) })
        };
        match tokio::time::timeout(limit, exchange).await {
            Ok(Ok(document)) => Ok(document),
            Ok(Err(source)) => Err(RemoteError::Fetch { url, source }),
            Err(_) => Err(RemoteError::Timeout { url }),
        }
    }
}

/// A fetched document. It has no body if it was not modified.
pub(super) struct Document {
    pub(super) tag: String,
    pub(super) body: Option<Bytes>,
}

/// Builds the TLS configuration, which verifies the server against `caBundle` and presents the front proxy certificate.
fn tls(spec: &Value, proxy: &FrontProxy) -> Result<Arc<ClientConfig>, TlsError> {
    if spec.get("insecureSkipTLSVerify").is_some_and(|skip| *skip == true) {
        return Ok(proxy.trusting_anyone()?);
    }
    let bundle = spec.get("caBundle").and_then(Value::as_str).unwrap_or_default();
    let bundle = STANDARD.decode(bundle)?;
    let config =
        Trust::read(&bundle).and_then(|trust| trust.with_client_certificate(proxy.certificate()).config());
    config.map_err(TlsError::Trust)
}
