//! The scheduling queue: active, backing off, unschedulable and gated pods.
//!
//! A pod is in at most one of these. Active pods are ordered by sort key, then by the time of their arrival or last
//! attempt. Unschedulable and gated pods are kept in groups, which the owner defines and wakes as a whole, so an
//! event's cost depends on the number of groups rather than pods.
//!
//! A woken pod is retried when its backoff ends (1 s, doubling per attempt, up to 10 s), or earlier if no pod is
//! active. A pod that failed with an error always waits for its full backoff. An unschedulable pod is retried after
//! five minutes even without an event.
//!
//! Source: `k8s.io/kubernetes/pkg/scheduler/backend/queue`, with the feature SchedulerPopFromBackoffQ.
//!
//! The queue reads no clock: each call passes the time.

use crate::pod::Uid;
use orlop_polling::backoff;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

#[cfg(test)]
mod tests;

/// The queue's backoff settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The backoff after the first failure.
    pub initial: Duration,
    /// The maximum backoff.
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
    /// Returns the backoff after `attempts` failures.
    #[must_use]
    pub fn after(&self, attempts: u32) -> Duration {
        backoff::delay(self.initial, self.max, attempts.saturating_sub(1))
    }
}

/// Orders active pods. Keys are compared lexicographically, lowest first.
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

/// Orders pods that may leave backoff early: by the second in which it ends, then like active pods.
type EarlyKey = (u64, ActiveKey);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Place {
    Active(ActiveKey),
    /// Active, but in this throttled namespace.
    Deferred(Arc<str>, ActiveKey),
    Backoff {
        until: Instant,
        sequence: u64,
        /// `None` after an error.
        early: Option<EarlyKey>,
    },
    Unschedulable {
        group: Group,
        /// When it is retried without an event.
        until: Instant,
        sequence: u64,
    },
    Gated {
        group: Group,
        sequence: u64,
    },
    /// Popped, and its result is not known yet.
    InFlight,
}

#[derive(Debug)]
struct Entry {
    place: Place,
    sort: SortKey,
    attempts: u32,
    /// When the pod arrived or its last attempt ended.
    since: Instant,
    /// Orders pods with the same `since`.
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
    /// The namespaces whose active pods come after all others, in this order.
    throttled: Vec<Arc<str>>,
    deferred: BTreeMap<Arc<str>, BTreeMap<ActiveKey, Uid>>,
    waiting: BTreeMap<(Instant, u64), Uid>,
    /// The pods in `waiting` that may be tried early.
    early: BTreeMap<EarlyKey, Uid>,
    /// The origin from which seconds are counted.
    origin: Option<Instant>,
    groups: HashMap<Group, BTreeSet<(u64, Uid)>>,
    by_deadline: BTreeMap<(Instant, u64), Uid>,
    gated: usize,
    sequence: u64,
}

impl Queue {
    /// An empty queue.
    #[must_use]
    pub fn new(backoff: Backoff) -> Self {
        Self { backoff, ..Self::default() }
    }

    /// Changes the backoff settings. Pods that are already waiting keep their deadlines.
    pub const fn set_backoff(&mut self, backoff: Backoff) {
        self.backoff = backoff;
    }

    /// Returns the number of pods, including those in flight.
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
        let deferred: usize = self.deferred.values().map(BTreeMap::len).sum();
        [self.active.len() + deferred, self.waiting.len(), self.by_deadline.len(), self.gated]
    }

    /// Whether the pod is known to the queue.
    #[must_use]
    pub fn contains(&self, uid: &Uid) -> bool {
        self.entries.contains_key(uid)
    }

    /// Returns the pod's group.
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

    /// Adds a pod, or updates its sort key and gate. A pod that is waiting for another reason stays where it is.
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
            (Some(Place::Active(_) | Place::Deferred(..)), None) if moved => self.activate(uid),
            (Some(Place::Backoff { until, early, .. }), None) if moved => {
                self.back_off(uid, until, early.is_some());
            }
            (Some(_), None) => {}
        }
    }

    /// Moves a pod in flight to a gated group.
    pub fn gate(&mut self, uid: &Uid, group: Group) {
        let sequence = self.next_sequence();
        self.put(uid, Place::Gated { group, sequence });
    }

    /// Forgets a pod.
    pub fn remove(&mut self, uid: &Uid) {
        self.unlink(uid);
        self.entries.remove(uid);
    }

    /// Sets the namespaces whose active pods come after all others, in this order.
    pub fn throttle(&mut self, namespaces: Vec<Arc<str>>) {
        for namespace in std::mem::replace(&mut self.throttled, namespaces) {
            if !self.throttled.contains(&namespace) {
                for uid in self.deferred.remove(&namespace).unwrap_or_default().values() {
                    self.activate(uid);
                }
            }
        }
    }

    /// Sets aside the pods of throttled namespaces that [`Queue::pop`] would return next.
    pub fn defer_throttled(&mut self, now: Instant, namespace_of: impl Fn(&Uid) -> Option<Arc<str>>) {
        if self.throttled.is_empty() {
            return;
        }
        self.advance(now);
        while let Some((key, uid)) = self.active.first_key_value()
            && let Some(namespace) = namespace_of(uid).filter(|it| self.throttled.contains(it))
        {
            self.put(&uid.clone(), Place::Deferred(namespace, key.clone()));
        }
    }

    /// Hands out the next pod to schedule. It stays in flight until [`Queue::remove`],
    /// [`Queue::unschedulable`], [`Queue::gate`], [`Queue::retry_now`], [`Queue::retry_soon`] or
    /// [`Queue::retry_later`].
    pub fn pop(&mut self, now: Instant) -> Option<Uid> {
        self.advance(now);
        let uid = match self.active.pop_first() {
            Some((_, uid)) => uid,
            None => {
                let deferred = self.throttled.iter().find_map(|it| self.deferred.get(it)?.values().next());
                let uid = deferred.or_else(|| self.early.values().next())?.clone();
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
        self.put(uid, Place::Unschedulable { group, until: now + self.backoff.unschedulable, sequence });
    }

    /// Retries a rejected pod, because an event that may help it occurred during its attempt.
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

    /// Retries a pod whose attempt was interrupted. The attempt is not counted.
    pub fn retry_now(&mut self, uid: &Uid) {
        if let Some(entry) = self.entries.get_mut(uid) {
            entry.attempts = entry.attempts.saturating_sub(1);
        }
        self.activate(uid);
    }

    /// Moves an unschedulable pod to another group.
    pub fn regroup(&mut self, uid: &Uid, group: Group) {
        let place = self.entries.get(uid).map(|e| e.place.clone());
        if let Some(Place::Unschedulable { until, sequence, .. }) = place {
            self.put(uid, Place::Unschedulable { group, until, sequence });
        }
    }

    /// Wakes one unschedulable pod.
    pub fn wake_one(&mut self, uid: &Uid, now: Instant) {
        if matches!(self.entries.get(uid).map(|e| &e.place), Some(Place::Unschedulable { .. })) {
            self.retry(uid, true, now);
        }
    }

    /// Like [`Queue::wake_one`], but after an error, so the pod waits for its full backoff.
    pub fn wake_one_later(&mut self, uid: &Uid, now: Instant) {
        if matches!(self.entries.get(uid).map(|e| &e.place), Some(Place::Unschedulable { .. })) {
            self.retry(uid, false, now);
        }
    }

    /// Wakes all pods of the group.
    pub fn wake(&mut self, group: Group, now: Instant) {
        for (_, uid) in self.groups.remove(&group).unwrap_or_default() {
            match self.entries.get(&uid).map(|e| &e.place) {
                Some(Place::Gated { .. }) => self.activate(&uid),
                _ => self.retry(&uid, true, now),
            }
        }
    }

    /// Retries each unschedulable pod of the group when its backoff ends. It can still be woken before that.
    pub fn wake_after_backoff(&mut self, group: Group) {
        for (sequence, uid) in self.groups.get(&group).cloned().unwrap_or_default() {
            if let Some(entry) = self.entries.get(&uid)
                && let Place::Unschedulable { until, .. } = entry.place
            {
                let until = until.min(entry.since + self.backoff.after(entry.attempts));
                self.put(&uid, Place::Unschedulable { group, until, sequence });
            }
        }
    }

    /// Returns when [`Queue::pop`] may next return a pod even if nothing is added.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Instant> {
        let waiting = self.waiting.keys().next().map(|(at, _)| *at);
        let unschedulable = self.by_deadline.keys().next().map(|(until, _)| *until);
        waiting.into_iter().chain(unschedulable).min()
    }

    /// Whether a pod is active now.
    #[must_use]
    pub fn has_active(&self) -> bool {
        !self.active.is_empty() || self.deferred.values().any(|pods| !pods.is_empty())
    }

    /// Moves the pods whose timers have expired.
    pub fn advance(&mut self, now: Instant) {
        while let Some((&(at, _), uid)) = self.waiting.first_key_value()
            && at <= now
        {
            let uid = uid.clone();
            self.activate(&uid);
        }
        while let Some((&(until, _), uid)) = self.by_deadline.first_key_value()
            && until <= now
        {
            let uid = uid.clone();
            self.retry(&uid, true, now);
        }
    }

    /// Makes the pod active, or puts it in backoff if that has not ended.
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
        // Round to seconds, so that high-priority pods precede pods whose backoff ends slightly earlier.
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
            Place::Deferred(namespace, key) => {
                _ = self.deferred.entry(namespace).or_default().insert(key, uid.clone())
            }
            Place::Backoff { until, sequence, early } => {
                self.waiting.insert((until, sequence), uid.clone());
                if let Some(key) = early {
                    self.early.insert(key, uid.clone());
                }
            }
            Place::Unschedulable { group, until, sequence } => {
                self.groups.entry(group).or_default().insert((sequence, uid.clone()));
                self.by_deadline.insert((until, sequence), uid.clone());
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
            Place::Deferred(namespace, key) => {
                _ = self.deferred.get_mut(&namespace).and_then(|pods| pods.remove(&key))
            }
            Place::Backoff { until, sequence, early } => {
                self.waiting.remove(&(until, sequence));
                if let Some(key) = early {
                    self.early.remove(&key);
                }
            }
            Place::Unschedulable { group, until, sequence } => {
                self.by_deadline.remove(&(until, sequence));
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
