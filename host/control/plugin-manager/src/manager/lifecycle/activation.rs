//! Changes of the active revision.

use super::agreement::Decision;
use super::catch_up::LoadError;
use super::{Action, Context, Lifecycle, ObjectState, Rejected};
use crate::manager::confinement;
use crate::manager::report::{PluginStatus, State};
use crate::manager::revisions::REFUSED;
use crate::manager::stage::Stage;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::object::StageError;
use orlop_plugin_set::policy::admission::is_on_by_default;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Lifecycle {
    /// Activates a staged revision, or holds it until the leader has activated it. Embedded modules are not held, because
    /// masters of different releases have different ones.
    pub(super) fn offer(&mut self, plugin: Arc<ActivePlugin>, cx: &Context<'_>) {
        if self.is_agreed(&plugin) || plugin.builtin || cx.role.leads_for(Some(plugin.manifest().kind)) {
            return self.activate(plugin, cx);
        }

        let message = "waiting for the leader to activate the revision".to_owned();
        self.status = PluginStatus { message, stage: Stage::Warm, ..PluginStatus::default() };
        self.revisions.candidate = None;
        self.revisions.held = Some(plugin);
        self.actions.push(Action::Publish);
    }

    /// Activates a revision that was staged or passed its rollout. The previous one goes on standby.
    pub(super) fn activate(&mut self, plugin: Arc<ActivePlugin>, cx: &Context<'_>) {
        tracing::info!(plugin = self.object.name, revision = plugin.revision, digest = %plugin.digest(), "plugin is active");

        let is_unusable = self.active().is_some_and(|old| old.health.report().open);
        if !is_unusable {
            self.revisions.standby = self.revisions.active.take();
        }
        if self.object.is_reconciled && cx.role.leads_for(Some(plugin.manifest().kind)) {
            self.agreement.decision =
                Some(if is_unusable { Decision::Replacement } else { Decision::Update });
        }

        let PluginStatus { passed, shadow, canary, .. } = take(&mut self.status);
        self.status = PluginStatus { passed, shadow, canary, ..PluginStatus::active(&plugin) };
        self.revisions.candidate = None;
        self.revisions.rejected = None;
        self.request.is_banned = false;
        self.set_active(plugin);
    }

    /// Replaces the active revision, and forgets the problems of the previous one.
    pub(super) fn set_active(&mut self, plugin: Arc<ActivePlugin>) {
        self.revisions.active = Some(plugin);
        self.revisions.is_orphan = false;
        self.apply_proven();

        self.crd_check = None;
        self.rollback = Default::default();
        if !self.is_behind() {
            self.catch_up.last_error = None;
        }
        self.actions.push(Action::Publish);
    }

    pub(super) fn disable(&mut self, generation: i64) {
        if self.status.state != State::Disabled
            && self.object.has_builtin
            && is_on_by_default(&self.object.called)
        {
            tracing::warn!(
                plugin = self.object.name,
                "a built-in admission plugin is disabled by spec.enabled"
            );
        }

        let mut old = take(self);
        old.agreement.decision = None;
        old.agreement.fallback = 0;
        self.object =
            ObjectState { generation, is_reconciled: true, rollout: Default::default(), ..old.object };
        self.agreement = old.agreement;
        self.status = PluginStatus::disabled();
        self.actions = old.actions;
        self.actions.push(Action::Publish);
    }

    /// Forgets a plugin whose object was replaced by another with the same name.
    pub(super) fn reset(&mut self, cx: &Context<'_>) {
        let new = Self::new(&self.object.name, self.object.has_builtin);
        let old = std::mem::replace(self, new);
        self.object.uid = old.object.uid;
        self.actions.extend([Action::Forget, Action::Publish]);

        let Some(active) = old.revisions.active.filter(|active| active.builtin || self.object.has_builtin)
        else {
            return;
        };
        // The recorded revision belongs to the deleted object.
        active.number.store(0, Ordering::Relaxed);
        self.revisions.active = Some(active.clone());
        self.object.called = old.object.called;

        let is_idle = old.request.staging.is_none() && old.revisions.candidate.is_none();
        if !active.builtin {
            self.revisions.is_orphan = true;
            self.search_fallback(Some(active), cx);
        } else if is_idle && old.status.state == State::Active {
            self.request.staged = old.request.staged;
            self.status = old.status;
        }
    }

    /// Takes a revision out of use. The built-in plugin of that name takes over, if there is one.
    pub(super) fn ban(&mut self, plugin: &Arc<ActivePlugin>, error: &StageError, cx: &Context<'_>) {
        tracing::warn!(plugin = self.object.name, digest = %plugin.digest(), %error, "plugin is no longer allowed to run");
        self.actions.extend([Action::CountRefusal(error.reason()), Action::Publish, Action::Wake]);

        let revisions = &mut self.revisions;
        if revisions.standby.take_if(|standby| Arc::ptr_eq(standby, plugin)).is_some() {
            self.agreement.fallback = 0;
        }
        let was_candidate =
            revisions.candidate.take_if(|it| Arc::ptr_eq(&it.candidate.plugin, plugin)).is_some();
        let was_active = revisions.active.take_if(|active| Arc::ptr_eq(active, plugin)).is_some();
        if !was_candidate && !was_active {
            return;
        }

        let message = error.to_string();
        self.status =
            PluginStatus::refused(error.reason(), &message, Stage::Verify, revisions.active.as_deref());
        revisions.rejected = Some(Rejected::new(plugin, REFUSED, message));
        self.request.is_banned = true;
        self.request.repeat(cx.now);

        if was_active {
            self.agreement.decision = None;
            self.catch_up.last_error = Some(LoadError::new(plugin.number(), error, cx.now));
            self.search_fallback(None, cx);
        }
    }

    /// Replaces the active revision with a copy if its namespaces have changed, so that neither a rollback nor a refused update
    /// keeps a plugin in a namespace from which it was removed.
    pub(super) fn confine(&mut self, cx: &Context<'_>) {
        let Some(active) = self.revisions.active.as_mut().filter(|_| !self.revisions.is_orphan) else {
            return;
        };

        let namespaces = confinement::effective(&active.facts, self.object.namespaces.as_ref());
        if namespaces != active.namespaces {
            *active = Arc::new(ActivePlugin {
                namespaces,
                health: active.health.clone(),
                ..cx.factory.renew(active)
            });
            // A search in progress is for the revision that was replaced.
            self.rollback.cancel_search();
            self.actions.push(Action::Publish);
        }
    }
}
