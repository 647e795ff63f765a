//! The `Lock` and `Election` services. Both use a queue of keys `NAME/LEASE` in creation order, and the first key holds
//! the lock or leads. etcd's client library uses the same queue, so the two interoperate.

use super::watch::follow;
use super::{Session, unknown};
use crate::convert::signed;
use crate::errors::to_status;
use crate::wire::{self, CampaignRequest, LeaderKey, LeaderResponse};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use orlop_grpc::{Reply, Requests, Status};
use orlop_store::{Compare, EventKind, KeyValue, Op, OpResult, Operand, Relation, Span, StoreError, Txn};
use std::collections::BTreeMap;
use std::sync::Arc;

/// TTL, in seconds, of the lease created for a client that provides none.
const TTL: i64 = 60;

/// The keys by their create revision.
type Queue = BTreeMap<u64, KeyValue>;

fn span(name: &Bytes) -> Span {
    Span::below([name, &b"/"[..]].concat().into())
}

/// Returns a transaction that runs `step` if the key was created at `revision` (0: if it does not exist).
fn if_created(key: &Bytes, revision: i64, step: Op) -> Txn {
    let (span, operand) = (Span::single(key.clone()), Operand::CreateRevision(revision));
    Txn { compares: vec![Compare::Field { span, relation: Relation::Equal, operand }], ..Txn::of([step]) }
}

/// A position in a queue. It is released if the client disconnects before its turn.
struct Waiting(Option<(Arc<Session>, Txn)>);

impl Drop for Waiting {
    fn drop(&mut self) {
        if let Some((session, leave)) = self.0.take() {
            session.server.tracker.clone().spawn(async move { session.run(leave).await });
        }
    }
}

impl Session {
    pub(super) async fn queue(self: Arc<Self>, method: &str, requests: Requests) -> Result<Reply, Status> {
        Ok(match method {
            "Lock" => {
                let key = self.campaign(requests.one().await?).await?.key;
                Reply::one(&wire::LockResponse { header: self.header_now(), key })
            }
            "Unlock" => {
                let key = requests.one::<CampaignRequest>().await?.name;
                self.run(Txn::of([Op::Delete { key }])).await.map(|_| self.done())?
            }
            "Campaign" => {
                let leader = Some(self.campaign(requests.one().await?).await?);
                Reply::one(&wire::CampaignResponse { header: self.header_now(), leader })
            }
            "Proclaim" | "Resign" => {
                let wire::ProclaimRequest { leader, value } = requests.one().await?;
                let LeaderKey { key, revision, .. } =
                    leader.ok_or_else(|| Status::unknown(r#""leader" field must be provided"#))?;
                let step = match method {
                    "Resign" => Op::Delete { key: key.clone() },
                    _ => Op::Amend { key: key.clone(), value: Some(value), lease: None },
                };
                if !self.run(if_created(&key, revision, step)).await?.succeeded && method == "Proclaim" {
                    return Err(Status::unknown("election: not leader"));
                }
                self.done()
            }
            "Leader" => {
                let (revision, mut queue) =
                    self.read_queue(&requests.one::<CampaignRequest>().await?.name).await?;
                let (_, kv) = queue.pop_first().ok_or_else(|| Status::unknown("election: no leader"))?;
                Reply::one(&LeaderResponse { header: self.header(revision), kv: Some(kv.into()) })
            }
            _ => return Err(unknown(method)),
        })
    }

    async fn read_queue(&self, name: &Bytes) -> Result<(u64, Queue), Status> {
        let result = self.run(Txn::of([Op::Range(span(name).into())])).await?;
        let Some(OpResult::Range(all)) = result.results.into_iter().next() else {
            return Ok(Default::default());
        };
        Ok((result.revision, all.kvs.into_iter().map(|kv| (kv.create_revision, kv)).collect()))
    }

    /// Joins the queue and returns on reaching its head.
    async fn campaign(self: &Arc<Self>, request: CampaignRequest) -> Result<LeaderKey, Status> {
        let CampaignRequest { name, mut lease, value } = request;
        if lease == 0 {
            lease = self.grant(wire::LeaseGrantRequest { ttl: TTL, id: 0 }).await?.id;
        }
        let key = Bytes::from([&name, format!("/{lease:x}").as_bytes()].concat());
        let placed = self
            .run(Txn::of([Op::Amend { key: key.clone(), value: Some(value), lease: Some(lease) }]))
            .await?;
        let Some(OpResult::Put(own)) = placed.results.first() else {
            return Err(Status::internal("an operation returned no result"));
        };
        let revision = signed(own.create_revision);
        let mut waiting =
            Waiting(Some((self.clone(), if_created(&key, revision, Op::Delete { key: key.clone() }))));
        loop {
            let (now, queue) = self.read_queue(&name).await?;
            if !queue.contains_key(&own.create_revision) {
                return Err(Status::unknown("mutex: session is expired"));
            }
            let Some((_, ahead)) = queue.range(..own.create_revision).next_back() else { break };
            let watch = |key: &Bytes| follow(self.store.clone(), Span::single(key.clone()), now);
            let mut both = stream::select(watch(&ahead.key), watch(&key));
            while let Some(batch) = both.next().await {
                match batch {
                    Ok(batch) if batch.events.iter().all(|event| event.kind == EventKind::Put) => {}
                    Ok(_) | Err(StoreError::Compacted { .. }) => break,
                    Err(error) => return Err(to_status(error)),
                }
            }
        }
        waiting.0 = None;
        Ok(LeaderKey { name, key, revision, lease })
    }

    /// Streams the current leader, then every new leader and proclamation.
    pub(super) async fn observe(
        self: Arc<Self>,
        request: CampaignRequest,
    ) -> Result<impl Stream<Item = Result<LeaderResponse, Status>> + use<>, Status> {
        let (revision, mut queue) = self.read_queue(&request.name).await?;
        let batches = follow(self.store.clone(), span(&request.name), revision).map_err(to_status);
        let mut told = queue.values().next().cloned();
        let first = told.clone().map(|kv| Ok((revision, kv)));
        let later = batches.map_ok(move |batch| {
            let mut leaders = Vec::new();
            for events in batch.events.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
                for event in events {
                    event.prev.iter().for_each(|before| _ = queue.remove(&before.create_revision));
                    queue.extend(
                        (event.kind == EventKind::Put).then(|| (event.kv.create_revision, event.kv.clone())),
                    );
                }
                if let Some(leader) = queue.values().next().filter(|leader| Some(*leader) != told.as_ref()) {
                    leaders.extend(events.first().map(|event| Ok((event.kv.mod_revision, leader.clone()))));
                    told = Some(leader.clone());
                }
            }
            stream::iter(leaders)
        });
        let all = stream::iter(first).chain(later.try_flatten());
        Ok(all.map_ok(move |(revision, kv)| LeaderResponse {
            header: self.header(revision),
            kv: Some(kv.into()),
        }))
    }
}
