//! The types that openraft is instantiated with.

use crate::snapshot::SnapshotData;
use bytes::Bytes;
use openraft::{Entry, TokioRuntime};
use orlop_store::Outcome;

/// A member's ID. It is never 0 and is never reused.
pub type MemberId = u64;

/// The ID of the member that created the cluster.
pub(crate) const FIRST_MEMBER: MemberId = 1;

/// A member's name and address, as stored in the membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Node {
    /// Empty if the member never had a name.
    pub(crate) name: String,
    /// The peer address, as `ip:port`. Empty if the member never had peers.
    pub(crate) address: String,
}

/// An encoded batch of requests ([`orlop_store::encode_batch`]).
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Command(pub(crate) Bytes);

impl std::fmt::Debug for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Command({} bytes)", self.0.len())
    }
}

/// Outcomes of a batch, in order; empty for entries that are not commands.
#[derive(Debug, Default)]
pub(crate) struct Response(pub(crate) Vec<Outcome>);

openraft::declare_raft_types!(
    /// Orlop's instance of openraft.
    pub(crate) TypeConfig:
        D = Command,
        R = Response,
        NodeId = MemberId,
        Node = Node,
        Entry = Entry<TypeConfig>,
        SnapshotData = SnapshotData,
        AsyncRuntime = TokioRuntime,
);

pub(crate) type LogId = openraft::LogId<MemberId>;
pub(crate) type Membership = openraft::Membership<MemberId, Node>;
pub(crate) type StoredMembership = openraft::StoredMembership<MemberId, Node>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<MemberId, Node>;
pub(crate) type StorageError = openraft::StorageError<MemberId>;
pub(crate) type StorageIOError = openraft::StorageIOError<MemberId>;
