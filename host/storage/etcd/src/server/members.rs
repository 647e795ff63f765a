//! The `Cluster` service. Members are masters, which add themselves when they join.

use super::{Session, unknown};
use crate::wire;
use orlop_grpc::{Reply, Requests, Status};
use orlop_raft::MembershipError;

pub(super) fn refusal(error: MembershipError) -> Status {
    match error {
        MembershipError::Unknown { .. } => Status::not_found("etcdserver: member not found"),
        MembershipError::Unavailable | MembershipError::Busy => Status::unavailable(error.to_string()),
        _ => Status::failed_precondition(error.to_string()),
    }
}

impl Session {
    pub(super) async fn cluster(&self, method: &str, requests: Requests) -> Result<Reply, Status> {
        match method {
            "MemberList" => {}
            "MemberRemove" => {
                self.permissions.root()?;
                let wire::Id { id } = requests.one().await?;
                self.store.remove_member(id.cast_unsigned()).await.map_err(refusal)?;
            }
            "MemberAdd" | "MemberUpdate" | "MemberPromote" => {
                return Err(Status::unimplemented(
                    "members are Orlop masters: add one with `orlop server --join`; it announces its address and becomes a voter automatically",
                ));
            }
            _ => return Err(unknown(method)),
        }
        let (members, mut health) = tokio::join!(self.store.members(), self.store.health());
        let members = members.into_iter().map(|member| wire::Member {
            id: member.id,
            name: member.name,
            peer_urls: vec![format!("https://{}", member.address)],
            client_urls: health
                .remove(&member.id)
                .map(|health| health.client_url)
                .into_iter()
                .filter(|url| !url.is_empty())
                .collect(),
            is_learner: !member.voter,
        });
        Ok(Reply::one(&wire::MemberListResponse { header: self.header_now(), members: members.collect() }))
    }
}
