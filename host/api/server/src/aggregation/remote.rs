//! One server that extends the API, and what it has told of itself.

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

/// Bytes of a document that is read here.
const MAX_DOCUMENT_BYTES: usize = 32 << 20;

/// See the module.
pub(crate) struct Remote {
    /// Of the APIService.
    pub(crate) name: Box<str>,
    pub(crate) group: Box<str>,
    pub(crate) version: Box<str>,
    /// `groupPriorityMinimum` and `versionPriority`
    pub(crate) priority: (i64, i64),
    /// Whether the APIService says that it can be reached.
    pub(crate) is_available: bool,
    pub(super) service: Service,
    spec: Value,
    tls: Result<Arc<ClientConfig>, String>,
    discovered: Arc<Mutex<Discovered>>,
}

/// Where it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Service {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) port: i64,
}

/// What a server has told.
#[derive(Clone, Default)]
pub(crate) struct Discovered {
    /// Its resources as aggregated discovery has them.
    pub(crate) resources: Option<Arc<Value>>,
    /// Where its document of OpenAPI v3 is, with the hash.
    pub(crate) openapi_v3: Option<String>,
    /// Its paths and definitions of OpenAPI v2, with their `ETag`.
    pub(crate) openapi_v2: Option<(String, Arc<Value>)>,
}

impl Remote {
    /// `None` for an APIService that this server answers for. `before` is what it was until now.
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
            None => tls(spec, proxy),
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

    /// Whether it is the same server, spoken with in the same way.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.spec == other.spec
    }

    /// What it has told until now.
    pub(crate) fn discovered(&self) -> Discovered {
        self.discovered.lock().clone()
    }

    pub(super) fn tell(&self, change: impl FnOnce(&mut Discovered)) {
        change(&mut self.discovered.lock());
    }

    /// `/apis/<group>/<version>`
    pub(crate) fn root(&self) -> String {
        if self.group.is_empty() {
            return format!("/api/{}", self.version);
        }
        format!("/apis/{}/{}", self.group, self.version)
    }

    /// Its endpoints, from a random one on.
    ///
    /// # Errors
    /// Why there is none.
    pub(super) fn backends(&self, aggregation: &Aggregation) -> Result<Vec<Backend>, String> {
        let Service { namespace, name, port } = &self.service;
        #[cfg(test)]
        let found = match aggregation.places.lock().clone() {
            places if places.is_empty() => endpoints(&aggregation.cache, namespace, name, *port)?,
            places => places,
        };
        #[cfg(not(test))]
        let found = endpoints(&aggregation.cache, namespace, name, *port)?;
        let tls = self.tls.clone()?;
        let server = ServerName::try_from(format!("{name}.{namespace}.svc")).map_err(|e| e.to_string())?;
        let backend = |place: &SocketAddr| Backend {
            ip: place.ip(),
            port: place.port(),
            tls: Some(tls.clone()),
            name: Some(server.clone()),
        };
        let mut backends: Vec<Backend> = found.iter().map(backend).collect();
        if !backends.is_empty() {
            let first = rand::random_range(0..backends.len());
            backends.rotate_left(first);
        }
        Ok(backends)
    }

    /// Asks one of its endpoints for a document, as this server itself.
    ///
    /// # Errors
    /// Why there is none, in the words of upstream's controller.
    pub(super) async fn fetch(
        &self,
        tasks: &Tasks,
        backend: &Backend,
        path: &str,
        known: &str,
    ) -> Result<Document, String> {
        let limit = Duration::from_secs(5);
        let url = format!("https://{backend}{path}");
        let exchange = async {
            let mut sender = backend.connect(tasks).await.map_err(|e| e.to_string())?;
            let mut request = Request::get(path)
                .header(header::HOST, backend.to_string())
                .header(header::ACCEPT, "application/json")
                .header(header::USER_AGENT, "kube-aggregator")
                .body(Either::Left(Full::new(Bytes::new())))
                .map_err(|e| e.to_string())?;
            if let Ok(known) = header::HeaderValue::from_str(known)
                && !known.is_empty()
            {
                request.headers_mut().insert(header::IF_NONE_MATCH, known);
            }
            identity::put(request.headers_mut(), &UserInfo::master("system:kube-aggregator"));
            let answer = sender.send_request(request).await.map_err(|e| e.to_string())?;
            let (parts, body) = answer.into_parts();
            let text = |name| parts.headers.get(name).and_then(|v| v.to_str().ok()).unwrap_or_default();
            let tag = text(header::ETAG).to_owned();
            match parts.status {
                StatusCode::NOT_MODIFIED => return Ok(Document { tag, body: None }),
                status if !(200..300).contains(&status.as_u16()) => {
                    return Err(format!("bad status from {url}: {}", status.as_u16()));
                }
                _ => {}
            }
            let body = Limited::new(body, MAX_DOCUMENT_BYTES).collect().await.map_err(|e| e.to_string())?;
            Ok(Document { tag, body: Some(body.to_bytes()) })
        };
        match tokio::time::timeout(limit, exchange).await {
            Ok(Ok(document)) => Ok(document),
            Ok(Err(why)) => Err(format!("failing or missing response from {url}: {why}")),
            Err(_) => Err(format!(
                "failing or missing response from {url}: Get {url:?}: context deadline exceeded (Client.Timeout exceeded while awaiting headers)"
            )),
        }
    }
}

/// A document, or that it is what it was.
pub(super) struct Document {
    pub(super) tag: String,
    pub(super) body: Option<Bytes>,
}

/// How to speak with it: it shows a certificate of `caBundle`, and this server that of the front proxy.
fn tls(spec: &Value, proxy: &FrontProxy) -> Result<Arc<ClientConfig>, String> {
    if spec.get("insecureSkipTLSVerify").is_some_and(|skip| *skip == true) {
        return proxy.trusting_anyone().map_err(|e| e.to_string());
    }
    let bundle = spec.get("caBundle").and_then(Value::as_str).unwrap_or_default();
    let bundle = STANDARD.decode(bundle).map_err(|e| format!("caBundle: {e}"))?;
    Trust::read(&bundle)?.showing(proxy.certificate()).config()
}
