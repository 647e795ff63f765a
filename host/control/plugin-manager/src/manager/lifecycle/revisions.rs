//! The loaded revisions that decide or can do so at once, and the latest one that was rejected.

use super::Context;
use crate::manager::confinement;
use orlop_plugin_api::Stage;
use orlop_plugin_set::{ActivePlugin, Facts};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

#[derive(Default)]
pub(super) struct Revisions {
    active: Option<Arc<ActivePlugin>>,
    /// Whether the active revision belongs to a deleted object, and runs only until it can be replaced.
    is_orphan: bool,
    /// The previous revision, unless it was abandoned. It can take over immediately.
    standby: Option<Arc<ActivePlugin>>,
    rejected: Option<Rejected>,
}

/// A revision that was refused or abandoned.
pub(super) struct Rejected {
    pub(super) facts: Arc<Facts>,
    pub(super) number: u64,
    /// The stage to record in the `PluginRevision`.
    pub(super) stage: Stage,
    pub(super) message: String,
}

impl Rejected {
    pub(super) fn new(plugin: &ActivePlugin, stage: Stage, message: String) -> Self {
        Self { facts: plugin.facts.clone(), number: plugin.number(), stage, message }
    }
}

impl Revisions {
    /// Takes over the active revision of a deleted object, to which its recorded number belongs.
    pub(super) fn inherit(active: Arc<ActivePlugin>) -> Self {
        active.number.store(0, Ordering::Relaxed);
        Self { is_orphan: !active.builtin, active: Some(active), ..Self::default() }
    }

    pub(super) const fn active(&self) -> Option<&Arc<ActivePlugin>> {
        self.active.as_ref()
    }

    pub(super) const fn standby(&self) -> Option<&Arc<ActivePlugin>> {
        self.standby.as_ref()
    }

    pub(super) const fn rejected(&self) -> Option<&Rejected> {
        self.rejected.as_ref()
    }

    pub(super) const fn is_orphan(&self) -> bool {
        self.is_orphan
    }

    /// Returns revision `number` if it can decide without a staging.
    pub(super) fn usable(&self, number: u64) -> Option<&Arc<ActivePlugin>> {
        let active = self.active.iter().filter(|active| !active.health.report().open);
        active.chain(&self.standby).find(|plugin| plugin.number() == number)
    }

    /// Whether the standby revision is still finishing calls, which is the case while adapters hold its health.
    pub(super) fn is_draining(&self) -> bool {
        let is_held = |plugin: &Arc<ActivePlugin>| {
            Arc::strong_count(&plugin.health) > 1 || Arc::strong_count(plugin) > 1
        };
        self.standby.as_ref().is_some_and(is_held)
    }

    /// Puts the active revision on standby before an update. Returns `false` if it is unusable.
    pub(super) fn retire_active(&mut self) -> bool {
        let is_usable = self.active.as_ref().is_none_or(|active| !active.health.report().open);
        if is_usable {
            self.standby = self.active.take();
        }
        is_usable
    }

    pub(super) fn set_active(&mut self, plugin: Arc<ActivePlugin>) {
        self.active = Some(plugin);
        self.is_orphan = false;
    }

    pub(super) fn remove_active(&mut self, is_meant: impl FnOnce(&Arc<ActivePlugin>) -> bool) -> bool {
        self.active.take_if(|active| is_meant(active)).is_some()
    }

    pub(super) fn take_standby(
        &mut self,
        is_meant: impl FnOnce(&Arc<ActivePlugin>) -> bool,
    ) -> Option<Arc<ActivePlugin>> {
        self.standby.take_if(|standby| is_meant(standby))
    }

    pub(super) fn set_rejected(&mut self, rejected: Option<Rejected>) {
        self.rejected = rejected;
    }

    pub(super) fn number_rejected(&mut self, facts: &Arc<Facts>, number: u64) {
        if let Some(rejected) = self.rejected.as_mut().filter(|it| Arc::ptr_eq(&it.facts, facts)) {
            rejected.number = number;
        }
    }

    /// Replaces the active revision with a copy of it, if it still is `previous`. Returns whether it did.
    pub(super) fn substitute(&mut self, previous: &Arc<ActivePlugin>, copy: Arc<ActivePlugin>) -> bool {
        let Some(active) = self.active.as_mut().filter(|active| Arc::ptr_eq(active, previous)) else {
            return false;
        };
        *active = copy;
        true
    }

    /// Replaces the active revision with a copy if its namespaces have changed, so that neither a rollback nor a refused update
    /// keeps a plugin in a namespace from which it was removed. Returns whether it did.
    pub(super) fn confine(&mut self, allowed: Option<&BTreeSet<String>>, cx: &Context<'_>) -> bool {
        let Some(active) = self.active.as_mut().filter(|_| !self.is_orphan) else { return false };

        let namespaces = confinement::effective(&active.facts, allowed);
        if namespaces == active.namespaces {
            return false;
        }
        *active =
            Arc::new(ActivePlugin { namespaces, health: active.health.clone(), ..cx.factory.renew(active) });
        true
    }
}
