//! What this member knows of where another one is, and whether it is there.

use super::DialError;
use crate::state::chain;
use crate::types::MemberId;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// How long nobody calls a member that could not be reached; doubled with each failure.
const FIRST_REST: Duration = Duration::from_millis(50);
const MAX_REST: Duration = Duration::from_millis(500);

struct State {
    /// What the membership says.
    listed: String,
    /// What the member itself said when it called, where that is something else.
    heard: Option<String>,
    /// Which of the two is tried next: the one heard first, and the other one after each failure.
    try_listed: bool,
    rest: Duration,
    until: Option<Instant>,
    /// When something last came from the member.
    seen: Option<Instant>,
    /// Why the member cannot be reached.
    trouble: Option<String>,
    /// Whether it was there and refused.
    refused: bool,
}

/// Another member's place.
pub(crate) struct Place {
    pub(crate) member: MemberId,
    state: Mutex<State>,
}

impl Place {
    pub(crate) fn new(member: MemberId, address: &str) -> Self {
        let state = State {
            listed: address.to_owned(),
            heard: None,
            try_listed: false,
            rest: FIRST_REST,
            until: None,
            seen: None,
            trouble: None,
            refused: false,
        };
        Self { member, state: Mutex::new(state) }
    }

    pub(crate) fn address(&self) -> String {
        let state = self.state.lock();
        state.heard.as_ref().filter(|_| !state.try_listed).unwrap_or(&state.listed).clone()
    }

    /// The membership gives another address.
    pub(crate) fn list(&self, address: &str) {
        let mut state = self.state.lock();
        if state.listed != address {
            address.clone_into(&mut state.listed);
            state.heard = None;
            state.until = None;
        }
    }

    /// The member called, and said where it is.
    pub(crate) fn called(&self, address: &str) {
        let mut state = self.state.lock();
        state.heard = Some(address).filter(|a| !a.is_empty() && *a != state.listed).map(str::to_owned);
        state.try_listed = false;
        state.until = None;
        state.rest = FIRST_REST;
        state.seen = Some(Instant::now());
    }

    /// Something came from the member.
    pub(crate) fn seen(&self) {
        self.state.lock().seen = Some(Instant::now());
    }

    /// Whether something came from the member not longer ago than this.
    pub(crate) fn is_there(&self, within: Duration) -> bool {
        self.state.lock().seen.is_some_and(|at| at.elapsed() < within)
    }

    /// Whether the member could not be reached just now, and need not be tried.
    pub(crate) fn is_resting(&self) -> bool {
        self.state.lock().until.is_some_and(|until| Instant::now() < until)
    }

    /// The member was reached.
    pub(crate) fn reached(&self) {
        let mut state = self.state.lock();
        state.until = None;
        state.rest = FIRST_REST;
        state.seen = Some(Instant::now());
        state.refused = false;
        if state.trouble.take().is_some() {
            tracing::info!(member = self.member, "the member can be reached again");
        }
    }

    /// The member was not reached. Logged once, until it is.
    pub(crate) fn missed(&self, error: &DialError) {
        let mut state = self.state.lock();
        state.until = Some(Instant::now() + state.rest);
        state.rest = (state.rest * 2).min(MAX_REST);
        state.try_listed = !state.try_listed;
        state.refused = matches!(error, DialError::Refused(_));
        let error = chain(error);
        if state.trouble.is_none() {
            tracing::warn!(member = self.member, address = state.listed, %error, "the member cannot be reached");
        }
        state.trouble = Some(error);
    }

    /// Why the member cannot be reached, and whether it will stay so because it refuses.
    pub(crate) fn trouble(&self) -> (Option<String>, bool) {
        let state = self.state.lock();
        (state.trouble.clone(), state.refused)
    }
}
