//! Paths below `/orlop/` that whoever runs this server answers: the masters of the cluster, which are no objects.

use crate::body::{self, ResponseBody};
use crate::core::Core;
use crate::http::{HttpRequest, respond};
use crate::status;
use async_trait::async_trait;
use bytes::Bytes;
use http::{Method, Response};
use orlop_apimachinery::Status;
use serde_json::Value;

/// Answers what this server does not know itself.
#[async_trait]
pub trait HostPaths: Send + Sync + 'static {
    /// Answers a request, which is authorized. `path` begins with `/orlop/`.
    ///
    /// # Errors
    /// What the client gets; `NotFound` for a path that is not known.
    async fn answer(&self, method: &Method, path: &str, body: Bytes) -> Result<Value, Status>;
}

pub(crate) async fn answer(core: &Core, mut request: HttpRequest) -> Result<Response<ResponseBody>, Status> {
    let host = core.host_paths.get().cloned().ok_or_else(status::no_such_path)?;
    let (method, path) = (request.method.clone(), request.path.trim_end_matches('/').to_owned());
    let answer = host.answer(&method, &path, request.body().await?).await?;
    let bytes = serde_json::to_vec(&answer).map_err(|e| Status::internal(e.to_string()))?;
    Ok(respond(200, "application/json", body::full(bytes)))
}
