//! Sends requests to one endpoint.

use crate::address::Resolver;
use crate::credentials::{Credentials, CredentialsError, NAMESPACE};
use crate::endpoint::{self, EffectiveLimits, Endpoint, EndpointError};
use crate::error::{ClientError, GatewayError};
use crate::health::{Failure, Health, Reason};
use crate::limiter::{Limiter, Permit};
use crate::redaction::Redactor;
use crate::retry_after::Pauses;
use crate::tls;
use http::header::ACCEPT_ENCODING;
use http::{HeaderMap, HeaderValue, StatusCode};
use orlop_apimachinery::ErrorChain;
use orlop_client::{Api, ApiClient};
use orlop_container::image::reference::ImageName;
use orlop_telemetry::metrics::Exposition;
use orlop_types::core::v1::Secret;
use parking_lot::Mutex;
use reqwest::{Client, Url};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A request that its caller cancels after this time counts as slow. The caller's deadline can precede the timeout.
const SLOW_IF_CANCELLED: Duration = Duration::from_secs(1);

/// What the clients of all endpoints share.
pub(crate) struct Shared {
    pub(crate) api: Arc<dyn ApiClient>,
    pub(crate) in_flight: Arc<AtomicUsize>,
    pub(crate) health_changed: Arc<Notify>,
}

/// Whose credentials a request has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Identity {
    Anonymous,
    /// The endpoint's credentials are added, if it has a Secret.
    Endpoint,
    /// It contains a pod's credentials. They could be the cause of any failure, so the result neither changes the
    /// endpoint's health nor pauses other requests.
    Pod,
}

/// A request whose URL is within the endpoint's grant.
pub(crate) struct Outgoing<'a> {
    pub(crate) request: reqwest::Request,
    /// The namespace that is charged for it.
    pub(crate) namespace: &'a str,
    pub(crate) identity: Identity,
    /// Selects the entry if the endpoint's Secret is an image pull secret.
    pub(crate) image: Option<&'a ImageName>,
    /// Knows the secrets that the request already contains.
    pub(crate) redactor: Redactor,
    /// Checked after all waiting, immediately before the request is sent.
    pub(crate) is_leader: &'a (dyn Fn() -> bool + Sync),
}

impl<'a> Outgoing<'a> {
    pub(crate) fn new(request: reqwest::Request, namespace: &'a str) -> Self {
        Self {
            request,
            namespace,
            identity: Identity::Endpoint,
            image: None,
            redactor: Redactor::default(),
            is_leader: &|| true,
        }
    }
}

/// A response that may still contain credentials.
pub(crate) struct Incoming {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
    pub(crate) redactor: Redactor,
}

impl Incoming {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

/// An endpoint of one plugin, with its connections, limits and health.
pub(crate) struct EndpointClient {
    pub(crate) plugin: String,
    pub(crate) endpoint: Endpoint,
    pub(crate) base: Url,
    pub(crate) limits: EffectiveLimits,
    pub(crate) health: Health,
    pub(crate) api: Arc<dyn ApiClient>,
    http: OnceLock<Result<Client, Arc<ClientError>>>,
    limiter: Limiter,
    pauses: Mutex<Pauses>,
    is_revoked: AtomicBool,
}

impl EndpointClient {
    pub(crate) fn new(plugin: &str, endpoint: &Endpoint, shared: &Shared) -> Result<Self, EndpointError> {
        endpoint.check()?;
        let limits = endpoint.effective_limits();

        Ok(Self {
            plugin: plugin.to_owned(),
            endpoint: endpoint.clone(),
            base: endpoint::parse(&endpoint.url)?,
            limits,
            health: Health::new(shared.health_changed.clone()),
            api: shared.api.clone(),
            http: OnceLock::new(),
            limiter: Limiter::new(limits, shared.in_flight.clone()),
            pauses: Mutex::default(),
            is_revoked: AtomicBool::new(false),
        })
    }

    /// Fails the requests that have not been sent yet.
    pub(crate) fn revoke(&self) {
        self.is_revoked.store(true, Ordering::SeqCst);
    }

    pub(crate) fn expose(&self, out: &mut Exposition) {
        let labels = [("plugin", self.plugin.as_str()), ("endpoint", self.endpoint.label())];
        self.health.expose(out, &labels);

        let in_flight = self.limiter.in_flight() as u64;
        out.gauge(
            "orlop_plugin_endpoint_requests_in_flight",
            "Requests to an endpoint in progress.",
            &labels,
            in_flight,
        );
    }

    /// Sends a request once. Cancel-safe, but the server may have received a cancelled request.
    pub(crate) async fn send(&self, outgoing: Outgoing<'_>) -> Result<Incoming, GatewayError> {
        let identity = outgoing.identity;
        let mut attempt =
            Attempt { health: &self.health, identity, start: Instant::now(), phase: Phase::Waiting };
        let has_credentials = identity == Identity::Endpoint && !self.endpoint.secret_name.is_empty();

        let result = async {
            let _permit = self.wait_for_turn(outgoing.namespace).await?;
            attempt.start = Instant::now();
            attempt.phase = Phase::Sending;
            let exchange = timeout(self.limits.timeout, self.exchange(outgoing, has_credentials));
            exchange.await.map_err(|_| GatewayError::Timeout(self.limits.timeout))?
        }
        .await;

        attempt.phase = Phase::Finished;
        let duration = attempt.start.elapsed();
        match &result {
            Ok(response) => {
                let is_authenticated = has_credentials || identity == Identity::Pod;
                attempt.record(duration, self.classify(response.status, duration, is_authenticated));
            }
            Err(error) => {
                if let Some(failure) = error.failure() {
                    attempt.record(duration, Some(failure));
                }
            }
        }
        result
    }

    async fn wait_for_turn<'a>(&'a self, namespace: &'a str) -> Result<Permit<'a>, GatewayError> {
        let deadline = Instant::now() + self.limits.timeout;
        let pause_end = || self.pauses.lock().end(namespace);

        loop {
            match pause_end() {
                Some(end) if end >= deadline => return Err(GatewayError::RetryAfter),
                Some(end) => tokio::time::sleep_until(end).await,
                None => {}
            }

            // A pause can begin while the request is queued.
            let permit = timeout_at(deadline, self.limiter.acquire(namespace)).await;
            let permit = permit.map_err(|_| GatewayError::Throttled)?;
            if pause_end().is_none() {
                return Ok(permit);
            }
        }
    }

    async fn exchange(
        &self,
        outgoing: Outgoing<'_>,
        has_credentials: bool,
    ) -> Result<Incoming, GatewayError> {
        let Outgoing { mut request, namespace, identity, image, mut redactor, is_leader } = outgoing;
        if has_credentials {
            self.credentials(request.url(), image).await?.apply(&self.base, &mut request, &mut redactor);
        }

        if self.is_revoked.load(Ordering::SeqCst) {
            return Err(GatewayError::Revoked);
        }
        if !is_leader() {
            return Err(GatewayError::NotLeader);
        }

        let response = self.transfer(request, redactor).await?;
        // Cloud plugins handle the header themselves.
        let may_pause = self.endpoint.is_named() && identity != Identity::Pod;
        if let Some(value) = response.header("retry-after").filter(|_| may_pause) {
            self.pauses.lock().observe(namespace, response.status, value);
        }
        Ok(response)
    }

    /// Reads the Secret for every request, so that a change takes effect immediately.
    async fn credentials(&self, url: &Url, image: Option<&ImageName>) -> Result<Credentials, GatewayError> {
        let name = &self.endpoint.secret_name;
        let credentials = match Api::<Secret>::namespaced(&*self.api, NAMESPACE).get(name).await {
            Ok(secret) => Credentials::read(&secret, &self.plugin, &self.endpoint, url, image),
            Err(error) if error.is_not_found() => Err(CredentialsError::NotFound),
            Err(error) if error.is(orlop_apimachinery::Reason::Forbidden) => {
                Err(CredentialsError::Forbidden(self.plugin.to_string()))
            }
            Err(error) => Err(CredentialsError::Read(Box::new(error))),
        };
        credentials.map_err(|source| GatewayError::Secret { name: name.clone(), source })
    }

    async fn transfer(
        &self,
        mut request: reqwest::Request,
        redactor: Redactor,
    ) -> Result<Incoming, GatewayError> {
        // Without this header, a server may use any encoding.
        request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));

        let origin = request.url().origin();
        let failed = |error: reqwest::Error| {
            let redacted = redactor.text(ErrorChain(&error.without_url()).to_string().as_bytes());
            let is_untrusted = redacted.contains("invalid peer certificate");
            let advice =
                if is_untrusted { "; see certificateAuthority and fingerprint of the endpoint" } else { "" };
            GatewayError::Transfer { origin: origin.ascii_serialization(), redacted, advice }
        };

        let mut response = self.http()?.execute(request).await.map_err(failed)?;
        let headers = std::mem::take(response.headers_mut());
        if headers.get_all("content-encoding").iter().any(|coding| coding != "identity") {
            return Err(GatewayError::Compressed);
        }

        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            if body.len() + chunk.len() > self.limits.response_bytes {
                return Err(GatewayError::ResponseTooLarge(self.limits.response_bytes));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(Incoming { status: response.status(), headers, body, redactor })
    }

    fn http(&self) -> Result<&Client, GatewayError> {
        let build = || {
            let mut builder = Client::builder()
                .tls_backend_preconfigured(tls::config(&self.endpoint)?)
                .https_only(self.base.scheme() == "https")
                .no_proxy()
                .redirect(reqwest::redirect::Policy::none())
                .connect_timeout(CONNECT_TIMEOUT)
                .user_agent(concat!("orlop/", env!("CARGO_PKG_VERSION")));

            // The BMCs that cloud plugins call can have link-local addresses.
            if self.endpoint.is_named() {
                builder = builder.dns_resolver(Resolver::new(self.api.clone()));
            }
            builder.build().map_err(ClientError::Http)
        };

        let client = self.http.get_or_init(|| build().map_err(Arc::new));
        client.as_ref().map_err(|error| GatewayError::Client(error.clone()))
    }

    /// Returns the problem of the endpoint that a response shows. A status such as 404 concerns only the request.
    fn classify(&self, status: StatusCode, duration: Duration, has_credentials: bool) -> Option<Failure> {
        let slow = self.limits.timeout / 2;
        let reason = match status.as_u16() {
            401 | 403 if has_credentials => Reason::Unauthorized,
            429 => Reason::Throttled,
            500.. => Reason::Failing,
            _ if duration > slow => {
                return Some(Failure {
                    reason: Reason::Slow,
                    message: format!("a response took more than {slow:?}"),
                });
            }
            _ => return None,
        };
        Some(Failure { reason, message: format!("the server responded with {status}") })
    }
}

enum Phase {
    Waiting,
    Sending,
    Finished,
}

/// Records a request that its caller cancels.
struct Attempt<'a> {
    health: &'a Health,
    identity: Identity,
    start: Instant,
    phase: Phase,
}

impl Attempt<'_> {
    fn record(&self, duration: Duration, failure: Option<Failure>) {
        match self.identity {
            Identity::Pod => self.health.count(duration, failure),
            Identity::Anonymous | Identity::Endpoint => self.health.record(duration, failure),
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let duration = self.start.elapsed();
        let failure = match self.phase {
            _ if duration < SLOW_IF_CANCELLED => return,
            Phase::Finished => return,
            Phase::Waiting => GatewayError::Throttled.failure(),
            Phase::Sending => {
                let message = "the server did not respond before the decision ended".to_owned();
                Some(Failure { reason: Reason::Slow, message })
            }
        };
        self.record(duration, failure);
    }
}
