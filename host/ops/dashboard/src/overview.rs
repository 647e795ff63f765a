//! The overview: counts of objects by state, which are updated from watch events while the page is in use.

mod allocation;
mod counter;
mod health;

use crate::{Options, UserRequest};
use allocation::Ledgers;
use counter::Counters;
use health::{Judged, KINDS, Kind};
use orlop_client::Delta;
use orlop_responses::overview::{Allocation, ObjectCounts, StateCounts, UnhealthyObject};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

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
    fn shown(&self, namespace: &str) -> StateCounts {
        let mut counts = StateCounts::default();
        for (of, tally) in self.0.iter().filter(|(of, _)| namespace.is_empty() || *of == namespace) {
            for (state, count) in tally.states.iter().filter(|(_, count)| **count > 0) {
                *counts.states.entry(state).or_default() += count;
            }
            counts.troubled += tally.problems.len();
            let first = tally.problems.iter().take(MAX_LISTED - counts.troubles.len());
            counts.troubles.extend(first.map(|(name, why)| UnhealthyObject {
                namespace: of.clone(),
                name: name.clone(),
                why: why.clone(),
            }));
        }
        counts
    }
}

/// The running counters.
#[derive(Default)]
pub(crate) struct Tallies {
    states: Counters<Counts>,
    allocation: Ledgers,
}

impl Tallies {
    /// Returns the allocated resources of the nodes in `?nodes=NAMES`.
    pub(crate) async fn allocation(
        &self,
        user_request: &UserRequest<'_>,
        options: &Options,
    ) -> Option<Allocation> {
        self.allocation.answer(user_request, options, Instant::now() + TIMEOUT).await
    }

    /// Returns the counts of each resource that the user can list.
    pub(crate) async fn counts(&self, user_request: &UserRequest<'_>, options: &Options) -> ObjectCounts {
        let mut shown = Vec::new();
        for kind in &KINDS {
            let namespace = if kind.namespaced { user_request.text("namespace") } else { "" };
            if user_request.may_list(kind.gvr, namespace).await {
                let counter = self
                    .states
                    .get(kind.gvr, (user_request, options), move |counts, delta| count(kind, counts, delta));
                shown.push((kind, namespace, counter));
            }
        }

        let deadline = Instant::now() + TIMEOUT;
        let mut answer = BTreeMap::new();
        for (kind, namespace, counter) in shown {
            let counts = counter.counted(deadline).await.map(|counts| counts.lock().shown(namespace));
            answer.insert(kind.gvr.resource.to_string(), counts);
        }
        ObjectCounts(answer)
    }
}

fn count(kind: &Kind, counts: &Mutex<Counts>, delta: &Delta) {
    let Some(object) = delta.latest() else { return };
    let [old, new] = [&delta.old, &delta.new].map(|state| state.as_deref().map(|object| kind.judge(object)));
    if old != new {
        counts.lock().change((object.namespace(), object.name()), old, new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn counts_follow_changes_and_keep_to_their_namespace() {
        let healthy = || Some(Judged { state: "Running", problem: None });
        let ill = || Some(Judged { state: "Failing", problem: Some("it crashes".to_owned()) });
        let mut counts = Counts::default();
        (0..7).for_each(|i| counts.change(("a", &format!("p{i}")), None, ill()));
        counts.change(("b", "q"), None, healthy());
        counts.change(("a", "p0"), ill(), healthy());
        let all = json!(counts.shown(""));
        assert_eq!((&all["states"], &all["troubled"]), (&json!({"Failing": 6, "Running": 2}), &json!(6)));
        assert_eq!(
            (all["troubles"].as_array().unwrap().len(), &all["troubles"][0]["name"]),
            (MAX_LISTED, &json!("p1"))
        );
        assert_eq!(
            json!(counts.shown("b")),
            json!({"states": {"Running": 1}, "troubled": 0, "troubles": []})
        );
        counts.change(("b", "q"), healthy(), None);
        assert!(!counts.0.contains_key("b"));
    }
}
