//! The plugin, which tracks the cluster and evaluates pods from per-domain sums.

use crate::inter_pod_affinity::args::Args;
use crate::inter_pod_affinity::group::Group;
use crate::inter_pod_affinity::node_keys::NodeKeys;
use crate::inter_pod_affinity::terms::Pod;
use orlop_sdk::scheduler::{
    Asked, BatchPlugin, Delta, DictionaryDelta, Explanation, Mirror, Prepared, Replaced, Stale, Synced,
    Topology, column, dictionary, pod_changes,
};
use orlop_sdk::serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap, btree_map};

/// The plugin.
#[derive(Debug)]
pub struct InterPodAffinity {
    args: Args,
    mirror: Mirror,
    topology: Topology,
    node_keys: NodeKeys,
    /// The distinct placed pods, indexed by dictionary entry.
    entries: Vec<Pod>,
    /// The entries that have affinity terms. No other entry affects a pod without terms.
    entries_with_terms: Vec<u32>,
    /// The pod count by entry and slot, so that a new group visits only the pods that affect it.
    placed: BTreeMap<(u32, usize), i64>,
    /// The groups that each entry affects.
    affected_groups: Vec<Vec<usize>>,
    groups: Vec<Option<Group>>,
    /// The group of each pod that is reduced to the selected labels.
    by_signature: HashMap<Pod, usize>,
    /// The label keys that the terms of entries select. Pods that differ only in other labels share a group, which matters
    /// because creating a group visits every entry.
    selected_keys: BTreeSet<String>,
    /// The group and the pod of each class.
    classes: BTreeMap<u32, (usize, Pod)>,
}

impl InterPodAffinity {
    fn group_of(&self, class: u32) -> Option<&Group> {
        self.groups.get(self.classes.get(&class)?.0)?.as_ref()
    }

    /// Decodes new entries and matches them against all groups.
    fn add_entries(&mut self, additions: Vec<DictionaryDelta>) {
        for additions in additions {
            self.entries.truncate(additions.first as usize);
            self.affected_groups.truncate(additions.first as usize);
            self.entries_with_terms
                .truncate(self.entries_with_terms.partition_point(|entry| *entry < additions.first));
            for json in &additions.entries {
                let number = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
                let entry = Pod::read_placed(json.as_bytes());
                self.split_groups_for(&entry);
                let mut matters = Vec::new();
                for (at, group) in self.groups.iter_mut().enumerate() {
                    let Some(group) = group else { continue };
                    if group.match_entry(
                        number,
                        &entry,
                        &self.args,
                        &self.node_keys,
                        &self.mirror,
                        &mut self.topology,
                    ) {
                        matters.push(at);
                    }
                }
                self.entries_with_terms.extend((!entry.terms.is_empty()).then_some(number));
                self.entries.push(entry);
                self.affected_groups.push(matters);
            }
        }
    }

    /// Separates the classes that the terms of a new entry can tell apart. No earlier entry could, so each starts with a
    /// copy of its group.
    fn split_groups_for(&mut self, entry: &Pod) {
        let known = self.selected_keys.len();
        self.selected_keys.extend(entry.terms.label_keys().map(str::to_owned));
        if self.selected_keys.len() == known {
            return;
        }
        for (class, (from, pod)) in self.classes.clone() {
            self.assign(class, pod, |this, pod| match this.groups.get(from) {
                Some(Some(group)) => group.copy_for(pod),
                _ => this.new_group(pod),
            });
        }
    }

    /// Moves a class to the group for its pod, which `create` provides if there is none. Returns that group's index.
    fn assign(&mut self, class: u32, pod: Pod, create: impl FnOnce(&mut Self, Pod) -> Group) -> usize {
        let signature = pod.reduced_to(&self.selected_keys);
        let at = self.by_signature.get(&signature).copied().unwrap_or_else(|| {
            let group = create(self, signature.clone());
            let at = self.groups.iter().position(Option::is_none).unwrap_or(self.groups.len());
            for entry in group.interests() {
                self.affected_groups.get_mut(entry as usize).into_iter().for_each(|groups| groups.push(at));
            }
            match self.groups.get_mut(at) {
                Some(cell) => *cell = Some(group),
                None => self.groups.push(Some(group)),
            }
            self.by_signature.insert(signature, at);
            at
        });
        if self.classes.get(&class).is_none_or(|(from, _)| *from != at) {
            self.release(class);
            self.groups.get_mut(at).into_iter().flatten().for_each(|group| group.classes.push(class));
        }
        self.classes.insert(class, (at, pod));
        at
    }

    /// Updates the groups for pods that were added to or removed from a node.
    fn exchange(
        &mut self,
        slot: usize,
        before: &[u64],
        after: Option<&[u64]>,
        touched: &mut BTreeSet<usize>,
    ) {
        let Self { mirror, topology, groups, affected_groups, placed, .. } = self;
        let after = after.unwrap_or_else(|| mirror.list(column::PODS, slot));
        pod_changes(before, after, |entry, by| {
            match placed.entry((entry, slot)) {
                btree_map::Entry::Occupied(count) if count.get() + by == 0 => drop(count.remove()),
                count => *count.or_default() += by,
            }
            for at in affected_groups.get(entry as usize).into_iter().flatten() {
                if let Some(Some(group)) = groups.get_mut(*at) {
                    group.shift(topology, slot, entry, by);
                    touched.insert(*at);
                }
            }
        });
    }

    /// Whether a row's node or labels changed, rather than only its pods.
    fn is_new(&self, replaced: &Replaced, position: usize, slot: usize) -> bool {
        let was_live = replaced.was_live.get(position).copied().unwrap_or(false);
        let labels = replaced.list(column::LABELS, position);
        was_live != self.mirror.is_live(slot)
            || labels.is_some_and(|labels| labels != self.mirror.list(column::LABELS, slot))
    }

    /// Updates the sums for the changed rows. Returns the affected groups, and whether anything other than pods
    /// changed.
    fn follow(&mut self, replaced: &Replaced) -> (BTreeSet<usize>, bool) {
        let (mut touched, mut nodes_changed) = (BTreeSet::new(), false);
        self.topology.update(&self.mirror, &[]);
        for (position, row) in replaced.rows.iter().enumerate() {
            let slot = *row as usize;
            let unchanged: Vec<u64>;
            let before = match replaced.list(column::PODS, position) {
                Some(before) => before,
                None => {
                    unchanged = self.mirror.list(column::PODS, slot).to_vec();
                    &unchanged
                }
            };
            if self.is_new(replaced, position, slot) {
                nodes_changed = true;
                self.exchange(slot, before, Some(&[]), &mut touched);
                self.topology.update(&self.mirror, &[*row]);
                self.exchange(slot, &[], None, &mut touched);
            } else {
                self.exchange(slot, before, None, &mut touched);
            }
        }
        (touched, nodes_changed)
    }

    /// Rebuilds the groups whose skipped terms may have a topology key that nodes now have. Returns their classes.
    fn apply_skipped_terms(&mut self) -> Vec<u32> {
        let groups = self.groups.iter().flatten().filter(|group| group.has_skipped_terms);
        let classes: Vec<u32> = groups.flat_map(|group| &group.classes).copied().collect();
        let with_pod = |class: &u32| Some((*class, self.classes.get(class)?.1.clone()));
        let pods: Vec<_> = classes.iter().filter_map(with_pod).collect();

        for class in &classes {
            self.release(*class);
        }
        for (class, pod) in pods {
            self.assign(class, pod, Self::new_group);
        }
        classes
    }

    /// Creates a group for pods like this one, initialized from the placed pods.
    fn new_group(&mut self, pod: Pod) -> Group {
        let mut group = Group::new(pod, &self.mirror, &mut self.topology);
        let has_terms = !group.pod.terms.is_empty();
        let all = (0..).take(if has_terms { self.entries.len() } else { 0 });
        let entries_with_terms = self.entries_with_terms.iter().copied().filter(|_| !has_terms);
        for number in all.chain(entries_with_terms) {
            let Some(entry) = self.entries.get(number as usize) else { continue };
            if !group.match_entry(
                number,
                entry,
                &self.args,
                &self.node_keys,
                &self.mirror,
                &mut self.topology,
            ) {
                continue;
            }
            for ((_, slot), pods) in self.placed.range((number, 0)..=(number, usize::MAX)) {
                group.place(&self.topology, *slot, number, *pods);
            }
        }
        group.settle(&self.topology, false);
        group
    }
}

impl BatchPlugin for InterPodAffinity {
    fn new(args: &[u8]) -> Result<Self, String> {
        Ok(Self {
            args: Args::parse(args)?,
            mirror: Mirror::default(),
            topology: Topology::default(),
            node_keys: NodeKeys::default(),
            entries: Vec::new(),
            entries_with_terms: Vec::new(),
            placed: BTreeMap::new(),
            affected_groups: Vec::new(),
            groups: Vec::new(),
            by_signature: HashMap::new(),
            selected_keys: BTreeSet::new(),
            classes: BTreeMap::new(),
        })
    }

    fn sync(&mut self, mut delta: Delta) -> Synced {
        let full = delta.full;
        let pods = delta.take_dictionary(dictionary::PODS);
        if full {
            self.topology.clear();
            self.node_keys = NodeKeys::default();
            self.entries.clear();
            self.selected_keys.clear();
            self.entries_with_terms.clear();
            self.placed.clear();
            self.affected_groups.clear();
            self.groups.iter_mut().flatten().for_each(Group::clear);
        }
        let replaced = self.mirror.exchange(delta);
        let has_new_keys = self.node_keys.update(&self.mirror);
        self.add_entries(pods);
        let (touched, nodes_changed) = self.follow(&replaced);
        let mut stale = if has_new_keys { self.apply_skipped_terms() } else { Vec::new() };
        for at in if full { (0..self.groups.len()).collect() } else { touched } {
            if let Some(Some(group)) = self.groups.get_mut(at)
                && group.settle(&self.topology, nodes_changed)
            {
                stale.extend_from_slice(&group.classes);
            }
        }
        for group in self.groups.iter_mut().flatten() {
            let prepared = group.prepared();
            if prepared != group.last_prepared {
                stale.extend_from_slice(&group.classes);
                group.last_prepared = prepared;
            }
        }
        stale.sort_unstable();
        stale.dedup();
        let stale = if full { Stale::Everything } else { stale.into() };
        Synced { checksum: self.mirror.checksum(), stale }
    }

    fn prepare(&mut self, class: u32, pod: &Value) -> Result<Prepared, String> {
        self.release(class);
        let at = self.assign(class, Pod::read(pod)?, Self::new_group);
        let Some(Some(group)) = self.groups.get_mut(at) else { return Ok(Prepared::default()) };
        group.last_prepared = group.prepared();
        Ok(group.last_prepared.clone())
    }

    fn release(&mut self, class: u32) {
        let Some((at, _)) = self.classes.remove(&class) else { return };
        let Some(cell) = self.groups.get_mut(at) else { return };
        let Some(group) = cell else { return };
        group.classes.retain(|c| *c != class);
        if group.classes.is_empty() {
            for entry in group.interests() {
                let groups = self.affected_groups.get_mut(entry as usize);
                groups.into_iter().for_each(|groups| groups.retain(|group| *group != at));
            }
            *cell = None;
            self.by_signature.retain(|_, group| *group != at);
        }
    }

    fn filter(&mut self, class: u32, rows: &[u32]) -> Vec<u64> {
        let Some(group) = self.group_of(class) else { return Vec::new() };
        if rows.is_empty() {
            return group.filter(&self.mirror, &self.topology);
        }
        Asked::new(rows, self.mirror.slots())
            .mask(|slot| self.mirror.is_live(slot) && group.violation(&self.topology, slot).is_none())
    }

    fn normalize(&mut self, class: u32, feasible: &[u64], _raw: &[i64]) -> Vec<u8> {
        let Some((at, _)) = self.classes.get(&class) else { return Vec::new() };
        let Some(Some(group)) = self.groups.get_mut(*at) else { return Vec::new() };
        group.scores(self.mirror.slots(), &self.topology, feasible)
    }

    fn explain(&mut self, class: u32, rows: &[u32]) -> Explanation {
        let mut explanation = Explanation::default();
        let group = self.group_of(class);
        for slot in rows {
            if let Some(reason) = group.and_then(|g| g.violation(&self.topology, *slot as usize)) {
                explanation.because(reason);
            }
            explanation.end_row();
        }
        explanation
    }

    fn overlay(&mut self, class: u32, mut delta: Delta) -> Vec<u64> {
        self.add_entries(delta.take_dictionary(dictionary::PODS));
        let Some((at, _)) = self.classes.get(&class) else { return Vec::new() };
        let Some(Some(group)) = self.groups.get_mut(*at) else { return Vec::new() };
        let pods = delta.list_columns.iter().find(|(number, _)| *number == column::PODS);
        let cell = |position: usize| {
            let (_, cells) = pods?;
            let (from, to) = (cells.offsets.get(position)?, cells.offsets.get(position + 1)?);
            cells.values.get(*from as usize..*to as usize)
        };
        let mut position = 0;
        Asked::new(&delta.rows, 0).mask(|slot| {
            let before = self.mirror.list(column::PODS, slot);
            let after = cell(position).unwrap_or(before);
            position += 1;
            pod_changes(before, after, |entry, by| group.place(&self.topology, slot, entry, by));
            let fits = self.mirror.is_live(slot) && group.violation(&self.topology, slot).is_none();
            pod_changes(before, after, |entry, by| group.place(&self.topology, slot, entry, -by));
            fits
        })
    }
}

#[cfg(test)]
mod tests;
