//! Routes the paths below `/orlop/` to their handlers.

use super::masters::MastersApi;
use super::store_health::Reporter;
use async_trait::async_trait;
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::Status;
use orlop_apiserver::HostPaths;
use orlop_backup::Exporter;
use orlop_keys::Keys;
use orlop_supervisor::{JOIN_PATH, audit, credentials_request};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;

pub(super) struct Paths {
    pub(super) masters: MastersApi,
    pub(super) keys: Arc<Keys>,
    pub(super) backups: Arc<Exporter>,
    pub(super) store: Reporter,
    pub(super) audit_log: Option<PathBuf>,
}

#[async_trait]
impl HostPaths for Paths {
    async fn answer(&self, method: &Method, path: &str, body: Bytes) -> Result<Value, Status> {
        match (method.as_str(), path) {
            ("POST", orlop_backup::PATH) => self.backups.answer(&body).await,
            ("GET", orlop_doctor::store::PATH) => Ok(json!(self.store.report().await)),
            ("POST", audit::PATH) => audit::answer(self.audit_log.as_deref(), &body).await,
            ("POST", JOIN_PATH) => self.keys.issue(&credentials_request()).await.map(|pair| json!(pair)),
            _ => match self.keys.answer(method, path, &body).await {
                Some(answer) => answer,
                None => self.masters.answer(method, path, body).await,
            },
        }
    }
}
