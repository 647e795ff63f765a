//! Adds to a lifecycle's status what depends on the rest of the master: profiles, planners, the policy and endpoints.

use super::lifecycle::{self, Context, Lifecycle};
use super::report::PluginReport;
use super::{PluginManager, endpoints};
use orlop_plugin::Kind;
use orlop_plugin_api::PluginState;
use orlop_plugin_set::policy::admission::{IGNORES_FAILURES, is_on_by_default};
use orlop_plugin_set::{FailurePolicy, PluginProvider};

impl PluginManager {
    pub(super) fn status(&self, name: &str, life: &Lifecycle, cx: &Context<'_>) -> PluginReport {
        let mut status = lifecycle::status::describe(life, &self.stager.discovery, cx);
        let is_embedded = |kind| self.stager.names.embedded_of_kind(kind).any(|embedded| embedded == name);

        if life.kind() == Some(Kind::Scheduler) {
            let config = self.profiles.lock();
            status.note_profiles(config.profiles.get(&status.names.plugin));
            if let Some(reasons) = config.uncalled.get(&status.names.plugin) {
                status.note_uncalled(&reasons.join("; "));
            }
        }
        if (life.kind() == Some(Kind::Planner) || is_embedded(Kind::Planner))
            && let Some(explanation) = cx.set.planners.explain(name, &cx.set)
        {
            status.message = format!("{}; {explanation}", status.message);
        }

        if cx.set.unloaded.get(name).is_some_and(|unloaded| unloaded.kind == Kind::Scheduler)
            && life.has_failed_to_load()
        {
            status.message.push_str("; the pods of its profiles stay Pending until it is loaded or disabled");
        }
        if let Some(builtin) = life.stand_in().filter(|_| cx.set.plugins.contains_key(name)) {
            status.message =
                format!("{}; the built-in plugin {} runs meanwhile", status.message, builtin.name());
        }

        if let Some(active) = life.active().filter(|_| life.kind() == Some(Kind::Admission))
            && let Some(reason) = cx.policy.why_uncalled(active.policy_name(), active.builtin)
        {
            status.note_uncalled(&format!("the plugin is not called: {reason}"));
        }
        if is_embedded(Kind::Admission) && is_on_by_default(&status.names.plugin) {
            status.findings.weakened = weakening(life, &status, cx).map(str::to_owned);
        }
        status.findings.replaces = life.active().and_then(|active| self.stager.replaceable.describe(active));

        // A leader whose watch of the Leases lags would take new members for departed ones.
        let may_prune = self.stager.environment.prunes_reports && self.masters().is_live();
        let problems = endpoints::own_problems(&self.stager.endpoints, life, status.leads());
        lifecycle::summary::summarize(life, &mut status, problems, may_prune, cx);

        if status.leads() {
            endpoints::note(&self.stager.endpoints, life, &mut status, cx);
            self.note_registration(life, &mut status);
        }
        status
    }
}

/// Why a built-in admission plugin does not protect the cluster.
fn weakening(life: &Lifecycle, status: &PluginReport, cx: &Context<'_>) -> Option<&'static str> {
    let Some(active) = life.active() else {
        return (status.state == PluginState::Disabled).then_some("spec.enabled is false");
    };

    let selection = active.selection();
    (cx.policy.why_uncalled(active.policy_name(), true))
        .or((active.failure_policy == FailurePolicy::Ignore).then_some(IGNORES_FAILURES))
        .or(selection.is_audit_only.then_some("spec.audit.only is set"))
        .or((!selection.is_everything()).then_some("a selector hides requests from it"))
}
