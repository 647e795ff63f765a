//! Finds or creates a StatefulSet's current and update revisions, and prunes old ones.

use crate::statefulset::identity::REVISION;
use crate::statefulset::model::{Pod, StatefulSet};
use orlop_replicas::history::{self, Revision};
use orlop_sdk::apimachinery::Selector;
use orlop_sdk::controller::{Item, OwnerReference, Write};
use serde_json::Value;

const HASH: &str = "controller.kubernetes.io/hash";

pub(crate) struct Revisions {
    /// Oldest first.
    all: Vec<Revision>,
    /// The name of the revision that the last rollout completed with.
    pub(crate) current: String,
    current_template: Value,
    /// The name of the revision that has the set's template.
    pub(crate) update: String,
    /// The writes that bring the revisions to this state.
    pub(crate) writes: Vec<Write>,
}

impl Revisions {
    /// Returns `None` if another object has the new revision's name.
    pub(crate) fn of(
        item: &Item<'_>,
        set: &StatefulSet,
        selector: &Selector,
        owner: &OwnerReference,
    ) -> Result<Option<Self>, String> {
        let (mut all, mut writes) = history::claim(item, selector, owner)?;
        let data = history::data(&set.spec.template);
        let next = all.last().map_or(0, |r| r.revision) + 1;
        let last = all.len().saturating_sub(1);
        let update = match all.iter().rposition(|r| r.has(&data)) {
            Some(at) => {
                let Some(known) = all.get_mut(at) else { return Err("no such revision".into()) };
                if at != last {
                    writes.push(known.renumber(next));
                }
                known.metadata.name.clone()
            }
            None if history::is_name_taken(item) => return Ok(None),
            None => {
                let collisions = set.status.collision_count.unwrap_or(0);
                let (new, write) =
                    history::create(&set.metadata, owner, &set.spec.template, next, collisions, HASH);
                writes.push(write);
                let name = new.metadata.name.clone();
                all.push(new);
                name
            }
        };
        let current = all.iter().find(|r| r.metadata.name == set.status.current_revision);
        let (current, current_template) = match current.and_then(|r| Some((r, r.template()?))) {
            Some((revision, template)) => (revision.metadata.name.clone(), template),
            None => (update.clone(), set.spec.template.clone()),
        };
        Ok(Some(Self { all, current, current_template, update, writes }))
    }

    /// Returns the template and revision name for a missing pod.
    pub(crate) fn of_new_pod<'s>(&'s self, set: &'s StatefulSet, ordinal: i64) -> (&'s Value, &'s str) {
        let strategy = &set.spec.update_strategy;
        let kept = match &strategy.rolling_update {
            Some(_) => set.spec.partition(),
            None if strategy.kind == "RollingUpdate" => set.status.current_replicas,
            None => 0,
        };
        if ordinal < set.spec.ordinals().start.saturating_add(kept) {
            (&self.current_template, &self.current)
        } else {
            (&set.spec.template, &self.update)
        }
    }

    /// Deletes the oldest unused revisions in excess of the history limit.
    pub(crate) fn clean_up(&self, set: &StatefulSet, pods: &[Pod]) -> Vec<Write> {
        let limit = set.spec.revision_history_limit.map_or(10, |l| usize::try_from(l).unwrap_or(usize::MAX));
        if self.all.len() <= limit {
            return Vec::new();
        }
        let is_live = |name: &String| {
            *name == self.current
                || *name == self.update
                || pods.iter().any(|p| p.metadata.labels.get(REVISION) == Some(name))
        };
        let old: Vec<&Revision> = self.all.iter().filter(|r| !is_live(&r.metadata.name)).collect();
        let surplus = old.len().saturating_sub(limit);
        old.into_iter().take(surplus).map(Revision::delete).collect()
    }
}
