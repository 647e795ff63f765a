//! Tracks another member's address and reachability.

use super::DialError;
use crate::state::chain;
use crate::types::MemberId;
use orlop_polling::Backoff;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Initial backoff after a failure to reach a member. It doubles with each failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

struct State {
    /// The address in the membership.
    listed: String,
    /// The address that the member announced when it connected, if different.
    announced: Option<String>,
    /// Which address to try next: the announced one first, then alternating after each failure.
    try_listed: bool,
    backoff: Backoff,
    until: Option<Instant>,
    /// When data was last received from the member.
    seen: Option<Instant>,
    /// Why the member cannot be reached.
    last_error: Option<String>,
    /// Whether the member responded but refused the connection.
    refused: bool,
}

impl State {
    fn address(&self) -> &str {
        self.announced.as_ref().filter(|_| !self.try_listed).unwrap_or(&self.listed)
    }
}

/// The address and reachability of another member.
pub(crate) struct PeerState {
    pub(crate) member: MemberId,
    state: Mutex<State>,
}

impl PeerState {
    pub(crate) fn new(member: MemberId, address: &str) -> Self {
        let state = State {
            listed: address.to_owned(),
            announced: None,
            try_listed: false,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            until: None,
            seen: None,
            last_error: None,
            refused: false,
        };
        Self { member, state: Mutex::new(state) }
    }

    pub(crate) fn address(&self) -> String {
        self.state.lock().address().to_owned()
    }

    pub(crate) fn announced(&self) -> Option<String> {
        self.state.lock().announced.clone()
    }

    /// Updates the address from the membership.
    pub(crate) fn list(&self, address: &str) {
        let mut state = self.state.lock();
        if state.listed != address {
            address.clone_into(&mut state.listed);
            // A member that catches up replays addresses that are older than the announced one.
            state.announced.take_if(|announced| announced == address);
            state.try_listed = true;
            state.until = None;
        }
    }

    /// Records the address that the member announced when it connected.
    pub(crate) fn called(&self, address: &str) {
        let mut state = self.state.lock();
        state.announced = Some(address).filter(|a| !a.is_empty() && *a != state.listed).map(str::to_owned);
        state.try_listed = false;
        state.until = None;
        state.backoff.reset();
        state.seen = Some(Instant::now());
    }

    /// Records that data was received from the member.
    pub(crate) fn seen(&self) {
        self.state.lock().seen = Some(Instant::now());
    }

    /// Returns whether data was received from the member within the given time.
    pub(crate) fn is_reachable(&self, within: Duration) -> bool {
        self.state.lock().seen.is_some_and(|at| at.elapsed() < within)
    }

    /// Returns whether the backoff after a failed connection is still running.
    pub(crate) fn is_backing_off(&self) -> bool {
        self.state.lock().until.is_some_and(|until| Instant::now() < until)
    }

    /// Records a successful connection.
    pub(crate) fn reached(&self) {
        let mut state = self.state.lock();
        state.until = None;
        state.backoff.reset();
        state.seen = Some(Instant::now());
        state.refused = false;
        if state.last_error.take().is_some() {
            tracing::info!(member = self.member, "the member can be reached again");
        }
    }

    /// Records a failed connection. Logs only the first failure until the member is reached again.
    pub(crate) fn missed(&self, address: &str, error: &DialError) {
        let mut state = self.state.lock();
        // The member has announced another address meanwhile, or another connection has already failed at this one.
        if state.address() != address {
            return;
        }

        state.until = Some(Instant::now() + state.backoff.next_delay());
        state.try_listed = !state.try_listed;
        state.refused = matches!(error, DialError::Refused(_));
        let error = chain(error);
        if state.last_error.is_none() {
            tracing::warn!(member = self.member, address, %error, "the member cannot be reached");
        }
        state.last_error = Some(error);
    }

    /// Returns why the member is unreachable, and whether it actively refuses connections.
    pub(crate) fn last_error(&self) -> (Option<String>, bool) {
        let state = self.state.lock();
        (state.last_error.clone(), state.refused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_failures_at_the_old_address_do_not_displace_the_new_one() {
        let place = PeerState::new(2, "old");
        place.called("new");
        place.missed("old", &DialError::Timeout);
        assert_eq!(place.address(), "new");
        assert!(!place.is_backing_off());

        place.missed("new", &DialError::Timeout);
        assert_eq!(place.address(), "old");
    }

    #[test]
    fn an_announced_address_is_kept_until_the_membership_has_it() {
        let place = PeerState::new(2, "first");
        place.called("third");
        place.list("second");
        place.missed("second", &DialError::Timeout);
        assert_eq!(place.address(), "third");

        place.list("third");
        assert_eq!(place.announced(), None);
    }
}
