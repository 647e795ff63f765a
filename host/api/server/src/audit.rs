//! The audit log: who asked for what, when, and what became of it.
//!
//! A [`Record`] accompanies each request, over HTTPS and of the parts of this process, and writes its events. A server without
//! a policy makes none.

mod event;
mod log;
mod loopback;
mod objects;
mod policy;
mod record;
mod rotation;

pub(crate) use loopback::client;
pub(crate) use record::Record;
pub use rotation::Limits as AuditLogLimits;

use crate::body::{Chain, ResponseBody};
use crate::configuration::ConfigurationError;
use crate::core::new_uid;
use crate::http::{HttpRequest, StatusText};
use crate::path::Route;
use crate::proxy::encode_path;
use event::Event;
use http::{HeaderMap, HeaderValue, Response, header};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame};
use log::Log;
use policy::Policy;
use rotation::Output;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const ID: &str = "audit-id";
/// Bytes of a user agent.
const MAX_AGENT: usize = 1024;

/// What is audited, and where it is told.
#[derive(Clone, Debug)]
pub struct AuditConfig {
    /// `audit.k8s.io/v1 Policy`
    pub policy_file: PathBuf,
    /// `-` for the standard output.
    pub log_path: PathBuf,
    /// What becomes of the log's files.
    pub limits: AuditLogLimits,
}

/// Why nothing can be audited. The operator must act.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    /// The policy cannot be used.
    #[error("the audit policy cannot be used")]
    Policy(#[source] ConfigurationError),
    /// The log cannot be opened.
    #[error("the audit log {} cannot be opened", path.display())]
    Log {
        /// Which file.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
}

/// The policy and the log.
pub(crate) struct Auditor {
    policy: Policy,
    log: Arc<Log>,
    /// How long a request waits for the log.
    patience: Duration,
}

impl Auditor {
    /// # Errors
    /// [`AuditError`]
    pub(crate) fn new(config: &AuditConfig, patience: Duration) -> Result<Self, AuditError> {
        let policy = Policy::read(&config.policy_file).map_err(AuditError::Policy)?;
        let path = &config.log_path;
        let out = Output::open(path, config.limits)
            .map_err(|source| AuditError::Log { path: path.clone(), source })?;
        Ok(Self { policy, log: Arc::new(Log::new(out)), patience })
    }

    /// Writes the log until `cancel`.
    pub(crate) async fn run(self: Arc<Self>, cancel: CancellationToken) {
        self.log.clone().run(cancel).await;
    }

    pub(crate) fn metrics(&self) -> String {
        self.log.metrics()
    }

    async fn ready(&self) {
        self.log.ready(self.patience).await;
    }

    fn write(&self, event: &Event) {
        match serde_json::to_vec(event) {
            Ok(mut line) => {
                line.push(b'\n');
                self.log.push(&line);
            }
            Err(error) => tracing::error!(%error, "an audit event could not be written"),
        }
    }

    /// The record of a request that has just come over HTTPS. `is_stream` says whether it may last as long as it likes.
    pub(crate) fn receive(
        self: &Arc<Self>,
        id: &str,
        request: &HttpRequest,
        route: &Route,
        is_stream: bool,
    ) -> Arc<Record> {
        let mut uri = encode_path(&crate::pages::without_secret(&request.path));
        if !request.raw_query.is_empty() {
            uri = format!("{uri}?{}", request.raw_query);
        }
        let agent = request.header(header::USER_AGENT).unwrap_or_default();
        let agent = match agent.get(..MAX_AGENT) {
            Some(beginning) if agent.len() > MAX_AGENT => format!("{beginning}...TRUNCATED"),
            _ => agent.to_owned(),
        };
        let source_ips = source_ips(&request.headers, request.peer);
        let event = Event { user_agent: agent, source_ips, ..Event::new(id, uri) };
        let is_log = matches!(route, Route::Resource(path) if path.subresource == "log");
        Record::new(self.clone(), event, is_stream || is_log)
    }
}

/// The id of a request: the client's, or a new one, which then stands in the headers for servers behind this one.
pub(crate) fn id(headers: &mut HeaderMap) -> String {
    if let Some(id) = headers.get(ID).and_then(|id| id.to_str().ok()).filter(|id| !id.is_empty()) {
        return id.to_owned();
    }
    let id = new_uid();
    if let Ok(value) = HeaderValue::from_str(&id) {
        headers.insert(ID, value);
    }
    id
}

/// Tells what is answered.
pub(crate) fn answered(record: &Record, response: &Response<ResponseBody>) {
    let status = response.extensions().get::<StatusText>();
    record.answered(response.status().as_u16(), status.map(|StatusText(text)| &**text));
}

/// Keeps a record open until a stream has ended.
pub(crate) fn attach(record: Arc<Record>, response: Response<ResponseBody>) -> Response<ResponseBody> {
    if !record.is_long || response.body().size_hint().exact().is_some() {
        return response;
    }
    let held = move |frame: Frame<Chain>| {
        let _open = &record;
        frame
    };
    response.map(|body| body.map_frame(held).boxed_unsync())
}

/// Where a request comes from, with the proxies that say so; the last address is the one that cannot be made up.
fn source_ips(headers: &HeaderMap, peer: Option<IpAddr>) -> Vec<String> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let forwarded = text("x-forwarded-for").split(',');
    let mut found: Vec<IpAddr> = forwarded.filter_map(|ip| ip.trim().parse().ok()).collect();
    if let Ok(real) = text("x-real-ip").parse()
        && !found.contains(&real)
    {
        found.push(real);
    }
    if let Some(peer) = peer.map(|peer| peer.to_canonical())
        && found.last() != Some(&peer)
    {
        found.push(peer);
    }
    found.iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests;
