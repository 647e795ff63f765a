//! The handlers of `/healthz` and `/metrics/slis`.

use super::Server;
use axum::extract::State;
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

pub(super) async fn slis(State(server): State<Server>) -> String {
    server.health.metrics(Instant::now())
}
