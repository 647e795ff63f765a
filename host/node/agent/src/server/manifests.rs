//! `/manifests`: static pods that are pushed to the node.

use super::Server;
use super::routes::{ErrorResponse, HandlerResult, json_response};
use crate::static_pods::{MAX_BYTES, parse, received};
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use http::StatusCode;
use orlop_apimachinery::ErrorChain;
use orlop_record::{Bare, Record};
use serde_json::{Value, json};
use std::path::PathBuf;

const PREFIX: &str = "pushed_";

fn bad(why: impl std::fmt::Display) -> ErrorResponse {
    (StatusCode::BAD_REQUEST, format!("{why}\n"))
}

fn file(server: &Server, namespace: &str, name: &str) -> PathBuf {
    received(&server.config).join(format!("{PREFIX}{namespace}_{name}.json").replace('/', "_"))
}

pub(super) async fn list(State(server): State<Server>) -> HandlerResult {
    let files = std::fs::read_dir(received(&server.config)).into_iter().flatten().flatten();
    let items: Vec<Value> = files
        .filter(|file| file.file_name().to_string_lossy().starts_with(PREFIX))
        .filter_map(|file| Some(Bare::read_file_or_warn(&file.path())?.0))
        .collect();
    Ok(json_response(&json!({"apiVersion": "v1", "kind": "PodList", "items": items})))
}

pub(super) async fn push(State(server): State<Server>, body: Body) -> HandlerResult {
    let too_large =
        |_| (StatusCode::PAYLOAD_TOO_LARGE, format!("the manifest is larger than {MAX_BYTES} bytes\n"));
    let text = axum::body::to_bytes(body, MAX_BYTES as usize).await.map_err(too_large)?;
    let manifest = parse(&text, "".as_ref(), &server.config).map_err(|error| bad(ErrorChain(&error)))?;
    if !manifest.problems.is_empty() {
        return Err(bad(format!("send exactly one Pod without duplicate fields: {}", manifest.problems)));
    }
    let (pod, _) = orlop_yaml::documents(&text)
        .next()
        .ok_or_else(|| bad("the manifest is empty"))?
        .map_err(bad)?
        .to_value()
        .map_err(bad)?;
    let (namespace, name) = manifest.key;
    let path = file(&server, &namespace, pod["metadata"]["name"].as_str().unwrap_or_default());
    let kept = Bare(pod).write_file_and_directory(&path);
    kept.map_err(|e| (StatusCode::INSUFFICIENT_STORAGE, format!("cannot save the manifest: {e}\n")))?;
    Ok((StatusCode::ACCEPTED, format!("{namespace}/{name}\n")).into_response())
}

pub(super) async fn remove(
    State(server): State<Server>,
    Path((namespace, name)): Path<(String, String)>,
) -> HandlerResult {
    std::fs::remove_file(file(&server, &namespace, &name)).map_err(|e| {
        (StatusCode::NOT_FOUND, format!("cannot remove the manifest {namespace}/{name}: {e}\n"))
    })?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
