//! What a request passes before anybody works on it: who asks, whether there is a seat for him, whether he may; and how long
//! the work may take.

use super::{HttpRequest, Others, status_response};
use crate::aggregation;
use crate::authn::{Certificate, bearer};
use crate::authz::{AGENT, Attributes, Selection};
use crate::body::{self, ResponseBody};
use crate::core::{Core, RequestCx};
use crate::fairness::{self, Judged};
use crate::gzip;
use crate::handlers;
use crate::host_paths;
use crate::impersonate;
use crate::pages::{self, Door, browser, logins};
use crate::path::{self, ResourcePath, Route};
use crate::query::Query;
use crate::status;
use http::{HeaderValue, Method, Response, header};
use hyper::service::Service;
use orlop_apimachinery::user::GROUP_UNAUTHENTICATED;
use orlop_apimachinery::{Reason, Status, UserInfo};
use orlop_pki::Shown;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

/// One of the requests in flight.
struct InFlight<'a>(&'a AtomicI64);

impl<'a> InFlight<'a> {
    fn enter(count: &'a AtomicI64) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Answers a request, or says why not.
pub(super) async fn pass(
    core: &Arc<Core>,
    others: &Others,
    certificate: &Certificate,
    request: HttpRequest,
    route: Route,
    verb: &'static str,
    stream: bool,
) -> Result<Response<ResponseBody>, Status> {
    let (door, is_browser) = (Door::of(core, &request.path), browser::is_browser(&request.headers));
    let packs = is_browser && !stream && gzip::is_accepted(&request.headers);
    let mut way = Way { door, route, verb, stream, certificate, user: None };
    let none;
    if door == Door::Link {
        let (user, path) = logins::follow(core, &request.path).await?;
        let verb = path::verb(&request.method, &path, false);
        way = Way { route: Route::Resource(path), verb, stream: true, user: Some(user), ..way };
    } else if door == Door::Public {
        way.user = Some(Arc::new(UserInfo::anonymous()));
    } else if is_browser && !matches!(certificate.shown, Shown::Nothing) {
        if bearer(&request.headers).is_some() {
            // Who logs in by a token means that one.
            none = core.authenticator.certificate(&[]);
            way.certificate = &none;
        } else if browser::is_foreign(&request.headers) {
            return Err(Status::failure(Reason::Forbidden, FOREIGN));
        }
    }
    let mut response = go(core, others, request, way).await?;
    match door {
        Door::Link => browser::confine_linked(response.headers_mut()),
        Door::Api | Door::Question if is_browser => browser::confine(response.headers_mut()),
        Door::Api | Door::Question | Door::Public => {}
    }
    Ok(if packs && door != Door::Link { browser::packed(response).await } else { response })
}

const FOREIGN: &str = "a browser's certificate does not count for requests that another site's page makes";

/// What a request is taken for.
struct Way<'a> {
    door: Door,
    route: Route,
    verb: &'static str,
    stream: bool,
    certificate: &'a Certificate,
    /// Where the door has said who asks.
    user: Option<Arc<UserInfo>>,
}

async fn authenticate(
    core: &Core,
    certificate: &Certificate,
    request: &HttpRequest,
) -> Result<Option<Arc<UserInfo>>, Status> {
    let token = core.pages.get().and_then(|_| bearer(&request.headers));
    match token.as_deref().and_then(|token| token.strip_prefix(logins::SESSION)) {
        Some(session) => logins::user(core, session).await,
        None => Ok(core.authenticator.authenticate(certificate, &request.headers, &request.path).await),
    }
}

async fn go(
    core: &Arc<Core>,
    others: &Others,
    request: HttpRequest,
    Way { door, route, verb, stream, certificate, user }: Way<'_>,
) -> Result<Response<ResponseBody>, Status> {
    let timeout = if stream { core.config.request_timeout } else { patience(core, &request.query)? };
    let mutating = !matches!(request.method, Method::GET | Method::HEAD | Method::OPTIONS);
    let count = if mutating { &core.metrics.mutating } else { &core.metrics.reading };
    let _counted = (!stream).then(|| InFlight::enter(count));
    let known = match user {
        Some(user) => Some(user),
        None => authenticate(core, certificate, &request).await?,
    };
    let path = request.path.clone();
    let selected = match &route {
        Route::Resource(path) => selected_name(&request.query, path, verb),
        Route::Other => None,
    };
    let verb = match &route {
        Route::Resource(path) if path.subresource == "proxy" || verb.is_empty() => proxied(verb),
        _ => verb,
    };
    let attributes = match &route {
        Route::Other => Attributes { verb, path: &path, ..Attributes::default() },
        Route::Resource(path) => Attributes {
            verb,
            group: &path.group,
            version: &path.version,
            resource: &path.resource,
            subresource: &path.subresource,
            namespace: &path.namespace,
            name: selected.as_deref().unwrap_or(&path.name),
            path: "",
        },
    };
    let audit = request.audit.clone();
    if let Some(record) = &audit {
        record.begin(known.as_deref(), &attributes).await;
    }
    let known = known.ok_or_else(status::unauthorized)?;
    let is_anonymous = known.in_group(GROUP_UNAUTHENTICATED);
    if !is_anonymous {
        request.keep_connection();
    }
    let user = match door {
        Door::Api | Door::Question => impersonate::effective(core, known.clone(), &request.headers).await?,
        Door::Public | Door::Link => known.clone(),
    };
    if let Some(record) = audit.as_ref().filter(|_| !Arc::ptr_eq(&known, &user)) {
        record.impersonated(&user);
    }
    let agent = request.header(header::USER_AGENT).unwrap_or_default().to_owned();
    let mut cx = RequestCx { audit, ..RequestCx::new(user, &agent) };
    // The start of a watch, or of an anonymous client's stream, takes a seat and has a deadline like any other request.
    let is_unbounded = stream && verb != "watch" && !is_anonymous;
    let (judged, seat) = if is_unbounded {
        (Judged::default(), Ok(None))
    } else {
        let width = || match &route {
            Route::Resource(path) => fairness::width(core, path, verb, &request.query),
            Route::Other => 1,
        };
        core.fairness.enter(&cx.user, &attributes, width).await
    };
    let seat = match seat {
        Ok(seat) => seat,
        Err(why) => {
            core.metrics.rejected.fetch_add(1, Ordering::Relaxed);
            let path = pages::without_secret(&path);
            tracing::debug!(user = cx.user.name, verb, %path, ?why, "a request found no seat");
            return Ok(judged.shown(status_response(&status::too_many_requests())));
        }
    };
    let work = async {
        match door {
            Door::Public => return pages::public(core, request).await,
            Door::Question => return pages::question(core, (&cx.user, certificate), request).await,
            Door::Api | Door::Link => {}
        }
        let selection = Selection {
            fields: request.query.get("fieldSelector"),
            labels: request.query.get("labelSelector"),
            is_agent: cx.agent == AGENT,
        };
        cx.peer_view =
            core.authorize_selection(cx.audit.as_deref(), &cx.user, &attributes, &selection).await?;
        if stream {
            request.keep_connection();
        }
        match &route {
            Route::Other => {
                if let Some(remote) = core.aggregation.of_path(&path) {
                    return aggregation::answer(core, &cx, request, &remote).await;
                }
                // What comes below it may have a body, which is read as a resource's.
                if request.path.starts_with("/orlop/") {
                    return host_paths::answer(core, request).await;
                }
                let Ok(answer) = others.call(request.for_router()?).await;
                Ok(answer.map(body::of_axum))
            }
            Route::Resource(path) => {
                if let Some(remote) = core.aggregation.remote(&path.group, &path.version) {
                    return aggregation::answer(core, &cx, request, &remote).await;
                }
                handlers::resource(core, &cx, request, path, verb).await
            }
        }
    };
    let done = if is_unbounded {
        work.await
    } else {
        tokio::time::timeout(timeout, work).await.unwrap_or_else(|_| Err(status::timeout()))
    };
    drop(seat);
    // Whoever is refused is warned, too.
    let mut response = done.unwrap_or_else(|status| status_response(&status));
    for warning in cx.warnings.lock().iter() {
        let text = warning.replace('\\', "\\\\").replace('"', "\\\"");
        let text: String = text.chars().filter(|c| !c.is_control()).collect();
        if let Ok(value) = HeaderValue::from_str(&format!("299 - \"{text}\"")) {
            response.headers_mut().append(header::WARNING, value);
        }
    }
    Ok(judged.shown(response))
}

/// How long a request may take: as long as the client says, and the server allows.
fn patience(core: &Core, query: &Query) -> Result<Duration, Status> {
    let most = core.config.request_timeout;
    let text = query.get("timeout");
    if text.is_empty() {
        return Ok(most);
    }
    let nanos = orlop_cel::parse_duration(text).ok_or_else(|| {
        let why = "invalid timeout specified in the request URL";
        Status::bad_request(format!("{why} - time: invalid duration {text:?}"))
    })?;
    let asked = u64::try_from(nanos).ok().filter(|nanos| *nanos > 0).map(Duration::from_nanos);
    Ok(asked.map_or(most, |asked| asked.min(most)))
}

fn proxied(verb: &'static str) -> &'static str {
    match verb {
        "list" | "watch" => "get",
        "deletecollection" => "delete",
        other => other,
    }
}

/// A list or watch that selects one name is authorized for that name.
fn selected_name(query: &Query, path: &ResourcePath, verb: &str) -> Option<String> {
    if !path.name.is_empty() || !matches!(verb, "list" | "watch" | "deletecollection") {
        return None;
    }
    let selector = orlop_apimachinery::FieldSelector::parse(query.get("fieldSelector")).ok()?;
    selector.exact("metadata.name").map(str::to_owned)
}
