//! The handlers of `/healthz` and `/metrics/slis`.

use super::Server;
use axum::extract::{Path, State};
use http::StatusCode;
use std::time::Instant;

pub(super) async fn healthz(State(server): State<Server>) -> (StatusCode, String) {
    match server.health.check(Instant::now()).iter().find(|(_, passed)| !passed) {
        None => (StatusCode::OK, "ok".to_owned()),
        Some((name, _)) => {
            (StatusCode::INTERNAL_SERVER_ERROR, format!("[-]{name} failed\nhealthz check failed\n"))
        }
    }
}

pub(super) async fn one_check(
    State(server): State<Server>,
    Path(check): Path<String>,
) -> (StatusCode, &'static str) {
    match server.health.check(Instant::now()).iter().find(|(name, _)| *name == check) {
        Some((_, true)) => (StatusCode::OK, "ok"),
        Some((_, false)) => (StatusCode::INTERNAL_SERVER_ERROR, "internal server error: the check failed\n"),
        None => (StatusCode::NOT_FOUND, "404 page not found"),
    }
}

pub(super) async fn slis(State(server): State<Server>) -> String {
    server.health.metrics(Instant::now())
}
