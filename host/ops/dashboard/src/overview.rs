//! The overview: counts of objects by state, which are updated from watch events while the page is in use.

mod health;

use crate::{Options, UserRequest};
use health::{Judged, KINDS, Kind};
use orlop_client::{Cache, Delta, Informer, ListOptions};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Counting stops after this long without a request.
const IDLE: Duration = Duration::from_mins(10);
/// How long a request waits for the initial count. A later request returns a slower count.
const TIMEOUT: Duration = Duration::from_millis(100);
/// The maximum number of unhealthy objects to list for each kind.
const MAX_LISTED: usize = 5;

/// The counts for one kind in one namespace.
#[derive(Default)]
struct Tally {
    states: BTreeMap<&'static str, u64>,
    /// The problem of each unhealthy object, by name.
    problems: BTreeMap<String, String>,
}

/// By namespace.
#[derive(Default)]
struct Counts(BTreeMap<String, Tally>);

impl Counts {
    fn change(&mut self, (namespace, name): (&str, &str), old: Option<Judged>, new: Option<Judged>) {
        let tally = self.0.entry(namespace.to_owned()).or_default();
        if let Some(old) = old {
            tally.states.entry(old.state).and_modify(|count| *count = count.saturating_sub(1));
            tally.problems.remove(name);
        }
        match new {
            Some(new) => {
                *tally.states.entry(new.state).or_default() += 1;
                tally.problems.extend(new.problem.map(|problem| (name.to_owned(), problem)));
            }
            None if tally.states.values().all(|count| *count == 0) => drop(self.0.remove(namespace)),
            None => {}
        }
    }

    /// Returns the counts for one namespace, or for all if `namespace` is empty.
    fn shown(&self, namespace: &str) -> Value {
        let (mut states, mut troubled, mut named) = (BTreeMap::<&str, u64>::new(), 0, Vec::new());
        for (of, tally) in self.0.iter().filter(|(of, _)| namespace.is_empty() || *of == namespace) {
            for (state, count) in tally.states.iter().filter(|(_, count)| **count > 0) {
                *states.entry(state).or_default() += count;
            }
            troubled += tally.problems.len();
            let first = tally.problems.iter().take(MAX_LISTED - named.len());
            named.extend(first.map(|(name, why)| json!({"namespace": of, "name": name, "why": why})));
        }
        json!({"states": states, "troubled": troubled, "troubles": named})
    }
}

#[derive(Clone)]
struct Counter {
    cache: Cache,
    counts: Arc<Mutex<Counts>>,
}

/// The running counters by resource, each with the time of its last request.
#[derive(Default)]
pub(crate) struct Tallies(Arc<Mutex<BTreeMap<&'static str, (Counter, Instant)>>>);

impl Tallies {
    /// Returns the counts of each resource that the user can list, or null for one that is still being counted.
    pub(crate) async fn answer(&self, user_request: &UserRequest<'_>, options: &Options) -> Value {
        let mut shown = Vec::new();
        for kind in &KINDS {
            let namespace = if kind.namespaced { user_request.text("namespace") } else { "" };
            if user_request.may_list(&kind.gvr, namespace).await {
                shown.push((kind, namespace, self.counter(kind, user_request, options)));
            }
        }
        let (until, mut answer) = (Instant::now() + TIMEOUT, Map::new());
        for (kind, namespace, counter) in shown {
            let is_counted = tokio::time::timeout_at(until, counter.cache.synced()).await == Ok(true);
            let counts = is_counted.then(|| counter.counts.lock().shown(namespace));
            answer.insert(kind.gvr.resource.to_string(), counts.into());
        }
        answer.into()
    }

    fn counter(&self, kind: &'static Kind, user_request: &UserRequest<'_>, options: &Options) -> Counter {
        let (resource, mut running) = (&*kind.gvr.resource, self.0.lock());
        if let Some((counter, seen)) = running.get_mut(resource) {
            *seen = Instant::now();
            return counter.clone();
        }
        let counts = Arc::<Mutex<Counts>>::default();
        let written = counts.clone();
        let count = move |delta: &Delta| {
            let Some(object) = delta.latest() else { return };
            let [old, new] = [&delta.old, &delta.new].map(|state| state.as_deref().map(kind.health));
            if old != new {
                written.lock().change((object.namespace(), object.name()), old, new);
            }
        };
        let informer = Informer::new(user_request.own_client(), kind.gvr.clone(), ListOptions::default());
        let (cache, run) = informer.with_handler(Box::new(count)).start(options.cancel.clone());
        let all = self.0.clone();
        let idle = async move {
            loop {
                tokio::time::sleep(IDLE / 10).await;
                let mut all = all.lock();
                if all.get(resource).is_none_or(|(_, seen)| seen.elapsed() > IDLE) {
                    return drop(all.remove(resource));
                }
            }
        };
        // The initial count of a large cluster blocks a thread, so keep it off the threads that serve requests.
        let runtime = tokio::runtime::Handle::current();
        options.tasks.spawn_blocking(move || {
            runtime.block_on(async {
                tokio::select! { () = run => {}, () = idle => {} }
            });
        });
        let counter = Counter { cache, counts };
        running.insert(resource, (counter.clone(), Instant::now()));
        counter
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_follow_changes_and_keep_to_their_namespace() {
        let healthy = || Some(Judged { state: "Running", problem: None });
        let ill = || Some(Judged { state: "Failing", problem: Some("it crashes".to_owned()) });
        let mut counts = Counts::default();
        (0..7).for_each(|i| counts.change(("a", &format!("p{i}")), None, ill()));
        counts.change(("b", "q"), None, healthy());
        counts.change(("a", "p0"), ill(), healthy());
        let all = counts.shown("");
        assert_eq!((&all["states"], &all["troubled"]), (&json!({"Failing": 6, "Running": 2}), &json!(6)));
        assert_eq!(
            (all["troubles"].as_array().unwrap().len(), &all["troubles"][0]["name"]),
            (MAX_LISTED, &json!("p1"))
        );
        assert_eq!(counts.shown("b"), json!({"states": {"Running": 1}, "troubled": 0, "troubles": []}));
        counts.change(("b", "q"), healthy(), None);
        assert!(!counts.0.contains_key("b"));
    }
}
