//! Applies the current `spec.namespaces` to earlier revisions, so that neither a rollback nor a refused update keeps a
//! plugin in a namespace from which it was removed.

use super::PluginManager;
use super::entry::Entry;
use crate::set::{ActivePlugin, Facts};
use orlop_apimachinery::Object;
use orlop_plugin::Kind;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the namespaces that both a revision and the `current` spec allow. `None` means all.
pub(super) fn effective(facts: &Facts, current: Option<&BTreeSet<String>>) -> Option<BTreeSet<String>> {
    let current = current.filter(|_| is_supported(facts.kind) && !facts.spec.is_builtin());
    match (facts.spec.namespaces.as_ref(), current) {
        (Some(recorded), Some(current)) => Some(recorded & current),
        (recorded, current) => recorded.or(current).cloned(),
    }
}

pub(super) const fn is_supported(kind: Kind) -> bool {
    matches!(kind, Kind::Controller | Kind::Admission)
}

impl PluginManager {
    /// Reads `spec.namespaces`, even if the rest of the spec is invalid. An invalid list changes nothing.
    pub(super) fn update_namespaces(&self, object: &Object) {
        #[derive(Deserialize)]
        struct Fields {
            spec: Spec,
        }
        #[derive(Deserialize)]
        struct Spec {
            namespaces: Option<BTreeSet<String>>,
        }

        let Ok(Fields { spec: Spec { namespaces } }) = object.parse() else { return };
        let is_valid = crate::object::check_namespaces(namespaces.as_ref()).is_ok();
        if !is_valid || namespaces == self.current_namespaces(object.name()) {
            return;
        }

        self.with_entry(object.name(), |entry| {
            entry.namespaces = namespaces;
            // The changed spec starts a new rollout.
            entry.candidate = None;
        });
        self.publish();
    }

    pub(super) fn current_namespaces(&self, name: &str) -> Option<BTreeSet<String>> {
        self.entries.lock().get(name)?.namespaces.clone()
    }

    /// Replaces the active revision with a copy if its namespaces have changed. This precedes every publication.
    pub(super) fn confine(&self, entry: &mut Entry) {
        let Some(active) = entry.active.as_mut().filter(|_| !entry.orphan) else { return };

        let namespaces = effective(&active.facts, entry.namespaces.as_ref());
        if namespaces != active.namespaces {
            *active =
                Arc::new(ActivePlugin { namespaces, health: active.health.clone(), ..self.renew(active) });
            // A search in progress is for the revision that was replaced.
            entry.fallback_not_before = None;
        }
    }
}
