//! Routes the paths below `/orlop/` in a development cluster.

use super::kubeconfig::Kubeconfig;
use crate::store_health::Reporter;
use async_trait::async_trait;
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::{Status, UserInfo};
use orlop_apiserver::HostPaths;
use orlop_keys::Keys;
use serde_json::{Value, json};
use std::sync::Arc;

const UNSUPPORTED: &str =
    "`orlop dev` has no backups, master membership or encryption at rest; use `orlop server`";

pub(super) struct Paths {
    pub(super) keys: Arc<Keys>,
    pub(super) kubeconfig: Arc<Kubeconfig>,
    pub(super) store: Reporter,
}

#[async_trait]
impl HostPaths for Paths {
    async fn answer(&self, _: &UserInfo, method: &Method, path: &str, body: Bytes) -> Result<Value, Status> {
        if method == Method::GET && path == orlop_doctor::store::PATH {
            return Ok(json!(self.store.report().await));
        }

        let response = self.keys.answer(method, path, &body).await;
        // The request may have revoked the certificate that the caller's next command would use.
        self.kubeconfig.refresh();
        response.unwrap_or_else(|| Err(Status::bad_request(UNSUPPORTED)))
    }
}
