//! The pin: whether the spec has changed since `spec.revision` was set, and what follows from that.
//!
//! A rollback rejects one version of the spec, so it ends with the next version. A pin that a user has written lasts, and the
//! status says that the changes are not in effect.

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
        let current = PinRecord { revision, rollback, spec_hash: fingerprint(&overridden) };

        let mut known = observed.pin.as_ref().filter(|_| !leads).into_iter().chain(self.record());
        let first = known.find(|first| first.revision == revision && first.rollback == current.rollback);
        let first = first.unwrap_or(&current).clone();

        let is_changed = first != current;
        *self = if is_changed && (first.rollback.is_some() || !object.is_recorded_as(revision, spec, cx)) {
            Self::Overriding(first)
        } else {
            Self::Current(first)
        };
    }

    pub(super) const fn record(&self) -> Option<&PinRecord> {
        match self {
            Self::Unpinned => None,
            Self::Current(record) | Self::Overriding(record) => Some(record),
        }
    }

    pub(super) const fn is_overriding(&self) -> bool {
        matches!(self, Self::Overriding(_))
    }

    /// Returns the action that removes what is left of a rollback that has ended.
    pub(super) fn cleanup(&self, observed: &Observed) -> Option<Action> {
        let rollback = observed.rollback.clone()?;
        let unpins =
            controls::rollback_target(&rollback).is_some_and(|target| observed.pinned == Some(target));
        let has_ended = matches!(self, Self::Overriding(first) if first.rollback.as_ref() == Some(&rollback));
        (has_ended || !unpins).then_some(Action::EndRollback {
            generation: observed.generation,
            rollback,
            unpins,
        })
    }
}
