//! Responses between members.

use super::request::{get_member, get_vote, put_member, put_vote};
use crate::members::{Health, Member, MembershipError};
use crate::record::{get_optional, put_optional};
use crate::types::MemberId;
use bytes::Bytes;
use openraft::Vote;
use openraft::raft::{AppendEntriesResponse, VoteResponse};
use orlop_store::codec::{DecodeError, Decoder, Encoder};
use orlop_store::{Remaining, StoreError, get_error, put_error};
use std::time::Duration;

/// The response to an [`PeerRequest`](super::Ask).
#[derive(Debug)]
pub(crate) enum PeerResponse {
    Append(AppendEntriesResponse<MemberId>),
    Vote(VoteResponse<MemberId>),
    Done,
    /// The log index of a write, and its outcome ([`orlop_store::encode_outcome`]).
    Written {
        index: u64,
        outcome: Bytes,
    },
    Index(u64),
    Members(Vec<Member>),
    Invited(MemberId),
    /// The member installed the snapshot, or has a later vote.
    Installed(Vote<MemberId>),
    /// The member is not the leader and did nothing.
    NotLeader,
    /// The store rejected the request.
    Refused(StoreFailure),
    /// The membership change failed.
    Unchanged(MembershipError),
    /// `None` if the lease does not exist.
    Lease(Option<Remaining>),
    Health(Health),
}

/// An encoded [`StoreError`], which can be cloned.
#[derive(Clone, Debug)]
pub(crate) struct StoreFailure(Vec<u8>);

impl StoreFailure {
    pub(crate) fn new(error: &StoreError) -> Self {
        let mut e = Encoder::default();
        put_error(&mut e, error);
        Self(e.finish())
    }

    pub(crate) fn error(&self) -> StoreError {
        get_error(&mut Decoder::new(&self.0)).unwrap_or(StoreError::Unavailable)
    }
}

impl PeerResponse {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut e = Encoder::with_capacity(64);
        match self {
            Self::Append(response) => {
                e.u8(1);
                match response {
                    AppendEntriesResponse::Success => {
                        e.u8(0);
                    }
                    AppendEntriesResponse::PartialSuccess(upto) => {
                        e.u8(1);
                        put_optional(&mut e, upto.as_ref());
                    }
                    AppendEntriesResponse::Conflict => {
                        e.u8(2);
                    }
                    AppendEntriesResponse::HigherVote(vote) => {
                        e.u8(3);
                        put_vote(&mut e, vote);
                    }
                }
            }
            Self::Vote(response) => {
                e.u8(2).u8(u8::from(response.vote_granted));
                put_vote(&mut e, &response.vote);
                put_optional(&mut e, response.last_log_id.as_ref());
            }
            Self::Done => {
                e.u8(3);
            }
            Self::Written { index, outcome } => {
                e.u8(4).varint(*index).rest(outcome);
            }
            Self::Index(index) => {
                e.u8(5).varint(*index);
            }
            Self::Members(members) => {
                e.u8(6).varint(members.len() as u64);
                for member in members {
                    put_member(&mut e, member);
                }
            }
            Self::Invited(member) => {
                e.u8(7).varint(*member);
            }
            Self::Installed(vote) => {
                e.u8(8);
                put_vote(&mut e, vote);
            }
            Self::NotLeader => {
                e.u8(9);
            }
            Self::Refused(failure) => {
                e.u8(10).rest(&failure.0);
            }
            Self::Unchanged(error) => {
                e.u8(11);
                put_membership_error(&mut e, error);
            }
            Self::Lease(None) => {
                e.u8(12);
            }
            Self::Lease(Some(Remaining { left, ttl })) => {
                e.u8(13).varint(left.as_millis() as u64).varint(*ttl);
            }
            Self::Health(health) => {
                e.u8(14).flag(health.lacks_room).bytes(health.client_url.as_bytes());
            }
        }
        e.finish()
    }

    pub(crate) fn decode(record: &Bytes) -> Result<Self, DecodeError> {
        let mut d = Decoder::new(record);
        let answer = match d.u8()? {
            1 => Self::Append(match d.u8()? {
                0 => AppendEntriesResponse::Success,
                1 => AppendEntriesResponse::PartialSuccess(get_optional(&mut d)?),
                2 => AppendEntriesResponse::Conflict,
                3 => AppendEntriesResponse::HigherVote(get_vote(&mut d)?),
                found => return Err(DecodeError::Tag { record: "append response", found }),
            }),
            2 => {
                let vote_granted = d.flag()?;
                Self::Vote(VoteResponse {
                    vote: get_vote(&mut d)?,
                    vote_granted,
                    last_log_id: get_optional(&mut d)?,
                })
            }
            3 => Self::Done,
            4 => {
                let index = d.varint()?;
                return Ok(Self::Written { index, outcome: record.slice_ref(d.rest()) });
            }
            5 => Self::Index(d.varint()?),
            6 => {
                let count = d.length()?;
                let mut members = Vec::with_capacity(count.min(64));
                for _ in 0..count {
                    members.push(get_member(&mut d)?);
                }
                Self::Members(members)
            }
            7 => Self::Invited(d.varint()?),
            8 => Self::Installed(get_vote(&mut d)?),
            9 => Self::NotLeader,
            10 => {
                let failure = StoreFailure(d.rest().to_vec());
                get_error(&mut d)?;
                d.finish()?;
                return Ok(Self::Refused(failure));
            }
            11 => Self::Unchanged(get_membership_error(&mut d)?),
            12 => Self::Lease(None),
            13 => Self::Lease(Some(Remaining { left: Duration::from_millis(d.varint()?), ttl: d.varint()? })),
            14 => Self::Health(Health { lacks_room: d.flag()?, client_url: d.text()?.to_owned() }),
            found => return Err(DecodeError::Tag { record: "peer response", found }),
        };
        d.finish()?;
        Ok(answer)
    }
}

fn put_membership_error(e: &mut Encoder, error: &MembershipError) {
    match error {
        MembershipError::Unavailable => e.u8(1),
        MembershipError::Busy => e.u8(2),
        MembershipError::NameTaken { name } => e.u8(3).bytes(name.as_bytes()),
        MembershipError::AddressTaken { address } => e.u8(4).bytes(address.as_bytes()),
        MembershipError::Unknown { id } => e.u8(5).varint(*id),
        MembershipError::NotReached { address, reason } => {
            e.u8(6).bytes(address.as_bytes()).bytes(reason.as_bytes())
        }
        MembershipError::Last => e.u8(7),
        MembershipError::NoMajority { id } => e.u8(8).varint(*id),
        MembershipError::CannotLead { id } => e.u8(9).varint(*id),
    };
}

fn get_membership_error(d: &mut Decoder<'_>) -> Result<MembershipError, DecodeError> {
    Ok(match d.u8()? {
        1 => MembershipError::Unavailable,
        2 => MembershipError::Busy,
        3 => MembershipError::NameTaken { name: d.text()?.to_owned() },
        4 => MembershipError::AddressTaken { address: d.text()?.to_owned() },
        5 => MembershipError::Unknown { id: d.varint()? },
        6 => MembershipError::NotReached { address: d.text()?.to_owned(), reason: d.text()?.to_owned() },
        7 => MembershipError::Last,
        8 => MembershipError::NoMajority { id: d.varint()? },
        9 => MembershipError::CannotLead { id: d.varint()? },
        found => return Err(DecodeError::Tag { record: "membership error", found }),
    })
}

pub(super) fn samples() -> Vec<Vec<u8>> {
    let vote = Vote::new_committed(2, 1);
    let member = Member {
        id: 1,
        name: "a".to_owned(),
        address: "127.0.0.1:2380".to_owned(),
        voter: true,
        leader: true,
        lag: None,
    };
    let mut answers = vec![
        PeerResponse::Append(AppendEntriesResponse::Success),
        PeerResponse::Append(AppendEntriesResponse::PartialSuccess(None)),
        PeerResponse::Append(AppendEntriesResponse::Conflict),
        PeerResponse::Append(AppendEntriesResponse::HigherVote(vote)),
        PeerResponse::Vote(VoteResponse { vote, vote_granted: true, last_log_id: None }),
        PeerResponse::Done,
        PeerResponse::Written { index: 300, outcome: "outcome".into() },
        PeerResponse::Index(300),
        PeerResponse::Members(vec![member]),
        PeerResponse::Invited(17),
        PeerResponse::Installed(vote),
        PeerResponse::NotLeader,
        PeerResponse::Lease(None),
        PeerResponse::Lease(Some(Remaining { left: Duration::from_millis(1500), ttl: 2 })),
        PeerResponse::Health(Health { lacks_room: true, client_url: "https://127.0.0.1:2379".to_owned() }),
        PeerResponse::Refused(StoreFailure::new(&StoreError::NoSpace)),
    ];
    let errors = [
        MembershipError::Unavailable,
        MembershipError::Busy,
        MembershipError::NameTaken { name: "a".to_owned() },
        MembershipError::AddressTaken { address: "b".to_owned() },
        MembershipError::Unknown { id: 1 },
        MembershipError::NotReached { address: "c".to_owned(), reason: "d".to_owned() },
        MembershipError::Last,
        MembershipError::NoMajority { id: 2 },
        MembershipError::CannotLead { id: 3 },
    ];
    answers.extend(errors.into_iter().map(PeerResponse::Unchanged));
    answers.iter().map(PeerResponse::encode).collect()
}
