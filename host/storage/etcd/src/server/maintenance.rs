//! The `Maintenance` service.

use super::{Session, VERSION, members, unknown};
use crate::convert::{signed, unsigned};
use crate::errors::to_status;
use crate::wire::{self, AlarmMember, CORRUPT, NOSPACE};
use orlop_grpc::{Reply, Requests, Status};
use orlop_raft::Role;
use orlop_store::Store;

impl Session {
    pub(super) async fn maintenance(&self, method: &str, requests: Requests) -> Result<Reply, Status> {
        if !["Status", "Alarm"].contains(&method) {
            self.permissions.root()?;
        }
        Ok(match method {
            "Status" => Reply::one(&self.status()),
            "Alarm" => Reply::one(&self.alarm(requests.one().await?).await?),
            "Hash" | "HashKV" => Reply::one(&self.hash(requests.one().await?).await?),
            "Snapshot" => self.snapshot()?,
            "Defragment" => self.store.defragment().await.map(|()| self.done()).map_err(to_status)?,
            "MoveLeader" => {
                let wire::Id { id } = requests.one().await?;
                self.store
                    .move_leadership(id.cast_unsigned())
                    .await
                    .map(|()| self.done())
                    .map_err(members::refusal)?
            }
            _ => return Err(unknown(method)),
        })
    }

    fn status(&self) -> wire::StatusResponse {
        let (progress, size) = (self.store.progress(), signed(self.store.size()));
        let leaderless = progress.status.leader.is_none().then(|| crate::errors::NO_LEADER.to_owned());
        let full =
            self.store.lacks_room().then(|| format!("memberID:{} alarm:NOSPACE ", self.store.member()));
        wire::StatusResponse {
            header: self.header_now(),
            version: VERSION.to_owned(),
            db_size: size,
            db_size_in_use: size,
            leader: progress.status.leader.unwrap_or(0),
            raft_index: progress.last_log,
            raft_term: progress.status.term,
            raft_applied_index: progress.applied,
            errors: [leaderless, full, self.store.failure()].into_iter().flatten().collect(),
            is_learner: matches!(progress.status.role, Role::Learner | Role::Joining),
        }
    }

    /// Alarms cannot be set or cleared by hand. They follow their cause.
    async fn alarm(&self, request: wire::AlarmRequest) -> Result<wire::AlarmResponse, Status> {
        let full = self
            .store
            .health()
            .await
            .into_iter()
            .filter(|(_, health)| health.lacks_room)
            .map(|(id, _)| (id, NOSPACE));
        let all = full.chain(self.store.failure().map(|_| (self.store.member(), CORRUPT)));
        let mut alarms: Vec<_> = all.map(|(member_id, alarm)| AlarmMember { member_id, alarm }).collect();
        alarms.retain(|found| {
            [0, found.alarm].contains(&request.alarm) && [0, found.member_id].contains(&request.member_id)
        });
        match request.action {
            1 => Err(Status::unimplemented("alarms of Orlop's store cannot be raised manually")),
            2 if !alarms.is_empty() => Err(Status::failed_precondition(
                "the alarm clears automatically once its cause is gone: delete keys, free disk space, or raise --store-quota",
            )),
            _ => Ok(wire::AlarmResponse { header: self.header_now(), alarms }),
        }
    }

    async fn hash(&self, request: wire::AtRevision) -> Result<wire::HashResponse, Status> {
        let now = self.store.revision();
        let revision = Some(unsigned(request.revision)).filter(|revision| *revision != 0).unwrap_or(now);
        let hash = self.store.hash(revision).await.map_err(to_status)?;
        let compact_revision = Some(signed(self.oldest()?)).filter(|oldest| *oldest != 0).unwrap_or(-1);
        Ok(wire::HashResponse {
            header: self.header(now),
            hash,
            compact_revision,
            hash_revision: signed(revision),
        })
    }

    fn snapshot(&self) -> Result<Reply, Status> {
        let parts =
            futures::stream::try_unfold(self.store.backup().map_err(to_status)?, |mut backup| async move {
                let part = backup.next_part().await.map_err(|error| Status::internal(error.to_string()))?;
                Ok(part.map(|blob| (wire::SnapshotResponse { header: None, blob }, backup)))
            });
        Ok(self.stream(false, parts))
    }
}
