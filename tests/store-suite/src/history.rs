//! Clients that record their requests and responses, and checkers that verify the history afterwards.
//!
//! The store's revisions define a total order. The checkers therefore do not search for an order: they verify that this
//! one explains every response and agrees with real time.

mod calls;
mod leases;
#[cfg(test)]
mod tests;
mod watches;

use bytes::Bytes;
use orlop_store::{Compare, EventKind, LeaseId, Op, Range, Span, Store, StoreError, Txn};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// The prefix of all keys.
const PREFIX: &str = "/history/";
const KEYS: u64 = 3;

/// When something happened: a sequence number and the time on an accurate clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Moment(u64, Duration);

/// A key and its new value, or `None` if it was deleted.
type Change = (Bytes, Option<Bytes>);
/// Value and mod revision of each key.
type State = BTreeMap<Bytes, (Bytes, u64)>;
/// The arrival time, the revision reached, and the events.
type Batch = (Moment, u64, Vec<(u64, Change)>);
/// What each revision changed.
type Log = BTreeMap<u64, Vec<Change>>;

#[derive(Clone, Debug)]
enum Asked {
    Read,
    /// Each value is written once.
    Write {
        change: Change,
        if_revision: Option<u64>,
        lease: LeaseId,
    },
}

#[derive(Clone, Debug)]
enum Told {
    /// The outcome is unknown.
    Nothing,
    Refused,
    State {
        revision: u64,
        state: State,
    },
    Written {
        revision: u64,
        changed: bool,
    },
}

impl Told {
    const fn revision(&self) -> Option<u64> {
        match self {
            Self::State { revision, .. } | Self::Written { revision, .. } => Some(*revision),
            Self::Nothing | Self::Refused => None,
        }
    }
}

#[derive(Clone, Debug)]
struct Call {
    asked: Asked,
    told: Told,
    begun: Moment,
    ended: Moment,
}

/// One watch, which continues from its last revision on whichever store it is resumed.
#[derive(Clone, Debug)]
struct Watch {
    span: Span,
    after: u64,
    batches: Vec<Batch>,
}

impl Watch {
    fn reached(&self) -> u64 {
        self.batches.last().map_or(self.after, |(_, revision, _)| *revision)
    }
}

/// Everything that was observed. The first watch covers all keys and starts before the first call.
#[derive(Clone, Debug, Default)]
pub struct History {
    calls: Vec<Call>,
    watches: Vec<Watch>,
    /// The guaranteed minimum expiry time of each lease.
    promised: BTreeMap<LeaseId, Duration>,
    moments: u64,
}

impl History {
    /// Checks the history once the first watch has caught up. `slack` is how far a member's clock may have run ahead.
    ///
    /// # Errors
    /// The first violated guarantee.
    pub fn check(&self, slack: Duration) -> Result<(), String> {
        let log = watches::check(self)?;
        calls::check(self, &log)?;
        leases::check(self, slack)
    }

    /// Returns whether the first watch has reached the newest revision that any client saw.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        let answers = self.calls.iter().filter_map(|call| call.told.revision());
        self.watches
            .iter()
            .map(Watch::reached)
            .chain(answers)
            .all(|revision| revision <= self.watches[0].reached())
    }

    /// How many writes were acknowledged.
    #[must_use]
    pub fn writes(&self) -> usize {
        self.calls.iter().filter(|call| matches!(call.told, Told::Written { changed: true, .. })).count()
    }
}

/// Sends operations to the stores of one cluster and records the history.
pub struct Recorder {
    history: Mutex<History>,
    clock: Box<dyn Fn() -> Duration + Send + Sync>,
}

fn key(number: u64) -> Bytes {
    format!("{PREFIX}{number}").into()
}

impl Recorder {
    /// `revision` is the store's current revision. The recorder's keys must not have been written yet.
    pub fn new(revision: u64, clock: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        let all = Watch { span: Span::below(PREFIX.into()), after: revision, batches: Vec::new() };
        Self {
            history: Mutex::new(History { watches: vec![all], ..History::default() }),
            clock: Box::new(clock),
        }
    }

    /// Returns the history so far.
    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap()
    }

    fn now(&self) -> Moment {
        let mut history = self.history();
        history.moments += 1;
        Moment(history.moments, (self.clock)())
    }

    /// Records the call before sending it, because the caller may be killed.
    async fn call(&self, asked: Asked, work: impl Future<Output = Result<Told, StoreError>>) -> Told {
        let begun = self.now();
        let place = {
            let calls = &mut self.history().calls;
            calls.push(Call { asked, told: Told::Nothing, begun, ended: begun });
            calls.len() - 1
        };
        let told = match work.await {
            Ok(told) => told,
            Err(StoreError::Unavailable | StoreError::Poisoned { .. }) => Told::Nothing,
            Err(_) => Told::Refused,
        };
        let ended = self.now();
        let call = &mut self.history().calls[place];
        (call.told, call.ended) = (told.clone(), ended);
        told
    }

    /// Reads all keys. Returns the revision and how many of them have leases.
    pub async fn read(&self, store: &dyn Store) -> Option<(u64, usize)> {
        let mut found = None;
        self.call(Asked::Read, async {
            let all = store.range(Range::from(Span::below(PREFIX.into()))).await?;
            found = Some((all.revision, all.kvs.iter().filter(|kv| kv.lease != 0).count()));
            let state = all.kvs.into_iter().map(|kv| (kv.key, (kv.value, kv.mod_revision))).collect();
            Ok(Told::State { revision: all.revision, state })
        })
        .await;
        found
    }

    async fn write(&self, store: &dyn Store, change: Change, if_revision: Option<u64>, lease: LeaseId) {
        let (key, value) = change.clone();
        let compares = if_revision.map(|revision| Compare::ModRevision { key: key.clone(), revision });
        let op = match value {
            None => Op::Delete { key },
            Some(value) if lease == 0 => Op::Put { key, value },
            value => Op::Amend { key, value, lease: Some(lease) },
        };
        self.call(Asked::Write { change, if_revision, lease }, async {
            let result = store.txn(Txn { compares: compares.into_iter().collect(), ..Txn::of([op]) }).await?;
            let changed = result.results.iter().any(|result| *result != orlop_store::OpResult::Delete(None));
            Ok(Told::Written { revision: result.revision, changed })
        })
        .await;
    }

    /// Performs a read, put, delete or compare-and-swap, chosen by `random`.
    pub async fn act(&self, store: &dyn Store, random: u64) {
        let (key, value) = (key(random / 8 % KEYS), Some(self.now().0.to_string().into()));
        match random % 8 {
            0..=2 => _ = self.read(store).await,
            3 | 4 => self.write(store, (key, value), None, 0).await,
            5 => self.write(store, (key, None), None, 0).await,
            _ => {
                let read = self.history().calls.iter().rev().find_map(|call| match &call.told {
                    Told::State { state, .. } => Some(state.get(&key).map_or(0, |(_, revision)| *revision)),
                    _ => None,
                });
                self.write(store, (key, value), read, 0).await;
            }
        }
    }

    /// Puts the key of a lease, which no other client writes. The lease must be left to expire, not revoked.
    pub async fn hold(&self, store: &dyn Store, lease: LeaseId) {
        let value = Some(self.now().0.to_string().into());
        self.write(store, (format!("{PREFIX}lease-{lease}").into(), value), None, lease).await;
    }

    /// Records that a lease lasts for `ttl` from now, if `renewal` returns `true`.
    pub async fn renew(&self, lease: LeaseId, ttl: Duration, renewal: impl Future<Output = bool>) -> bool {
        let until = self.now().1 + ttl;
        let renewed = renewal.await;
        if renewed {
            self.history()
                .promised
                .entry(lease)
                .and_modify(|known| *known = until.max(*known))
                .or_insert(until);
        }
        renewed
    }

    /// Adds a watch on one key, starting after a revision. Returns its index.
    pub fn add_watch(&self, random: u64, after: u64) -> usize {
        let watches = &mut self.history().watches;
        let after = after.max(watches[0].after);
        watches.push(Watch { span: Span::single(key(random % KEYS)), after, batches: Vec::new() });
        watches.len() - 1
    }

    /// Returns the revision that a watch has reached.
    pub fn reached(&self, watch: usize) -> u64 {
        self.history().watches[watch].reached()
    }

    /// Continues a watch until the store closes it or another task has resumed it.
    ///
    /// # Errors
    /// The reason why the store closed it.
    pub async fn follow(&self, store: &dyn Store, watch: usize) -> Result<(), StoreError> {
        let Span { start, end } = self.history().watches[watch].span.clone();
        let mut reached = self.reached(watch);
        let mut batches = store.watch(start, end, reached).await?;
        while let Some(batch) = batches.recv().await.transpose()? {
            let now = self.now();
            let watch = &mut self.history().watches[watch];
            if watch.reached() != reached {
                break;
            }
            let events = batch.events.iter().map(|event| {
                let value = (event.kind == EventKind::Put).then(|| event.kv.value.clone());
                (event.kv.mod_revision, (event.kv.key.clone(), value))
            });
            watch.batches.push((now, batch.revision, events.collect()));
            reached = batch.revision;
        }
        Ok(())
    }
}
