//! One request: from its route to an endpoint, and the answer back.

pub(crate) mod body;
mod headers;

use crate::backends::Backend;
use crate::pool::Connection;
use crate::server::Client;
use crate::table::{Action, Route, normal};
use body::{Download, Upload};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, LOCATION};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderValue, Request, Response, StatusCode, Uri, Version};
use http_body_util::{Either, Full};
use hyper::body::{Body, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::Instant;

/// Connections that one request is tried on.
const TRIES: usize = 3;

type Answer = Response<Either<Download, Full<Bytes>>>;

/// An answer of our own.
struct Refusal(StatusCode, &'static str);

const MALFORMED: Refusal = Refusal(StatusCode::BAD_REQUEST, "the host or the path is malformed\n");
const NO_ROUTE: Refusal = Refusal(StatusCode::NOT_FOUND, "no route has this host and path\n");
const CLOSED: Refusal = Refusal(
    StatusCode::FORBIDDEN,
    "the route asks for access control that this ingress does not implement\n",
);
const NO_BACKEND: Refusal = Refusal(StatusCode::INTERNAL_SERVER_ERROR, "the route leads to no Service\n");
const NO_ENDPOINT: Refusal = Refusal(StatusCode::SERVICE_UNAVAILABLE, "the Service has no ready endpoint\n");
const BROKEN: Refusal = Refusal(StatusCode::BAD_GATEWAY, "the endpoint gave no answer\n");
const LATE: Refusal = Refusal(StatusCode::GATEWAY_TIMEOUT, "the endpoint did not answer in time\n");

impl From<Refusal> for Answer {
    fn from(Refusal(status, words): Refusal) -> Self {
        let mut answer = Self::new(Either::Right(words.into()));
        *answer.status_mut() = status;
        answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        answer
    }
}

/// A request with its route.
struct Routed {
    action: Arc<Action>,
    authority: Authority,
    /// Path and query for the backend.
    target: String,
}

fn route(client: &Client, request: &Parts) -> Result<Routed, Refusal> {
    let mut hosts = request.headers.get_all(HOST).iter();
    let authority = match (request.uri.authority(), hosts.next(), hosts.next()) {
        (Some(authority), _, None) => Some(authority.clone()),
        (None, Some(host), None) => Authority::try_from(host.as_bytes()).ok(),
        (None, None, _) if request.version == Version::HTTP_10 => Some(Authority::from_static("_")),
        _ => None,
    };
    let authority =
        authority.filter(|it| it.host().len() < 256 && !it.as_str().contains('@')).ok_or(MALFORMED)?;
    let path = normal(request.uri.path())
        .filter(|path| path.starts_with('/') && request.method != "CONNECT")
        .ok_or(MALFORMED)?;
    let (table, host) =
        (client.served.table.load(), authority.host().trim_end_matches('.').to_ascii_lowercase());
    let port = table.ports.get(&client.port).filter(|port| port.is_tls == client.is_tls);
    let Route { when, action, .. } =
        port.and_then(|port| port.find(&host, &path, request)).ok_or(NO_ROUTE)?;
    Ok(Routed {
        target: action.filters.target(&path, &when.path, request.uri.query()),
        action: action.clone(),
        authority,
    })
}

pub(crate) async fn answer(client: Arc<Client>, request: Request<Incoming>) -> Answer {
    let (begun, (request, body)) = (Instant::now(), request.into_parts());
    // Without the query, which may hold secrets.
    let logged = client
        .served
        .table
        .load()
        .settings
        .logs
        .then(|| (request.method.clone(), request.uri.path().to_owned()));
    let (answer, routed) = match route(&client, &request) {
        Ok(routed) => {
            (pass(&client, &routed, request, body, begun).await.unwrap_or_else(Into::into), Some(routed))
        }
        Err(refusal) => (refusal.into(), None),
    };
    let counts = routed.as_ref().map_or(&client.served.unrouted, |routed| &routed.action.counts);
    let (status, took) = (answer.status().as_u16(), begun.elapsed());
    counts.add(status, took);
    if let Some((method, path)) = logged {
        let host = routed.as_ref().map(|routed| routed.authority.as_str());
        tracing::info!(target: "access", client = ?client.address, %method, host, path, status, ?took, route = counts.route);
    }
    answer
}

async fn pass(
    client: &Arc<Client>,
    routed: &Routed,
    mut request: Parts,
    body: Incoming,
    begun: Instant,
) -> Result<Answer, Refusal> {
    let (action, filters) = (&routed.action, &routed.action.filters);
    if action.closed.is_some() {
        return Err(CLOSED);
    }
    if let Some(redirect) = &filters.redirect {
        let host = filters.host.as_deref().unwrap_or(routed.authority.host());
        let mut answer = Answer::from(Refusal(redirect.status, ""));
        answer
            .headers_mut()
            .insert(LOCATION, value(&redirect.location(client.is_tls, client.port, host, &routed.target))?);
        filters.response.apply(answer.headers_mut());
        return Ok(answer);
    }
    let backend = choose(action).ok_or(NO_BACKEND)?;
    let upgrade =
        request.extensions.remove::<OnUpgrade>().filter(|_| headers::is_websocket(&request.headers));
    address(&mut request, client, routed, backend, upgrade.is_some())?;
    let moved = (!body.is_end_stream()).then(|| Arc::new(Mutex::new(begun)));
    let request = Request::from_parts(request, Upload(moved.clone().map(|moved| (body, moved))));
    let deadline = action.deadline.map(|deadline| begun + deadline);
    let end =
        || deadline.or_else(|| Some(moved.as_ref().map_or(begun, |moved| *moved.lock()) + action.silence?));
    let (mut answer, connection) = tokio::select! {
        biased;
        answered = exchange(backend, request) => answered?,
        () = until(end) => return Err(LATE),
    };
    headers::strip(answer.headers_mut());
    *answer.version_mut() = Version::HTTP_11;
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        headers::upgrade(answer.headers_mut());
        tokio::spawn(tunnel(client.clone(), upgrade.ok_or(BROKEN)?, hyper::upgrade::on(&mut answer)));
    }
    filters.response.apply(answer.headers_mut());
    let deadline = deadline.map(|deadline| Box::pin(tokio::time::sleep_until(deadline)));
    Ok(answer.map(|body| Either::Left(Download { body, connection: Some(connection), deadline })))
}

fn value(text: &str) -> Result<HeaderValue, Refusal> {
    text.parse().map_err(|_| MALFORMED)
}

/// One backend, by chance and weight.
fn choose(action: &Action) -> Option<&Backend> {
    if let [(1.., only)] = &action.backends[..] {
        return only.as_deref();
    }
    rand::seq::IndexedRandom::choose_weighted(&action.backends[..], &mut rand::rng(), |(weight, _)| *weight)
        .ok()?
        .1
        .as_deref()
}

/// Makes of a request one for the backend.
fn address(
    request: &mut Parts,
    client: &Client,
    Routed { action, authority, target }: &Routed,
    backend: &Backend,
    upgrades: bool,
) -> Result<(), Refusal> {
    let asked = value(authority.as_str())?;
    headers::prepare(&mut request.headers, client, asked.clone());
    let kind =
        request.headers.get(CONTENT_TYPE).and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"));
    let uri = if !upgrades && (backend.is_http2 || matches!(kind, Some([] | [b'+' | b';', ..]))) {
        request.version = Version::HTTP_2;
        request.headers.remove(HOST);
        Uri::try_from(format!(
            "http://{}{target}",
            action.filters.host.as_deref().unwrap_or(authority.as_str())
        ))
    } else {
        request.version = Version::HTTP_11;
        request.headers.insert(HOST, action.filters.host.as_deref().map_or(Ok(asked), value)?);
        Uri::try_from(target)
    };
    request.uri = uri.map_err(|_| MALFORMED)?;
    if upgrades {
        headers::upgrade(&mut request.headers);
    }
    action.filters.request.apply(&mut request.headers);
    Ok(())
}

/// Waits for a time that may move on, or for ever where there is none.
async fn until(end: impl Fn() -> Option<Instant>) {
    loop {
        let Some(at) = end() else { return std::future::pending().await };
        tokio::time::sleep_until(at).await;
        if end() == Some(at) {
            return;
        }
    }
}

/// Asks the next endpoint. A request is sent again only where none of it was sent, or it has no body and changes nothing.
async fn exchange(
    backend: &Backend,
    mut request: Request<Upload>,
) -> Result<(Response<Incoming>, Connection), Refusal> {
    let (endpoints, is_http2) = (backend.endpoints.load_full(), request.version() == Version::HTTP_2);
    for attempt in 0..TRIES {
        let (before, after) = endpoints.split_at(
            backend.turn.fetch_add(1, Ordering::Relaxed).checked_rem(endpoints.len()).ok_or(NO_ENDPOINT)?,
        );
        let endpoint = after
            .iter()
            .chain(before)
            .find(|endpoint| !endpoint.is_shunned())
            .or(after.first())
            .ok_or(NO_ENDPOINT)?;
        let mut connection = match (attempt == 0).then(|| endpoint.reuse(is_http2)).flatten() {
            Some(kept) => kept,
            None => match Box::pin(endpoint.connect(is_http2)).await {
                Ok(new) => new,
                Err(error) => {
                    tracing::debug!(%error, endpoint = %endpoint.address, "no connection");
                    continue;
                }
            },
        };
        let (head, body) = request.into_parts();
        let again = (body.0.is_none() && head.method.is_safe())
            .then(|| Request::from_parts(head.clone(), Upload(None)));
        match connection.send(Request::from_parts(head, body)).await {
            Ok(answer) => return Ok((answer, connection)),
            Err(mut error) => request = error.take_message().or(again).ok_or(BROKEN)?,
        }
    }
    Err(BROKEN)
}

/// Joins two upgraded connections. The client keeps its seat meanwhile.
async fn tunnel(_client: Arc<Client>, front: OnUpgrade, back: OnUpgrade) {
    if let Ok((front, back)) = tokio::try_join!(front, back) {
        _ = tokio::io::copy_bidirectional(&mut TokioIo::new(front), &mut TokioIo::new(back)).await;
    }
}
