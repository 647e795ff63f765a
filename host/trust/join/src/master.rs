//! How a master comes to a cluster that has some: it gets the cluster's keys, opens its store beside the others', and is let
//! in when it has caught up.
//!
//! Two calls to any master: [`apply`] gives the keys and an id, [`admit`] lets the store in. Both may be repeated.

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

/// Where masters are listed, applied for and removed.
pub const PATH: &str = "/orlop/v1/masters";
/// Where another master is made to lead.
pub const LEADER_PATH: &str = "/orlop/v1/leader";
/// Where it is told how objects are encrypted, and where they are written again.
pub const ENCRYPTION_PATH: &str = "/orlop/v1/encryption";
/// How long the cluster may give no answer at all.
const SILENCE: Duration = Duration::from_secs(60);
/// Pause before a call that may help now is made again.
const PAUSE: Duration = Duration::from_millis(500);

/// What a machine says that wants to be a master.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Application {
    /// Name of the node.
    pub name: String,
    /// Where the other masters reach its store: `ip:port`. Somebody listens there already. Empty where it
    /// is to use an etcd.
    pub address: String,
    /// Its version of the program.
    pub version: String,
    /// Its clock, in seconds since 1970.
    pub time: i64,
}

/// What it gets. Whoever has it is the cluster.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Welcome {
    /// Id of the cluster.
    pub cluster: String,
    /// Id of the new member.
    pub member: u64,
    /// Keys and certificates that all masters share, by file name.
    pub keys: BTreeMap<String, String>,
    /// Addresses of Services.
    pub service_cidr: String,
    /// Addresses of pods, of all nodes.
    pub cluster_cidr: String,
    /// How pods reach those of other nodes.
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
    /// Id of the member.
    pub id: u64,
    /// Name of its node; empty where it was never told.
    #[serde(default)]
    pub name: String,
    /// Where the other masters reach it.
    #[serde(default)]
    pub address: String,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    /// Log entries that it lacks, where the leader knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
}

/// A list of masters.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Masters {
    /// In the order of their ids.
    pub items: Vec<Master>,
}

/// Why a machine is no master now. Whoever typed the command must act.
#[derive(Debug, thiserror::Error)]
pub enum MasterError {
    /// The token has no secret that the cluster knows.
    #[error(
        "the cluster does not know this token, or its time is over; make a new one on a master: \
         orlop token create --master"
    )]
    Token,
    /// A worker's token.
    #[error("this token is for workers; a master needs one of its own: orlop token create --master")]
    WorkersToken,
    /// The cluster said no, and why.
    #[error("{}", .0.message)]
    Refused(Box<Status>),
    /// No answer.
    #[error("the cluster gives no answer")]
    Api(#[source] Box<ApiError>),
    /// An answer that is none.
    #[error("the cluster's answer cannot be read; is it of the same version?")]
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

/// Asks for the keys and an id.
///
/// # Errors
/// [`MasterError`]
pub async fn apply(client: &HttpsClient, application: &Application) -> Result<Welcome, MasterError> {
    let body = serde_json::to_vec(application).map_err(MasterError::Answer)?;
    let answer = client.raw(Method::POST, PATH, Bytes::from(body)).await?;
    serde_json::from_slice(&answer).map_err(MasterError::Answer)
}

/// Lets the store of member `id` in, which is open; returns when it votes, however long it takes to catch up.
///
/// # Errors
/// [`MasterError`]; the cluster is as it was.
pub async fn admit(client: &HttpsClient, id: u64, application: &Application) -> Result<(), MasterError> {
    let body = Bytes::from(serde_json::to_vec(application).map_err(MasterError::Answer)?);
    let mut answered = Instant::now();
    loop {
        match client.raw(Method::PUT, &format!("{PATH}/{id}"), body.clone()).await {
            Ok(_) => return Ok(()),
            // It catches up, or another change goes first.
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
        tokio::time::sleep(PAUSE).await;
    }
}
