//! The parts of pods and nodes that a rule has read. `orlop:extensions/reads` defines the paths.

use orlop_reuse::{Arrays, MAX_PATHS, Paths};
use serde_json::Value;

/// `pod` or `node`, followed by keys. It covers everything below the last key.
pub type Path = orlop_reuse::Path;

/// The paths below `pod` and below `node`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Reads {
    pod: Paths,
    pub(super) node: Paths,
}

impl Reads {
    pub(super) const fn everything() -> Self {
        Self { pod: Paths::everything(), node: Paths::everything() }
    }

    pub(super) fn extend(&mut self, paths: Vec<Path>) {
        for path in paths {
            match path.split_first() {
                Some((root, keys)) if root == "pod" => self.pod.add(keys),
                Some((root, keys)) if root == "node" => self.node.add(keys),
                _ => *self = Self::everything(),
            }
        }
    }

    /// Whether evicting pods can change a value that was read.
    pub(super) fn covers_placed_pods(&self) -> bool {
        let is_of_node =
            |name: &str| matches!(name, "name" | "labels" | "taints" | "unschedulable" | "allocatable");
        !self.node.to_list().iter().all(|path| path.first().is_some_and(|name| is_of_node(name)))
    }

    /// Orders sets of reads by how much they cover, approximately.
    pub(super) fn width(&self) -> usize {
        let width = |paths: &Paths| if paths.is_everything() { MAX_PATHS + 1 } else { paths.count() };
        width(&self.pod) + width(&self.node)
    }

    /// Returns a key that is equal for two pods only if a rule with these reads cannot tell them apart.
    pub(super) fn pod_key(&self, pod: &Value) -> Vec<u8> {
        let mut key = Vec::new();
        self.pod.project(pod, Arrays::Whole, &mut key);
        key
    }
}

/// Returns a path for users, such as `node.labels[team]`, or `None` if only the existence of a field was read.
#[must_use]
pub fn describe(path: &[String]) -> Option<String> {
    match path {
        [] => Some("everything".to_owned()),
        [root] => Some(format!("the whole {root}")),
        [.., last] if last.is_empty() => None,
        [parents @ .., key] if parents.last().is_some_and(|it| it == "labels" || it == "annotations") => {
            Some(format!("{}[{:.64}]", parents.join("."), key))
        }
        _ => Some(format!("{:.128}", path.join("."))),
    }
}
