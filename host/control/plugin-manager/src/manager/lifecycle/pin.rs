//! The pin: whether the spec has changed since `spec.revision` was set, and what follows from that.
//!
//! A rollback ends with a change that may correct what it has rejected. Any other pin lasts, and the status says that the
//! changes are not in effect.

use super::identity::Identity;
use super::request::fingerprint;
use super::{Action, Context};
use crate::manager::observed::{Observed, PinRecord};
use orlop_plugin_set::object::{PluginSpec, controls};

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
        let Some(revision) = spec.pinned() else {
            *self = Self::Unpinned;
            return;
        };

        // The namespaces and the endpoints apply to a pinned revision too.
        let overridden =
            PluginSpec { revision: None, namespaces: None, endpoints: Vec::new(), ..spec.clone() };
        let rollback =
            observed.rollback.clone().filter(|value| controls::rollback_target(value) == Some(revision));
        let module_hash = fingerprint(&with_module_of(spec, PluginSpec::default()));
        let current = PinRecord { revision, rollback, spec_hash: fingerprint(&overridden), module_hash };

        let mut known = observed.pin.as_ref().filter(|_| !leads).into_iter().chain(self.record());
        let first = known.find(|first| first.revision == revision && first.rollback == current.rollback);
        let first = first.unwrap_or(&current).clone();

        // Another edit must not bring back a module or a configuration that the rollback has rejected.
        let has_pinned_module = || {
            let recorded = object.recorded_spec(revision, cx);
            recorded
                .is_some_and(|recorded| object.is_recorded_as(revision, &with_module_of(spec, recorded), cx))
        };

        *self = if first == current {
            Self::Current(first)
        } else if first.rollback.is_some()
            && (first.module_hash != current.module_hash || has_pinned_module())
        {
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
        let unpins =
            controls::rollback_target(&rollback).is_some_and(|target| observed.pinned == Some(target));
        let has_ended = matches!(self, Self::Ended(first) if first.rollback.as_ref() == Some(&rollback));
        (has_ended || !unpins).then_some(Action::EndRollback {
            generation: observed.generation,
            rollback,
            unpins,
        })
    }
}

/// Returns `settings` with the module and the configuration of `spec`.
fn with_module_of(spec: &PluginSpec, settings: PluginSpec) -> PluginSpec {
    PluginSpec {
        source: spec.source.clone(),
        digest: spec.digest.clone(),
        config: spec.config.clone(),
        ..settings
    }
}
