//! Finds or creates the current revision of a DaemonSet, and prunes old ones.

use crate::daemonset::model::{DaemonSet, Pod};
use orlop_replicas::history::{self, Revision};
use orlop_sdk::apimachinery::Selector;
use orlop_sdk::controller::{Item, OwnerReference, Write};
use serde_json::json;

/// Label of pods and revisions; its value is the hash in the revision's name.
pub(crate) const HASH: &str = "controller-revision-hash";

pub(crate) struct History {
    /// The hash of the current template.
    pub(crate) hash: String,
    /// Oldest first.
    old: Vec<Revision>,
    /// Whether pods are about to be relabeled with another hash, so that their current labels are unreliable.
    pub(crate) relabels: bool,
    /// The writes that bring the revisions to this state.
    pub(crate) writes: Vec<Write>,
}

impl History {
    /// Returns `None` if another object has the new revision's name.
    pub(crate) fn of(
        item: &Item<'_>,
        set: &DaemonSet,
        selector: &Selector,
        owner: &OwnerReference,
        pods: &[Pod],
    ) -> Result<Option<Self>, String> {
        let (mut all, mut writes) = history::claim(item, selector, owner)?;
        for revision in all.iter_mut().filter(|r| !r.metadata.labels.contains_key(HASH)) {
            let name = revision.metadata.name.clone();
            writes.push(revision.label(HASH, &name));
        }
        let data = history::data(&set.spec.template);
        let (mut current, old): (Vec<_>, Vec<_>) = all.into_iter().partition(|r| r.has(&data));
        let next = old.last().map_or(0, |r| r.revision) + 1;
        let hash = |r: &Revision| r.metadata.labels.get(HASH).cloned().unwrap_or_default();
        let Some(mut newest) = current.pop() else {
            if history::is_name_taken(item) {
                return Ok(None);
            }
            let collisions = set.status.collision_count.unwrap_or(0);
            let (revision, write) =
                history::create(&set.metadata, owner, &set.spec.template, next, collisions, HASH);
            writes.push(write);
            return Ok(Some(Self { hash: hash(&revision), old, relabels: false, writes }));
        };
        let kept = hash(&newest);
        for double in &current {
            let of_double = |p: &&Pod| p.metadata.labels.get(HASH) == double.metadata.labels.get(HASH);
            let label = json!({"metadata": {"labels": {HASH: kept}}});
            writes.extend(
                pods.iter()
                    .filter(of_double)
                    .map(|p| Write::patch("v1", "pods", &p.metadata, label.clone()).ignoring("NotFound")),
            );
            writes.push(double.delete());
        }
        if newest.revision < next {
            writes.push(newest.renumber(next));
        }
        Ok(Some(Self { hash: kept, old, relabels: !current.is_empty(), writes }))
    }

    /// Deletes the oldest unused revisions in excess of `limit`.
    pub(crate) fn clean_up(&self, limit: usize, pods: &[Pod]) -> Vec<Write> {
        let surplus = self.old.len().saturating_sub(limit);
        let is_live = |r: &Revision| {
            let hash = r.metadata.labels.get(HASH);
            pods.iter().any(|p| p.metadata.labels.get(HASH) == hash)
        };
        self.old.iter().filter(|r| !is_live(r)).take(surplus).map(Revision::delete).collect()
    }
}
