//! Clients that write down what they ask and what they are told, and the checkers that judge it afterwards.
//!
//! The store claims an order for all that happens: its revisions. So no order is searched for; the checkers see
//! whether the claimed one explains every answer, and agrees with the order in time.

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

/// All keys begin so.
const PREFIX: &str = "/history/";
const KEYS: u64 = 3;

/// When something happened: after how many other things, and by a clock that is right.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Moment(u64, Duration);

/// A key, and its new value where it was not deleted.
type Change = (Bytes, Option<Bytes>);
/// Value and mod revision of each key.
type State = BTreeMap<Bytes, (Bytes, u64)>;
/// When it came, up to which revision it goes, and its events.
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
    /// Nobody knows whether it happened.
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

/// One watch, which goes on from where it was wherever it is resumed.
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

/// All that was seen. The first watch is of all keys, from before the first call.
#[derive(Clone, Debug, Default)]
pub struct History {
    calls: Vec<Call>,
    watches: Vec<Watch>,
    /// Until when each lease was promised to last.
    promised: BTreeMap<LeaseId, Duration>,
    moments: u64,
}

impl History {
    /// Judges it, once the first watch has come to the end. `slack` is how far a member's clock may have run ahead.
    ///
    /// # Errors
    /// The first promise that was broken.
    pub fn check(&self, slack: Duration) -> Result<(), String> {
        let log = watches::check(self)?;
        calls::check(self, &log)?;
        leases::check(self, slack)
    }

    /// Whether the first watch has come as far as anybody else.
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

/// Acts on stores that are one cluster, and keeps the history.
pub struct Recorder {
    history: Mutex<History>,
    clock: Box<dyn Fn() -> Duration + Send + Sync>,
}

fn key(number: u64) -> Bytes {
    format!("{PREFIX}{number}").into()
}

impl Recorder {
    /// `revision` is the store's; nobody has written the recorder's keys.
    pub fn new(revision: u64, clock: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        let all = Watch { span: Span::below(PREFIX.into()), after: revision, batches: Vec::new() };
        Self {
            history: Mutex::new(History { watches: vec![all], ..History::default() }),
            clock: Box::new(clock),
        }
    }

    /// So far.
    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap()
    }

    fn now(&self) -> Moment {
        let mut history = self.history();
        history.moments += 1;
        Moment(history.moments, (self.clock)())
    }

    /// Written down before it is asked: whoever asks may be killed.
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

    /// Reads, puts, deletes, or compares and swaps, as a random number says.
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

    /// Puts the key of a lease, which nobody else writes. The lease must not be revoked, only be left to end.
    pub async fn hold(&self, store: &dyn Store, lease: LeaseId) {
        let value = Some(self.now().0.to_string().into());
        self.write(store, (format!("{PREFIX}lease-{lease}").into(), value), None, lease).await;
    }

    /// Notes that a lease lasts for `ttl` from now on, where `renewal` ends with `true`.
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

    /// One more watch, of one key from a revision on. Returns its number.
    pub fn add_watch(&self, random: u64, after: u64) -> usize {
        let watches = &mut self.history().watches;
        let after = after.max(watches[0].after);
        watches.push(Watch { span: Span::single(key(random % KEYS)), after, batches: Vec::new() });
        watches.len() - 1
    }

    /// How far a watch has come.
    pub fn reached(&self, watch: usize) -> u64 {
        self.history().watches[watch].reached()
    }

    /// Goes on with a watch until the store ends it, or somebody else has gone on with it.
    ///
    /// # Errors
    /// Why the store ended it.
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
