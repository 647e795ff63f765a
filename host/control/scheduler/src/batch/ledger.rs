//! The usage of each user in each queue. A pod is charged for its requests while it has a node.
//!
//! A stored record has all usage up to its `asOf`. A new leader charges each pod that still exists, even if it has ended,
//! only for the time after that.

use super::resources::Resources;
use super::{millis, span};
use jiff::tz::TimeZone;
use jiff::{Timestamp, civil::Date};
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::{self, Amounts, DAY, HOUR, Time};
use orlop_batch::{QueueUsage, UsageDay, UsageRecord, unit};
use orlop_types::Kind;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// For how many days usage is kept by day.
const DAILY: i64 = 62;
/// The number of run times that an account keeps.
const RUN_TIMES: usize = 4;

/// The queue and the user.
pub(super) type AccountKey = (String, String);

#[derive(Default)]
struct Account {
    as_of: Time,
    /// The `asOf` of the record from which it was restored.
    restored: Time,
    allocated: Amounts,
    /// The amount times hours of each resource, by days since 1970.
    days: BTreeMap<i64, Vec<f64>>,
    run_times: Vec<Time>,
}

impl Account {
    fn charge(&mut self, amounts: &Amounts, mut from: Time, to: Time) {
        while from < to && !amounts.is_zero() {
            let day = from.div_euclid(DAY);
            let end = to.min((day + 1) * DAY);
            let hours = self.days.entry(day).or_default();
            hours.resize(hours.len().max(amounts.0.len()), 0.0);
            for (hours, amount) in hours.iter_mut().zip(&amounts.0) {
                *hours += *amount as f64 * ((end - from) as f64 / HOUR as f64);
            }
            from = end;
        }
    }

    fn advance(&mut self, now: Time) {
        self.charge(&self.allocated.clone(), self.as_of, now);
        self.as_of = self.as_of.max(now);
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Ledger {
    accounts: BTreeMap<AccountKey, Account>,
    /// The accounts that have an allocation.
    pub(super) active: BTreeSet<AccountKey>,
    /// The accounts of the stored records, by the records' names.
    names: HashMap<String, AccountKey>,
}

impl Ledger {
    /// Handles a change of a stored record. One for a known account is this scheduler's own write. Deleting a record resets
    /// its account. Returns the account if it changed.
    pub(super) fn stored(
        &mut self,
        name: &str,
        object: Option<&Object>,
        resources: &mut Resources,
        now: Time,
    ) -> Option<AccountKey> {
        let Some(object) = object else {
            let key = self.names.remove(name)?;
            let account = self.accounts.get_mut(&key)?;
            (account.as_of, account.restored) = (now, now);
            account.days.clear();
            return Some(key);
        };
        if self.names.contains_key(name) {
            return None;
        }
        let parsed = QueueUsage::from_json(&object.unmanaged_bytes());
        let record =
            parsed.inspect_err(|error| tracing::warn!(name, %error, "cannot read a QueueUsage")).ok()?.usage;
        let key = (record.queue, record.user);
        if record_name(&key) != name {
            return None;
        }
        self.names.insert(name.to_owned(), key.clone());
        if self.accounts.contains_key(&key) {
            return None;
        }
        let restored = record.as_of.as_millisecond();
        let run_times = record.run_times.into_iter().map(millis).collect();
        let mut account = Account { as_of: restored, restored, run_times, ..Account::default() };
        for UsageDay { date, hours } in record.days {
            let day = account.days.entry(day_of(date)).or_default();
            for (name, hours) in hours {
                let resource = resources.number(&name);
                day.resize(day.len().max(resource + 1), 0.0);
                day.get_mut(resource).into_iter().for_each(|sum| *sum += hours * unit(&name));
            }
        }
        self.accounts.insert(key.clone(), account);
        Some(key)
    }

    fn at(&mut self, key: &AccountKey, now: Time) -> &mut Account {
        let account = self.accounts.entry(key.clone()).or_default();
        account.advance(now);
        account
    }

    /// Changes an account's allocation. Returns the first day whose usage this may have changed.
    pub(super) fn allocate(&mut self, key: &AccountKey, add: &Amounts, remove: &Amounts, now: Time) -> i64 {
        let first = self.accounts.get(key).map_or(now, |account| account.as_of).div_euclid(DAY);
        let account = self.at(key, now);
        account.allocated += add;
        account.allocated -= remove;
        match account.allocated.is_zero() {
            true => self.active.remove(key),
            false => self.active.insert(key.clone()),
        };
        first
    }

    /// Charges for a time before this scheduler saw the pod, except what the restored record has. Returns whether there was
    /// any.
    pub(super) fn charge_past(&mut self, key: &AccountKey, amounts: &Amounts, from: Time, to: Time) -> bool {
        let from = from.max(self.accounts.get(key).map_or(0, |account| account.restored));
        if from < to {
            self.at(key, to).charge(amounts, from, to);
        }
        from < to
    }

    pub(super) fn add_run_time(&mut self, key: &AccountKey, run_time: Time) {
        if let Some(account) = self.accounts.get_mut(key) {
            account.run_times.insert(0, run_time);
            account.run_times.truncate(RUN_TIMES);
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &AccountKey> {
        self.accounts.keys()
    }

    /// Returns an account as the planner sees it, with the days from `first` on.
    pub(super) fn for_planner(&self, key: &AccountKey, first: i64) -> Option<planner::Account> {
        let account = self.accounts.get(key)?;
        let day = |(day, hours): (&i64, &Vec<f64>)| planner::Day { day: *day, hours: hours.clone() };
        Some(planner::Account {
            queue: key.0.clone(),
            user: key.1.clone(),
            as_of: account.as_of,
            allocated: account.allocated.clone(),
            days: account.days.range(first..).map(day).collect(),
            run_times: account.run_times.clone(),
        })
    }

    /// Returns the record to store, with the usage up to the account's last change.
    pub(super) fn record(&self, key: &AccountKey, resources: &Resources) -> Option<UsageRecord> {
        let account = self.accounts.get(key)?;
        let mut days: BTreeMap<Date, orlop_batch::Hours> = BTreeMap::new();
        for (day, hours) in &account.days {
            let date = Timestamp::from_millisecond(day * DAY).ok()?.to_zoned(TimeZone::UTC).date();
            let is_old = *day < account.as_of.div_euclid(DAY) - DAILY;
            let sums = days.entry(if is_old { date.first_of_month() } else { date }).or_default();
            for (name, hours) in resources.hours(hours) {
                *sums.entry(name).or_default() += hours;
            }
        }
        Some(UsageRecord {
            queue: key.0.clone(),
            user: key.1.clone(),
            as_of: Timestamp::from_millisecond(account.as_of).ok()?,
            allocated: resources.quantities(&account.allocated),
            days: days.into_iter().map(|(date, hours)| UsageDay { date, hours }).collect(),
            run_times: account.run_times.iter().copied().map(span).collect(),
        })
    }
}

fn day_of(date: Date) -> i64 {
    date.duration_since(Date::constant(1970, 1, 1)).as_hours() / 24
}

/// Returns the name of an account's QueueUsage, from its queue and user.
#[must_use]
pub fn record_name((queue, user): &AccountKey) -> String {
    let hash = Sha256::digest(format!("{queue}\n{user}"));
    let prefix: String =
        queue.chars().filter(|c| matches!(c, 'a'..='z' | '0'..='9' | '-')).take(40).collect();
    format!("{prefix}-{}", hex::encode(&hash[..10])).trim_start_matches('-').to_owned()
}
