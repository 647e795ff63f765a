//! Public types that describe cluster members.

use crate::types::MemberId;

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member's ID.
    pub id: MemberId,
    /// The member's name. Empty in a store that has never had more than one member.
    pub name: String,
    /// The address at which other members reach it. Empty in the same case as `name`.
    pub address: String,
    /// Whether the member votes. Non-voters are learners that are still catching up.
    pub voter: bool,
    /// Whether the member is the leader.
    pub leader: bool,
    /// How many log entries the member is behind, according to the leader. `None` if there is no leader, or if the
    /// leader has not heard from the member.
    pub lag: Option<u64>,
}

/// A member's own health report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// Whether its disk is nearly full or its quota is reached. If so, all members refuse ordinary writes.
    pub lacks_room: bool,
    /// Its [`crate::Options::client_url`].
    pub client_url: String,
}

/// A membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// There is no quorum or no leader. Retryable; the change may still have been applied.
    #[error("the store has no leader, or no majority of its members can be reached")]
    Unavailable,
    /// Another change is in progress. Retryable.
    #[error("another membership change is in progress; try again when it is done")]
    Busy,
    /// The name belongs to another member. Choose another one, or remove that member first.
    #[error("a member named `{name}` already exists")]
    NameTaken {
        /// The name.
        name: String,
    },
    /// The address belongs to another member. Choose another one, or remove that member first.
    #[error("another member already has the address {address}")]
    AddressTaken {
        /// The address.
        address: String,
    },
    /// There is no such member.
    #[error("there is no member {id}")]
    Unknown {
        /// The requested member ID.
        id: MemberId,
    },
    /// The new member did not respond or did not catch up. Nothing was changed.
    #[error("the new member at {address} was not added: {reason}")]
    NotReached {
        /// The new member's address.
        address: String,
        /// The reason, as reported by the leader.
        reason: String,
    },
    /// The last voter cannot be removed.
    #[error("the last member cannot be removed")]
    Last,
    /// Removing this member would leave no reachable quorum.
    #[error(
        "without member {id} no majority of the remaining members can be reached; restart them, or first \
         remove the members that are permanently lost"
    )]
    NoMajority {
        /// The member that was to be removed.
        id: MemberId,
    },
    /// The member does not vote, cannot be reached or lags behind.
    #[error("member {id} cannot lead: it does not vote, cannot be reached or is not up to date")]
    CannotLead {
        /// The member.
        id: MemberId,
    },
}
