//! Follows the mirror and the watched objects.

mod allocating;
mod placing;

pub use placing::Assigned;

use crate::claims::{Claim, Claims};
use crate::pod::PodClaims;
use orlop_devices::api::{DeviceClass, ResourceClaim, ResourceSliceSpec};
use orlop_devices::{Changed, Classes, Demand, Selectors};
use orlop_sdk::scheduler::{Delta, Mirror, Node, ObjectChange, column, dictionary};
use orlop_sdk::serde::de::DeserializeOwned;
use orlop_sdk::serde_json::{self, Value};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The positions of the watches.
const CLAIMS: u32 = 0;
const SLICES: u32 = 1;
const CLASSES: u32 = 2;

#[derive(Default)]
struct Row {
    name: String,
    /// Those that have claims.
    pods: Vec<Arc<PodClaims>>,
    version: u64,
}

fn decode<T: DeserializeOwned>(json: &Value, unreadable: fn(&Value, &serde_json::Error) -> T) -> T {
    T::deserialize(json).unwrap_or_else(|error| unreadable(json, &error))
}

#[expect(clippy::expect_used, reason = "after the trap, the host isolates the pod")]
fn parse_placed(entry: &str) -> Value {
    serde_json::from_str(entry).expect("a placed pod is not valid JSON")
}

/// See the crate.
pub struct Tracker {
    claims: Claims,
    classes: Classes,
    /// By the claim's spec.
    demands: HashMap<Arc<str>, Arc<Demand>>,
    /// The dictionary of placed pods.
    pods: Vec<Option<Arc<PodClaims>>>,
    rows: Vec<Row>,
    slots: HashMap<String, usize>,
    /// The slots that may differ from `rows`. They are compared only when a pod with claims is evaluated.
    dirty: BTreeSet<usize>,
    last_version: u64,
    /// The version of the last change that can affect every node.
    common_version: u64,
}

impl Tracker {
    /// Creates an empty tracker.
    #[must_use]
    pub fn new(selectors: Selectors) -> Self {
        let (claims, demands, pods, rows, slots, dirty) = Default::default();
        let classes = Classes::new(selectors);
        Self { claims, classes, demands, pods, rows, slots, dirty, last_version: 0, common_version: 0 }
    }

    /// Must be called with every delta, including those of `overlay`.
    pub fn sync(&mut self, delta: &Delta) {
        if delta.full {
            self.pods.clear();
            self.dirty.extend(0..self.rows.len());
        }
        for new in delta.dictionaries.iter().filter(|it| it.dictionary == dictionary::PODS) {
            self.pods.truncate(new.first as usize);
            self.pods.extend(new.entries.iter().map(|entry| {
                let entry = Some(entry).filter(|entry| entry.contains("\"claimant\""))?;
                PodClaims::of(&parse_placed(entry)).map(Arc::new)
            }));
        }
        self.dirty.extend(delta.rows.iter().map(|slot| *slot as usize));
    }

    /// Must be called when `overlay` has replaced or restored a row.
    pub fn row_changed(&mut self, slot: usize) {
        self.dirty.insert(slot);
    }

    /// Applies changes of the watched objects. One that cannot be decoded stops only the pods that need it.
    pub fn objects(&mut self, full: bool, changes: Vec<ObjectChange>) {
        let mut affects_all = full;
        if full {
            self.claims.clear_objects();
            self.classes.clear();
        }
        for ObjectChange { watch, namespace, name, object } in changes {
            match watch {
                CLAIMS => self.claims.update(&format!("{namespace}/{name}").into(), |entry| {
                    let new = object.map(|it| Claim {
                        object: decode(&it, ResourceClaim::unreadable),
                        spec: it["spec"].to_string().into(),
                    });
                    if let (Some(old), Some(new)) = (&entry.claim, &new)
                        && old.spec != new.spec
                    {
                        entry.assumed = None;
                    }
                    entry.claim = new;
                }),
                SLICES => {
                    let spec = object.map(|it| decode(&it["spec"], ResourceSliceSpec::unreadable));
                    self.claims.inventory.set_slice(&name, spec);
                }
                CLASSES => {
                    affects_all |=
                        self.classes.set(&name, object.map(|it| decode(&it, DeviceClass::unreadable)));
                }
                _ => {}
            }
        }
        if affects_all {
            self.demands.clear();
            self.common_version = self.next_version();
        }
        self.update_versions();
    }

    /// Returns a claim by `namespace/name`.
    #[must_use]
    pub fn claim(&self, key: &str) -> Option<&Claim> {
        self.claims.get(key)?.claim.as_ref()
    }

    /// Returns a number that changes with anything that a search on the node depends on.
    #[must_use]
    pub fn version(&self, slot: usize) -> u64 {
        self.rows.get(slot).map_or(0, |row| row.version).max(self.common_version)
    }

    const fn next_version(&mut self) -> u64 {
        self.last_version += 1;
        self.last_version
    }

    fn update_versions(&mut self) {
        let version = self.next_version();
        match self.claims.inventory.take_changed() {
            Changed::All => self.common_version = version,
            Changed::Nodes(nodes) => {
                for slot in nodes.iter().filter_map(|node| self.slots.get(node)) {
                    self.rows.get_mut(*slot).into_iter().for_each(|row| row.version = version);
                }
            }
        }
    }

    /// Catches up with the mirror. Pods that have arrived get an estimated allocation, except the one with this UID.
    fn settle(&mut self, mirror: &Mirror, except: &str) {
        let version = self.next_version();
        self.rows.resize_with(self.rows.len().max(mirror.slots()), Row::default);
        let (mut left, mut arrived) = (Vec::new(), Vec::new());
        for slot in std::mem::take(&mut self.dirty) {
            let Some(row) = self.rows.get_mut(slot) else { continue };
            let node = Node::new(mirror, slot);
            let name = if mirror.is_live(slot) { node.name() } else { "" };
            if row.name != name {
                if self.slots.get(&row.name) == Some(&slot) {
                    self.slots.remove(&row.name);
                }
                name.clone_into(&mut row.name);
                self.slots.insert(name.to_owned(), slot);
            }
            let entries = mirror.list(column::PODS, slot).iter();
            let pods: Vec<_> =
                entries.filter_map(|it| self.pods.get(usize::try_from(*it).ok()?)?.clone()).collect();
            arrived.extend(pods.iter().filter(|pod| !row.pods.contains(pod)).map(|pod| (slot, pod.clone())));
            left.extend(row.pods.drain(..).filter(|pod| !pods.contains(pod)));
            (row.pods, row.version) = (pods, version);
        }
        // A pod that was bound is in both lists, and must keep its assumed allocation. One that has moved must not.
        let (bound, unbound): (Vec<_>, Vec<_>) = arrived.into_iter().partition(|(_, pod)| pod.is_bound);
        bound.iter().for_each(|(_, pod)| self.count(pod, 1));
        left.iter().for_each(|pod| self.count(pod, -1));
        unbound.iter().for_each(|(_, pod)| self.count(pod, 1));
        let mut budget = crate::BUDGET;
        for (slot, pod) in unbound.iter().filter(|(_, pod)| pod.uid != except) {
            // A pod that does not fit takes nothing. It is rejected when it is reserved.
            _ = self.assume(pod, &Node::new(mirror, *slot), &[], &mut budget);
        }
        self.update_versions();
    }

    fn count(&mut self, pod: &PodClaims, change: i32) {
        for key in pod.keys() {
            self.claims.update(key, |entry| entry.users = entry.users.saturating_add_signed(change));
        }
    }
}
