//! Tracks the PVCs and disks that placed pods use.

use crate::volume_restrictions::disk::Disk;
use orlop_sdk::scheduler::volumes::requested_claims;
use orlop_sdk::scheduler::{Delta, DictionaryDelta, Mirror, column, dictionary, each_bit, set_bit};
use orlop_sdk::serde_json::{Value, from_str};
use std::collections::{BTreeSet, HashMap};

/// Namespace and name.
pub(crate) type ClaimKey = (String, String);

/// An entry of the dictionary of placed pods.
#[derive(Debug, Default)]
struct Entry {
    claims: Vec<ClaimKey>,
    disks: Vec<Disk>,
}

/// Returns a pod's PVCs, except those of ephemeral volumes, which no other pod can use.
pub(crate) fn claims_of(pod: &Value) -> Vec<ClaimKey> {
    let claims = requested_claims(pod).into_iter().filter(|claim| claim.pod.is_none());
    claims.map(|claim| (claim.namespace, claim.name)).collect()
}

/// The uses, which are updated as pods are added and removed.
#[derive(Debug, Default)]
pub(crate) struct Uses {
    entries: Vec<Entry>,
    /// The number of volumes of placed pods that use each PVC.
    claims: HashMap<ClaimKey, usize>,
    /// The slots with pods that have inline disks. There are usually few, and only they can conflict.
    with_disks: Vec<u64>,
}

impl Uses {
    /// Decodes new entries.
    pub(crate) fn extend(&mut self, dictionaries: Vec<DictionaryDelta>) {
        for DictionaryDelta { first, entries, .. } in dictionaries {
            self.entries.truncate(first as usize);
            self.entries.extend(entries.iter().map(|entry| {
                #[expect(clippy::expect_used, reason = "after the trap, the host isolates the pod")]
                let pod: Value = from_str(entry).expect("a placed pod is not valid JSON");
                Entry { claims: claims_of(&pod), disks: Disk::of(&pod) }
            }));
        }
    }

    /// Applies a delta. Returns the PVCs that became used or unused.
    pub(crate) fn apply(&mut self, mirror: &mut Mirror, mut delta: Delta) -> BTreeSet<ClaimKey> {
        let new = delta.take_dictionary(dictionary::PODS);
        let mut changed = BTreeSet::new();
        if delta.full {
            changed.extend(std::mem::take(&mut self.claims).into_keys());
            self.entries.clear();
            self.with_disks.clear();
        } else {
            for slot in &delta.rows {
                self.count(mirror, *slot as usize, &mut changed, |uses| uses.saturating_sub(1));
            }
        }
        self.extend(new);
        let rows = mirror.apply(delta);
        self.with_disks.resize(mirror.live().len(), 0);
        for slot in rows {
            let slot = slot as usize;
            self.count(mirror, slot, &mut changed, |uses| uses + 1);
            let names_disks = self.at(mirror, slot).any(|entry| !entry.disks.is_empty());
            set_bit(&mut self.with_disks, slot, names_disks);
        }
        changed
    }

    fn count(
        &mut self,
        mirror: &Mirror,
        slot: usize,
        changed: &mut BTreeSet<ClaimKey>,
        change: impl Fn(usize) -> usize,
    ) {
        let numbers = mirror.list(column::PODS, slot).iter().filter_map(|n| usize::try_from(*n).ok());
        for claim in numbers.filter_map(|n| self.entries.get(n)).flat_map(|entry| &entry.claims) {
            let before = self.claims.get(claim).copied().unwrap_or(0);
            let after = change(before);
            if after == 0 {
                self.claims.remove(claim);
            } else {
                self.claims.insert(claim.clone(), after);
            }
            if (before == 0) != (after == 0) && !changed.remove(claim) {
                // A use that is removed and added again within one delta is not a change.
                changed.insert(claim.clone());
            }
        }
    }

    fn at<'a>(&'a self, mirror: &'a Mirror, slot: usize) -> impl Iterator<Item = &'a Entry> {
        let numbers = mirror.list(column::PODS, slot).iter().filter_map(|n| usize::try_from(*n).ok());
        numbers.filter_map(|n| self.entries.get(n))
    }

    /// Clears the bits of the slots where a pod uses a disk that conflicts with one of these.
    pub(crate) fn clear_conflicts(&self, mirror: &Mirror, disks: &[Disk], mask: &mut [u64]) {
        each_bit(&self.with_disks, |slot| {
            if self.conflicts_at(mirror, slot, disks) {
                set_bit(mask, slot, false);
            }
        });
    }

    /// How many volumes of placed pods use one of the claims.
    pub(crate) fn of_claims(&self, claims: &[ClaimKey]) -> usize {
        claims.iter().filter_map(|claim| self.claims.get(claim)).sum()
    }

    /// Counts the uses of these PVCs by the pods of one slot.
    pub(crate) fn of_claims_at(&self, mirror: &Mirror, slot: usize, claims: &[ClaimKey]) -> usize {
        self.at(mirror, slot).flat_map(|entry| &entry.claims).filter(|claim| claims.contains(claim)).count()
    }

    /// Whether a pod of a slot uses a disk that conflicts with one of these.
    pub(crate) fn conflicts_at(&self, mirror: &Mirror, slot: usize, disks: &[Disk]) -> bool {
        !disks.is_empty()
            && self
                .at(mirror, slot)
                .flat_map(|e| &e.disks)
                .any(|used| disks.iter().any(|d| d.conflicts(used)))
    }
}
