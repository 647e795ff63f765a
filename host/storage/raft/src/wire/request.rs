//! Requests between members.

use crate::members::Member;
use crate::record::{
    Progress, decode_entry, decode_vote, encode_entry, encode_vote, get_log_id, get_optional, put_log_id,
    put_optional,
};
use crate::types::{Command, LogId, MemberId, Membership, Node, StoredMembership, TypeConfig};
use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::{CommittedLeaderId, Entry, EntryPayload, Vote};
use orlop_store::codec::{DecodeError, Decoder, Encoder};
use orlop_store::{Compare, LeaseId, Op, Request, Txn, decode_batch, encode_batch};
use std::collections::{BTreeMap, BTreeSet};

/// The candidate's claim about the leader's lease, during which members normally refuse to vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lease {
    /// No claim: the lease applies.
    Holds,
    /// The leader is transferring leadership to the candidate.
    HandedOver,
    /// The leader's process has died. Each voter verifies this itself.
    LeaderDied,
}

/// A request from one member to another.
#[derive(Clone, Debug)]
pub(crate) enum PeerRequest {
    /// Raft's `AppendEntries`. Without entries it is a heartbeat.
    Append(AppendEntriesRequest<TypeConfig>),
    /// Raft's `RequestVote`.
    Vote { request: VoteRequest<MemberId>, lease: Lease },
    /// The leader asks the member to take over leadership.
    Lead { vote: Vote<MemberId> },
    /// The leader tells a member that it has been removed.
    Removed { by: LogId },
    /// Forwards a write to the leader.
    Write { urgent: bool, request: Request },
    /// Asks the leader for the read index.
    ReadIndex,
    /// Asks the leader for the list of members.
    Members,
    /// Asks the leader for a new member ID.
    Invite,
    /// Asks the leader to add a member. Only the ID, name and address are used.
    Add(Member),
    /// Asks the leader to remove a member.
    Remove(MemberId),
    /// Asks the leader to transfer leadership to a member.
    Move(MemberId),
    /// Tells the leader a member's new name or address.
    Announce(Member),
    /// Starts a snapshot transfer. Chunks follow, ending with an empty one.
    Snapshot { vote: Vote<MemberId>, progress: Progress },
    /// A chunk of a snapshot.
    Part(Bytes),
    /// Asks the leader for a lease's remaining lifetime, optionally renewing it first.
    Lease { id: LeaseId, renew: bool },
    /// Asks for the member's health.
    Health,
    /// Asks any member where it has last heard of the others. Release 0.4 closes the connection instead.
    Addresses,
}

pub(super) fn put_vote(e: &mut Encoder, vote: &Vote<MemberId>) {
    e.bytes(&encode_vote(vote));
}

pub(super) fn get_vote(d: &mut Decoder<'_>) -> Result<Vote<MemberId>, DecodeError> {
    decode_vote(d.bytes()?)
}

pub(super) fn put_member(e: &mut Encoder, member: &Member) {
    e.varint(member.id).bytes(member.name.as_bytes()).bytes(member.address.as_bytes());
    e.u8(u8::from(member.voter)).u8(u8::from(member.leader));
    match member.lag {
        None => e.u8(0),
        Some(lag) => e.u8(1).varint(lag),
    };
}

pub(super) fn get_member(d: &mut Decoder<'_>) -> Result<Member, DecodeError> {
    Ok(Member {
        id: d.varint()?,
        name: d.text()?.to_owned(),
        address: d.text()?.to_owned(),
        voter: d.flag()?,
        leader: d.flag()?,
        lag: if d.flag()? { Some(d.varint()?) } else { None },
    })
}

impl PeerRequest {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut e = Encoder::with_capacity(64);
        match self {
            Self::Append(request) => {
                e.u8(1);
                put_vote(&mut e, &request.vote);
                put_optional(&mut e, request.prev_log_id.as_ref());
                put_optional(&mut e, request.leader_commit.as_ref());
                e.varint(request.entries.len() as u64);
                for entry in &request.entries {
                    e.bytes(&encode_entry(entry));
                }
            }
            Self::Vote { request, lease } => {
                e.u8(2).u8(*lease as u8);
                put_vote(&mut e, &request.vote);
                put_optional(&mut e, request.last_log_id.as_ref());
            }
            Self::Lead { vote } => {
                e.u8(3);
                put_vote(&mut e, vote);
            }
            Self::Removed { by } => {
                e.u8(4);
                put_log_id(&mut e, by);
            }
            Self::Write { urgent, request } => {
                e.u8(5).u8(u8::from(*urgent)).rest(&encode_batch(std::slice::from_ref(request)));
            }
            Self::ReadIndex => {
                e.u8(6);
            }
            Self::Members => {
                e.u8(7);
            }
            Self::Invite => {
                e.u8(8);
            }
            Self::Add(member) => {
                e.u8(9);
                put_member(&mut e, member);
            }
            Self::Remove(id) => {
                e.u8(10).varint(*id);
            }
            Self::Move(id) => {
                e.u8(11).varint(*id);
            }
            Self::Announce(member) => {
                e.u8(12);
                put_member(&mut e, member);
            }
            Self::Snapshot { vote, progress } => {
                e.u8(13);
                put_vote(&mut e, vote);
                e.rest(&progress.encode());
            }
            Self::Part(part) => {
                e.u8(14).rest(part);
            }
            Self::Lease { id, renew } => {
                e.u8(15).signed(*id).flag(*renew);
            }
            Self::Health => {
                e.u8(16);
            }
            Self::Addresses => {
                e.u8(17);
            }
        }
        e.finish()
    }

    pub(crate) fn decode(record: &Bytes) -> Result<Self, DecodeError> {
        let mut d = Decoder::new(record);
        let ask = match d.u8()? {
            1 => {
                let (vote, prev_log_id) = (get_vote(&mut d)?, get_optional(&mut d)?);
                let leader_commit = get_optional(&mut d)?;
                let count = d.length()?;
                let mut entries = Vec::with_capacity(count.min(1024));
                for _ in 0..count {
                    entries.push(decode_entry(d.bytes()?)?);
                }
                // openraft assumes that the entries are consecutive.
                let next = prev_log_id.map_or(0, |id| id.index.saturating_add(1));
                if !(next..).zip(&entries).all(|(index, entry)| entry.log_id.index == index) {
                    return Err(DecodeError::Integer);
                }
                Self::Append(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
            }
            2 => {
                let lease = match d.u8()? {
                    0 => Lease::Holds,
                    1 => Lease::HandedOver,
                    2 => Lease::LeaderDied,
                    found => return Err(DecodeError::Tag { record: "lease", found }),
                };
                let request = VoteRequest { vote: get_vote(&mut d)?, last_log_id: get_optional(&mut d)? };
                Self::Vote { request, lease }
            }
            3 => Self::Lead { vote: get_vote(&mut d)? },
            4 => Self::Removed { by: get_log_id(&mut d)? },
            5 => {
                let urgent = d.flag()?;
                let mut requests = decode_batch(d.rest())?;
                let request = requests.pop().filter(|_| requests.is_empty()).ok_or(DecodeError::Integer)?;
                return Ok(Self::Write { urgent, request });
            }
            6 => Self::ReadIndex,
            7 => Self::Members,
            8 => Self::Invite,
            9 => Self::Add(get_member(&mut d)?),
            10 => Self::Remove(d.varint()?),
            11 => Self::Move(d.varint()?),
            12 => Self::Announce(get_member(&mut d)?),
            13 => {
                let vote = get_vote(&mut d)?;
                return Ok(Self::Snapshot { vote, progress: Progress::decode(d.rest())? });
            }
            14 => return Ok(Self::Part(record.slice_ref(d.rest()))),
            15 => Self::Lease { id: d.signed()?, renew: d.flag()? },
            16 => Self::Health,
            17 => Self::Addresses,
            found => return Err(DecodeError::Tag { record: "peer request", found }),
        };
        d.finish()?;
        Ok(ask)
    }
}

pub(super) fn samples() -> Vec<Vec<u8>> {
    let log_id = |index| LogId::new(CommittedLeaderId::new(2, 1), index);
    let node = |name: &str| Node { name: name.to_owned(), address: "127.0.0.1:2380".to_owned() };
    let membership = Membership::new(
        vec![BTreeSet::from([1]), BTreeSet::from([1, 2])],
        BTreeMap::from([(1, node("")), (2, node("b"))]),
    );
    let op = Op::Put { key: "k".into(), value: "v".into() };
    let compares = vec![Compare::ModRevision { key: "k".into(), revision: 0 }];
    let request = Request::Txn(Txn { compares, success: vec![op], failure: Vec::new() });
    let entries = vec![
        Entry { log_id: log_id(5), payload: EntryPayload::Blank },
        Entry { log_id: log_id(6), payload: EntryPayload::Membership(membership.clone()) },
        Entry { log_id: log_id(7), payload: EntryPayload::Normal(Command("\x01\0".into())) },
    ];
    let vote = Vote::new_committed(2, 1);
    let progress =
        Progress { applied: Some(log_id(7)), membership: StoredMembership::new(Some(log_id(6)), membership) };
    let member = Member {
        id: 2,
        name: "b".to_owned(),
        address: "127.0.0.1:2380".to_owned(),
        voter: true,
        leader: false,
        lag: Some(3),
    };
    let asks = [
        PeerRequest::Append(AppendEntriesRequest {
            vote,
            prev_log_id: Some(log_id(4)),
            entries,
            leader_commit: Some(log_id(3)),
        }),
        PeerRequest::Vote { request: VoteRequest { vote, last_log_id: None }, lease: Lease::LeaderDied },
        PeerRequest::Lead { vote },
        PeerRequest::Removed { by: log_id(9) },
        PeerRequest::Write { urgent: false, request },
        PeerRequest::ReadIndex,
        PeerRequest::Members,
        PeerRequest::Invite,
        PeerRequest::Add(member.clone()),
        PeerRequest::Remove(2),
        PeerRequest::Move(2),
        PeerRequest::Announce(member),
        PeerRequest::Snapshot { vote, progress },
        PeerRequest::Part("part".into()),
        PeerRequest::Lease { id: 7, renew: true },
        PeerRequest::Health,
        PeerRequest::Addresses,
    ];
    asks.iter().map(PeerRequest::encode).collect()
}
