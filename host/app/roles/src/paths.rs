//! Routes the paths below `/orlop/` to their handlers.

use super::masters::{MastersApi, application};
use super::store_health::Reporter;
use async_trait::async_trait;
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::{ErrorChain, Reason, Status, UserInfo};
use orlop_apiserver::HostPaths;
use orlop_backup::Exporter;
use orlop_join::token::expire_after_use;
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

fn unavailable(error: impl std::error::Error) -> Status {
    Status::failure(Reason::ServiceUnavailable, format!("cannot record the join: {}", ErrorChain(&error)))
}

impl Paths {
    async fn join_master(&self, user: &UserInfo, body: &Bytes) -> Result<Value, Status> {
        let application = application(body)?;
        let welcome = self.masters.apply(&application).await?;

        expire_after_use(&*self.masters.client, user).await.map_err(unavailable)?;
        let now = jiff::Timestamp::now().as_second();
        self.keys.node_joined(&application.name, now).await.map_err(unavailable)?;
        Ok(welcome)
    }

    async fn join_supervisor(&self, user: &UserInfo) -> Result<Value, Status> {
        expire_after_use(&*self.masters.client, user).await.map_err(unavailable)?;
        self.keys.issue(&credentials_request()).await.map(|pair| json!(pair))
    }
}

#[async_trait]
impl HostPaths for Paths {
    async fn answer(
        &self,
        user: &UserInfo,
        method: &Method,
        path: &str,
        body: Bytes,
    ) -> Result<Value, Status> {
        match (method.as_str(), path) {
            ("POST", orlop_backup::PATH) => self.backups.answer(&body).await,
            ("GET", orlop_doctor::store::PATH) => Ok(json!(self.store.report().await)),
            ("POST", audit::PATH) => audit::answer(self.audit_log.as_deref(), &body).await,
            ("POST", orlop_join::master::PATH) => self.join_master(user, &body).await,
            ("POST", JOIN_PATH) => self.join_supervisor(user).await,
            _ => match self.keys.answer(method, path, &body).await {
                Some(answer) => answer,
                None => self.masters.answer(method, path, body).await,
            },
        }
    }
}
