//! Charges the scheduling thread's time to namespaces, so that one of them cannot use it up.
//!
//! A namespace that takes more than its share is *throttled*: its work is done after that of all others, but the thread
//! never idles while there is any. The engine reads no clock: it is told which namespaces are throttled.

use crate::engine::Engine;
use crate::surroundings::Surrounding;
use orlop_apimachinery::Object;
use orlop_batch::JOB_LABEL;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time of each change or cycle that is not charged. Ordinary pods need less, so they keep the queue's order.
const ALLOWANCE: Duration = Duration::from_millis(2);
/// Debts shrink by one part in this many of the time that passes.
const SHARE: u32 = 4;
/// The debt at which a namespace is throttled. That lasts until it has none.
const MAX_DEBT: Duration = Duration::from_secs(1);
/// A cycle that takes longer marks its class as slow.
const SLOW_CYCLE: Duration = Duration::from_millis(50);
/// Plugins receive a larger pod as soon as it is placed.
const LARGE_POD_BYTES: usize = 64 << 10;
/// The time for postponed changes in each round.
const BACKLOG_SLICE: Duration = Duration::from_millis(20);

/// The type of a changed object.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Changed {
    Pod,
    Surrounding(Surrounding),
}

impl Changed {
    /// Whether the change affects only the pending pods of its namespace.
    fn can_wait(self, object: Option<&Object>) -> bool {
        use Surrounding::{ReplicaSet, ReplicationController, Service, StatefulSet};
        match self {
            Self::Pod => object
                .is_some_and(|pod| pod.label(JOB_LABEL).is_none() && pod.written("spec.nodeName").is_none()),
            Self::Surrounding(kind) => {
                matches!(kind, Service | ReplicationController | ReplicaSet | StatefulSet)
            }
        }
    }
}

/// The type and the name of an object.
type Key = (Changed, Box<str>);

#[derive(Default)]
struct Account {
    debt: Duration,
    is_throttled: bool,
    /// The latest states of the objects whose changes were postponed.
    backlog: HashMap<Key, Option<Arc<Object>>>,
    /// Their order, which can also have keys that are no longer postponed.
    order: VecDeque<Key>,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Fairness {
    accounts: BTreeMap<Arc<str>, Account>,
    last_round: Option<Instant>,
}

impl Fairness {
    /// Passes a change to the engine, now or in a later round.
    pub(crate) fn submit(
        &mut self,
        engine: &mut Engine,
        namespace: &str,
        key: Key,
        object: Option<Arc<Object>>,
        now: Instant,
    ) {
        if let Some(account) = self.accounts.get_mut(namespace) {
            if (account.is_throttled || !account.order.is_empty()) && key.0.can_wait(object.as_deref()) {
                if account.backlog.insert(key.clone(), object).is_none() {
                    account.order.push_back(key);
                }
                return;
            }
            account.backlog.remove(&key);
        }
        self.apply(engine, namespace, &key, object.as_ref(), now);
    }

    fn apply(
        &mut self,
        engine: &mut Engine,
        namespace: &str,
        (kind, name): &Key,
        object: Option<&Arc<Object>>,
        now: Instant,
    ) {
        let began = Instant::now();
        match kind {
            Changed::Pod => engine.pod(namespace, name, object, now),
            Changed::Surrounding(kind) => {
                engine.surrounding(*kind, namespace, name, object.map(Arc::as_ref), now)
            }
        }

        // Otherwise the next pod of any namespace would pay for this.
        if *kind == Changed::Pod && object.is_some_and(|pod| pod.size() > LARGE_POD_BYTES) {
            engine.sync_placed_pods(now);
        }
        self.charge(namespace, began.elapsed());
    }

    /// Charges the cycle that the engine has just made.
    pub(crate) fn charge_cycle(&mut self, engine: &mut Engine, took: Duration) {
        if let Some(namespace) = engine.finish_attempt(took > SLOW_CYCLE) {
            self.charge(&namespace, took);
        }
    }

    fn charge(&mut self, namespace: &str, took: Duration) {
        if took <= ALLOWANCE || matches!(namespace, "" | "kube-system") {
            return;
        }
        let account = self.accounts.entry(namespace.into()).or_default();
        account.debt += took - ALLOWANCE;
        if account.debt > MAX_DEBT && !account.is_throttled {
            account.is_throttled = true;
            tracing::info!(
                namespace,
                "namespace exceeds its share of the scheduler's time; other namespaces go first"
            );
        }
    }

    /// Applies some postponed changes, and tells the engine which namespaces are throttled.
    pub(crate) fn begin_round(&mut self, engine: &mut Engine, now: Instant) {
        while let Some((namespace, account)) =
            self.accounts.iter_mut().filter(|(_, it)| !it.order.is_empty()).min_by_key(|(_, it)| it.debt)
        {
            let namespace = namespace.clone();
            if let Some((key, object)) =
                account.order.pop_front().and_then(|key| account.backlog.remove_entry(&key))
            {
                self.apply(engine, &namespace, &key, object.as_ref(), now);
            }
            if now.elapsed() > BACKLOG_SLICE {
                break;
            }
        }

        let mut throttled: Vec<_> = self.accounts.iter().filter(|(_, it)| it.is_throttled).collect();
        throttled.sort_by_key(|(_, account)| account.debt);
        engine.throttle(throttled.into_iter().map(|(namespace, _)| namespace.clone()).collect());
    }

    /// Reduces the debts for the time since the last call.
    pub(crate) fn advance(&mut self, now: Instant) {
        let passed = self.last_round.replace(now).map_or(Duration::ZERO, |last| now.duration_since(last));
        self.accounts.retain(|_, account| {
            account.debt = account.debt.saturating_sub(passed / SHARE);
            account.is_throttled &= !account.debt.is_zero();
            !account.debt.is_zero() || !account.order.is_empty()
        });
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.accounts.values().any(|account| !account.order.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Action;
    use crate::profile::Profile;
    use crate::queue::Backoff;
    use serde_json::json;

    #[test]
    fn a_namespace_over_its_share_goes_last_until_its_debt_is_gone() {
        let profile = Profile::new("default-scheduler".to_owned(), Vec::new());
        let mut engine = Engine::new(vec![profile], Backoff::default(), 7);
        engine.node("n", Some(&Object::from_value(&json!({"metadata": {"name": "n"}})).unwrap()));
        let mut fairness = Fairness::default();
        let start = Instant::now();
        fairness.advance(start);
        fairness.charge("slow", 100 * MAX_DEBT);

        for (seconds, expected) in [(1, ["other", "slow"]), (1000, ["slow", "other"])] {
            let now = start + Duration::from_secs(seconds);
            fairness.advance(now);
            for (namespace, priority) in [("slow", 1), ("other", 0)] {
                let name = format!("{namespace}-{seconds}");
                let pod = json!({"metadata": {"namespace": namespace, "name": name, "uid": name}, "spec": {"priority": priority}});
                let pod = Arc::new(Object::from_value(&pod).unwrap());
                fairness.submit(&mut engine, namespace, (Changed::Pod, name.into()), Some(pod), now);
            }
            assert_eq!(fairness.has_backlog(), seconds == 1);

            fairness.begin_round(&mut engine, now);
            while engine.cycle(now) {}
            let bound = engine.take_actions().into_iter().filter_map(|action| match action {
                Action::Bind { pod, .. } => Some(pod.namespace.to_string()),
                _ => None,
            });
            assert_eq!(bound.collect::<Vec<_>>(), expected);
        }
    }
}
