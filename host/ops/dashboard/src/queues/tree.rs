//! The hierarchy of BatchQueues, including the queues that have a cycle or an unknown parent.

use super::Queue;
use std::collections::{BTreeMap, BTreeSet};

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
