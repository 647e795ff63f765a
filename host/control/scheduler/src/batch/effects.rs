//! What a change of a job sets in motion: writes to the API, timers, and news for the planners.

use super::feed::Feed;
use super::ledger::{AccountKey, Ledger};
use super::status::Outbox;
use crate::action::Key;
use crate::pod::Uid;
use orlop_apimachinery::protocol::planner::{Amounts, GroupId, Time};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Something that is due at a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// A running group reaches its time limit, the replacements for a gang's lost pods have waited too long, or the pods
    /// of a terminating group are told again to stop.
    Group(GroupId),
    /// A job may try to start again, is finished, or is forgotten.
    Job(Key),
    /// A bound pod has not started, or has not ended.
    Pod(Uid),
    /// The jobs of a namespace are compared with its ResourceQuotas.
    Quotas(Arc<str>),
}

/// See the module.
#[derive(Default)]
pub(super) struct Effects {
    pub(super) outbox: Outbox,
    pub(super) timers: BTreeSet<(Time, Timer)>,
    /// The jobs whose pods may form new groups, in the order of their changes.
    pub(super) regroup: Vec<Key>,
    /// What the active and the shadow planner have yet to be told.
    pub(super) feeds: [Feed; 2],
    /// Whether anything has changed since the last pass.
    pub(super) is_changed: bool,
}

impl Effects {
    /// Removes a timer that has expired.
    pub(super) fn next_expired(&mut self, now: Time) -> Option<Timer> {
        self.timers.first().filter(|(at, _)| *at <= now)?;
        self.timers.pop_first().map(|(_, timer)| timer)
    }

    /// Tells the planners that an account has changed, from `first_day` on.
    pub(super) fn account_changed(&mut self, account: &AccountKey, first_day: i64) {
        self.feeds.iter_mut().for_each(|feed| feed.account_changed(account, first_day));
    }

    /// Brings accounts up to date.
    pub(super) fn settle_accounts(
        &mut self,
        accounts: &BTreeSet<AccountKey>,
        ledger: &mut Ledger,
        now: Time,
    ) {
        for account in accounts {
            let first_day = ledger.allocate(account, &Amounts::default(), &Amounts::default(), now);
            self.account_changed(account, first_day);
        }
    }
}
