//! Topology domains: the values of a node label such as `topology.kubernetes.io/zone`.

use super::{Mirror, column, dictionary};
use std::collections::HashMap;

/// The domain of a node that does not have the label.
pub const NO_DOMAIN: u32 = u32::MAX;

/// The domains of the tracked topology keys, derived from the `node.labels` column of a [`Mirror`].
/// Call [`Topology::clear`] before applying a full delta. After any delta, call [`Topology::update`] with
/// the slots that were added, removed or relabeled.
///
/// Domains of a key are numbered from 0 and keep their numbers until `clear`.
///
/// ```
/// use orlop_sdk::scheduler::testing::Cluster;
/// use orlop_sdk::scheduler::{Mirror, Topology};
///
/// let mut cluster = Cluster::default();
/// cluster.node("a", &[("zone", "1")]);
/// cluster.node("b", &[("zone", "2")]);
/// cluster.node("c", &[("zone", "1")]);
/// let (mut mirror, mut topology) = (Mirror::default(), Topology::default());
/// mirror.apply(cluster.delta());
/// let zones = topology.track(&mirror, "zone");
/// assert_eq!(topology.domain(zones, 0), topology.domain(zones, 2));
/// assert_ne!(topology.domain(zones, 0), topology.domain(zones, 1));
/// assert_eq!(topology.nodes(zones, topology.domain(zones, 0).unwrap()), 2);
/// ```
#[derive(Debug, Default)]
pub struct Topology {
    keys: Vec<Key>,
    by_name: HashMap<String, usize>,
    /// The keys that have a domain. Users can invent others, which need neither arrays nor updates.
    present: Vec<usize>,
    /// [`NO_DOMAIN`] for every slot.
    absent: Vec<u32>,
    /// The number of labels that [`Topology::update`] has seen.
    labels: usize,
}

#[derive(Debug, Default)]
struct Key {
    /// The domain of each label, indexed by label number, up to the last one with this key.
    of_label: Vec<u32>,
    /// The domain of each slot.
    of_slot: Vec<u32>,
    /// The number of nodes in each domain.
    nodes: Vec<u32>,
    /// See [`Topology::moves`].
    moves: u64,
}

impl Key {
    /// Adds a domain for a label with this key, unless it has one. Labels must be passed in ascending order.
    fn learn(&mut self, label: usize) {
        if label >= self.of_label.len() {
            self.of_label.resize(label, NO_DOMAIN);
            self.of_label.push(u32::try_from(self.nodes.len()).unwrap_or(NO_DOMAIN));
            self.nodes.push(0);
        }
    }

    fn place(&mut self, mirror: &Mirror, slot: usize) {
        let domain_of = |label: &u64| {
            let label = usize::try_from(*label).ok()?;
            self.of_label.get(label).copied().filter(|domain| *domain != NO_DOMAIN)
        };
        let live = mirror.is_live(slot);
        let labels = if live { mirror.list(column::LABELS, slot) } else { &[] };
        let domain = labels.iter().find_map(domain_of).unwrap_or(NO_DOMAIN);
        let Some(cell) = self.of_slot.get_mut(slot) else { return };
        let before = std::mem::replace(cell, domain);
        self.moves += u64::from(before != domain);
        if let Some(nodes) = self.nodes.get_mut(before as usize) {
            *nodes -= 1;
        }
        if let Some(nodes) = self.nodes.get_mut(domain as usize) {
            *nodes += 1;
        }
    }
}

fn key_of(label: &str) -> &str {
    label.split_once('=').map_or(label, |(key, _)| key)
}

impl Topology {
    /// Starts tracking a topology key and returns its index.
    pub fn track(&mut self, mirror: &Mirror, name: &str) -> usize {
        if let Some(key) = self.by_name.get(name) {
            return *key;
        }
        let mut key = Key::default();
        let labels = mirror.entries(dictionary::LABELS).iter().enumerate();
        labels.filter(|(_, label)| key_of(label) == name).for_each(|(label, _)| key.learn(label));
        if !key.nodes.is_empty() {
            key.of_slot.resize(mirror.slots(), NO_DOMAIN);
            (0..mirror.slots()).for_each(|slot| key.place(mirror, slot));
            self.present.push(self.keys.len());
        }
        self.absent.resize(mirror.slots(), NO_DOMAIN);
        self.keys.push(key);
        self.by_name.insert(name.to_owned(), self.keys.len() - 1);
        self.keys.len() - 1
    }

    /// Drops all domains but keeps the tracked keys.
    pub fn clear(&mut self) {
        for key in &mut self.keys {
            *key = Key { moves: key.moves + 1, ..Key::default() };
        }
        (self.present, self.absent, self.labels) = Default::default();
    }

    /// Indexes new labels, and rereads the labels of `slots` from the mirror.
    pub fn update(&mut self, mirror: &Mirror, slots: &[u32]) {
        let labels = mirror.entries(dictionary::LABELS);
        for (number, label) in labels.iter().enumerate().skip(self.labels) {
            let Some(&at) = self.by_name.get(key_of(label)) else { continue };
            let Some(key) = self.keys.get_mut(at) else { continue };
            if key.nodes.is_empty() {
                self.present.push(at);
            }
            key.learn(number);
        }
        self.labels = labels.len();
        self.absent.resize(mirror.slots(), NO_DOMAIN);
        for at in &self.present {
            let Some(key) = self.keys.get_mut(*at) else { continue };
            key.of_slot.resize(mirror.slots(), NO_DOMAIN);
            slots.iter().for_each(|slot| key.place(mirror, *slot as usize));
        }
    }

    /// Returns the domain of a node, or `None` if the slot is empty or the node lacks the label.
    #[must_use]
    pub fn domain(&self, key: usize, slot: usize) -> Option<u32> {
        self.by_slot(key).get(slot).copied().filter(|domain| *domain != NO_DOMAIN)
    }

    /// Returns the domain of every slot, or [`NO_DOMAIN`] for slots that have none.
    #[must_use]
    pub fn by_slot(&self, key: usize) -> &[u32] {
        self.keys.get(key).map_or(&[], |k| if k.nodes.is_empty() { &self.absent } else { &k.of_slot })
    }

    /// Returns a counter that increases whenever a node moves to another domain of the key. While it is unchanged, so
    /// is [`Topology::by_slot`], except for new slots.
    #[must_use]
    pub fn moves(&self, key: usize) -> u64 {
        self.keys.get(key).map_or(0, |k| k.moves)
    }

    /// Returns the highest domain number of a key, plus one. Some domains may have no nodes left.
    #[must_use]
    pub fn domains(&self, key: usize) -> usize {
        self.keys.get(key).map_or(0, |k| k.nodes.len())
    }

    /// Returns the number of nodes in a domain.
    #[must_use]
    pub fn nodes(&self, key: usize, domain: u32) -> u32 {
        self.keys.get(key).and_then(|k| k.nodes.get(domain as usize)).copied().unwrap_or(0)
    }
}

/// Compares two cells of `node.pods`, and calls `each` with every entry whose pod count changed and the difference.
///
/// ```
/// # use orlop_sdk::scheduler::pod_changes;
/// let mut changes = Vec::new();
/// pod_changes(&[1, 1, 4], &[1, 4, 4, 7], |entry, by| changes.push((entry, by)));
/// assert_eq!(changes, [(1, -1), (4, 1), (7, 1)]);
/// ```
pub fn pod_changes(before: &[u64], after: &[u64], mut each: impl FnMut(u32, i64)) {
    let (mut before, mut after) = (before, after);
    loop {
        let entry = match (before.first(), after.first()) {
            (None, None) => return,
            (Some(a), Some(b)) => *a.min(b),
            (Some(one), None) | (None, Some(one)) => *one,
        };
        let run = |cell: &[u64]| cell.iter().take_while(|e| **e == entry).count();
        let (was, is) = (run(before), run(after));
        before = before.get(was..).unwrap_or(&[]);
        after = after.get(is..).unwrap_or(&[]);
        let by = i64::try_from(is).unwrap_or(0) - i64::try_from(was).unwrap_or(0);
        if by != 0 {
            each(u32::try_from(entry).unwrap_or(u32::MAX), by);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduler::testing::Cluster;

    #[test]
    fn tracks_added_changed_and_removed_nodes() {
        let mut cluster = Cluster::default();
        let a = cluster.node("a", &[("zone", "1"), ("zones", "9")]);
        let b = cluster.node("b", &[]);
        let (mut mirror, mut topology) = (Mirror::default(), Topology::default());
        mirror.apply(cluster.delta());
        let zone = topology.track(&mirror, "zone");
        let in_zone = |t: &Topology| [t.domain(zone, a as usize), t.domain(zone, b as usize)];
        assert_eq!(in_zone(&topology), [Some(0), None]);

        cluster.label(b, &[("zone", "2")]);
        let rows = mirror.apply(cluster.delta());
        topology.update(&mirror, &rows);
        assert_eq!(in_zone(&topology), [Some(0), Some(1)]);

        cluster.remove(a);
        let c = cluster.node("c", &[("zone", "2")]);
        let rows = mirror.apply(cluster.delta());
        topology.update(&mirror, &rows);
        assert_eq!(in_zone(&topology), [None, Some(1)]);
        assert_eq!(topology.domain(zone, c as usize), Some(1));
        assert_eq!((topology.nodes(zone, 0), topology.nodes(zone, 1)), (0, 2));
    }

    #[test]
    fn a_key_has_no_arrays_until_a_node_has_its_label() {
        let mut cluster = Cluster::default();
        let a = cluster.node("a", &[("zone", "1")]);
        let (mut mirror, mut topology) = (Mirror::default(), Topology::default());
        mirror.apply(cluster.delta());
        let rack = topology.track(&mirror, "rack");
        cluster.node("b", &[("racks", "1")]);
        let rows = mirror.apply(cluster.delta());
        topology.update(&mirror, &rows);
        assert_eq!(topology.by_slot(rack), [NO_DOMAIN; 2]);
        assert_eq!((topology.keys[rack].of_label.capacity(), topology.keys[rack].of_slot.capacity()), (0, 0));

        cluster.label(a, &[("rack", "7")]);
        let rows = mirror.apply(cluster.delta());
        // A key can also be tracked between a delta and its update.
        let racks = topology.track(&mirror, "racks");
        topology.update(&mirror, &rows);
        assert_eq!(
            (topology.by_slot(rack), topology.by_slot(racks)),
            (&[0, NO_DOMAIN][..], &[NO_DOMAIN, 0][..])
        );
        assert_eq!([rack, racks].map(|key| (topology.domains(key), topology.nodes(key, 0))), [(1, 1); 2]);
    }
}
