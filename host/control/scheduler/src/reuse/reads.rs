//! The parts of pods and nodes that a rule has read. `orlop:extensions/reads` defines the paths.

use serde_json::Value;
use std::collections::BTreeSet;

/// `pod` or `node`, followed by keys. It covers everything below the last key.
pub type Path = Vec<String>;

/// Keys can come from pods, so longer and further paths count as the whole pod or node.
const MAX_PATHS: usize = 64;
const MAX_PATH_BYTES: usize = 1024;

/// The paths below `pod` and below `node`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Reads {
    pod: BTreeSet<Path>,
    pub(super) node: BTreeSet<Path>,
}

impl Reads {
    pub(super) fn everything() -> Self {
        Self { pod: [Path::new()].into(), node: [Path::new()].into() }
    }

    pub(super) fn extend(&mut self, paths: Vec<Path>) {
        for path in paths {
            match path.split_first() {
                Some((root, keys)) if root == "pod" => add(&mut self.pod, keys),
                Some((root, keys)) if root == "node" => add(&mut self.node, keys),
                _ => *self = Self::everything(),
            }
        }
    }

    /// Whether evicting pods can change a value that was read.
    pub(super) fn covers_placed_pods(&self) -> bool {
        let is_of_node =
            |name: &str| matches!(name, "name" | "labels" | "taints" | "unschedulable" | "allocatable");
        !self.node.iter().all(|path| path.first().is_some_and(|name| is_of_node(name)))
    }

    /// Orders sets of reads by how much they cover, approximately.
    pub(super) fn width(&self) -> usize {
        let width =
            |paths: &BTreeSet<Path>| if paths.contains(&Path::new()) { MAX_PATHS + 1 } else { paths.len() };
        width(&self.pod) + width(&self.node)
    }

    /// Returns a key that is equal for two pods only if a rule with these reads cannot tell them apart.
    pub(super) fn pod_key(&self, pod: &Value) -> String {
        let mut key = String::new();
        for path in &self.pod {
            let found: Vec<_> = path.iter().scan(pod, |at, key| at.get(key).inspect(|it| *at = it)).collect();
            let value = match found.last().copied().unwrap_or(pod) {
                // Only the absence of the next key was seen, and perhaps that there are no keys.
                Value::Object(fields) if found.len() < path.len() => format!("<{}>", fields.is_empty()),
                value => value.to_string(),
            };
            key.push_str(&format!("{} {value}\n", found.len()));
        }
        key
    }
}

fn add(paths: &mut BTreeSet<Path>, path: &[String]) {
    if paths.contains(&Path::new()) || paths.contains(path) {
        return;
    }

    let size: usize = path.iter().map(|key| key.len() + 1).sum();
    if path.is_empty() || size > MAX_PATH_BYTES || paths.len() == MAX_PATHS {
        *paths = [Path::new()].into();
    } else {
        paths.insert(path.to_vec());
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
