//! Who the members are, as others see it.

use crate::types::MemberId;

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: MemberId,
    /// Its name; empty for the member of a store that never had several.
    pub name: String,
    /// Where the other members reach it; empty like the name.
    pub address: String,
    /// Whether it votes. Others are learners, which are brought up to date first.
    pub voter: bool,
    /// Whether it leads.
    pub leader: bool,
    /// Log entries that it lacks, as the leader knows it. `None` where there is no leader, or where the
    /// leader has not heard of the member.
    pub lag: Option<u64>,
}

/// What a member says of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// Whether its disk is nearly full, or its quota is reached. No member takes ordinary writes then.
    pub lacks_room: bool,
    /// Its [`crate::Options::client_url`].
    pub client_url: String,
}

/// Why the members were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// No majority or no leader. Retryable; the change may have happened.
    #[error("the store has no leader, or no majority of its members can be reached")]
    Unavailable,
    /// One change at a time. Retryable.
    #[error("another change of the members is in progress; try again when it is done")]
    Busy,
    /// The name belongs to another member. Choose another one, or remove that member first.
    #[error("there is a member named `{name}` already")]
    NameTaken {
        /// The name.
        name: String,
    },
    /// The address belongs to another member. Choose another one, or remove that member first.
    #[error("another member has the address {address} already")]
    AddressTaken {
        /// The address.
        address: String,
    },
    /// There is no such member.
    #[error("there is no member {id}")]
    Unknown {
        /// The id.
        id: MemberId,
    },
    /// The new member did not answer, or did not catch up. Nothing was changed.
    #[error("the new member at {address} was not added: {reason}")]
    NotReached {
        /// Its address.
        address: String,
        /// What went wrong.
        reason: String,
    },
    /// The last member that votes cannot go.
    #[error("the last member cannot be removed")]
    Last,
    /// Without this member the others would have no majority that can be reached.
    #[error(
        "without member {id} no majority of the others can be reached; bring them back, or remove those first \
         that are gone for good"
    )]
    NoMajority {
        /// The member that was to go.
        id: MemberId,
    },
    /// The member does not vote, cannot be reached or lags behind.
    #[error("member {id} cannot lead: it does not vote, cannot be reached or is not up to date")]
    CannotLead {
        /// The member.
        id: MemberId,
    },
}
