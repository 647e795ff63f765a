//! Counts the objects of each controller owner, grouped by certain fields. The counts are updated with each change, so
//! reading them takes no longer for a workload of a thousand pods than for one of three.
//!
//! An owner is counted from the first request on, until it has no objects. The cache may then be ahead of the changes
//! that have been delivered, so each object's group is stored and applying a change twice has no effect.

use crate::paths::Paths;
use orlop_apimachinery::Object;
use orlop_client::Delta;
use orlop_client::informer::Key as ObjectKey;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The JSON of the fields that a group's objects have in common.
pub(crate) type Group = Arc<[u8]>;

/// The counts of one resource for one list of fields.
pub(crate) struct OwnedCounts {
    pub(crate) group_by: Vec<String>,
    fields: Paths,
    /// By the owner's UID.
    owners: Mutex<HashMap<Box<str>, Groups>>,
}

/// The groups of one owner.
#[derive(Default)]
struct Groups {
    of_object: HashMap<Arc<ObjectKey>, Group>,
    sizes: BTreeMap<Group, usize>,
}

impl Groups {
    fn insert(&mut self, key: &Arc<ObjectKey>, fields: &[u8]) {
        let group =
            self.sizes.get_key_value(fields).map_or_else(|| fields.into(), |(group, _)| group.clone());
        *self.sizes.entry(group.clone()).or_default() += 1;
        let before = self.of_object.insert(key.clone(), group);
        self.shrink(before);
    }

    fn remove(&mut self, key: &ObjectKey) {
        let before = self.of_object.remove(key);
        self.shrink(before);
    }

    fn shrink(&mut self, group: Option<Group>) {
        let Some(group) = group else { return };
        match self.sizes.get_mut(&group) {
            Some(size) if *size > 1 => *size -= 1,
            _ => drop(self.sizes.remove(&group)),
        }
    }

    fn list(&self) -> Vec<(Group, usize)> {
        self.sizes.iter().map(|(group, size)| (group.clone(), *size)).collect()
    }
}

fn owner_of(object: &Object) -> Option<&str> {
    object.controller_ref().map(|owner| &*owner.uid)
}

impl OwnedCounts {
    pub(crate) fn new(group_by: &[String]) -> Self {
        Self { group_by: group_by.to_vec(), fields: Paths::new(group_by), owners: Mutex::default() }
    }

    /// Applies a change. It must already be visible to the function that is passed to [`Self::of`].
    pub(crate) fn change(&self, key: &Arc<ObjectKey>, delta: &Delta) {
        let (before, after) =
            (delta.old.as_deref().and_then(owner_of), delta.new.as_deref().and_then(owner_of));
        let mut owners = self.owners.lock();
        if let Some(owner) = before.filter(|_| before != after)
            && let Some(groups) = owners.get_mut(owner)
        {
            groups.remove(key);
            if groups.of_object.is_empty() {
                owners.remove(owner);
            }
        }
        if let (Some(groups), Some(object)) = (after.and_then(|owner| owners.get_mut(owner)), &delta.new) {
            groups.insert(key, &self.fields.pick(object));
        }
    }

    /// Returns the groups of an owner with their sizes. If the owner is not counted yet, `owned` lists its objects.
    pub(crate) fn of(
        &self,
        owner: &str,
        owned: impl FnOnce() -> Vec<(Arc<ObjectKey>, Arc<Object>)>,
    ) -> Vec<(Group, usize)> {
        let mut owners = self.owners.lock();
        if let Some(groups) = owners.get(owner) {
            return groups.list();
        }
        let mut groups = Groups::default();
        for (key, object) in owned().iter().filter(|(_, object)| owner_of(object) == Some(owner)) {
            groups.insert(key, &self.fields.pick(object));
        }
        let list = groups.list();
        if !list.is_empty() {
            owners.insert(owner.into(), groups);
        }
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::object_key;
    use proptest::prelude::*;
    use serde_json::json;

    const OWNERS: [&str; 2] = ["a", "b"];

    /// Owner 2 stands for none.
    fn pod(name: u8, (owner, phase): (usize, u8)) -> Arc<Object> {
        let reference =
            |uid| json!({"apiVersion": "v1", "kind": "K", "name": uid, "uid": uid, "controller": true});
        let owners: Vec<_> = OWNERS.get(owner).into_iter().map(reference).collect();
        let metadata = json!({"name": name.to_string(), "ownerReferences": owners});
        Arc::new(Object::from_value(&json!({"metadata": metadata, "status": {"phase": phase}})).unwrap())
    }

    fn listed(pods: &BTreeMap<u8, Arc<Object>>) -> Vec<(Arc<ObjectKey>, Arc<Object>)> {
        pods.values().map(|pod| (Arc::new(object_key(pod)), pod.clone())).collect()
    }

    proptest! {
        #[test]
        fn counts_equal_a_recount_whenever_counting_starts(
            changes in prop::collection::vec((0..5_u8, prop::option::of((0..3_usize, 0..3_u8)), 0..6_usize), 0..60),
        ) {
            let group_by = ["status.phase".to_owned()];
            let (counts, mut pods) = (OwnedCounts::new(&group_by), BTreeMap::new());
            for (name, state, early) in changes {
                let new = state.map(|state| pod(name, state));
                let old = match &new {
                    Some(new) => pods.insert(name, new.clone()),
                    None => pods.remove(&name),
                };
                // A request between the change of the cache and its delivery.
                if let Some(owner) = OWNERS.get(early) {
                    counts.of(owner, || listed(&pods));
                }
                let delta = Delta { old, new };
                if let Some(latest) = delta.latest() {
                    counts.change(&Arc::new(object_key(latest)), &delta);
                }
                for (owner, groups) in counts.owners.lock().iter() {
                    let mut expected = BTreeMap::<Group, usize>::new();
                    for pod in pods.values().filter(|pod| owner_of(pod) == Some(&**owner)) {
                        let fields = json!({"status": pod.to_value()["status"]}).to_string();
                        *expected.entry(fields.as_bytes().into()).or_default() += 1;
                    }
                    prop_assert!(!expected.is_empty(), "an owner without objects is forgotten");
                    prop_assert_eq!(&groups.sizes, &expected);
                }
            }
        }
    }
}
