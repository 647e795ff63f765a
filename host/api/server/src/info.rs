//! Non-resource paths: discovery, OpenAPI, version, health, metrics and token keys.
//!
//! Requests have already been authorized for their exact path.

mod health;

pub(crate) use health::Health;

use crate::config::Config;
use crate::discovery::{self, Catalog, Served};
use crate::fairness::Fairness;
use crate::metrics::Metrics;
use crate::negotiate::{self, Encoding};
use crate::openapi;
use crate::render;
use crate::response::of_status;
use crate::version;
use axum::Router;
use axum::body::Body;
use axum::extract::{FromRequestParts, Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use orlop_admission::query::Query;
use orlop_apimachinery::Status;
use orlop_cacher::cache::WatchCache;
use orlop_cacher::status;
use orlop_pki::token::TokenIssuer;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::convert::Infallible;
use std::sync::Arc;

/// What the server publishes about itself: its version, its API types and its token keys.
pub(crate) struct Metadata {
    pub(crate) config: Arc<Config>,
    pub(crate) catalog: Catalog,
    pub(crate) documents: openapi::Documents,
    pub(crate) tokens: Arc<TokenIssuer>,
}

/// What `/metrics` reports on.
pub(crate) struct MetricSources {
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) cache: Arc<WatchCache>,
    pub(crate) fairness: Arc<Fairness>,
}

/// An error response with a `Status` body.
pub(crate) struct StatusError(Status);

impl From<Status> for StatusError {
    fn from(status: Status) -> Self {
        Self(status)
    }
}

impl IntoResponse for StatusError {
    fn into_response(self) -> Response {
        of_status(&self.0).map(Body::from)
    }
}

/// Extracts the query string.
struct UrlQuery(Query);

impl<S: Sync> FromRequestParts<S> for UrlQuery {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self(Query::parse(parts.uri.query().unwrap_or_default())))
    }
}

type HandlerResult = Result<Response, StatusError>;

/// Builds the router for non-resource requests.
pub(crate) fn router(metadata: Metadata, health: Health, sources: MetricSources) -> Router {
    let health = Arc::new(health);
    let mut router = Router::new()
        .route("/", get(paths))
        .route("/version", get(version))
        .route("/api", get(|state, headers| listed(state, headers, true)))
        .route("/apis", get(|state, headers| listed(state, headers, false)))
        .route("/api/{version}", get(legacy_resources))
        .route("/apis/{group}", get(group))
        .route("/apis/{group}/{version}", get(resources))
        .route("/openid/v1/jwks", get(token_keys))
        .route("/.well-known/openid-configuration", get(openid_configuration))
        .route("/openapi/v2", get(openapi_v2))
        .route("/openapi/v3", get(openapi_index))
        .route("/openapi/v3/{*document}", get(openapi_v3))
        .route("/metrics", get(metrics).with_state(Arc::new(sources)))
        .route("/metrics/slis", get(health::slis).with_state(health.clone()))
        .route("/metrics/history", get(history));
    for which in health::ENDPOINTS {
        let all = move |state, query| health::report(state, query, which, None);
        let one =
            move |state, Path(check): Path<String>, query| health::report(state, query, which, Some(check));
        router = router
            .route(&format!("/{which}"), get(all).with_state(health.clone()))
            .route(&format!("/{which}/{{check}}"), get(one).with_state(health.clone()));
    }
    router
        .fallback(|| async { StatusError(status::no_such_path()) })
        .method_not_allowed_fallback(|| async { StatusError(status::method_not_allowed()) })
        .with_state(Arc::new(metadata))
}

/// Renders an object as JSON, or as YAML if the client prefers that.
fn show(headers: &HeaderMap, value: &Value) -> HandlerResult {
    let accepted =
        negotiate::accept(text(headers, header::ACCEPT), false, true).map_or(Encoding::Json, |a| a.encoding);
    let json = serde_json::to_vec(value).map_err(|e| Status::internal(e.to_string()))?;
    let (kind, bytes) = match accepted {
        Encoding::Json => ("application/json", json),
        // Only the discovery types have a protobuf encoding.
        Encoding::Protobuf => match render::protobuf::body(&json) {
            Ok(body) => (negotiate::PROTOBUF, body.into_bytes().to_vec()),
            Err(_) => ("application/json", json),
        },
        Encoding::Yaml => ("application/yaml", orlop_yaml::to_string(value).into_bytes()),
    };
    Ok(([(header::CONTENT_TYPE, kind)], bytes).into_response())
}

fn show_known(headers: &HeaderMap, value: Option<Value>) -> HandlerResult {
    show(headers, &value.ok_or_else(status::no_such_path)?)
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name).and_then(|v| v.to_str().ok())
}

async fn paths(State(state): State<Arc<Metadata>>, headers: HeaderMap) -> HandlerResult {
    show(&headers, &json!({"paths": root_paths(&Served::now(&state.catalog))}))
}

async fn version(State(state): State<Arc<Metadata>>, headers: HeaderMap) -> HandlerResult {
    show(&headers, &version::version(&state.config.origin))
}

async fn token_keys(State(state): State<Arc<Metadata>>, headers: HeaderMap) -> HandlerResult {
    show(&headers, &state.tokens.jwks())
}

async fn openid_configuration(State(state): State<Arc<Metadata>>, headers: HeaderMap) -> HandlerResult {
    let uri =
        format!("https://{}:{}/openid/v1/jwks", state.config.advertise_address, state.config.secure_port);
    show(&headers, &state.tokens.openid_configuration(&uri))
}

// === discovery ===

async fn legacy_resources(
    State(state): State<Arc<Metadata>>,
    Path(version): Path<String>,
    headers: HeaderMap,
) -> HandlerResult {
    show_known(&headers, discovery::api_resource_list(&state.catalog.cache.resources.served(), "", &version))
}

async fn group(
    State(state): State<Arc<Metadata>>,
    Path(group): Path<String>,
    headers: HeaderMap,
) -> HandlerResult {
    show_known(&headers, discovery::api_group(&Served::now(&state.catalog), &group))
}

async fn resources(
    State(state): State<Arc<Metadata>>,
    Path((group, version)): Path<(String, String)>,
    headers: HeaderMap,
) -> HandlerResult {
    show_known(
        &headers,
        discovery::api_resource_list(&state.catalog.cache.resources.served(), &group, &version),
    )
}

async fn listed(State(state): State<Arc<Metadata>>, asked: HeaderMap, legacy: bool) -> HandlerResult {
    let served = Served::now(&state.catalog);
    if !discovery::wants_aggregated(text(&asked, header::ACCEPT).unwrap_or_default()) {
        let address = format!("{}:{}", state.config.advertise_address, state.config.secure_port);
        let value =
            if legacy { discovery::api_versions(&address) } else { discovery::api_group_list(&served) };
        let mut response = show(&asked, &value)?;
        response.headers_mut().insert(header::VARY, HeaderValue::from_static("Accept"));
        return Ok(response);
    }
    let bytes = serde_json::to_vec(&discovery::aggregated(&served, legacy))
        .map_err(|e| Status::internal(e.to_string()))?;
    let etag = format!("\"{}\"", hex::encode_upper(Sha256::digest(&bytes)));
    let headers = [
        (header::CONTENT_TYPE, discovery::AGGREGATED),
        (header::VARY, "Accept"),
        (header::ETAG, etag.as_str()),
        (header::CACHE_CONTROL, "public"),
    ];
    Ok(if matches_etag(&asked, &etag) {
        (StatusCode::NOT_MODIFIED, headers).into_response()
    } else {
        (headers, bytes).into_response()
    })
}

fn matches_etag(headers: &HeaderMap, etag: &str) -> bool {
    text(headers, header::IF_NONE_MATCH).is_some_and(|v| v.split(',').any(|t| t.trim() == etag))
}

// === OpenAPI ===

async fn openapi_index(State(state): State<Arc<Metadata>>, headers: HeaderMap) -> HandlerResult {
    show(&headers, &openapi::index(&state.catalog))
}

async fn openapi_v2(
    State(state): State<Arc<Metadata>>,
    headers: HeaderMap,
    UrlQuery(query): UrlQuery,
) -> HandlerResult {
    let accept = text(&headers, header::ACCEPT).unwrap_or_default();
    // Use protobuf if that is the client's first choice.
    if negotiate::clauses(accept)
        .first()
        .is_some_and(|c| openapi::protobuf::ACCEPTED_MEDIA_TYPES.contains(&c.media))
    {
        return rendered_as(
            &headers,
            &query,
            &state.documents.v2_protobuf(&state.catalog)?,
            openapi::protobuf::MEDIA,
        );
    }
    rendered(&headers, &query, &state.documents.v2(&state.catalog)?)
}

async fn openapi_v3(
    State(state): State<Arc<Metadata>>,
    Path(document): Path<String>,
    headers: HeaderMap,
    UrlQuery(query): UrlQuery,
) -> HandlerResult {
    let document =
        state.documents.v3(&state.catalog.cache.resources, &document)?.ok_or_else(status::no_such_path)?;
    rendered(&headers, &query, &document)
}

fn rendered(headers: &HeaderMap, query: &Query, document: &openapi::Document) -> HandlerResult {
    let accept = text(headers, header::ACCEPT).unwrap_or_default();
    let acceptable = accept.is_empty()
        || negotiate::clauses(accept)
            .iter()
            .any(|c| matches!(c.media, "application/json" | "*/*" | "application/*"));
    if !acceptable {
        return Err(negotiate::not_acceptable(&["application/json"]).into());
    }
    rendered_as(headers, query, document, "application/json")
}

fn rendered_as(
    asked: &HeaderMap,
    query: &Query,
    document: &openapi::Document,
    media: &'static str,
) -> HandlerResult {
    let cache = if query.has("hash") { "public, immutable" } else { "no-cache, private" };
    let headers = [
        (header::CONTENT_TYPE, media),
        (header::VARY, "Accept-Encoding, Accept"),
        (header::ETAG, document.etag.as_str()),
        (header::CACHE_CONTROL, cache),
    ];
    if matches_etag(asked, &document.etag) {
        return Ok((StatusCode::NOT_MODIFIED, headers).into_response());
    }
    if crate::gzip::is_accepted(asked) {
        let packed = [(header::CONTENT_ENCODING, "gzip")];
        return Ok((headers, packed, document.compressed.clone()).into_response());
    }
    Ok((headers, openapi::plain(document)?).into_response())
}

fn root_paths(served: &Served) -> Vec<String> {
    let mut out: Vec<String> = [
        "/.well-known/openid-configuration",
        "/api",
        "/api/v1",
        "/apis",
        "/healthz",
        "/livez",
        "/metrics",
        "/metrics/slis",
        "/openapi/v2",
        "/openapi/v3",
        "/openid/v1/jwks",
        "/readyz",
        "/version",
    ]
    .map(str::to_owned)
    .to_vec();
    for (group, versions) in discovery::groups(served).into_iter().filter(|(g, _)| !g.is_empty()) {
        out.push(format!("/apis/{group}"));
        out.extend(versions.iter().map(|v| format!("/apis/{group}/{v}")));
    }
    out.sort();
    out
}

// === metrics ===

async fn metrics(State(sources): State<Arc<MetricSources>>) -> Response {
    (
        [(header::CONTENT_TYPE, orlop_telemetry::metrics::CONTENT_TYPE)],
        crate::metrics::render(&sources.metrics, &sources.cache, &sources.fairness),
    )
        .into_response()
}

async fn history(UrlQuery(query): UrlQuery) -> HandlerResult {
    let figures = serde_json::to_vec(&crate::metrics::history(&query).await?)
        .map_err(|e| Status::internal(e.to_string()))?;
    Ok(([(header::CONTENT_TYPE, "application/json")], figures).into_response())
}
