//! How a member that has started with a new address finds the others, which may have new addresses too.
//!
//! A member learns the address of each caller from its hello. So a starting member calls every address that it knows,
//! whichever member is there now, and asks that member for more addresses. One working address is therefore enough.
//!
//! An address is only a hint. Every connection is authenticated, and names the cluster and both members, so a wrong
//! address cannot affect Raft's safety.

use crate::members::Member;
use crate::replica::Replica;
use crate::transport::call_once;
use crate::wire::{PeerRequest, PeerResponse};
use futures::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long a member waits for a quorum before each search, and for the answers in it.
const ROUND: Duration = Duration::from_secs(2);

/// Searches for the other members until this one has reached a quorum. `contact` is [`crate::Options::contact`].
pub(crate) async fn run(replica: Arc<Replica>, contact: Option<String>) {
    // The contact may be the one that is lost, so call it even if this member has a quorum without it.
    if let Some(contact) = &contact
        && let Err(error) = replica.peers.introduce(contact).await
    {
        let error = crate::state::chain(&error);
        tracing::info!(address = contact, %error, "no member responds at the given address");
    }

    let mut reported = BTreeSet::new();
    while !has_quorum(&replica).await {
        let mut addresses = reported;
        addresses.extend(contact.clone());
        addresses.extend(replica.last_addresses().into_iter().map(|member| member.address));

        let answers = join_all(addresses.iter().map(|address| ask(&replica, address))).await;
        reported = answers.into_iter().flatten().flatten().map(|member| member.address).collect();
    }
}

/// Takes a whole round to return `false`.
async fn has_quorum(replica: &Replica) -> bool {
    let confirmed = async {
        while replica.linearizable().await.is_err() {
            replica.pause().await;
        }
    };
    timeout(ROUND, confirmed).await.is_ok()
}

/// Introduces this member at `address`, and returns the members as they are known there.
async fn ask(replica: &Replica, address: &str) -> Option<Vec<Member>> {
    let stream = replica.peers.introduce(address).await.ok()?;

    // Release 0.4 closes the connection instead, but has learned this member's address.
    match timeout(ROUND, call_once(stream, &PeerRequest::Addresses)).await {
        Ok(Some(PeerResponse::Members(members))) => Some(members),
        _ => None,
    }
}

impl Replica {
    /// Returns each member with the address at which this one has last heard of it. That includes this member's own
    /// address in the membership, which another member may have now.
    pub(crate) fn last_addresses(&self) -> Vec<Member> {
        let mut members = self.members();
        for member in &mut members {
            if let Some(address) = self.peers.announced(member.id) {
                member.address = address;
            }
        }
        members
    }
}
