//! The state machine: computes writes, results and events from a batch of requests and the current tables.
//!
//! It is pure: it uses no clock, randomness, environment or hash order, so the same log produces the same tables, byte
//! for byte, on every member.

use crate::api::{
    Detail, Event, EventKind, KeyValue, Op, OpResult, Range, RangeResult, StoreError, Txn, TxnResult,
};
use crate::command::{NEWEST, Request};
use crate::lease::{self, Lease, LeaseChange, LeaseId};
use crate::outcome::done;
use crate::overlay::Overlay;
use crate::plan::{Plan, Step, plan};
use crate::read::{ReadError, range};
use crate::tables::{Change, Counters, Table, TableError, Tables, Write};
use crate::tables::{change_key, decode_current, encode_current, encode_old, old_key};
use bytes::Bytes;
use std::collections::HashMap;

/// The result of one request. A rejected request changes nothing. Only transactions have per-operation results.
pub type Outcome = Result<TxnResult, StoreError>;

/// The effects of a batch.
#[derive(Debug)]
pub struct Applied {
    /// The counters after the batch.
    pub counters: Counters,
    /// To be written in one atomic step. A key occurs at most once per table.
    pub writes: Vec<Write>,
    /// One per request, in order.
    pub outcomes: Vec<Outcome>,
    /// In revision order.
    pub events: Vec<Event>,
    /// Lease changes, in order.
    pub leases: Vec<LeaseChange>,
}

struct Batch<'a> {
    tables: Overlay<'a>,
    counters: Counters,
    events: Vec<Event>,
    leases: Vec<LeaseChange>,
    /// The writes of the current request, in order.
    touched: Vec<Touched>,
}

/// Applies a batch. The caller must make `writes` durable, atomically, before it acknowledges anything or applies the
/// next batch.
///
/// # Errors
/// On [`TableError`] the store must stop, because this member cannot follow the log.
pub fn apply(tables: &dyn Tables, counters: Counters, requests: Vec<Request>) -> Result<Applied, TableError> {
    let (events, leases, touched) = Default::default();
    let mut batch = Batch { tables: Overlay::new(tables), counters, events, leases, touched };
    let mut outcomes = Vec::with_capacity(requests.len());
    for request in requests {
        let outcome = match request {
            Request::Txn(txn) => batch.txn(txn),
            Request::Compact { revision } => batch.compact(revision).map_err(ReadError::Refused),
            Request::Grant(lease) => batch.grant(lease),
            Request::Revoke { id, nonce } => batch.revoke(id, nonce),
        };
        outcomes.push(match outcome {
            Ok(result) => Ok(result),
            Err(ReadError::Refused(error)) => Err(error),
            Err(ReadError::Table(error)) => return Err(error),
        });
    }
    let Batch { tables, counters: after, events, leases, .. } = batch;
    // History that the same batch compacts is never written, so a deletion combined with a compaction needs no space
    // for the deleted values.
    let mut writes = tables.into_writes(after.compacted);
    if after != counters {
        writes.push(after.write());
    }
    Ok(Applied { counters: after, writes, outcomes, events, leases })
}

impl Batch<'_> {
    fn get(&self, key: &Bytes) -> Result<Option<KeyValue>, TableError> {
        self.tables.get(Table::Current, key)?.map(|record| decode_current(key.clone(), &record)).transpose()
    }

    /// Returns the counters as the current request sees them: its revision counts once it has written something.
    fn current_counters(&self) -> Counters {
        Counters { revision: self.counters.revision + u64::from(!self.touched.is_empty()), ..self.counters }
    }

    fn set(&mut self, old: Option<KeyValue>, new: Option<KeyValue>) {
        let Some(key) = old.as_ref().or(new.as_ref()).map(|kv| &kv.key) else { return };
        let [from, to] = [&old, &new].map(|state| state.as_ref().map_or(0, |kv| kv.lease));
        for write in lease::move_key(key, from, to) {
            self.tables.write(write);
        }
        self.tables.write((Table::Current, key.to_vec(), new.as_ref().map(encode_current)));
        self.touched.push((old, new));
    }

    fn txn(&mut self, txn: Txn) -> Result<TxnResult, ReadError> {
        let plan = plan(&self.tables, self.counters, txn)?;
        let result = self.run(plan)?;
        self.end_revision();
        Ok(result)
    }

    fn run(&mut self, plan: Plan) -> Result<TxnResult, ReadError> {
        let mut results = Vec::with_capacity(plan.steps.len());
        for step in plan.steps {
            results.push(match step {
                Step::Do(op) => self.op(op)?,
                Step::Read(past) => {
                    OpResult::Range(RangeResult { revision: self.current_counters().revision, ..past })
                }
                Step::Within(plan) => OpResult::Txn(self.run(plan)?),
            });
        }
        Ok(TxnResult { succeeded: plan.succeeded, revision: self.current_counters().revision, results })
    }

    fn op(&mut self, op: Op) -> Result<OpResult, ReadError> {
        Ok(match op {
            Op::Put { key, value } => OpResult::Put(self.put(key, Some(value), Some(0))?),
            Op::Amend { key, value, lease } => OpResult::Put(self.put(key, value, lease)?),
            Op::Delete { key } => {
                let old = self.get(&key)?;
                self.set(old.clone(), None);
                OpResult::Delete(old)
            }
            Op::Get { key } => OpResult::Get(self.get(&key)?),
            Op::DeleteRange { span, detail } => {
                let RangeResult { kvs: all, count, .. } =
                    range(&self.tables, self.current_counters(), &Range::from(span))?;
                let kvs = match detail {
                    Detail::Values => all.clone(),
                    Detail::Keys => {
                        all.iter().map(|kv| KeyValue { value: Bytes::new(), ..kv.clone() }).collect()
                    }
                    Detail::Count => Vec::new(),
                };
                all.into_iter().for_each(|kv| self.set(Some(kv), None));
                OpResult::Range(RangeResult {
                    kvs,
                    more: false,
                    count,
                    revision: self.current_counters().revision,
                })
            }
            Op::Range(read) => OpResult::Range(range(&self.tables, self.current_counters(), &read)?),
            // Not normally reached: a plan represents a nested transaction as a separate step.
            Op::Txn(txn) => OpResult::Txn(self.run(plan(&self.tables, self.current_counters(), txn)?)?),
        })
    }

    fn put(
        &mut self,
        key: Bytes,
        value: Option<Bytes>,
        lease: Option<LeaseId>,
    ) -> Result<KeyValue, TableError> {
        let (old, revision) = (self.get(&key)?, self.counters.revision + 1);
        let kept = old.clone().unwrap_or(KeyValue { create_revision: revision, ..KeyValue::default() });
        let kv = KeyValue {
            key,
            value: value.unwrap_or(kept.value),
            create_revision: kept.create_revision,
            mod_revision: revision,
            version: kept.version + 1,
            lease: lease.unwrap_or(kept.lease),
        };
        self.set(old, Some(kv.clone()));
        Ok(kv)
    }

    /// Turns the current request's writes into a revision, with one change and one event per key.
    fn end_revision(&mut self) {
        self.counters = self.current_counters();
        let revision = self.counters.revision;
        for (number, (prev, now)) in (0..).zip(coalesce(std::mem::take(&mut self.touched))) {
            let (kind, kv) = match (now, &prev) {
                (Some(kv), _) => (EventKind::Put, kv),
                (None, Some(prev)) => {
                    let key = prev.key.clone();
                    (EventKind::Delete, KeyValue { key, mod_revision: revision, ..KeyValue::default() })
                }
                // Created and deleted within the transaction, so the key is never visible.
                (None, None) => continue,
            };
            let previous = prev.as_ref().map_or(0, |prev| prev.mod_revision);
            let change = Change { revision, kind, previous, key: &kv.key }.encode();
            self.tables.write_history(revision, (Table::Changes, change_key(revision, number), Some(change)));
            if let Some(prev) = &prev {
                let old = (Table::Old, old_key(&kv.key, previous), Some(encode_old(prev, revision)));
                self.tables.write_history(revision, old);
            }
            self.events.push(Event { kind, kv, prev });
        }
    }

    fn compact(&mut self, revision: u64) -> Outcome {
        let revision = if revision == NEWEST { self.counters.revision } else { revision };
        if revision > self.counters.revision {
            return Err(StoreError::Future { requested: revision, current: self.counters.revision });
        }
        if revision <= self.counters.compacted {
            return Err(StoreError::Compacted { requested: revision, compacted: self.counters.compacted });
        }
        self.counters.compacted = revision;
        Ok(done(self.counters.revision))
    }

    fn grant(&mut self, lease: Lease) -> Result<TxnResult, ReadError> {
        if lease.id == 0 || Lease::load(&self.tables, lease.id)?.is_some() {
            return Err(ReadError::Refused(StoreError::LeaseExists));
        }
        self.tables.write(lease.write());
        self.leases.push(LeaseChange::Granted(lease));
        Ok(done(self.counters.revision))
    }

    fn revoke(&mut self, id: LeaseId, nonce: Option<u64>) -> Result<TxnResult, ReadError> {
        let lease =
            Lease::load(&self.tables, id)?.filter(|lease| nonce.is_none_or(|nonce| nonce == lease.nonce));
        let lease = lease.ok_or(ReadError::Refused(StoreError::LeaseNotFound))?;
        for key in lease::keys(&self.tables, id)? {
            let old = self.get(&key)?;
            self.set(old, None);
        }
        self.end_revision();
        self.tables.write(lease.removal());
        self.leases.push(LeaseChange::Revoked(id));
        Ok(done(self.counters.revision))
    }
}

/// The state of a key before and after a write.
type Touched = (Option<KeyValue>, Option<KeyValue>);

/// Returns the first and last state of each key, in the order of first writes.
fn coalesce(touched: Vec<Touched>) -> Vec<Touched> {
    if touched.len() < 2 {
        return touched;
    }
    let mut places: HashMap<Bytes, usize> = HashMap::with_capacity(touched.len());
    let mut once: Vec<Touched> = Vec::with_capacity(touched.len());
    for (old, new) in touched {
        let key = old.as_ref().or(new.as_ref()).map(|kv| kv.key.clone()).unwrap_or_default();
        let place = *places.entry(key).or_insert(once.len());
        match once.get_mut(place) {
            Some((_, last)) => *last = new,
            None => once.push((old, new)),
        }
    }
    once
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Request;
    use crate::memory::MemoryTables;
    use crate::read::{garbage, hash};
    use proptest::prelude::*;

    proptest! {
        /// Different members split the same log into different batches.
        #[test]
        fn batching_does_not_change_the_result(requests in prop::collection::vec(crate::arbitrary::request(), 1..20)) {
            let (mut whole, mut single) = (MemoryTables::default(), MemoryTables::default());
            let at_once = apply(&whole, Counters::default(), requests.clone()).unwrap();
            whole.write(at_once.writes);
            let mut counters = Counters::default();
            for (request, outcome) in requests.into_iter().zip(at_once.outcomes) {
                let applied = apply(&single, counters, vec![request]).unwrap();
                prop_assert!(outcome.is_ok() || applied.writes.is_empty());
                prop_assert_eq!(&applied.outcomes[0], &outcome);
                single.write(applied.writes);
                let before = std::mem::replace(&mut counters, applied.counters);
                if before.revision >= counters.compacted && before.revision >= at_once.counters.compacted {
                    let [a, b] = [(&single, counters), (&whole, at_once.counters)];
                    prop_assert_eq!(hash(a.0, a.1, before.revision).unwrap(), hash(b.0, b.1, before.revision).unwrap());
                }
            }
            for tables in [&mut whole, &mut single] {
                let rest = garbage(tables, 0, counters.compacted, usize::MAX).unwrap();
                tables.write(rest.writes);
            }
            prop_assert_eq!(whole, single);
        }
    }

    #[test]
    fn deletion_combined_with_compaction_writes_nothing_large() {
        let put = |key: &'static str| Op::Put { key: key.into(), value: vec![b'v'; 10_000].into() };
        let txn = |success| Request::Txn(Txn { success, ..Txn::default() });
        let mut tables = MemoryTables::default();
        let first =
            apply(&tables, Counters::default(), vec![txn(vec![put("a"), put("b")]), txn(vec![put("a")])])
                .unwrap();
        let old = |writes: &[Write]| writes.iter().filter(|(table, ..)| *table == Table::Old).count();
        assert_eq!(old(&first.writes), 1);
        tables.write(first.writes);
        let batch = vec![txn(vec![Op::Delete { key: "a".into() }]), Request::Compact { revision: NEWEST }];
        let second = apply(&tables, first.counters, batch).unwrap();
        assert_eq!(second.counters, Counters { revision: 3, compacted: 3 });
        assert!(second.outcomes[1].is_ok());
        assert_eq!(second.events[0].prev.as_ref().unwrap().value.len(), 10_000, "watches see what was there");
        let size: usize =
            second.writes.iter().map(|(_, key, value)| key.len() + value.as_ref().map_or(0, Vec::len)).sum();
        assert!(size < 100, "{size} bytes");
        tables.write(second.writes);
        let rest = garbage(&tables, 0, 3, 100).unwrap();
        assert_eq!(rest.collected, 3);
        tables.write(rest.writes);
        for (table, left) in [(Table::Current, 1), (Table::Old, 0), (Table::Changes, 0)] {
            assert_eq!(tables.len(table), left, "{table:?}");
        }
    }
}
