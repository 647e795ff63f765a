//! The routes of the node's API, and the handlers for pods, logs, exec, attach and port-forward.

use super::streams::{self, StreamOptions};
use super::{
    Server, auth, cadvisor, configz, health, manifests, metrics, probe_image, stats, system_logs, transfers,
};
use crate::logs::{LogOptions, follow};
use crate::pod::ephemeral::all_containers;
use crate::pod::handle::{ContainerSnapshot, Handle};
use axum::Router;
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequestParts, Path, Request, State};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{any, delete, get, post};
use bytes::Bytes;
use http::request::Parts;
use http::{StatusCode, header};
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::ErrorChain;
use orlop_client::POD_UID_HEADER;
use orlop_types::core::v1::Pod;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::json;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

/// Query parameters, decoded, in order.
pub(super) struct Query(Vec<(String, String)>);

impl Query {
    pub(super) fn parse(query: &str) -> Self {
        let decode = |s: &str| percent_decode_str(&s.replace('+', " ")).decode_utf8_lossy().into_owned();
        Self(
            query
                .split('&')
                .filter(|p| !p.is_empty())
                .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
                .map(|(k, v)| (decode(k), decode(v)))
                .collect(),
        )
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(k, _)| k == name).map(|(_, v)| v.as_str())
    }

    pub(super) fn all(&self, name: &str) -> Vec<String> {
        self.0.iter().filter(|(k, _)| k == name).map(|(_, v)| v.clone()).collect()
    }

    pub(super) fn flag(&self, names: &[&str]) -> bool {
        names.iter().any(|n| matches!(self.get(n), Some("1" | "true" | "True" | "")))
    }
}

impl<S: Sync> FromRequestParts<S> for Query {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::parse(parts.uri.query().unwrap_or_default()))
    }
}

/// The status code and body of an error response.
pub(super) type ErrorResponse = (StatusCode, String);
/// The result of a handler.
pub(super) type HandlerResult = Result<Response, ErrorResponse>;

/// The pod, and the container, that a request is for.
#[derive(Deserialize)]
struct Target {
    namespace: String,
    pod: String,
    /// Clients may put it after the pod's name. A master sends it in a header, because the path of logs has no place for it.
    uid: Option<String>,
    /// Empty for a port-forward.
    #[serde(default)]
    container: String,
}

impl<S: Send + Sync> FromRequestParts<S> for Target {
    type Rejection = PathRejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, PathRejection> {
        let Path(target) = Path::<Self>::from_request_parts(parts, state).await?;
        let from_master = parts.headers.get(POD_UID_HEADER).and_then(|value| value.to_str().ok());
        Ok(Self { uid: target.uid.or(from_master.map(str::to_owned)), ..target })
    }
}

/// Builds the router. Every request passes [`auth`] before it reaches a handler.
pub(super) fn router(server: Server) -> Router {
    let pods = get(|State(server): State<Server>| async move { server.pods(false) });
    let running_pods = get(|State(server): State<Server>| async move { server.pods(true) });
    let reports = [
        ("/configz", get(configz::configz)),
        ("/healthz", get(health::healthz)),
        ("/healthz/{check}", get(health::one_check)),
        ("/pods", pods),
        ("/runningpods", running_pods),
        ("/stats/summary", get(stats::summary)),
    ];

    // Agents request these with and without a final slash.
    let mut router = Router::new();
    for (path, handler) in reports {
        router = router.route(path, handler.clone()).route(&format!("{path}/"), handler);
    }

    router
        .route("/containerLogs/{namespace}/{pod}/{container}", get(logs))
        .route("/exec/{namespace}/{pod}/{container}", any(exec))
        .route("/exec/{namespace}/{pod}/{uid}/{container}", any(exec))
        .route("/attach/{namespace}/{pod}/{container}", any(attach))
        .route("/attach/{namespace}/{pod}/{uid}/{container}", any(attach))
        .route("/run/{namespace}/{pod}/{container}", post(run_command))
        .route("/run/{namespace}/{pod}/{uid}/{container}", post(run_command))
        .route("/portForward/{namespace}/{pod}", any(port_forward))
        .route("/portForward/{namespace}/{pod}/{uid}", any(port_forward))
        .route("/logs/", get(system_logs::root))
        .route("/logs/{*path}", get(system_logs::below))
        .route("/metrics", get(metrics::metrics))
        .route("/probe-image", post(probe_image::import))
        .route("/manifests", get(manifests::list).post(manifests::push))
        .route("/manifests/{namespace}/{name}", delete(manifests::remove))
        .route("/transfers/{id}/{number}", post(transfers::exchange))
        .route("/metrics/cadvisor", get(cadvisor::metrics))
        .route("/metrics/probes", get(metrics::probes))
        .route("/metrics/slis", get(health::slis))
        .route("/metrics/resource", get(stats::resource_metrics))
        .fallback(|| async { (StatusCode::NOT_FOUND, "404 page not found") })
        .layer(from_fn_with_state(server.clone(), auth::authorize))
        .with_state(server)
}

impl Server {
    fn find_pod(&self, at: &Target) -> Result<Arc<Handle>, ErrorResponse> {
        self.registry
            .find(&at.namespace, &at.pod, at.uid.as_deref())
            .ok_or_else(|| (StatusCode::NOT_FOUND, format!("pod \"{}\" does not exist", at.pod)))
    }

    fn find_container(&self, at: &Target) -> Result<(Arc<Handle>, ContainerSnapshot), ErrorResponse> {
        let Target { namespace, pod: name, container, .. } = at;
        let handle = self.find_pod(at)?;
        let found = handle.published().containers.into_iter().find(|c| c.name == *container);
        let found = found.ok_or_else(|| {
            (StatusCode::NOT_FOUND, format!("container {container} not found in pod {name}_{namespace}"))
        })?;
        Ok((handle, found))
    }

    fn running(&self, at: &Target) -> Result<(String, bool), ErrorResponse> {
        let (_, found) = self.find_container(at)?;
        match found.current {
            Some((id, _, true)) => Ok((id.into(), found.tty)),
            _ => Err((StatusCode::NOT_FOUND, format!("container not found (\"{}\")", at.container))),
        }
    }

    fn pods(&self, running_only: bool) -> Response {
        let items: Vec<_> = self
            .registry
            .all()
            .iter()
            .map(|h| h.published())
            .filter(|p| !running_only || !p.is_finished)
            .map(|p| {
                let pod = Pod { status: p.status.as_deref().cloned(), ..p.pod.as_ref().clone() };
                serde_json::to_value(pod).unwrap_or_default()
            })
            .collect();
        json_response(&json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": items}))
    }
}

async fn logs(State(server): State<Server>, at: Target, query: Query) -> HandlerResult {
    let options = log_options(&query, Timestamp::now())
        .map_err(|error| (StatusCode::UNPROCESSABLE_ENTITY, error.to_string()))?;
    let (handle, found) = server.find_container(&at)?;
    let Target { namespace, pod: name, container, .. } = at;
    let bad = |message: String| (StatusCode::BAD_REQUEST, message);
    let previous = query.flag(&["previous"]);
    let attempt = match (previous, &found.current) {
        (true, _) => found.previous.ok_or_else(|| {
            bad(format!("previous terminated container \"{container}\" in pod \"{name}\" not found"))
        })?,
        (false, Some((_, attempt, _))) => *attempt,
        (false, None) => {
            let published = handle.published();
            let status = published.status.as_deref();
            let statuses = status
                .iter()
                .flat_map(|s| s.container_statuses.iter().chain(&s.init_container_statuses).flatten());
            let reason = statuses
                .filter(|s| s.name == container)
                .find_map(|s| s.state.as_ref()?.waiting.as_ref()?.reason.clone())
                .unwrap_or_else(|| "ContainerCreating".to_owned());
            return Err(bad(format!(
                "container \"{container}\" in pod \"{name}\" is waiting to start: {reason}"
            )));
        }
    };
    let dir = server.config.pod_log_dir(&namespace, &name, &handle.uid);
    let path = dir.join(crate::container::config::log_path(&container, attempt));
    if !crate::logs::files::exists(&path) {
        return Err(bad(format!("failed to open the log of container \"{container}\" in pod \"{name}\"")));
    }
    let (ended_tx, ended) = watch::channel(previous);
    if options.follow && !previous {
        server.tasks.spawn(watch_end(handle, container, attempt, ended_tx, server.cancel.clone()));
    }
    let (tx, rx) = mpsc::channel::<Bytes>(8);
    let cancel = server.cancel.clone();
    server.tasks.spawn(async move {
        let Err(error) = follow::stream(path.clone(), options, ended, tx.clone(), cancel).await else {
            return;
        };

        // The status code has been sent, so the error ends the body, as with the kubelet.
        let message = format!("failed to read the log {}: {error}\n", path.display());
        let _ = tx.send(message.into()).await;
    });
    let lines = Body::from_stream(ReceiverStream::new(rx).map(Ok::<_, Infallible>));
    Ok(([(header::CONTENT_TYPE, "text/plain")], lines).into_response())
}

async fn exec(State(server): State<Server>, at: Target, query: Query, request: Request) -> HandlerResult {
    let (id, _) = server.running(&at)?;
    let command = query.all("command");
    if command.is_empty() {
        return Err((StatusCode::BAD_REQUEST, "you must specify at least 1 command".to_owned()));
    }
    let options = StreamOptions::of(&query, query.flag(&["tty"]), false)?;
    streams::exec(&server, request, id, Some(command), options)
}

async fn attach(State(server): State<Server>, at: Target, query: Query, request: Request) -> HandlerResult {
    let (id, tty) = server.running(&at)?;
    let pod = server.find_pod(&at)?.published().pod;
    let options = StreamOptions::of(&query, tty, !closes_stdin(&pod, &at.container))?;
    streams::exec(&server, request, id, None, options)
}

async fn run_command(State(server): State<Server>, at: Target, query: Query) -> HandlerResult {
    let (id, _) = server.running(&at)?;
    let command: Vec<String> =
        query.get("cmd").unwrap_or_default().split_whitespace().map(str::to_owned).collect();
    let failed = |message: String| (StatusCode::INTERNAL_SERVER_ERROR, message);
    let result = server.runtime.exec_sync(&id, command, Duration::ZERO).await;
    let result = result.map_err(|e| failed(ErrorChain(&e).to_string()))?;
    if result.exit_code != 0 {
        let output = String::from_utf8_lossy(&result.stderr);
        return Err(failed(format!("command terminated with exit code {}: {output}", result.exit_code)));
    }
    let mut output = result.stdout;
    output.extend_from_slice(&result.stderr);
    Ok(output.into_response())
}

async fn port_forward(
    State(server): State<Server>,
    at: Target,
    query: Query,
    request: Request,
) -> HandlerResult {
    let handle = server.find_pod(&at)?;
    let Some(sandbox) = handle.published().sandbox_id else {
        return Err((StatusCode::NOT_FOUND, format!("pod \"{}\" has no running sandbox", at.pod)));
    };
    let named = query.all("port").into_iter().chain(query.all("ports"));
    let ports = named
        .flat_map(|p| p.split(',').map(str::to_owned).collect::<Vec<_>>())
        .map(|p| {
            p.parse::<u16>()
                .ok()
                .filter(|p| *p > 0)
                .ok_or_else(|| (StatusCode::BAD_REQUEST, format!("invalid port {p:?}")))
        })
        .collect::<Result<Vec<_>, _>>()?;
    streams::port_forward(&server, request, sandbox.into(), ports)
}

/// Returns whether the end of an attached client's input closes the container's stdin. The client then still receives
/// the remaining output.
fn closes_stdin(pod: &Pod, container: &str) -> bool {
    let mut all = pod.spec.iter().flat_map(all_containers);
    all.any(|c| c.name == container && c.stdin_once == Some(true) && c.tty != Some(true))
}

pub(super) fn json_response(value: &serde_json::Value) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], value.to_string()).into_response()
}

/// Sets `ended` when the container has exited.
async fn watch_end(
    handle: Arc<Handle>,
    container: String,
    attempt: u32,
    ended: watch::Sender<bool>,
    cancel: tokio_util::sync::CancellationToken,
) {
    let mut published = handle.subscribe();
    drop(handle);
    loop {
        let runs = published.borrow_and_update().containers.iter().any(|c| {
            c.name == container && c.current.as_ref().is_some_and(|(_, a, running)| *a == attempt && *running)
        });
        if !runs {
            ended.send_replace(true);
            return;
        }
        tokio::select! {
            () = cancel.cancelled() => return,
            () = ended.closed() => return,
            changed = published.changed() => if changed.is_err() { return },
        }
    }
}

/// An invalid query parameter of a log request.
#[derive(Debug, thiserror::Error)]
enum LogOptionsError {
    #[error("{name}: must be greater than or equal to 0")]
    Negative { name: &'static str },
    #[error("unable to decode query: {name}: {value:?} is not a number")]
    NotANumber { name: &'static str, value: String },
    #[error("sinceTime: {value:?} is not an RFC 3339 time")]
    SinceTime { value: String },
    #[error("at most one of `sinceTime` or `sinceSeconds` may be specified")]
    BothSince,
    #[error("limitBytes: must be greater than 0")]
    ZeroLimit,
    #[error("stream: unsupported value {value:?}")]
    Stream { value: String },
}

/// Reads `PodLogOptions`.
fn log_options(query: &Query, now: Timestamp) -> Result<LogOptions, LogOptionsError> {
    let number = |name: &'static str| -> Result<Option<u64>, LogOptionsError> {
        match query.get(name).filter(|v| !v.is_empty()) {
            None => Ok(None),
            Some(v) => match v.parse::<i64>() {
                Ok(n) if n >= 0 => Ok(u64::try_from(n).ok()),
                Ok(_) => Err(LogOptionsError::Negative { name }),
                Err(_) => Err(LogOptionsError::NotANumber { name, value: v.to_owned() }),
            },
        }
    };
    let since_seconds = number("sinceSeconds")?;
    let since_time = match query.get("sinceTime").filter(|v| !v.is_empty()) {
        None => None,
        Some(v) => {
            Some(v.parse::<Timestamp>().map_err(|_| LogOptionsError::SinceTime { value: v.to_owned() })?)
        }
    };
    if since_seconds.is_some() && since_time.is_some() {
        return Err(LogOptionsError::BothSince);
    }
    let since = since_time.or(since_seconds
        .and_then(|s| now.checked_sub(SignedDuration::from_secs(i64::try_from(s).unwrap_or(i64::MAX))).ok()));
    let limit_bytes = number("limitBytes")?;
    if limit_bytes == Some(0) {
        return Err(LogOptionsError::ZeroLimit);
    }
    let stream = match query.get("stream").filter(|v| !v.is_empty()) {
        None | Some("All") => None,
        Some("Stdout") => Some(false),
        Some("Stderr") => Some(true),
        Some(other) => return Err(LogOptionsError::Stream { value: other.to_owned() }),
    };
    Ok(LogOptions {
        follow: query.flag(&["follow"]),
        timestamps: query.flag(&["timestamps"]),
        since,
        tail_lines: number("tailLines")?,
        limit_bytes,
        stream,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries() {
        let q = Query::parse("command=sh&command=-c&command=echo+a%20%26%3D%2B&tty=1&stdin=true&x");
        assert_eq!(q.all("command"), ["sh", "-c", "echo a &=+"]);
        assert!(q.flag(&["tty"]) && q.flag(&["input", "stdin"]) && q.flag(&["x"]) && !q.flag(&["stdout"]));
        assert_eq!(Query::parse("a=100%").get("a"), Some("100%"));
    }

    #[test]
    fn options_of_a_log() {
        let now: Timestamp = "2026-01-01T00:01:00Z".parse().unwrap();
        let of = |q: &str| log_options(&Query::parse(q), now);
        let o = of("follow=true&tailLines=5&limitBytes=10&timestamps=true&sinceSeconds=60").unwrap();
        assert_eq!((o.follow, o.tail_lines, o.limit_bytes, o.timestamps), (true, Some(5), Some(10), true));
        assert_eq!(o.since, Some("2026-01-01T00:00:00Z".parse().unwrap()));
        for bad in [
            "tailLines=-1",
            "tailLines=x",
            "limitBytes=0",
            "sinceTime=x",
            "sinceSeconds=1&sinceTime=2026-01-01T00:00:00Z",
        ] {
            assert!(of(bad).is_err(), "{bad}");
        }
    }
}
