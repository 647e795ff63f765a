//! Decides which obsolete children stay, because a child that is not applied may succeed them or refer to them. Pure.
//!
//! Invariants:
//! - An RBAC object never stays: the handler may have revoked the access that it grants.
//! - A child that already failed while the handler returned the obsolete one is not its successor. Without history, it may be.

use super::bindings::RBAC_GROUP;
use super::identity::Identity;
use super::kinds::Child;
use super::writer::ObjectId;
use orlop_apimachinery::Gvr;
use std::collections::HashMap;

/// The history of one primary's children. It is empty while all of them are applied.
#[derive(Default)]
pub(crate) struct Successors {
    run: u64,
    /// The run since which each child has not been applied. Children without a name are told apart by counting them.
    missing_since: HashMap<(Identity, usize), u64>,
    /// The last run that returned each existing child.
    last_returned: HashMap<ObjectId, u64>,
}

/// The children that a missing child may succeed.
#[derive(PartialEq, Eq, Hash)]
enum Scope<'s> {
    Namespace(&'s str),
    Kind(&'s Gvr),
    All,
}

impl Successors {
    /// Records a run that has left these children `missing`, and has `returned` these existing ones.
    pub(super) fn record(
        &mut self,
        missing: impl Iterator<Item = Identity>,
        returned: impl Iterator<Item = ObjectId>,
        obsolete: &[&Child],
    ) {
        let before = std::mem::take(self);
        self.run = before.run + 1;

        let mut counts = HashMap::<Identity, usize>::new();
        for identity in missing {
            let count = counts.entry(identity.clone()).or_default();
            *count += 1;
            let key = (identity, *count);
            let since = before.missing_since.get(&key).copied().unwrap_or(self.run);
            self.missing_since.insert(key, since);
        }
        if self.missing_since.is_empty() {
            return;
        }

        let obsolete = obsolete.iter().map(|child| ObjectId::of(&child.gvr, &child.object));
        self.last_returned
            .extend(obsolete.filter_map(|id| before.last_returned.get(&id).map(|run| (id, *run))));
        self.last_returned.extend(returned.map(|id| (id, self.run)));
    }

    /// Returns the obsolete children that stay, and the others.
    pub(super) fn split<'s>(&self, obsolete: Vec<&'s Child>) -> (Vec<&'s Child>, Vec<&'s Child>) {
        let mut newest = HashMap::<Scope<'_>, u64>::new();
        for ((identity, _), since) in &self.missing_since {
            let scope = match identity {
                Identity::Object(id) => Scope::Namespace(&id.namespace),
                Identity::Kind(gvr) => Scope::Kind(gvr),
                Identity::Unknown => Scope::All,
            };
            let run = newest.entry(scope).or_default();
            *run = (*run).max(*since);
        }

        obsolete.into_iter().partition(|Child { gvr, object }| {
            let last_returned = self.last_returned.get(&ObjectId::of(gvr, object)).copied().unwrap_or(0);
            let scopes = [Scope::Namespace(object.namespace()), Scope::Kind(gvr), Scope::All];
            let has_successor = |scope| newest.get(scope).is_some_and(|since| *since > last_returned);
            gvr.group != RBAC_GROUP && scopes.iter().any(has_successor)
        })
    }
}
