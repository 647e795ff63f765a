//! Decides which finalizers an update would strand, and what becomes of those that are stranded.
//!
//! Only an update is ever refused for them. A rollback, a narrower confinement and disabling the plugin repair or
//! restrict it, so they always take effect.

use super::request::StagingMode;
use super::{Context, Lifecycle};
use crate::finalizers::holders::{Remedy, Stranded};
use crate::finalizers::{of_revision, of_set};
use orlop_plugin_api::Finalizer;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::object::FinalizerPolicy;
use std::collections::BTreeMap;

/// `spec.strandedFinalizers`
#[derive(Default)]
pub(super) struct Finalizers(BTreeMap<String, FinalizerPolicy>);

impl Finalizers {
    /// Returns whether the policies have changed.
    pub(super) fn configure(&mut self, policies: BTreeMap<String, FinalizerPolicy>) -> bool {
        std::mem::replace(&mut self.0, policies) != self.0
    }

    /// For a plugin with an active revision. Returns `None` if the finalizer is left to another controller.
    fn remedy(&self, finalizer: &Finalizer) -> Option<Remedy> {
        match self.0.get(&finalizer.name) {
            Some(FinalizerPolicy::Remove) => Some(Remedy::Remove),
            Some(FinalizerPolicy::Keep) => None,
            None => Some(Remedy::Decide),
        }
    }
}

/// Returns the finalizers for which the result of a staging must be refused if an object has them.
///
/// Followers refuse it too, because one that becomes the leader activates the revision that it holds.
pub(in crate::manager) fn dropped(
    life: &Lifecycle,
    serial: u64,
    plugin: &ActivePlugin,
    cx: &Context<'_>,
) -> Vec<Stranded> {
    let staging = life.request.staging().filter(|staging| staging.serial == serial);
    let is_update =
        staging.is_some_and(|staging| staging.mode == StagingMode::Rollout) && !life.is_agreed(plugin);
    let Some(active) = life.active().filter(|_| is_update && !life.revisions.is_orphan()) else {
        return Vec::new();
    };

    let kept = of_revision(plugin);
    let mut dropped = of_revision(active);
    dropped.retain(|finalizer| {
        life.finalizers.remedy(finalizer) == Some(Remedy::Decide)
            && !kept.iter().any(|it| it.is_same(finalizer))
    });

    let others = of_set(&cx.set, Some(&life.object.name));
    dropped.into_iter().map(|finalizer| describe(life, finalizer, &others, Remedy::Decide)).collect()
}

/// Returns the recorded finalizers that the plugin's `deciding` ones do not handle everywhere.
pub(in crate::manager) fn stranded(
    life: &Lifecycle,
    deciding: &[Finalizer],
    cx: &Context<'_>,
) -> Vec<Stranded> {
    // The revision that handles them may be about to be restored.
    if life.request.generation() == 0 {
        return Vec::new();
    }

    // The spec's policies are not meant for a plugin that is only stopped, or for an outdated revision.
    let is_running = life.active().is_some() && !life.is_behind();
    let unhandled = life.observed().finalizers.iter().filter(|finalizer| !finalizer.is_handled(deciding));
    let stranded = unhandled.filter_map(|finalizer| {
        let remedy = if is_running { life.finalizers.remedy(finalizer)? } else { Remedy::Activate };
        Some(describe(life, finalizer.clone(), &of_set(&cx.set, None), remedy))
    });
    stranded.collect()
}

fn describe(life: &Lifecycle, finalizer: Finalizer, declared: &[Finalizer], remedy: Remedy) -> Stranded {
    Stranded {
        plugin: life.object.name.clone(),
        uid: life.uid().to_owned(),
        handled: finalizer.handled_in(declared),
        finalizer,
        remedy,
    }
}
