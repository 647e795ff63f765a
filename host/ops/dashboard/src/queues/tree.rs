//! The hierarchy of BatchQueues, including the queues that have a cycle or an unknown parent.

use super::job::Metadata;
use orlop_apimachinery::json::pointer::text;
use orlop_batch::{Quantities, QueueSpec, QueueStatus};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A BatchQueue. It deserializes from the API's object.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Stored")]
pub struct Queue {
    /// Its name.
    pub name: String,
    /// The number of queues above it in a [`QueueTree`].
    pub depth: usize,
    /// `Ready`, `Paused`, the reason why it is not ready, or `Pending` until the scheduler has checked it.
    pub state: String,
    /// Why it is not ready, or empty.
    pub problem: String,
    /// Its spec.
    pub spec: QueueSpec,
    /// Its status.
    pub status: QueueStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Stored {
    metadata: Metadata,
    spec: QueueSpec,
    status: QueueStatus,
}

impl From<Stored> for Queue {
    fn from(Stored { metadata, spec, status }: Stored) -> Self {
        let (state, problem) = match status.conditions.iter().find(|condition| condition["type"] == "Ready") {
            None => ("Pending", ""),
            Some(ready) if ready["status"] == "True" => (if spec.paused { "Paused" } else { "Ready" }, ""),
            Some(ready) => (ready["reason"].as_str().unwrap_or("NotReady"), text(ready, "/message")),
        };
        let (state, problem) = (state.to_owned(), problem.to_owned());
        Self { name: metadata.name, depth: 0, state, problem, spec, status }
    }
}

impl Queue {
    /// Returns the requests of its running jobs. The number of pods is included only if it has a guarantee or limit.
    #[must_use]
    pub fn allocated(&self) -> Quantities {
        let counts_pods = self.spec.guaranteed.contains_key("pods") || self.spec.limit.contains_key("pods");
        let mut allocated = self.status.allocated.clone();
        allocated.retain(|name, _| counts_pods || name != "pods");
        allocated
    }
}

/// All queues, each followed by its descendants.
#[derive(Debug, Default)]
pub struct QueueTree {
    queues: Vec<Queue>,
    positions: BTreeMap<String, usize>,
}

impl QueueTree {
    /// Orders the queues. A queue whose parent does not exist is a root, and so is one member of each cycle.
    #[must_use]
    pub fn new(queues: impl IntoIterator<Item = Queue>) -> Self {
        let mut left: BTreeMap<String, Queue> = queues.into_iter().map(|it| (it.name.clone(), it)).collect();
        let mut children = BTreeMap::<String, Vec<String>>::new();
        for queue in left.values() {
            let parent = if left.contains_key(&queue.spec.parent) { &queue.spec.parent } else { "" };
            children.entry(parent.to_owned()).or_default().push(queue.name.clone());
        }
        let mut below = |name: &str| children.remove(name).unwrap_or_default().into_iter().rev();
        let mut stack: Vec<(String, usize, bool)> = below("").map(|name| (name, 0, false)).collect();
        let mut tree = Self::default();
        while let Some((name, depth, is_paused)) = stack.pop().or_else(|| Some((in_cycle(&left)?, 0, false)))
        {
            let Some(mut queue) = left.remove(&name) else { continue };
            let is_paused = is_paused || queue.spec.paused;
            if is_paused && queue.state == "Ready" {
                "Paused".clone_into(&mut queue.state);
            }
            stack.extend(below(&name).map(|child| (child, depth + 1, is_paused)));
            tree.positions.insert(name, tree.queues.len());
            tree.queues.push(Queue { depth, ..queue });
        }
        tree
    }

    /// Returns all queues.
    #[must_use]
    pub fn queues(&self) -> &[Queue] {
        &self.queues
    }

    /// Returns a queue and its descendants. The result is empty if there is no such queue.
    #[must_use]
    pub fn subtree(&self, name: &str) -> &[Queue] {
        let rest = self.positions.get(name).and_then(|at| self.queues.get(*at..)).unwrap_or_default();
        let Some((root, others)) = rest.split_first() else { return &[] };
        &rest[..=others.iter().take_while(|queue| queue.depth > root.depth).count()]
    }

    /// Returns the names that a filter by queue selects. They include `name` even if that queue does not exist, because
    /// jobs and usage records can still refer to it.
    #[must_use]
    pub fn selected_by<'a>(&'a self, name: &'a str) -> BTreeSet<&'a str> {
        self.subtree(name).iter().map(|queue| queue.name.as_str()).chain([name]).collect()
    }

    /// Returns a queue, its parent, and so on.
    pub fn ancestry(&self, name: &str) -> impl Iterator<Item = &Queue> {
        let get = |name: &str| self.queues.get(*self.positions.get(name)?);
        std::iter::successors(get(name), move |queue| get(&queue.spec.parent).filter(|_| queue.depth > 0))
    }
}

/// Returns a member of a cycle, given queues that do not descend from any root.
fn in_cycle(queues: &BTreeMap<String, Queue>) -> Option<String> {
    let mut seen = BTreeSet::new();
    let mut parents = std::iter::successors(queues.values().next(), |queue| queues.get(&queue.spec.parent));
    parents.find(|queue| !seen.insert(&queue.name)).map(|queue| queue.name.clone())
}
