//! Proxies one request: finds its route, sends it to an endpoint, and returns the response.

pub(crate) mod body;
pub(crate) mod headers;
pub(crate) mod origin;
pub(crate) mod timer;

use crate::access::Verdict;
use crate::backends::{Backend, Protocol};
use crate::balance;
use crate::http1::Stream;
use crate::pattern::Throttled;
use crate::policy::ACME_CHALLENGE;
use crate::pool::{Connection, Endpoint, SendError};
use crate::request_line::percent_encoded;
use crate::server::Client;
use crate::table::{Route, Table, normalize};
use crate::template::Context;
use body::{Download, Upload};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, LOCATION, SET_COOKIE, UPGRADE};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body_util::{Either, Full};
use hyper::body::{Body, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use origin::Origin;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;

/// The maximum number of connection attempts for one request.
const MAX_ATTEMPTS: usize = 3;
/// How often the deadline is evaluated during an upload. It can move closer, because the read timeout replaces the send
/// timeout once the upload is complete.
const UPLOAD_RECHECK: Duration = Duration::from_secs(1);

type HttpResponse = Response<Either<Download, Full<Bytes>>>;

/// An error response that the ingress generates itself.
#[derive(Clone, Copy)]
pub(crate) struct Refusal(pub(crate) StatusCode, pub(crate) &'static str);

pub(crate) const MALFORMED: Refusal = Refusal(StatusCode::BAD_REQUEST, "the host or the path is malformed\n");
pub(crate) const NO_ROUTE: Refusal = Refusal(StatusCode::NOT_FOUND, "no route matches this host and path\n");
const CLOSED: Refusal = Refusal(
    StatusCode::FORBIDDEN,
    "the route has a setting that this ingress cannot enforce; see its Events\n",
);
const TOO_LARGE: Refusal = Refusal(StatusCode::PAYLOAD_TOO_LARGE, "the request body is too large\n");
const NO_BACKEND: Refusal =
    Refusal(StatusCode::INTERNAL_SERVER_ERROR, "the route has no valid backend Service\n");
const NO_ENDPOINT: Refusal = Refusal(StatusCode::SERVICE_UNAVAILABLE, "the Service has no ready endpoint\n");
const ISOLATED: Refusal = Refusal(
    StatusCode::SERVICE_UNAVAILABLE,
    "no NetworkPolicy admits the ingress to the Service's endpoints\n",
);
const THROTTLED: Refusal = Refusal(
    StatusCode::SERVICE_UNAVAILABLE,
    "the regular expressions of this host take too long; simplify them\n",
);
const BAD_GATEWAY: Refusal = Refusal(StatusCode::BAD_GATEWAY, "the endpoint did not respond\n");
const GATEWAY_TIMEOUT: Refusal =
    Refusal(StatusCode::GATEWAY_TIMEOUT, "the endpoint did not respond in time\n");

impl From<Refusal> for HttpResponse {
    fn from(Refusal(status, words): Refusal) -> Self {
        let mut answer = Self::new(Either::Right(words.into()));
        *answer.status_mut() = status;
        answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        answer
    }
}

fn redirect(status: StatusCode, location: &str) -> Result<HttpResponse, Refusal> {
    let mut answer = HttpResponse::from(Refusal(status, ""));
    answer.headers_mut().insert(LOCATION, percent_encoded(location).parse().map_err(|_| MALFORMED)?);
    Ok(answer)
}

/// A request's route, and the values that it was matched by.
struct Routed<'a> {
    client: &'a Arc<Client>,
    route: &'a Route,
    origin: &'a Origin,
    authority: Authority,
    /// The path as normalized by [`normalize`].
    path: String,
    begun: Instant,
}

async fn route<'a>(
    table: &'a Table,
    client: &Client,
    request: &Parts,
) -> Result<(&'a Route, Authority, String), Refusal> {
    let mut hosts = request.headers.get_all(HOST).iter();
    let authority = match (request.uri.authority(), hosts.next(), hosts.next()) {
        (Some(authority), _, None) => Some(authority.clone()),
        (None, Some(host), None) => Authority::try_from(host.as_bytes()).ok(),
        (None, None, _) if request.version == Version::HTTP_10 => Some(Authority::from_static("_")),
        _ => None,
    };
    let authority =
        authority.filter(|it| it.host().len() < 256 && !it.as_str().contains('@')).ok_or(MALFORMED)?;
    let path = normalize(request.uri.path())
        .filter(|path| path.starts_with('/') && request.method != "CONNECT")
        .ok_or(MALFORMED)?;
    let host = authority.host().trim_end_matches('.').to_ascii_lowercase();
    let port = table.ports.get(&client.origin.port).filter(|port| port.is_tls == client.origin.is_https);
    let port = port.ok_or(NO_ROUTE)?;

    let mut found = port.find(&host, &path, request);
    if let Err(Throttled(until)) = found {
        tokio::time::sleep_until(until.into()).await;
        found = port.find(&host, &path, request);
    }
    let route = found.map_err(|_| THROTTLED)?.ok_or(NO_ROUTE)?;
    Ok((route, authority, path.into_owned()))
}

pub(crate) async fn answer(client: Arc<Client>, request: Request<Incoming>) -> HttpResponse {
    let (begun, (mut request, body)) = (Instant::now(), request.into_parts());
    let (body, table) = (Upload::new(&request, body), client.served.table.load_full());
    let forwarded = client.origin.forwarded(&request.headers, &table.settings.trusted_proxies);
    let origin = forwarded.as_ref().unwrap_or(&client.origin);
    // Without the query, which may hold secrets.
    let logged = table
        .settings
        .logs
        .then(|| (request.method.clone(), percent_encoded(request.uri.path()).into_owned()));
    // The route is copied, so that a request that waits for long does not keep an old table in memory.
    let found = route(&table, &client, &request)
        .await
        .map(|(route, authority, path)| (route.clone(), authority, path));
    drop(table);
    let (answer, counts, host) = match found {
        Ok((route, authority, path)) => {
            let routed = Routed { client: &client, route: &route, origin, authority, path, begun };
            (routed.respond(&mut request, body).await, route.action.counts.clone(), Some(routed.authority))
        }
        Err(refusal) => (refusal.into(), client.served.unrouted.clone(), None),
    };
    let (status, took) = (answer.status().as_u16(), begun.elapsed());
    counts.add(status, took);
    if let Some((method, path)) = logged {
        let host = host.as_ref().map(Authority::as_str);
        tracing::info!(target: "access", client = ?origin.address.to_string(), %method, host, path, status, ?took, route = counts.route);
    }
    answer
}

impl Routed<'_> {
    fn context<'a>(&'a self, request: &'a Parts) -> Context<'a> {
        Context { request, origin: self.origin, authority: &self.authority }
    }

    async fn respond(&self, request: &mut Parts, body: Upload) -> HttpResponse {
        let (action, policy) = (&self.route.action, &self.route.action.policy);
        let allowed_origin = policy.cors.as_ref().and_then(|cors| cors.allowed_origin(&request.headers));
        let mut answer = match self.immediate(request, allowed_origin.is_some()).transpose() {
            Some(answer) => answer.unwrap_or_else(Into::into),
            None if policy.access.is_open() => {
                self.pass(request, body, Vec::new()).await.unwrap_or_else(Into::into)
            }
            None => {
                let Verdict { refusal, request: granted, response, cookies } =
                    Box::pin(policy.access.check(action, &self.client.served, &self.context(request))).await;
                let mut answer = match refusal {
                    Some(refusal) => refusal.into(),
                    None => Box::pin(self.pass(request, body, granted)).await.unwrap_or_else(Into::into),
                };
                let is_error = answer.status().as_u16() >= 400;
                let cookies = cookies.into_iter().filter(|_| !is_error).map(|cookie| (SET_COOKIE, cookie));
                for (name, value) in response.into_iter().chain(cookies) {
                    answer.headers_mut().append(name, value);
                }
                answer
            }
        };
        if let Some(cors) = &policy.cors {
            cors.apply(allowed_origin, answer.headers_mut());
        }
        answer
    }

    /// The response to a request that never reaches a backend, and that nginx answers before access control too.
    fn immediate(&self, request: &Parts, is_cors: bool) -> Result<Option<HttpResponse>, Refusal> {
        let (action, context) = (&self.route.action, self.context(request));
        if action.is_closed {
            return Err(CLOSED);
        }
        let host = context.public_authority().host();
        // A challenge is fetched over HTTP, but must not be a way to ask for a password there.
        let is_challenge = self.path.starts_with(ACME_CHALLENGE)
            && (action.path.starts_with(ACME_CHALLENGE) || !action.policy.access.authenticates());
        if action.requires_https && !self.origin.is_https && !is_challenge {
            return redirect(
                StatusCode::PERMANENT_REDIRECT,
                &format!("https://{host}{}", context.request_uri()),
            )
            .map(Some);
        }
        if is_cors && request.method == Method::OPTIONS {
            return Ok(Some(Refusal(StatusCode::NO_CONTENT, "").into()));
        }
        if let Some((status, location)) = &action.policy.redirect {
            return redirect(*status, &location.expand(&context)).map(Some);
        }
        let Some(to) = &action.filters.redirect else { return Ok(None) };
        let target = self.route.target(&context, &self.path, request.uri.query())?;
        let host = action.filters.host.as_deref().unwrap_or(host);
        let mut answer =
            redirect(to.status, &to.location(self.origin.is_https, self.origin.port, host, &target))?;
        action.filters.response.apply(answer.headers_mut());
        Ok(Some(answer))
    }

    /// Sends the request to a backend, with the `granted` headers of the authentication service.
    async fn pass(
        &self,
        request: &mut Parts,
        mut body: Upload,
        granted: Vec<(http::HeaderName, HeaderValue)>,
    ) -> Result<HttpResponse, Refusal> {
        let (action, policy) = (&self.route.action, &self.route.action.policy);
        let target = self.route.target(&self.context(request), &self.path, request.uri.query())?;
        if !target.starts_with('/') {
            return redirect(StatusCode::FOUND, &target);
        }
        if policy.max_body_bytes.is_some_and(|max| !body.limit(max)) {
            return Err(TOO_LARGE);
        }
        let pinned = policy.affinity.as_ref().and_then(|affinity| affinity.endpoint_id(&request.headers));
        let (backend, preferred) =
            balance::choose(action, &self.context(request), pinned).ok_or(NO_BACKEND)?;
        let upgrade =
            request.extensions.remove::<OnUpgrade>().zip(headers::requested_upgrade(&request.headers));
        self.address(request, backend, &target, upgrade.as_ref().map(|(_, protocols)| protocols))?;
        request.headers.extend(granted);

        let (progress, begun) = (body.progress(), Instant::now());
        let deadline = action.deadline.map(|deadline| self.begun + deadline);
        let end = || {
            deadline.or_else(|| match progress.as_ref().map(|progress| *progress.lock()) {
                Some(upload) if !upload.is_complete => {
                    let recheck = Instant::now() + UPLOAD_RECHECK;
                    let timeout = policy.send_timeout.or(action.idle_timeout);
                    Some(timeout.map_or(recheck, |timeout| recheck.min(upload.at.max(begun) + timeout)))
                }
                upload => Some(upload.map_or(begun, |upload| upload.at) + action.idle_timeout?),
            })
        };
        let destination = Destination { backend, preferred, connect_timeout: policy.connect_timeout };
        let exchanged = self.client.timer.limit(pin!(exchange(destination, request, body)), end).await;
        if progress.is_some_and(|progress| progress.lock().is_too_large) {
            return Err(TOO_LARGE);
        }
        let mut answer = exchanged.ok_or(GATEWAY_TIMEOUT)??;

        let accepted = answer.headers().get(UPGRADE).cloned();
        headers::strip(answer.headers_mut());
        *answer.version_mut() = Version::HTTP_11;
        if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
            let (front, requested) = upgrade.ok_or(BAD_GATEWAY)?;
            let (back, received) = answer.body_mut().take_upgraded().ok_or(BAD_GATEWAY)?;
            headers::upgrade(answer.headers_mut(), accepted.unwrap_or(requested));
            tokio::spawn(tunnel(self.client.clone(), front, back, received));
        }
        action.filters.response.apply(answer.headers_mut());
        if let Some(affinity) = policy.affinity.as_ref().filter(|_| pinned != Some(answer.body().endpoint.id))
            && let Some(cookie) = affinity.cookie(&answer.body().endpoint, &action.path, self.origin.is_https)
        {
            answer.headers_mut().append(SET_COOKIE, cookie);
        }
        let deadline = deadline.map(|deadline| Box::pin(tokio::time::sleep_until(deadline)));
        let read_timeout = policy.read_timeout;
        Ok(answer.map(|body| Either::Left(Download { body, deadline, read_timeout, pause: None })))
    }

    /// Turns a client's request into one for the backend.
    fn address(
        &self,
        request: &mut Parts,
        backend: &Backend,
        target: &str,
        upgrade: Option<&HeaderValue>,
    ) -> Result<(), Refusal> {
        let (action, policy) = (&self.route.action, &self.route.action.policy);
        headers::prepare(&mut request.headers, self.origin, &self.authority);
        policy.access.strip(&mut request.headers);
        let kind = request
            .headers
            .get(CONTENT_TYPE)
            .and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"));
        let is_http2 =
            upgrade.is_none() && (backend.protocol.is_http2 || matches!(kind, Some([] | [b'+' | b';', ..])));
        let host = action.filters.host.as_deref().unwrap_or(self.authority.as_str());
        headers::address(request, Protocol { is_http2, ..backend.protocol }, host, target)
            .ok_or(MALFORMED)?;
        if let Some(protocols) = upgrade {
            headers::upgrade(&mut request.headers, protocols.clone());
        }
        if let Some(prefix) = &policy.forwarded_prefix {
            request.headers.insert("x-forwarded-prefix", prefix.clone());
        }
        if policy.adds_request_id && !request.headers.contains_key("x-request-id") {
            let id = format!("{:032x}", rand::random::<u128>());
            request.headers.insert("x-request-id", id.parse().map_err(|_| MALFORMED)?);
        }
        action.filters.request.apply(&mut request.headers);
        Ok(())
    }
}

/// Where a request is sent.
pub(crate) struct Destination<'a> {
    pub(crate) backend: &'a Backend,
    /// The endpoint to try first. Otherwise endpoints are used round-robin.
    pub(crate) preferred: Option<Arc<Endpoint>>,
    pub(crate) connect_timeout: Option<Duration>,
}

fn next_endpoint(backend: &Backend) -> Result<Arc<Endpoint>, Refusal> {
    let endpoints = backend.endpoints.load();
    let turn =
        backend.turn.fetch_add(1, Ordering::Relaxed).checked_rem(endpoints.len()).ok_or(NO_ENDPOINT)?;
    let (before, after) = endpoints.split_at(turn);

    let mut open = after.iter().chain(before).filter(|endpoint| !endpoint.is_closed());
    open.clone().find(|endpoint| !endpoint.failed_recently()).or_else(|| open.next()).cloned().ok_or(ISOLATED)
}

/// Sends a request to an endpoint. It is retried only if none of it was sent, or if it has no body and a safe method.
pub(crate) async fn exchange(
    Destination { backend, mut preferred, connect_timeout }: Destination<'_>,
    head: &Parts,
    mut body: Upload,
) -> Result<Response<Connection>, Refusal> {
    let is_http2 = head.version == Version::HTTP_2;
    let is_repeatable = body.is_end_stream() && head.method.is_safe();
    for attempt in 0..MAX_ATTEMPTS {
        // A pooled connection that the endpoint has just closed is no reason to move a client to another one.
        let endpoint =
            preferred.clone().filter(|it| !it.is_closed()).map_or_else(|| next_endpoint(backend), Ok)?;
        let mut connection = match (attempt == 0).then(|| endpoint.reuse(is_http2)).flatten() {
            Some(kept) => kept,
            None => {
                preferred = None;
                match Box::pin(endpoint.connect(is_http2, connect_timeout)).await {
                    Ok(new) => new,
                    Err(error) => {
                        tracing::debug!(%error, endpoint = %endpoint.address, "failed to connect to an endpoint");
                        continue;
                    }
                }
            }
        };
        match connection.send(head, body).await {
            Ok(response) => return Ok(response.map(|()| connection)),
            Err(SendError { cause, unsent }) => {
                tracing::debug!(error = %cause, endpoint = %endpoint.address, "a request to an endpoint failed");
                body = unsent.or_else(|| is_repeatable.then(Upload::empty)).ok_or(BAD_GATEWAY)?;
            }
        }
    }
    Err(BAD_GATEWAY)
}

/// Relays between two upgraded connections, starting with what was already `received` from the backend. The client's
/// connection slot is held until they close.
async fn tunnel(
    _client: Arc<Client>,
    front: OnUpgrade,
    mut back: Box<dyn Stream>,
    received: Bytes,
) -> Option<()> {
    let mut front = TokioIo::new(front.await.ok()?);
    front.write_all(&received).await.ok()?;
    drop(received);
    front.flush().await.ok()?;
    tokio::io::copy_bidirectional(&mut front, &mut back).await.ok().map(drop)
}
