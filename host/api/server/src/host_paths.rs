//! The paths below `/orlop/`, which the embedding program serves. They describe the cluster's masters, which are not
//! API objects.

use crate::body::{self, ResponseBody};
use crate::request::HttpRequest;
use crate::response::respond;
use async_trait::async_trait;
use bytes::Bytes;
use http::{Method, Response};
use orlop_apimachinery::{Status, UserInfo};
use orlop_cacher::status;
use serde_json::Value;
use std::sync::Arc;

/// Handles the requests below `/orlop/`.
#[async_trait]
pub trait HostPaths: Send + Sync + 'static {
    /// Handles an authorized request. `path` starts with `/orlop/`.
    ///
    /// # Errors
    /// The status for the client. An unknown path is `NotFound`.
    async fn answer(
        &self,
        user: &UserInfo,
        method: &Method,
        path: &str,
        body: Bytes,
    ) -> Result<Value, Status>;
}

pub(crate) async fn answer(
    host: Option<&Arc<dyn HostPaths>>,
    user: &UserInfo,
    mut request: HttpRequest,
) -> Result<Response<ResponseBody>, Status> {
    let host = host.ok_or_else(status::no_such_path)?;
    let (method, path) = (request.method.clone(), request.path.trim_end_matches('/').to_owned());
    let answer = host.answer(user, &method, &path, request.body().await?).await?;
    let bytes = serde_json::to_vec(&answer).map_err(|e| Status::internal(e.to_string()))?;
    Ok(respond(200, "application/json", body::full(bytes)))
}
