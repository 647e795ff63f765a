//! Compares the passes of a shadow with those of the planner in use.

use orlop_apimachinery::protocol::planner::{GroupId, Step};
use orlop_plugin_set::comparison::{Comparison, Example};
use orlop_scheduler::planner::PassRecord;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What is compared, with the verb that describes it. The order of the steps, the times of reservations and the statuses
/// are not compared.
const ASPECTS: [(&str, &str); 3] =
    [("starts", "starts"), ("evictions", "evicts"), ("reservations", "reserves for")];
/// The maximum number of groups that an example names.
const MAX_NAMED: usize = 5;

type Groups = BTreeSet<GroupId>;

/// Counts the passes with different decisions.
pub(super) struct Differences {
    comparison: Arc<Comparison>,
    /// For each aspect, the groups on which the previous pass differed. A reservation is repeated in every pass, and is
    /// worth only one example.
    previous: [Groups; 3],
}

impl Differences {
    pub(super) fn new(comparison: Arc<Comparison>) -> Self {
        Self { comparison, previous: Default::default() }
    }

    pub(super) fn count(&mut self, active: &PassRecord, shadow: &PassRecord) {
        let mut found = Vec::new();
        let pairs = decisions(active).into_iter().zip(decisions(shadow));
        for (((aspect, verb), (ours, theirs)), previous) in
            ASPECTS.into_iter().zip(pairs).zip(&mut self.previous)
        {
            let different = &ours ^ &theirs;
            if !different.is_empty() {
                let example = (different != *previous).then(|| {
                    let now = jiff::Timestamp::from_millisecond(active.now).unwrap_or_default();
                    Example {
                        key: format!("{aspect} at {now:.0}"),
                        active: describe(verb, &ours, &theirs, active),
                        candidate: describe(verb, &theirs, &ours, shadow),
                    }
                });
                found.push((aspect, example));
            }
            *previous = different;
        }
        self.comparison.count_aspects(found);
    }
}

/// Returns the groups of a pass for each of [`ASPECTS`].
fn decisions(pass: &PassRecord) -> [Groups; 3] {
    let [mut started, mut evicted, mut reserved] = <[Groups; 3]>::default();
    for (step, _) in &pass.steps {
        match step {
            Step::Start { group, .. } => _ = started.insert(*group),
            Step::Reserve { group, .. } => _ = reserved.insert(*group),
            Step::Preempt { group, victims } => {
                reserved.insert(*group);
                evicted.extend(victims);
            }
            Step::Evict { group, .. } => _ = evicted.insert(*group),
            Step::Check { .. } => {}
        }
    }
    [started, evicted, reserved]
}

/// Names the groups that only one of the planners chose.
fn describe(verb: &str, chosen: &Groups, other: &Groups, pass: &PassRecord) -> String {
    let name = |group: &GroupId| match pass.names.get(group) {
        Some((namespace, name)) => format!("{namespace}/{name}"),
        None => format!("group {group}"),
    };
    let only = chosen - other;
    let mut names: Vec<String> = only.iter().take(MAX_NAMED).map(name).collect();
    if only.len() > MAX_NAMED {
        names.push(format!("{} more", only.len() - MAX_NAMED));
    }
    match (names.is_empty(), chosen.is_empty()) {
        (true, true) => format!("{verb} nothing"),
        (true, false) => format!("{verb} nothing else"),
        (false, _) => format!("{verb} {}", names.join(", ")),
    }
}
