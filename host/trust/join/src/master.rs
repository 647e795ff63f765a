//! Joining a master to an existing cluster: it fetches the cluster's keys, opens its store, and is added as a member
//! once it has caught up.
//!
//! This takes two calls to any master: [`apply`] returns the keys and a member ID, and [`admit`] adds the store. Both
//! may be retried.

use bytes::Bytes;
use http::Method;
use orlop_apimachinery::{Reason, Status};
use orlop_client::ApiError;
use orlop_client::https::HttpsClient;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;

/// The path for listing, adding and removing masters.
pub const PATH: &str = "/orlop/v1/masters";
/// The path for transferring leadership.
pub const LEADER_PATH: &str = "/orlop/v1/leader";
/// The path for reporting how objects are encrypted, and for re-encrypting them.
pub const ENCRYPTION_PATH: &str = "/orlop/v1/encryption";
/// How long the cluster may be unresponsive.
const SILENCE: Duration = Duration::from_secs(60);
/// Delay before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A host's request to join as a master.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Application {
    /// Name of the node.
    pub name: String,
    /// The peer address of its store, as `ip:port`, on which it already listens. Empty if it uses an external etcd.
    pub address: String,
    /// Its Orlop version.
    pub version: String,
    /// Its clock, in seconds since the Unix epoch.
    pub time: i64,
}

/// The response to an [`Application`]. It grants full control of the cluster.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Welcome {
    /// The cluster's ID.
    pub cluster: String,
    /// The new member's ID.
    pub member: u64,
    /// Keys and certificates that all masters share, by file name.
    pub keys: BTreeMap<String, String>,
    /// The Service CIDR.
    pub service_cidr: String,
    /// The pod CIDR of the whole cluster.
    pub cluster_cidr: String,
    /// The pod network mode.
    pub network: String,
}

impl fmt::Debug for Welcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Welcome")
            .field("cluster", &self.cluster)
            .field("member", &self.member)
            .finish_non_exhaustive()
    }
}

/// A master, as commands show it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Master {
    /// The member ID.
    pub id: u64,
    /// The node name, or empty if it was never recorded.
    #[serde(default)]
    pub name: String,
    /// Where the other masters reach it.
    #[serde(default)]
    pub address: String,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    /// How many log entries it is behind, if the leader knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
}

/// A list of masters.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Masters {
    /// Ordered by ID.
    pub items: Vec<Master>,
}

/// A host could not join as a master. The operator must act.
#[derive(Debug, thiserror::Error)]
pub enum MasterError {
    /// The token is unknown or expired.
    #[error(
        "the cluster does not know this token, or it has expired; create a new one on a master: orlop token create --master"
    )]
    Token,
    /// The token is only valid for workers.
    #[error("this token is for workers; create one for a master: orlop token create --master")]
    WorkersToken,
    /// The cluster rejected the request.
    #[error("{}", .0.message)]
    Refused(Box<Status>),
    /// The cluster did not respond.
    #[error("the cluster is not responding")]
    Api(#[source] Box<ApiError>),
    /// The response is invalid.
    #[error("cannot parse the cluster's response; check that it runs the same version")]
    Answer(#[source] serde_json::Error),
}

impl From<ApiError> for MasterError {
    fn from(error: ApiError) -> Self {
        match error {
            ApiError::Status(status) if status.is(Reason::Unauthorized) => Self::Token,
            ApiError::Status(status) if status.is(Reason::Forbidden) => Self::WorkersToken,
            ApiError::Status(status) => Self::Refused(Box::new(status)),
            other => Self::Api(Box::new(other)),
        }
    }
}

/// Requests the cluster's keys and a member ID.
///
/// # Errors
/// [`MasterError`]
pub async fn apply(client: &HttpsClient, application: &Application) -> Result<Welcome, MasterError> {
    let body = serde_json::to_vec(application).map_err(MasterError::Answer)?;
    let answer = client.raw(Method::POST, PATH, Bytes::from(body)).await?;
    serde_json::from_slice(&answer).map_err(MasterError::Answer)
}

/// Adds the open store of member `id` to the cluster. Returns once it is a voter, however long it takes to catch up.
///
/// # Errors
/// [`MasterError`]. The cluster is then unchanged.
pub async fn admit(client: &HttpsClient, id: u64, application: &Application) -> Result<(), MasterError> {
    let body = Bytes::from(serde_json::to_vec(application).map_err(MasterError::Answer)?);
    let mut answered = Instant::now();
    loop {
        match client.raw(Method::PUT, &format!("{PATH}/{id}"), body.clone()).await {
            Ok(_) => return Ok(()),
            // The member is still catching up, or another membership change is in progress.
            Err(ApiError::Status(status))
                if [Reason::ServiceUnavailable, Reason::Timeout, Reason::TooManyRequests]
                    .into_iter()
                    .any(|reason| status.is(reason)) =>
            {
                answered = Instant::now();
            }
            Err(ApiError::Transport { .. }) if answered.elapsed() < SILENCE => {}
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
