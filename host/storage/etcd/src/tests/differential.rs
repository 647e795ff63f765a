//! Differential test: etcd and Orlop return the same responses to the same random requests.

use super::servers::{Etcd, TIMEOUT, call, orlop};
use crate::wire::*;
use bytes::Bytes;
use futures::{StreamExt, stream};
use orlop_grpc::Client;
use prost::Message;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

struct Requests {
    chance: SmallRng,
    revision: i64,
}

impl Requests {
    fn of<T: Clone>(&mut self, all: &[T]) -> T {
        all.choose(&mut self.chance).unwrap().clone()
    }

    fn seldom<T: Default>(&mut self, make: impl FnOnce(&mut Self) -> T) -> T {
        if self.chance.random_ratio(1, 5) { make(self) } else { T::default() }
    }

    fn flag(&mut self) -> bool {
        self.seldom(|_| true)
    }

    fn key(&mut self) -> Bytes {
        self.of(&["a", "a\0", "ab", "b", "c", "d", "e", "f"]).into()
    }

    fn end(&mut self) -> Bytes {
        self.of(&["", "", "\0", "c", "z"]).into()
    }

    fn revision(&mut self) -> i64 {
        self.revision - self.chance.random_range(-1..12)
    }

    fn range(&mut self) -> RangeRequest {
        // Without a sort order, etcd sorts only the first keys.
        let (sort_order, sort_target) =
            self.seldom(|this| (this.of(&[1, 2]), this.chance.random_range(0..5)));
        RangeRequest {
            key: self.key(),
            range_end: self.end(),
            limit: self.of(&[0, 0, 1, 3, -1]),
            revision: self.seldom(Self::revision),
            sort_order,
            sort_target,
            serializable: self.flag(),
            keys_only: self.flag(),
            count_only: self.flag(),
            min_mod_revision: self.seldom(Self::revision),
            max_mod_revision: self.seldom(Self::revision).max(0),
            min_create_revision: self.seldom(Self::revision),
            max_create_revision: self.seldom(Self::revision).max(0),
        }
    }

    fn put(&mut self) -> PutRequest {
        let (ignore_value, ignore_lease) = (self.flag(), self.flag());
        let value = if ignore_value { self.seldom(Self::key) } else { self.key() };
        // When a request has two errors, which one etcd reports depends on whether it is inside a transaction.
        let lease = if ignore_value { 0 } else { self.seldom(|this| this.of(&[1, 2])) };
        PutRequest { key: self.key(), value, lease, prev_kv: self.flag(), ignore_value, ignore_lease }
    }

    fn compare(&mut self) -> Compare {
        let (result, target) = (self.of(&[0, 1, 2, 3]), self.of(&[0, 1, 2, 3, 4]));
        let base = Compare {
            result,
            target,
            key: self.key(),
            range_end: self.seldom(Self::end),
            ..Default::default()
        };
        match target {
            0 => Compare { version: Some(self.of(&[0, 1, 2, -1])), ..base },
            1 => Compare { create_revision: Some(self.seldom(Self::revision)), ..base },
            2 => Compare { mod_revision: Some(self.revision()), ..base },
            3 => Compare { value: Some(self.key()), ..base },
            _ => Compare { lease: Some(self.of(&[0, 1])), ..base },
        }
    }

    /// etcd misses some duplicate writes in nested transactions, so nested transactions only read here.
    fn txn(&mut self, is_outermost: bool) -> TxnRequest {
        let op = |this: &mut Self| match this.chance.random_range(0..if is_outermost { 7 } else { 1 }) {
            0 | 1 => RequestOp {
                range: Some(RangeRequest { revision: 0, ..this.range() }.into()),
                ..Default::default()
            },
            2 => RequestOp { txn: Some(this.txn(false).into()), ..Default::default() },
            3 => {
                let delete = DeleteRangeRequest {
                    key: this.key(),
                    range_end: this.of(&["", "", "g"]).into(),
                    prev_kv: this.flag(),
                };
                RequestOp { delete_range: Some(delete.into()), ..Default::default() }
            }
            _ => RequestOp { put: Some(this.put().into()), ..Default::default() },
        };
        let ops = |this: &mut Self| (0..this.of(&[0, 1, 2, 3])).map(|_| op(this)).collect();
        TxnRequest {
            compare: (0..self.of(&[0, 1, 1, 2])).map(|_| self.compare()).collect(),
            success: ops(self),
            failure: ops(self),
        }
    }
}

/// Formats a response or an error, without the fields that differ between clusters.
async fn said<A: Message + Default + std::fmt::Debug>(
    client: &Client,
    method: &str,
    request: &impl Message,
) -> String {
    let text = match call::<A>(client, method, request).await {
        Ok(answer) => format!("{answer:?}"),
        Err(status) => format!("{:?} {}", status.code(), status.message()),
    };
    let is_own =
        |part: &&str| ["cluster_id", "member_id", "raft_term"].iter().any(|field| part.contains(field));
    text.split([',', '{', '}']).filter(|part| !is_own(part)).collect()
}

async fn same<A: Message + Default + std::fmt::Debug>(
    both: &[Client; 2],
    method: &str,
    request: impl Message + std::fmt::Debug,
) {
    let (theirs, ours) =
        tokio::join!(said::<A>(&both[0], method, &request), said::<A>(&both[1], method, &request));
    assert_eq!(theirs, ours, "{request:?}");
}

/// Returns all events of a watch up to the final write, which is to the key `last`.
async fn events(client: &Client, create: WatchCreateRequest) -> Vec<Event> {
    let requests =
        stream::iter([WatchRequest { create: Some(create), ..Default::default() }]).chain(stream::pending());
    let (mut answers, mut all) =
        (client.converse::<WatchResponse>(method::WATCH, &[], requests).await.unwrap(), Vec::<Event>::new());
    while all.last().is_none_or(|event| event.kv.as_ref().unwrap().key != "last") {
        all.extend(tokio::time::timeout(TIMEOUT, answers.next()).await.unwrap().unwrap().unwrap().events);
    }
    // etcd deletes the keys of a lease in no particular order.
    all.sort_by_key(|event| event.kv.clone().map(|kv| (kv.mod_revision, kv.key)));
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_match_etcd() {
    let (etcd, ours) = (Etcd::start(1).await, orlop(Default::default()).await);
    let both = [etcd.site.client(), ours.client()];
    let mut requests = Requests { chance: SmallRng::seed_from_u64(1), revision: 1 };
    for step in 0..3000 {
        let (lease, key) = (requests.of(&[1, 2]), requests.key());
        match requests.chance.random_range(0..40) {
            0 | 1 => {
                same::<LeaseResponse>(
                    &both,
                    "/etcdserverpb.Lease/LeaseGrant",
                    LeaseGrantRequest { ttl: 900, id: lease },
                )
                .await
            }
            2 => same::<Done>(&both, "/etcdserverpb.Lease/LeaseRevoke", Id { id: lease }).await,
            3 if (500..2000).contains(&step) => {
                same::<Done>(&both, method::COMPACT, AtRevision { revision: requests.revision() }).await
            }
            4 | 5 => {
                let delete = DeleteRangeRequest { key, range_end: requests.end(), prev_kv: requests.flag() };
                same::<DeleteRangeResponse>(&both, "/etcdserverpb.KV/DeleteRange", delete).await;
            }
            6..16 => same::<PutResponse>(&both, method::PUT, requests.put()).await,
            16..28 => same::<TxnResponse>(&both, method::TXN, requests.txn(true)).await,
            _ => same::<RangeResponse>(&both, method::RANGE, requests.range()).await,
        }
        let nothing = RangeRequest { key: "-".into(), ..Default::default() };
        requests.revision =
            call::<RangeResponse>(&both[1], method::RANGE, &nothing).await.unwrap().header.unwrap().revision;
    }
    same::<RangeResponse>(&both, method::RANGE, RangeRequest::default()).await;
    same::<TxnResponse>(
        &both,
        method::TXN,
        TxnRequest { success: vec![RequestOp::default()], ..Default::default() },
    )
    .await;
    same::<PutResponse>(&both, method::PUT, PutRequest { key: "last".into(), ..Default::default() }).await;
    for (key, filters, prev_kv) in [("a", vec![], true), ("c", vec![DELETE], false)] {
        let start_revision = requests.revision - 100;
        let create = WatchCreateRequest {
            key: key.into(),
            range_end: "z".into(),
            start_revision,
            filters,
            prev_kv,
            ..Default::default()
        };
        let theirs = events(&both[0], create.clone()).await;
        assert!(theirs.len() > 20);
        assert_eq!(theirs, events(&both[1], create).await);
    }
}
