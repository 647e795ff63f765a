//! The scheduling queue: active, backing off, unschedulable, gated.
//!
//! A pod is in at most one of them. Active pods come by their sort key, then by the time at which
//! they came or were last tried. Unschedulable and gated pods lie in groups, which whoever owns the queue
//! names and wakes as a whole: an event costs what there are groups, not pods. A woken pod is tried
//! again when its backoff (1 s doubled per attempt, 10 s at most) is over, or before where no pod is
//! active; one that failed by an error always sits its backoff out. After five minutes an
//! unschedulable pod is tried again whatever happened.
//!
//! Source: `k8s.io/kubernetes/pkg/scheduler/backend/queue`, with the feature SchedulerPopFromBackoffQ.
//!
//! Pure: time comes in with each call.

use crate::pod::Uid;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

#[cfg(test)]
mod tests;

/// Times of the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// After the first failure.
    pub initial: Duration,
    /// Never longer.
    pub max: Duration,
    /// After this an unschedulable pod is tried again without an event.
    pub unschedulable: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            initial: Duration::from_secs(1),
            max: Duration::from_secs(10),
            unschedulable: Duration::from_secs(300),
        }
    }
}

impl Backoff {
    /// How long a pod waits that failed `attempts` times.
    #[must_use]
    pub fn after(&self, attempts: u32) -> Duration {
        let doubled = self.initial.saturating_mul(1 << attempts.saturating_sub(1).min(20));
        doubled.min(self.max)
    }
}

/// Where a pod stands among active ones: the lower key first, number by number.
pub type SortKey = Arc<[i64]>;

/// Pods that are woken together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Group(pub u64);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ActiveKey {
    sort: SortKey,
    since: Instant,
    sequence: u64,
}

/// Among pods that back off and may be tried before: the second in which that ends, then as among active ones.
type EarlyKey = (u64, ActiveKey);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Place {
    Active(ActiveKey),
    Backoff {
        until: Instant,
        sequence: u64,
        /// Nothing after an error.
        early: Option<EarlyKey>,
    },
    Unschedulable {
        group: Group,
        since: Instant,
        sequence: u64,
    },
    Gated {
        group: Group,
        sequence: u64,
    },
    /// Handed out, its fate not yet known.
    InFlight,
}

#[derive(Debug)]
struct Entry {
    place: Place,
    sort: SortKey,
    attempts: u32,
    /// When it came, or its last attempt ended.
    since: Instant,
    /// Tells pods of the same instant apart.
    sequence: u64,
}

impl Entry {
    fn key(&self) -> ActiveKey {
        ActiveKey { sort: self.sort.clone(), since: self.since, sequence: self.sequence }
    }
}

/// The queue. See the module.
#[derive(Debug, Default)]
pub struct Queue {
    backoff: Backoff,
    entries: HashMap<Uid, Entry>,
    active: BTreeMap<ActiveKey, Uid>,
    waiting: BTreeMap<(Instant, u64), Uid>,
    /// Those of `waiting` that may be tried before.
    early: BTreeMap<EarlyKey, Uid>,
    /// From where seconds are counted.
    origin: Option<Instant>,
    groups: HashMap<Group, BTreeSet<(u64, Uid)>>,
    by_age: BTreeMap<(Instant, u64), Uid>,
    gated: usize,
    sequence: u64,
}

impl Queue {
    /// An empty queue.
    #[must_use]
    pub fn new(backoff: Backoff) -> Self {
        Self { backoff, ..Self::default() }
    }

    /// Changes the times; pods that wait already keep theirs.
    pub const fn set_backoff(&mut self, backoff: Backoff) {
        self.backoff = backoff;
    }

    /// Number of pods, those handed out included.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Numbers of active, backing off, unschedulable and gated pods.
    #[must_use]
    pub fn depths(&self) -> [usize; 4] {
        [self.active.len(), self.waiting.len(), self.by_age.len(), self.gated]
    }

    /// Whether the pod is known to the queue.
    #[must_use]
    pub fn contains(&self, uid: &Uid) -> bool {
        self.entries.contains_key(uid)
    }

    /// The group in which the pod lies.
    #[must_use]
    pub fn group_of(&self, uid: &Uid) -> Option<Group> {
        match self.entries.get(uid)?.place {
            Place::Unschedulable { group, .. } | Place::Gated { group, .. } => Some(group),
            _ => None,
        }
    }

    /// Whether the group holds pods.
    #[must_use]
    pub fn has_group(&self, group: Group) -> bool {
        self.groups.contains_key(&group)
    }

    fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// Adds a pod, or takes in a change of one: its sort key, and the group in which it is gated, if
    /// it is. A pod that waits otherwise stays where it is.
    pub fn update(&mut self, uid: &Uid, sort: SortKey, gate: Option<Group>, now: Instant) {
        let sequence = self.next_sequence();
        let known = self.entries.get_mut(uid);
        let (place, moved) = match known {
            Some(entry) => {
                let moved = entry.sort != sort;
                entry.sort = sort;
                (Some(entry.place.clone()), moved)
            }
            None => {
                let entry = Entry { place: Place::InFlight, sort, attempts: 0, since: now, sequence };
                self.entries.insert(uid.clone(), entry);
                (None, false)
            }
        };
        match (place, gate) {
            (Some(Place::InFlight), _) => {}
            (Some(Place::Gated { group, .. }), Some(gate)) if group == gate => {}
            (_, Some(group)) => self.put(uid, Place::Gated { group, sequence }),
            (None | Some(Place::Gated { .. }), None) => self.activate(uid),
            (Some(Place::Active(_)), None) if moved => self.activate(uid),
            (Some(Place::Backoff { until, early, .. }), None) if moved => {
                self.back_off(uid, until, early.is_some());
            }
            (Some(_), None) => {}
        }
    }

    /// A pod that was handed out turns out to be gated.
    pub fn gate(&mut self, uid: &Uid, group: Group) {
        let sequence = self.next_sequence();
        self.put(uid, Place::Gated { group, sequence });
    }

    /// Forgets a pod.
    pub fn remove(&mut self, uid: &Uid) {
        self.unlink(uid);
        self.entries.remove(uid);
    }

    /// Hands out the next pod to schedule. It stays in flight until [`Queue::remove`],
    /// [`Queue::unschedulable`], [`Queue::gate`], [`Queue::retry_now`], [`Queue::retry_soon`] or
    /// [`Queue::retry_later`].
    pub fn pop(&mut self, now: Instant) -> Option<Uid> {
        self.advance(now);
        let uid = match self.active.pop_first() {
            Some((_, uid)) => uid,
            None => {
                let uid = self.early.values().next()?.clone();
                self.unlink(&uid);
                uid
            }
        };
        if let Some(entry) = self.entries.get_mut(&uid) {
            entry.place = Place::InFlight;
            entry.attempts = entry.attempts.saturating_add(1);
        }
        Some(uid)
    }

    /// The pod fits nowhere until its group is woken.
    pub fn unschedulable(&mut self, uid: &Uid, group: Group, now: Instant) {
        let sequence = self.end_attempt(uid, now);
        self.put(uid, Place::Unschedulable { group, since: now, sequence });
    }

    /// The pod was turned away, but something happened meanwhile that may help it: try again.
    pub fn retry_soon(&mut self, uid: &Uid, now: Instant) {
        self.end_attempt(uid, now);
        self.retry(uid, true, now);
    }

    /// The attempt failed for a reason that has nothing to do with nodes: try again after the
    /// backoff.
    pub fn retry_later(&mut self, uid: &Uid, now: Instant) {
        self.end_attempt(uid, now);
        self.retry(uid, false, now);
    }

    fn end_attempt(&mut self, uid: &Uid, now: Instant) -> u64 {
        let sequence = self.next_sequence();
        if let Some(entry) = self.entries.get_mut(uid) {
            (entry.since, entry.sequence) = (now, sequence);
        }
        sequence
    }

    /// The attempt was cut short through no fault of the pod: it does not count.
    pub fn retry_now(&mut self, uid: &Uid) {
        if let Some(entry) = self.entries.get_mut(uid) {
            entry.attempts = entry.attempts.saturating_sub(1);
        }
        self.activate(uid);
    }

    /// An unschedulable pod waits with others from now on.
    pub fn regroup(&mut self, uid: &Uid, group: Group) {
        let place = self.entries.get(uid).map(|e| e.place.clone());
        if let Some(Place::Unschedulable { since, sequence, .. }) = place {
            self.put(uid, Place::Unschedulable { group, since, sequence });
        }
    }

    /// Something that may help one unschedulable pod.
    pub fn wake_one(&mut self, uid: &Uid, now: Instant) {
        if matches!(self.entries.get(uid).map(|e| &e.place), Some(Place::Unschedulable { .. })) {
            self.retry(uid, true, now);
        }
    }

    /// As [`Queue::wake_one`], but because of an error: the pod sits its backoff out.
    pub fn wake_one_later(&mut self, uid: &Uid, now: Instant) {
        if matches!(self.entries.get(uid).map(|e| &e.place), Some(Place::Unschedulable { .. })) {
            self.retry(uid, false, now);
        }
    }

    /// Something happened that may help the pods of the group.
    pub fn wake(&mut self, group: Group, now: Instant) {
        for (_, uid) in self.groups.remove(&group).unwrap_or_default() {
            match self.entries.get(&uid).map(|e| &e.place) {
                Some(Place::Gated { .. }) => self.activate(&uid),
                _ => self.retry(&uid, true, now),
            }
        }
    }

    /// When [`Queue::pop`] may have something new without any call that adds it.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Instant> {
        let waiting = self.waiting.keys().next().map(|(at, _)| *at);
        let oldest = self.by_age.keys().next().map(|(since, _)| *since + self.backoff.unschedulable);
        waiting.into_iter().chain(oldest).min()
    }

    /// Whether a pod is active now.
    #[must_use]
    pub fn has_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// Moves what has waited long enough.
    pub fn advance(&mut self, now: Instant) {
        while let Some((&(at, _), uid)) = self.waiting.first_key_value()
            && at <= now
        {
            let uid = uid.clone();
            self.activate(&uid);
        }
        while let Some((&(since, _), uid)) = self.by_age.first_key_value()
            && since + self.backoff.unschedulable <= now
        {
            let uid = uid.clone();
            self.retry(&uid, true, now);
        }
    }

    /// To the active pods, or to those backing off where the backoff is not over.
    fn retry(&mut self, uid: &Uid, early: bool, now: Instant) {
        let Some(entry) = self.entries.get(uid) else { return };
        let until = entry.since + self.backoff.after(entry.attempts);
        if entry.attempts > 0 && until > now {
            self.back_off(uid, until, early);
        } else {
            self.activate(uid);
        }
    }

    fn back_off(&mut self, uid: &Uid, until: Instant, early: bool) {
        let sequence = self.next_sequence();
        let origin = *self.origin.get_or_insert(until);
        let Some(entry) = self.entries.get(uid) else { return };
        // So that important pods go before those whose backoff ends little earlier.
        let second = until.saturating_duration_since(origin).as_secs();
        let early = early.then(|| (second, entry.key()));
        self.put(uid, Place::Backoff { until, sequence, early });
    }

    fn activate(&mut self, uid: &Uid) {
        if let Some(key) = self.entries.get(uid).map(Entry::key) {
            self.put(uid, Place::Active(key));
        }
    }

    fn put(&mut self, uid: &Uid, place: Place) {
        self.unlink(uid);
        let Some(entry) = self.entries.get_mut(uid) else { return };
        entry.place = place.clone();
        match place {
            Place::Active(key) => _ = self.active.insert(key, uid.clone()),
            Place::Backoff { until, sequence, early } => {
                self.waiting.insert((until, sequence), uid.clone());
                if let Some(key) = early {
                    self.early.insert(key, uid.clone());
                }
            }
            Place::Unschedulable { group, since, sequence } => {
                self.groups.entry(group).or_default().insert((sequence, uid.clone()));
                self.by_age.insert((since, sequence), uid.clone());
            }
            Place::Gated { group, sequence } => {
                self.groups.entry(group).or_default().insert((sequence, uid.clone()));
                self.gated += 1;
            }
            Place::InFlight => {}
        }
    }

    /// Takes the pod out of wherever it is.
    fn unlink(&mut self, uid: &Uid) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        let place = std::mem::replace(&mut entry.place, Place::InFlight);
        match place {
            Place::Active(key) => _ = self.active.remove(&key),
            Place::Backoff { until, sequence, early } => {
                self.waiting.remove(&(until, sequence));
                if let Some(key) = early {
                    self.early.remove(&key);
                }
            }
            Place::Unschedulable { group, since, sequence } => {
                self.by_age.remove(&(since, sequence));
                self.leave(group, sequence, uid);
            }
            Place::Gated { group, sequence } => {
                self.gated -= 1;
                self.leave(group, sequence, uid);
            }
            Place::InFlight => {}
        }
    }

    fn leave(&mut self, group: Group, sequence: u64, uid: &Uid) {
        if let Some(pods) = self.groups.get_mut(&group) {
            pods.remove(&(sequence, uid.clone()));
            if pods.is_empty() {
                self.groups.remove(&group);
            }
        }
    }
}
