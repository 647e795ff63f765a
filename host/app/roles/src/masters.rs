//! The API for control plane membership, used by `orlop master` and by joining masters.

use super::joining::version_conflict;
use super::settings::ClusterSettings;
use crate::codes::rejection;
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::{ErrorChain, Reason, Status};
use orlop_client::{Api, ApiClient};
use orlop_doctor::Code;
use orlop_join::master::{Application, ENCRYPTION_PATH, LEADER_PATH, Master, Masters, PATH, Welcome};
use orlop_raft::{Invitation, Member, MembershipError, RaftStore};
use orlop_types::core::v1::Node;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

/// The maximum clock difference of a joining master, in seconds.
const MAX_CLOCK_SKEW_SECONDS: i64 = 60;
/// The timeout for connecting to a joining master's peer port.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The body of a request to transfer the leadership.
#[derive(serde::Deserialize)]
struct WantedLeader {
    #[serde(default)]
    name: String,
}

/// Serves the membership paths below `/orlop/v1/`.
pub(super) struct MastersApi {
    /// `None` with an external etcd.
    pub(super) store: Option<Arc<RaftStore>>,
    pub(super) encrypted: Arc<orlop_encryption::Encrypted>,
    pub(super) client: Arc<dyn ApiClient>,
    /// The directory of the keys that all masters share.
    pub(super) pki: PathBuf,
    pub(super) cluster: ClusterSettings,
}

fn refusal(error: MembershipError) -> Status {
    let reason = match &error {
        MembershipError::Unavailable => Reason::ServiceUnavailable,
        MembershipError::Busy => Reason::TooManyRequests,
        MembershipError::Unknown { .. } => Reason::NotFound,
        MembershipError::NameTaken { .. } | MembershipError::AddressTaken { .. } => Reason::AlreadyExists,
        _ => Reason::BadRequest,
    };
    Status::failure(reason, ErrorChain(&error).to_string())
}

fn shown(member: Member) -> Master {
    let role = match (member.leader, member.voter) {
        (true, _) => "leader",
        (_, true) => "follower",
        _ => "learner",
    };
    Master {
        id: member.id,
        name: member.name,
        address: member.address,
        role: role.to_owned(),
        lag: member.lag,
    }
}

pub(super) fn application(body: &Bytes) -> Result<Application, Status> {
    serde_json::from_slice(body).map_err(|e| Status::bad_request(format!("invalid join request: {e}")))
}

/// Assigns a member ID to a host whose name is unused and whose peer port is reachable.
async fn invite(store: &RaftStore, name: &str, address: &str) -> Result<Invitation, Status> {
    if store.members().await.iter().any(|m| m.name == name) {
        return Err(refusal(MembershipError::NameTaken { name: name.to_owned() }));
    }
    let why = match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => return store.invite().await.map_err(refusal),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no answer".to_owned(),
    };
    Err(rejection(
        Code::PortBlocked,
        format!("the masters cannot reach this host at {address} ({why}); open that port between masters"),
    ))
}

impl MastersApi {
    fn store(&self) -> Result<&RaftStore, Status> {
        let none = "this cluster uses an external etcd, so it has no membership to manage; `kubectl get endpoints \
         kubernetes` lists the masters, and a master leaves when it is stopped";
        self.store.as_deref().ok_or_else(|| Status::bad_request(none))
    }

    /// Finds a member by ID or name.
    async fn member(&self, named: &str) -> Result<u64, Status> {
        let members = self.store()?.members().await;
        let found = members.iter().find(|m| m.id.to_string() == named || m.name == named);
        found.map(|member| member.id).ok_or_else(|| {
            Status::failure(
                Reason::NotFound,
                format!("there is no master `{named}`; see `orlop master list`"),
            )
        })
    }

    /// Checks that the host can become a master, and returns the cluster's keys.
    pub(super) async fn apply(&self, application: &Application) -> Result<Value, Status> {
        let refuse = |code, why| Err(rejection(code, why));
        if let Some(conflict) = version_conflict(&application.version, env!("CARGO_PKG_VERSION")) {
            return refuse(Code::VersionSkew, conflict);
        }
        let ahead = application.time - jiff::Timestamp::now().as_second();
        if ahead.abs() > MAX_CLOCK_SKEW_SECONDS {
            let direction = if ahead > 0 { "ahead of" } else { "behind" };
            let seconds = ahead.abs();
            return refuse(
                Code::ClockSkew,
                format!(
                    "this host's clock is {seconds} s {direction} the cluster's; synchronize it with NTP, then try again"
                ),
            );
        }
        let name = &application.name;
        match Api::<Node>::all(&*self.client).undecoded().get(name).await {
            Ok(_) => {
                return refuse(
                    Code::JoinNameTaken,
                    format!(
                        "a node called {name} exists; choose another --node-name, or remove the old node with \"kubectl delete node {name}\""
                    ),
                );
            }
            Err(error) if error.is_not_found() => {}
            Err(_) => return Err(Status::failure(Reason::ServiceUnavailable, "the store has no leader")),
        }
        let invitation = match (&self.store, application.address.as_str()) {
            (Some(_), "") => {
                return refuse(
                    Code::FlagsConflict,
                    "this cluster uses the built-in store; remove --etcd-servers".to_owned(),
                );
            }
            (Some(store), address) => Some(invite(store, name, address).await?),
            (None, "") => None,
            (None, _) => {
                return refuse(
                    Code::FlagsConflict,
                    "this cluster uses an external etcd; pass the same --etcd-servers as the other masters"
                        .to_owned(),
                );
            }
        };
        let keys =
            orlop_pki::shared_files(&self.pki).map_err(|e| Status::internal(ErrorChain(&e).to_string()))?;
        tracing::info!(name, address = application.address, "sending the cluster's keys to a joining master");
        let welcome = Welcome {
            cluster: invitation.map(|invitation| invitation.cluster.to_string()).unwrap_or_default(),
            member: invitation.map_or(0, |invitation| invitation.member),
            keys,
            service_cidr: self.cluster.service_cidr.to_string(),
            cluster_cidr: self.cluster.cluster_cidr.to_string(),
            network: self.cluster.network.to_string(),
        };
        serde_json::to_value(welcome).map_err(|e| Status::internal(e.to_string()))
    }

    /// Handles an authorized request, except for an application.
    pub(super) async fn answer(&self, method: &Method, path: &str, body: Bytes) -> Result<Value, Status> {
        let one = path.strip_prefix(PATH).and_then(|rest| rest.strip_prefix('/'));
        match (method.as_str(), one) {
            ("GET", None) if path == PATH => {
                let mut items: Vec<Master> = self.store()?.members().await.into_iter().map(shown).collect();
                items.sort_by_key(|master| master.id);
                serde_json::to_value(Masters { items }).map_err(|e| Status::internal(e.to_string()))
            }
            ("PUT", Some(id)) => {
                let id = id.parse().map_err(|_| Status::bad_request(format!("invalid master ID `{id}`")))?;
                let Application { name, address, .. } = application(&body)?;
                self.store()?.add_member(id, &name, &address).await.map_err(refusal)?;
                Ok(json!({"id": id}))
            }
            ("DELETE", Some(named)) => {
                let id = self.member(named).await?;
                self.store()?.remove_member(id).await.map_err(refusal)?;
                tracing::info!(member = id, "a master was removed");
                Ok(json!({"id": id}))
            }
            ("PUT", None) if path == LEADER_PATH => {
                let wanted: WantedLeader = serde_json::from_slice(&body)
                    .map_err(|error| Status::failure(Reason::BadRequest, format!("invalid JSON: {error}")))?;
                let id = self.member(&wanted.name).await?;
                self.store()?.move_leadership(id).await.map_err(refusal)?;
                Ok(json!({"id": id}))
            }
            ("GET" | "POST", None) if path == ENCRYPTION_PATH => {
                super::encryption::answer(&self.encrypted, method).await
            }
            _ if path == PATH || path == LEADER_PATH || one.is_some() => Err(Status::failure(
                Reason::MethodNotAllowed,
                "the server does not allow this method on the requested resource",
            )),
            _ => Err(Status::failure(Reason::NotFound, "the server could not find the requested resource")),
        }
    }
}
