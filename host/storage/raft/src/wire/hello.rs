//! The handshake: it identifies the cluster, both members and the connection's purpose.
//!
//! The positions of the magic bytes and the version byte never change, so that members can detect a version mismatch.

use crate::identity::ClusterId;
use crate::record::{get_log_id, get_optional, put_log_id, put_optional};
use crate::types::{LogId, MemberId};
use orlop_store::codec::{DecodeError, Decoder, Encoder};

const MAGIC: &[u8; 8] = b"ORLOPRFT";
const VERSION: u8 = 1;

/// The purpose of a connection. Each purpose has its own, so that large messages do not delay heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Votes, heartbeats and other small, urgent messages.
    Control,
    /// Log entries.
    Log,
    /// Client requests forwarded to the leader.
    Requests,
    /// One snapshot.
    Snapshot,
}

impl Purpose {
    const ALL: [Self; 4] = [Self::Control, Self::Log, Self::Requests, Self::Snapshot];
}

/// Sent by the connecting member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) cluster: ClusterId,
    pub(crate) purpose: Purpose,
    pub(crate) from: MemberId,
    /// The member that the caller expects at this address.
    pub(crate) to: MemberId,
    /// The caller's own peer address.
    pub(crate) address: String,
    /// The newest membership that the caller has applied.
    pub(crate) known: Option<LogId>,
}

/// Why a member refuses a connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "the peer speaks version {version} of the peer protocol, but this binary speaks version {VERSION}"
    )]
    Version { version: u8 },
    #[error("the peer belongs to another cluster ({cluster})")]
    Cluster { cluster: ClusterId },
    #[error("the peer at that address is member {member}")]
    Member { member: MemberId },
    /// The caller was removed by a membership newer than the one it knows.
    #[error("this member was removed from the cluster")]
    Removed { by: LogId },
}

/// The response to a [`Hello`].
pub(crate) struct Welcome(pub(crate) Result<(), Refusal>);

impl Hello {
    pub(crate) const VERSION: u8 = VERSION;

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut e = Encoder::with_capacity(96);
        e.rest(MAGIC).u8(VERSION).rest(&self.cluster.0);
        let purpose = Purpose::ALL.iter().position(|p| *p == self.purpose).unwrap_or_default();
        e.u8(purpose as u8).varint(self.from).varint(self.to).bytes(self.address.as_bytes());
        put_optional(&mut e, self.known.as_ref());
        e.finish()
    }

    pub(crate) fn decode(record: &[u8]) -> Result<Self, DecodeError> {
        let rest = record.strip_prefix(MAGIC).ok_or(DecodeError::Tag {
            record: "hello",
            found: record.first().copied().unwrap_or_default(),
        })?;
        let mut d = Decoder::version(rest, VERSION)?;
        let cluster = get_cluster(&mut d)?;
        let purpose = d.u8()?;
        let purpose = Purpose::ALL
            .get(usize::from(purpose))
            .copied()
            .ok_or(DecodeError::Tag { record: "purpose", found: purpose })?;
        let (from, to, address) = (d.varint()?, d.varint()?, d.text()?.to_owned());
        let known = get_optional(&mut d)?;
        d.finish()?;
        Ok(Self { cluster, purpose, from, to, address, known })
    }
}

fn get_cluster(d: &mut Decoder<'_>) -> Result<ClusterId, DecodeError> {
    let mut id = [0; 16];
    for byte in &mut id {
        *byte = d.u8()?;
    }
    Ok(ClusterId(id))
}

impl Welcome {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut e = Encoder::with_capacity(32);
        match &self.0 {
            Ok(()) => e.u8(VERSION).u8(0),
            Err(Refusal::Version { version }) => e.u8(*version).u8(1),
            Err(Refusal::Cluster { cluster }) => e.u8(VERSION).u8(2).rest(&cluster.0),
            Err(Refusal::Member { member }) => e.u8(VERSION).u8(3).varint(*member),
            Err(Refusal::Removed { by }) => {
                e.u8(VERSION).u8(4);
                put_log_id(&mut e, by);
                &mut e
            }
        };
        e.finish()
    }

    pub(crate) fn decode(record: &[u8]) -> Result<Self, DecodeError> {
        let mut d = Decoder::new(record);
        let (version, tag) = (d.u8()?, d.u8()?);
        // Ignore the rest, whose layout may differ in another version.
        if tag == 1 || version != VERSION {
            return Ok(Self(Err(Refusal::Version { version })));
        }
        let answer = match tag {
            0 => Ok(()),
            2 => Err(Refusal::Cluster { cluster: get_cluster(&mut d)? }),
            3 => Err(Refusal::Member { member: d.varint()? }),
            4 => Err(Refusal::Removed { by: get_log_id(&mut d)? }),
            found => return Err(DecodeError::Tag { record: "welcome", found }),
        };
        d.finish()?;
        Ok(Self(answer))
    }
}

pub(super) fn samples() -> Vec<Vec<u8>> {
    let hello = Hello {
        cluster: ClusterId([7; 16]),
        purpose: Purpose::Log,
        from: 1,
        to: 300,
        address: "127.0.0.1:2380".to_owned(),
        known: Some(LogId::default()),
    };
    let refusals = [
        Ok(()),
        Err(Refusal::Cluster { cluster: hello.cluster }),
        Err(Refusal::Member { member: 3 }),
        Err(Refusal::Removed { by: LogId::default() }),
    ];
    std::iter::once(hello.encode()).chain(refusals.into_iter().map(|r| Welcome(r).encode())).collect()
}
