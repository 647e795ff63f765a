//! The parts of a JSON value that a plugin has read.
//!
//! A pure function that has read only certain values takes the same steps for every input with those values. Scheduling
//! rules and admission policies report what they read as [`Paths`], and the host keeps their results under the
//! [projection](Paths::project) of the input. The scheduler and the admission adapter own those caches.
//!
//! Invariant: if two values have the same projection, a function that reads only these paths cannot tell them apart.
#![forbid(unsafe_code)]

mod projection;

pub use projection::Arrays;

use std::collections::BTreeMap;

/// Keys, starting at the top of a value. It covers everything below the last key, unless that key is empty. In that case
/// it covers only whether an object exists or is empty.
pub type Path = Vec<String>;

/// Keys can come from tenants' objects, so longer and further paths count as the whole value.
pub const MAX_PATHS: usize = 64;
const MAX_PATH_BYTES: usize = 1024;

/// A set of paths, as a tree. The default has read no key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Paths {
    is_whole: bool,
    /// Empty if the whole value was read.
    keys: BTreeMap<String, Self>,
}

impl Paths {
    /// Returns the paths that cover the whole value.
    #[must_use]
    pub const fn everything() -> Self {
        Self { is_whole: true, keys: BTreeMap::new() }
    }

    /// Whether the whole value was read.
    #[must_use]
    pub const fn is_everything(&self) -> bool {
        self.is_whole
    }

    /// Adds a path.
    pub fn add(&mut self, path: &[String]) {
        let size: usize = path.iter().map(|key| key.len() + 1).sum();
        if size <= MAX_PATH_BYTES {
            self.insert(path);
        }
        if size > MAX_PATH_BYTES || self.count() > MAX_PATHS {
            *self = Self::everything();
        }
    }

    fn insert(&mut self, path: &[String]) {
        match path {
            _ if self.is_whole => {}
            [] => *self = Self::everything(),
            [last] if last.is_empty() => {}
            [key, rest @ ..] => self.keys.entry(key.clone()).or_default().insert(rest),
        }
    }

    /// Adds all paths of another set, beyond the limit.
    pub fn merge(&mut self, other: &Self) {
        if other.is_whole {
            *self = Self::everything();
        } else if !self.is_whole {
            for (key, below) in &other.keys {
                self.keys.entry(key.clone()).or_default().merge(below);
            }
        }
    }

    /// Whether these paths include everything that `other` has read.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let covers_key =
            |(key, below): (&String, &Self)| self.keys.get(key).is_some_and(|own| own.covers(below));
        self.is_whole || !other.is_whole && other.keys.iter().all(covers_key)
    }

    /// Returns the number of paths.
    #[must_use]
    pub fn count(&self) -> usize {
        self.keys.values().map(|below| below.count().max(1)).sum()
    }

    /// Returns the paths, without those that others imply.
    #[must_use]
    pub fn to_list(&self) -> Vec<Path> {
        if self.is_whole {
            return vec![Path::new()];
        }

        let mut list = Vec::new();
        for (key, below) in &self.keys {
            let mut rests = below.to_list();
            if rests.is_empty() {
                rests.push(vec![String::new()]);
            }
            list.extend(rests.into_iter().map(|rest| [vec![key.clone()], rest].concat()));
        }
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(crate) fn paths(texts: &[&str]) -> Paths {
        let mut paths = Paths::default();
        for text in texts {
            paths.add(&text.split('.').map(str::to_owned).collect::<Path>());
        }
        paths
    }

    #[test]
    fn a_path_covers_what_is_below_it() {
        let spec = paths(&["spec", "metadata."]);

        assert!(spec.covers(&paths(&["spec.containers.image", "metadata."])));
        assert!(!spec.covers(&paths(&["metadata.name"])));
        assert!(!spec.covers(&paths(&["status."])));
        assert!(!paths(&["spec."]).covers(&spec));
        assert_eq!(spec, paths(&["spec.a", "spec", "spec.b", "metadata."]));
        assert_eq!(spec.to_list(), [vec!["metadata", ""], vec!["spec"]]);
    }

    #[test]
    fn too_many_or_too_long_paths_count_as_everything() {
        let keys: Vec<_> = (0..=MAX_PATHS).map(|number| format!("labels.{number}")).collect();
        let keys: Vec<_> = keys.iter().map(String::as_str).collect();

        assert!(!paths(&keys[1..]).is_everything());
        assert!(paths(&keys).is_everything());
        assert!(paths(&[&"a".repeat(MAX_PATH_BYTES)]).is_everything());
    }
}
