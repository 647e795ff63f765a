//! The pin: whether the spec has changed since `spec.revision` was set, and what follows from that.
//!
//! A rollback ends when something that it has reverted changes. Any other pin lasts, and the status says that the
//! changes are not in effect. The rollback of a first revision disables the plugin, and counts as a pin of revision 0.

use super::identity::Identity;
use super::request::fingerprint;
use super::{Action, Context};
use crate::manager::observed::Observed;
use orlop_plugin::Digest;
use orlop_plugin_api::PinRecord;
use orlop_plugin_set::object::{PluginSpec, controls};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) enum Pin {
    #[default]
    Unpinned,
    /// The spec is as it was when the revision was pinned, or equals that revision.
    Current(PinRecord),
    /// The pin overrides later changes of the spec.
    Overriding(PinRecord),
    /// A change of the spec has ended the rollback, whose pin is about to be removed.
    Ended(PinRecord),
}

impl Pin {
    /// `leads` tells whether this master has been the leader, which is ahead of the status.
    pub(super) fn observe(
        &mut self,
        spec: &PluginSpec,
        observed: &Observed,
        leads: bool,
        object: &Identity,
        cx: &Context<'_>,
    ) {
        let Some(revision) = held_revision(observed) else {
            *self = Self::Unpinned;
            return;
        };

        // The namespaces and the endpoints apply to a pinned revision too.
        let overridden =
            PluginSpec { revision: None, namespaces: None, endpoints: Vec::new(), ..spec.clone() };
        let rollback =
            observed.rollback.clone().filter(|value| controls::rollback_target(value) == Some(revision));
        let spec_hash = fingerprint(&overridden);

        let mut known = observed.pin.as_ref().filter(|_| !leads).into_iter().chain(self.record());
        let first = known.find(|first| first.revision == revision && first.rollback == rollback).cloned();
        let first = first.unwrap_or_else(|| PinRecord {
            revision,
            rollback,
            spec_hash: spec_hash.clone(),
            reverted: reverted_fields(&overridden, revision, object, cx),
        });

        // Another edit must not bring back what the rollback has rejected.
        let is_corrected = || {
            let fields = json!(overridden.content());
            first.reverted.is_empty() || first.reverted.iter().any(|(name, was)| hash(&fields[name]) != *was)
        };
        *self = if first.spec_hash == spec_hash {
            Self::Current(first)
        } else if first.rollback.is_some() && is_corrected() {
            Self::Ended(first)
        } else if object.is_recorded_as(revision, spec, cx) {
            Self::Current(first)
        } else {
            Self::Overriding(first)
        };
    }

    pub(super) const fn record(&self) -> Option<&PinRecord> {
        match self {
            Self::Unpinned => None,
            Self::Current(record) | Self::Overriding(record) | Self::Ended(record) => Some(record),
        }
    }

    pub(super) const fn is_overriding(&self) -> bool {
        matches!(self, Self::Overriding(_) | Self::Ended(_))
    }

    /// Returns the action that removes what is left of a rollback that has ended.
    pub(super) fn cleanup(&self, observed: &Observed) -> Option<Action> {
        let rollback = observed.rollback.clone()?;
        let unpins = controls::rollback_target(&rollback)
            .is_some_and(|target| held_revision(observed) == Some(target));
        let has_ended = matches!(self, Self::Ended(first) if first.rollback.as_ref() == Some(&rollback));
        (has_ended || !unpins).then_some(Action::EndRollback {
            generation: observed.generation,
            rollback,
            unpins,
        })
    }
}

/// Returns the revision at which the plugin is held, which is 0 if a rollback has disabled it.
fn held_revision(observed: &Observed) -> Option<u64> {
    let target = observed.rollback.as_deref().and_then(controls::rollback_target);
    if observed.is_disabled && target == Some(0) { Some(0) } else { observed.pinned }
}

/// Returns the fields in which `spec` differs from a revision, each with its hash.
fn reverted_fields(
    spec: &PluginSpec,
    revision: u64,
    object: &Identity,
    cx: &Context<'_>,
) -> Vec<(String, String)> {
    let recorded = object.recorded_spec(revision, cx).unwrap_or_default();
    let with_source =
        PluginSpec { source: spec.source.clone(), digest: spec.digest.clone(), ..recorded.clone() };
    let has_same_module = object.is_recorded_as(revision, &with_source, cx);

    let recorded = json!(PluginSpec { namespaces: None, endpoints: Vec::new(), ..recorded });
    let fields = json!(spec.content());
    let names: BTreeSet<&String> =
        [&fields, &recorded].into_iter().flat_map(Value::as_object).flat_map(Map::keys).collect();

    let is_reverted = |name: &&String| match name.as_str() {
        "source" => !has_same_module,
        // A revision always has these, and adding them to a spec changes nothing.
        "digest" | "signature" | "kind" | "world" if fields[*name].is_null() => false,
        _ => fields[*name] != recorded[*name],
    };
    names.into_iter().filter(is_reverted).map(|name| (name.clone(), hash(&fields[name]))).collect()
}

fn hash(value: &Value) -> String {
    Digest::of(value.to_string().as_bytes()).hex()
}
