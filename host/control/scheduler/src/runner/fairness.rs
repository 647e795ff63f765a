//! Charges the scheduling thread's time to namespaces, so that one of them cannot use it up.
//!
//! A namespace that takes more than its share is *throttled*: its work is done after that of all others, but the thread
//! never idles while there is any. The engine reads no clock: it is told which namespaces are throttled.
//!
//! A pod can also be slow because of what other namespaces have placed. When slow plugins take more than that share, the
//! engine is asked to find such inputs and isolate them.

use super::inbox::Change;
use crate::engine::{Engine, Step};
use crate::objects::WatchKey;
use crate::surroundings::Surrounding;
use orlop_apimachinery::Object;
use orlop_batch::JOB_LABEL;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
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
/// How long the watched objects of a namespace are delivered alone after they were part of a slow delivery.
const SEPARATE_DELIVERY: Duration = Duration::from_secs(60);
/// A search for slow inputs needs this many slow steps. The first cycle of a large cluster is always slow.
const MIN_SLOW_STEPS: u32 = 3;
/// How long a namespace starts no search for slow inputs after one without a result.
const SEARCH_PAUSE: Duration = Duration::from_secs(600);
/// After such a search, no namespace starts one for this many times its duration.
const SEARCH_PAUSE_FACTOR: u32 = 10;

/// The type of a changed object.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Changed {
    Pod,
    Surrounding(Surrounding),
    Watched(Arc<WatchKey>),
}

impl Changed {
    /// Whether the change affects only the pending pods of its namespace.
    fn can_wait(&self, object: Option<&Object>) -> bool {
        use Surrounding::{ReplicaSet, ReplicationController, Service, StatefulSet};
        match self {
            Self::Pod => object
                .is_some_and(|pod| pod.label(JOB_LABEL).is_none() && pod.written("spec.nodeName").is_none()),
            Self::Surrounding(kind) => {
                matches!(kind, Service | ReplicationController | ReplicaSet | StatefulSet)
            }
            // The scheduler's own allocations count at once, and the API server rejects those that conflict with others.
            Self::Watched(_) => true,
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
    separate_until: Option<Instant>,
    no_search_until: Option<Instant>,
}

impl Account {
    fn is_empty(&self) -> bool {
        self.debt.is_zero()
            && self.order.is_empty()
            && self.separate_until.is_none()
            && self.no_search_until.is_none()
    }
}

/// Watched objects that are delivered together.
#[derive(Default)]
struct Delivery {
    /// The empty name stands for the operator.
    namespaces: BTreeSet<Box<str>>,
    changes: u32,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Fairness {
    accounts: BTreeMap<Arc<str>, Account>,
    last_round: Option<Instant>,
    /// The debt of all steps with slow plugin calls.
    plugin_debt: Duration,
    /// The number of such steps since that debt was zero.
    slow_steps: u32,
    no_search_until: Option<Instant>,
    /// Whether watched objects have changed since the waiting pods were last checked.
    needs_recheck: bool,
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

    /// Passes changes of watched objects to the engine. They reach the plugins together, except those of namespaces that
    /// have been slow.
    pub(crate) fn submit_watched(
        &mut self,
        engine: &mut Engine,
        watched: Vec<(Arc<WatchKey>, Vec<Change>)>,
        now: Instant,
    ) {
        let mut delivery = Delivery::default();
        let mut separate = Vec::new();
        for (watch, changes) in watched {
            for ((namespace, name), object) in changes {
                let is_tenant = watch.is_tenant(&namespace);
                let is_slow =
                    |it: &Account| it.is_throttled || !it.order.is_empty() || it.separate_until.is_some();
                if is_tenant && self.accounts.get(&*namespace).is_some_and(is_slow) {
                    separate.push((namespace, (Changed::Watched(watch.clone()), name), object));
                    continue;
                }
                engine.plugins().watched(&watch, &namespace, &name, object);
                delivery.namespaces.insert(if is_tenant { namespace } else { Box::default() });
                delivery.changes += 1;
            }
        }

        if delivery.changes > 0 {
            let began = Instant::now();
            engine.plugins().sync_objects(now);
            self.charge_delivery(engine, &delivery, began.elapsed());
            self.needs_recheck = true;
        }
        for (namespace, key, object) in separate {
            self.submit(engine, &namespace, key, object, now);
        }
        self.recheck(engine, now);
    }

    fn charge_delivery(&mut self, engine: &mut Engine, delivery: &Delivery, took: Duration) {
        let excess = took.saturating_sub(ALLOWANCE * delivery.changes);
        if delivery.namespaces.len() == 1
            && let Some(namespace) = delivery.namespaces.first()
        {
            return self.charge_change(engine, namespace, excess + ALLOWANCE);
        }

        // It is unknown whose objects were slow, so the next ones are measured alone.
        if excess > SLOW_CYCLE {
            let until = Instant::now() + SEPARATE_DELIVERY;
            for namespace in delivery.namespaces.iter().filter(|namespace| !namespace.is_empty()) {
                self.accounts.entry((**namespace).into()).or_default().separate_until = Some(until);
            }
        }
    }

    /// Drops the postponed changes of a watch that has restarted. Their objects may be gone.
    pub(crate) fn forget_watch(&mut self, watch: &Arc<WatchKey>) {
        let forgotten = Changed::Watched(watch.clone());
        for account in self.accounts.values_mut() {
            account.backlog.retain(|(kind, _), _| *kind != forgotten);
        }
    }

    fn recheck(&mut self, engine: &mut Engine, now: Instant) {
        if std::mem::take(&mut self.needs_recheck) {
            engine.objects_changed(now);
        }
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
            Changed::Watched(watch) => {
                engine.plugins().watched(watch, namespace, name, object.cloned());
                engine.plugins().sync_objects(now);
                self.needs_recheck = true;
            }
        }

        // Otherwise the next pod of any namespace would pay for this.
        if *kind == Changed::Pod && object.is_some_and(|pod| pod.size() > LARGE_POD_BYTES) {
            engine.plugins().sync_placed_pods(now);
        }
        self.charge_change(engine, namespace, began.elapsed());
    }

    fn charge_change(&mut self, engine: &mut Engine, namespace: &str, took: Duration) {
        self.charge(namespace, took);
        if took > SLOW_CYCLE && !matches!(namespace, "" | "kube-system") {
            self.examine(engine, &Step { namespace: namespace.into(), pod: None }, took);
        }
    }

    /// Charges the cycle that the engine has just made.
    pub(crate) fn charge_cycle(&mut self, engine: &mut Engine, took: Duration) {
        let Some(step) = engine.finish_attempt(took > SLOW_CYCLE) else { return };
        self.charge(&step.namespace, took);
        if took > SLOW_CYCLE {
            self.examine(engine, &step, took);
        }
    }

    /// Counts a slow step, and searches for its cause if slow plugins exceed their share.
    fn examine(&mut self, engine: &mut Engine, step: &Step, took: Duration) {
        let plugins = engine.take_slow_plugins();
        if plugins.is_empty() {
            return;
        }

        self.slow_steps = if self.plugin_debt.is_zero() { 1 } else { self.slow_steps.saturating_add(1) };
        self.plugin_debt += took;
        if self.plugin_debt <= MAX_DEBT || self.slow_steps < MIN_SLOW_STEPS || self.no_search_until.is_some()
        {
            return;
        }
        let account = self.accounts.entry(step.namespace.clone()).or_default();
        if account.no_search_until.is_some() {
            return;
        }

        let began = Instant::now();
        let is_isolated = engine.isolate_slow_inputs(&plugins, step, began);
        let ended = Instant::now();
        self.plugin_debt = Duration::ZERO;

        if !is_isolated {
            account.no_search_until = Some(ended + SEARCH_PAUSE);
            self.no_search_until = Some(ended + SEARCH_PAUSE_FACTOR * (ended - began));
        } else if step.pod.is_some() {
            // Another namespace has caused this debt.
            account.debt = Duration::ZERO;
            account.is_throttled = false;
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
        self.recheck(engine, now);

        let mut throttled: Vec<_> = self.accounts.iter().filter(|(_, it)| it.is_throttled).collect();
        throttled.sort_by_key(|(_, account)| account.debt);
        engine.throttle(throttled.into_iter().map(|(namespace, _)| namespace.clone()).collect());
    }

    /// Reduces the debts for the time since the last call.
    pub(crate) fn advance(&mut self, now: Instant) {
        let passed = self.last_round.replace(now).map_or(Duration::ZERO, |last| now.duration_since(last));
        self.plugin_debt = self.plugin_debt.saturating_sub(passed / SHARE);
        self.no_search_until.take_if(|until| now >= *until);

        self.accounts.retain(|_, account| {
            account.separate_until.take_if(|until| now >= *until);
            account.no_search_until.take_if(|until| now >= *until);
            account.debt = account.debt.saturating_sub(passed / SHARE);
            account.is_throttled &= !account.debt.is_zero();
            !account.is_empty()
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
    use crate::framework::{
        Call, Delta, Descriptor, Explanation, ObjectChange, PluginError, Prepared, Reply, Rows,
        SchedulerPlugin, Stale, Supervised, Synced,
    };
    use crate::profile::{Enabled, Profile};
    use crate::queue::Backoff;
    use parking_lot::Mutex;
    use serde_json::json;

    /// Reports slow calls about pods while it has an object named `slow`, and logs the names of each delivery.
    struct Watcher {
        descriptor: Descriptor,
        has_slow_object: bool,
        longest_call: Duration,
        deliveries: Arc<Mutex<Vec<String>>>,
    }

    impl Supervised for Watcher {
        fn take_longest_call(&mut self) -> Duration {
            std::mem::take(&mut self.longest_call)
        }
    }

    impl SchedulerPlugin for Watcher {
        fn descriptor(&self) -> &Descriptor {
            &self.descriptor
        }
        fn reset(&mut self) -> Result<(), PluginError> {
            self.has_slow_object = false;
            Ok(())
        }
        fn objects(&mut self, _: bool, changes: &[ObjectChange]) -> Result<Stale, PluginError> {
            let names: Vec<_> = changes.iter().map(|change| &*change.name).collect();
            self.has_slow_object |= names.contains(&"slow");
            self.deliveries.lock().push(names.join(" "));
            Ok(Stale::Nothing)
        }
        fn sync(&mut self, _: &Delta) -> Result<Synced, PluginError> {
            Ok(Synced::default())
        }
        fn prepare(&mut self, _: u32, _: &[u8]) -> Result<Prepared, PluginError> {
            self.longest_call = Duration::from_secs(self.has_slow_object.into());
            Ok(Prepared { skip_filter: true, skip_score: true, ..Prepared::default() })
        }
        fn release(&mut self, _: u32) -> Result<(), PluginError> {
            Ok(())
        }
        fn filter(&mut self, _: u32, _: Rows<'_>) -> Result<Vec<u64>, PluginError> {
            unreachable!("it skips the filter")
        }
        fn score(&mut self, _: u32, _: Rows<'_>) -> Result<Vec<u8>, PluginError> {
            unreachable!("not declared")
        }
        fn score_raw(&mut self, _: u32, _: Rows<'_>) -> Result<Vec<i64>, PluginError> {
            unreachable!("not declared")
        }
        fn normalize(&mut self, _: u32, _: &[u64], _: &[i64]) -> Result<Vec<u8>, PluginError> {
            unreachable!("not declared")
        }
        fn explain(&mut self, _: u32, _: &[u32]) -> Result<Explanation, PluginError> {
            unreachable!("it rejects no node")
        }
        fn overlay(&mut self, _: u32, _: &Delta) -> Result<Vec<u64>, PluginError> {
            unreachable!("not declared")
        }
        fn call(&mut self, call: Call<'_>) -> Result<Reply, PluginError> {
            Err(call.undeclared())
        }
    }

    /// An engine with one node and a [`Watcher`].
    struct Fixture {
        engine: Engine,
        fairness: Fairness,
        watch: Arc<WatchKey>,
        deliveries: Arc<Mutex<Vec<String>>>,
    }

    impl Fixture {
        fn new() -> Self {
            let section = json!({"hooks": ["filter"], "podFields": ["metadata.name"],
                "watches": [{"apiVersion": "v1", "resource": "configmaps"}]});
            let deliveries = Arc::default();
            let plugin = Watcher {
                descriptor: Descriptor::from_manifest("Watcher", &section).unwrap(),
                has_slow_object: false,
                longest_call: Duration::ZERO,
                deliveries: Arc::clone(&deliveries),
            };

            let profile = Profile::new("default-scheduler".to_owned(), vec![Enabled::new(Box::new(plugin))]);
            let mut engine = Engine::new(vec![profile], Backoff::default(), 7);
            engine.node("n", Some(&Object::from_value(&json!({"metadata": {"name": "n"}})).unwrap()));
            let watch = Arc::new(engine.watches().pop_first().unwrap());
            Self { engine, fairness: Fairness::default(), watch, deliveries }
        }

        /// Creates watched objects, and returns the deliveries since the last call.
        fn create(&mut self, keys: &[(&str, &str)]) -> Vec<String> {
            let changes = keys.iter().map(|(namespace, name)| {
                (((*namespace).into(), (*name).into()), Some(object(namespace, name)))
            });
            let watched = vec![(self.watch.clone(), changes.collect())];
            self.fairness.submit_watched(&mut self.engine, watched, Instant::now());
            std::mem::take(&mut self.deliveries.lock())
        }

        fn charge_delivery(&mut self, namespaces: &[&str]) {
            let delivery =
                Delivery { namespaces: namespaces.iter().map(|it| (*it).into()).collect(), changes: 2 };
            self.fairness.charge_delivery(&mut self.engine, &delivery, 100 * MAX_DEBT);
        }

        /// Schedules a pod in a cycle of this duration, and returns whether an object was isolated.
        fn schedule(&mut self, namespace: &str, name: &str, took: Duration) -> bool {
            let now = Instant::now();
            self.engine.pod(namespace, name, Some(&object(namespace, name)), now);
            assert!(self.engine.cycle(now));
            self.fairness.charge_cycle(&mut self.engine, took);
            self.engine.take_actions().iter().any(|action| matches!(action, Action::Isolated { .. }))
        }
    }

    fn object(namespace: &str, name: &str) -> Arc<Object> {
        let value = json!({"metadata": {"namespace": namespace, "name": name, "uid": name}, "spec": {}});
        Arc::new(Object::from_value(&value).unwrap())
    }

    #[test]
    fn slow_watched_objects_are_measured_alone_and_then_go_last() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.create(&[("tenant", "a"), ("other", "b")]), ["b a"]);

        fixture.charge_delivery(&["tenant", "other"]);
        assert_eq!(fixture.create(&[("tenant", "c"), ("other", "d")]), ["c", "d"]);

        fixture.charge_delivery(&["tenant"]);
        assert_eq!(fixture.create(&[("tenant", "e"), ("other", "f")]), ["f"]);
        fixture.fairness.begin_round(&mut fixture.engine, Instant::now());
        assert_eq!(fixture.create(&[("tenant", "deleted")]), ["e"]);

        fixture.fairness.forget_watch(&fixture.watch);
        fixture.fairness.begin_round(&mut fixture.engine, Instant::now());
        assert!(fixture.create(&[]).is_empty());
    }

    #[test]
    fn a_slow_plugin_starts_a_search_that_clears_the_debt_of_the_victim() {
        let mut fixture = Fixture::new();
        fixture.create(&[("tenant", "slow"), ("other", "harmless")]);

        // The tenant's own pod finds nothing, and must not keep others from searching.
        assert_eq!(["a", "b", "c"].map(|name| fixture.schedule("tenant", name, MAX_DEBT)), [false; 3]);
        fixture.fairness.advance(Instant::now() + SEARCH_PAUSE / 2);
        assert!(fixture.fairness.accounts["tenant"].no_search_until.is_some());

        assert_eq!(
            ["d", "e", "f"].map(|name| fixture.schedule("other", name, MAX_DEBT)),
            [false, false, true]
        );
        assert!(!fixture.fairness.accounts["other"].is_throttled);
    }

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
