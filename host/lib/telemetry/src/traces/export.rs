//! Exports spans in batches with OTLP over HTTP, encoded as protobuf.

use super::otlp::{self, KeyValue};
use crate::metrics::{IntCounterVec, counters};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, Uri, header};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use prost::Message;
use rustls::pki_types::ServerName;
use std::str::FromStr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;

const BATCH: usize = 1_024;
/// How long to wait for more spans before sending a batch.
const BATCH_DELAY: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(10);
/// The delay in seconds before each retry of a batch.
const RETRY_DELAYS: [u64; 3] = [1, 2, 4];
/// How long the last spans may delay the shutdown of the process.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn count(result: &str, spans: usize) {
    static SPANS: LazyLock<IntCounterVec> = LazyLock::new(|| {
        counters("orlop_traces_spans_total", "Number of spans that were sent or dropped.", &["result"])
    });
    SPANS.with_label_values(&[result]).inc_by(spans as u64);
}

/// The URL of an OTLP/HTTP collector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    is_secure: bool,
    authority: String,
    host: String,
    port: u16,
    path: String,
}

/// Why a URL is not a valid [`Endpoint`]. The operator must correct the flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EndpointError {
    /// The text is not an `http` or `https` URL with a valid host and port.
    #[error("expected an OTLP/HTTP URL, such as http://collector:4318; gRPC is not supported")]
    InvalidUrl,
    /// The URL has a part that could leak credentials.
    #[error("the URL must not contain a user or a query; put credentials into OTEL_EXPORTER_OTLP_HEADERS")]
    UserOrQuery,
}

/// Why tracing could not be enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// [`Settings::headers`] is malformed. The message omits the value, which may be secret.
    #[error("OTEL_EXPORTER_OTLP_HEADERS must have the form name=value,name=value")]
    InvalidHeaders,
    /// Tracing can be enabled only once in a process.
    #[error("tracing is already enabled")]
    AlreadyStarted,
}

impl FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        let uri: Uri = text.parse().map_err(|_| EndpointError::InvalidUrl)?;
        let (Some(scheme @ ("http" | "https")), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
            return Err(EndpointError::InvalidUrl);
        };
        if authority.as_str().contains('@') || uri.query().is_some() {
            return Err(EndpointError::UserOrQuery);
        }
        let is_secure = scheme == "https";
        let port = match authority.port_u16() {
            Some(port) => port,
            None if authority.as_str() != authority.host() => return Err(EndpointError::InvalidUrl),
            None if is_secure => 443,
            None => 80,
        };
        let host = Some(authority.host().trim_matches(['[', ']']))
            .filter(|host| !host.is_empty())
            .ok_or(EndpointError::InvalidUrl)?;
        let base = uri.path().trim_end_matches('/').trim_end_matches("/v1/traces");
        Ok(Self {
            is_secure,
            authority: authority.to_string(),
            host: host.to_owned(),
            port,
            path: format!("{base}/v1/traces"),
        })
    }
}

/// The tracing configuration.
pub struct Settings {
    /// The collector.
    pub endpoint: Endpoint,
    /// Used if the endpoint is `https`.
    pub tls: Arc<rustls::ClientConfig>,
    /// Headers for each export request: `name=value,name=value`, percent-encoded. They may contain secrets.
    pub headers: String,
    /// The sampling ratio of requests without a `traceparent` header.
    pub requests: f64,
    /// The sampling ratio of pods.
    pub pods: f64,
    /// The resource attributes that describe the process.
    pub resource: Vec<(&'static str, String)>,
}

fn headers(text: &str) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for pair in text.split(',').filter(|pair| !pair.trim().is_empty()) {
        let (name, value) = pair.split_once('=')?;
        let mut value = HeaderValue::try_from(percent_decode_str(value.trim()).collect::<Vec<u8>>()).ok()?;
        value.set_sensitive(true);
        headers.try_insert(HeaderName::try_from(name.trim()).ok()?, value).ok()?;
    }
    Some(headers)
}

pub(super) struct Exporter {
    endpoint: Endpoint,
    headers: HeaderMap,
    tls: Option<TlsConnector>,
    resource: otlp::Resource,
}

/// Why a batch was not exported. Only some values of `Status` are not retried.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error("the collector responded with {0}")]
    Status(StatusCode),
    #[error("the collector did not respond within {TIMEOUT:?}")]
    Timeout,
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error(transparent)]
    ServerName(#[from] rustls::pki_types::InvalidDnsNameError),
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
}

impl Exporter {
    pub(super) fn new(settings: Settings) -> Result<Self, StartError> {
        let headers = headers(&settings.headers).ok_or(StartError::InvalidHeaders)?;
        let tls = settings.endpoint.is_secure.then(|| settings.tls.into());
        let attributes =
            settings.resource.into_iter().map(|(key, value)| KeyValue::text(key, value)).collect();
        Ok(Self { endpoint: settings.endpoint, headers, tls, resource: otlp::Resource { attributes } })
    }

    pub(super) async fn run(self, mut waiting: mpsc::Receiver<Box<otlp::Span>>, cancel: CancellationToken) {
        ["sent", "dropped"].into_iter().for_each(|result| count(result, 0));
        let (mut batch, mut has_failed) = (Vec::new(), false);
        while cancel.run_until_cancelled(waiting.recv_many(&mut batch, BATCH)).await.is_some() {
            if batch.len() < BATCH {
                cancel.run_until_cancelled(sleep(BATCH_DELAY)).await;
            }
            batch.extend(std::iter::from_fn(|| waiting.try_recv().ok()).take(BATCH));
            let (spans, body) = (batch.len(), self.encode(batch.drain(..)));
            let shutdown = async {
                cancel.cancelled().await;
                sleep(SHUTDOWN_TIMEOUT).await;
            };
            let sent = tokio::select! {
                sent = self.post_with_retries(body) => sent,
                () = shutdown => return,
            };
            count(if sent.is_ok() { "sent" } else { "dropped" }, spans);
            if let (Err(error), false) = (&sent, has_failed) {
                tracing::warn!(receiver = self.endpoint.authority, %error, "failed to export spans; spans are dropped until the collector accepts them");
            }
            has_failed = sent.is_err();
        }
        if !waiting.is_empty() {
            let rest = self.encode(std::iter::from_fn(|| waiting.try_recv().ok()).take(BATCH));
            let _ = timeout(SHUTDOWN_TIMEOUT, self.post(rest)).await;
        }
    }

    fn encode(&self, spans: impl Iterator<Item = Box<otlp::Span>>) -> Bytes {
        let scope = Some(otlp::InstrumentationScope { name: "orlop".to_owned() });
        let scope_spans = vec![otlp::ScopeSpans { scope, spans: spans.map(|span| *span).collect() }];
        let resource_spans = vec![otlp::ResourceSpans { resource: Some(self.resource.clone()), scope_spans }];
        otlp::ExportTraceServiceRequest { resource_spans }.encode_to_vec().into()
    }

    /// Sends a batch, and retries the failures that OTLP defines as retryable.
    async fn post_with_retries(&self, body: Bytes) -> Result<(), ExportError> {
        let mut pauses = RETRY_DELAYS.into_iter();
        loop {
            let failure =
                match timeout(TIMEOUT, self.post(body.clone())).await.unwrap_or(Err(ExportError::Timeout)) {
                    Ok(status) if status.is_success() => return Ok(()),
                    Ok(status) if matches!(status.as_u16(), 429 | 502..=504) => ExportError::Status(status),
                    Ok(status) => return Err(ExportError::Status(status)),
                    Err(failure) => failure,
                };
            sleep(Duration::from_secs(pauses.next().ok_or(failure)?)).await;
        }
    }

    async fn post(&self, body: Bytes) -> Result<StatusCode, ExportError> {
        let Endpoint { authority, host, port, path, .. } = &self.endpoint;
        let request = Request::post(path).header(header::HOST, authority);
        let mut request =
            request.header(header::CONTENT_TYPE, "application/x-protobuf").body(Full::new(body))?;
        request.headers_mut().extend(self.headers.clone());
        let stream = TcpStream::connect((host.as_str(), *port)).await?;
        match &self.tls {
            Some(tls) => {
                exchange(tls.connect(ServerName::try_from(host.clone())?, stream).await?, request).await
            }
            None => exchange(stream, request).await,
        }
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
) -> Result<StatusCode, ExportError> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // The connection ends when the sender and the response are dropped.
    let status = async move { sender.send_request(request).await.map(|answer| answer.status()) };
    Ok(tokio::join!(status, connection).0?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_and_headers_are_parsed() {
        let parse = |text: &str| text.parse::<Endpoint>().map(|e| (e.host, e.port, e.path));
        assert_eq!(parse("http://[::1]:4318"), Ok(("::1".into(), 4318, "/v1/traces".into())));
        assert_eq!(
            parse("https://a.example/otlp/v1/traces"),
            Ok(("a.example".into(), 443, "/otlp/v1/traces".into()))
        );
        for bad in [
            "",
            "collector:4317",
            "grpc://a",
            "http://a:99999",
            "http://:1",
            "http://me:secret@a",
            "http://a?key=1",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert_eq!(headers("a=b=, Authorization = Bearer%20x").unwrap()["authorization"], "Bearer x");
        assert_eq!((headers("a"), headers("a=%0a")), (None, None));
    }

    proptest::proptest! {
        #[test]
        fn parsing_any_setting_does_not_panic(text in "(https?://)?[ -~ü]{0,30}") {
            let _ = (text.parse::<Endpoint>(), headers(&text));
        }
    }
}
