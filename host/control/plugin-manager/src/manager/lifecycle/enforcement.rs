//! Determines which admission plugins the cluster enforces although this master would not.

use super::request::fingerprint;
use super::{Context, Lifecycle};
use crate::manager::observed::Observed;
use orlop_plugin::Kind;
use orlop_plugin_set::FailurePolicy;
use orlop_plugin_set::policy::{PluginName, PluginPolicy, parse_failure_policy};
use orlop_plugin_set::scope::Awaited;
use serde_json::Value;
use std::time::Duration;

/// Whether another master's policy enables the plugin. This does not depend on the local policy, so that a change of it leaves
/// no gap.
pub(in crate::manager) fn is_enabled_elsewhere(observed: &Observed, cx: &Context<'_>) -> bool {
    cx.peers(observed).iter().filter_map(|peer| peer.report?.policy.as_ref()).any(|settings| settings.enabled)
}

/// Returns `None` unless this master does not run the plugin's active revision, and requests must wait for it, up to `timeout`.
/// They wait for an optional plugin only once it is reported Active, and therefore not during an ordinary update.
pub(in crate::manager) fn awaited(
    name: &str,
    observed: &Observed,
    life: Option<&Lifecycle>,
    timeout: Duration,
    cx: &Context<'_>,
) -> Option<Awaited> {
    let of_object = life.filter(|life| life.object.uid == observed.uid);
    let leader = of_object
        .map(|life| &life.agreement)
        .filter(|it| it.overrides(observed) && cx.role.leads_for(observed.kind));
    let agreed = leader.map_or(&observed.agreed, |leader| leader.agreed());
    let number = agreed.number();

    let is_ahead = leader.is_some_and(|leader| leader.is_deciding());
    if number == 0
        || is_ahead
        || observed.is_disabled
        || life.is_some_and(|life| enforces(life, observed, number))
    {
        return None;
    }

    // Release 0.2.0 records no scope, so it then comes from another master or from the revision itself.
    let reported = observed.reports.iter().filter_map(|report| report.admission.as_ref());
    let recorded = of_object.and_then(|life| life.catch_up.recorded_scope());
    let scope =
        agreed.scope.as_ref().or_else(|| reported.chain(recorded).find(|scope| scope.revision == number));

    let declared = scope.and_then(|scope| parse_failure_policy(scope.failure_policy.as_deref()?));
    let plugin = PluginName { object: name, manifest: &observed.plugin };
    let is_called_here =
        cx.policy.calls(plugin, observed.wants_builtin) && !life.is_some_and(Lifecycle::is_withdrawn);
    let peers = cx.peers(observed);
    let elsewhere = || {
        let settings =
            peers.iter().filter_map(|peer| peer.running(number)).map(|report| report.policy.as_ref());
        settings.filter(|settings| settings.is_none_or(|settings| settings.enabled))
    };
    let is_mandatory = !observed.ignores_failures
        && (is_called_here && cx.policy.failure_policy(plugin, declared) == FailurePolicy::Fail
            || elsewhere().any(|settings| settings.is_none_or(|settings| settings.fails_closed)));

    // The state returns to Loading when the leader notices this master.
    let earlier = cx.set.awaited.get(name);
    let was_active = earlier.is_some_and(|it| !it.is_mandatory && it.scope.as_ref() == scope);
    let is_promised = (observed.is_active || was_active) && (is_called_here || elsewhere().next().is_some());
    if !is_mandatory && !is_promised {
        return None;
    }

    // Each revision gets its own time to load.
    let earlier = earlier.filter(|earlier| earlier.scope.as_ref() == scope);
    let deadline = earlier.and_then(|earlier| earlier.deadline).unwrap_or(cx.now + timeout);
    Some(Awaited {
        plugin: observed.plugin.clone(),
        message: format!(
            "master {} has not loaded the active revision {number}; see `orlop plugin status {name}`",
            cx.identity
        ),
        scope: scope.cloned(),
        deadline: life.and_then(Lifecycle::load_error).is_none().then_some(deadline),
        is_mandatory,
    })
}

/// Describes how a plugin deviates from `policy`, whose object has this `spec`. While the plugin `is_pending`, requests wait for
/// its new settings.
pub(in crate::manager) fn deviation(
    life: &Lifecycle,
    policy: &PluginPolicy,
    spec: &Value,
    is_pending: bool,
) -> Option<&'static str> {
    let name = life.object.policy_name();
    let is_configured =
        [name.object, name.manifest].iter().any(|name| !spec["plugins"][name]["config"].is_null());
    if is_configured && life.active().is_some_and(|active| active.facts.spec.config.is_some()) {
        return Some("has its own spec.config, which replaces the policy's");
    }

    // The kind of a stopped plugin is unknown.
    if life.kind().is_some_and(|kind| kind != Kind::Admission)
        || !policy.calls(name, life.observed().wants_builtin)
    {
        return None;
    }

    // The other masters wait for a revision only once the status names it.
    let reported = &life.observed().agreed;
    if reported.history.stopped().is_some() || reported.number() > 0 && life.active().is_none() {
        let is_banned = life.request.is_banned() && life.request.is_answered() && !is_pending;
        return (!life.observed().is_disabled && !is_banned)
            .then_some("was stopped, and is not active again");
    }

    let is_awaited = is_pending && life.rollout.settings().next(None).is_none();
    (!is_awaited && !life.active()?.has_settings(policy)).then_some("still has its previous settings")
}

/// Whether this master runs revision `number`, or its own build of that revision.
fn enforces(life: &Lifecycle, observed: &Observed, number: u64) -> bool {
    // After a failure to load the revision, the built-in plugin has its defaults or earlier settings.
    let is_builtin = (has_own_build(life, observed, number) || life.catch_up.is_builtin(number))
        && life.load_error().is_none();
    life.active().is_some_and(|active| {
        active.number() == number && life.object.uid == observed.uid || active.builtin && is_builtin
    })
}

/// Whether this master has staged the settings that the spec has for a built-in plugin, and they are past their rollout here.
fn has_own_build(life: &Lifecycle, observed: &Observed, number: u64) -> bool {
    let Some(spec) = &observed.builtin_spec else { return false };
    let is_staged = !life.is_staging() && life.request.fingerprint() == Some(&fingerprint(spec));
    is_staged && life.candidate().is_none_or(|candidate| candidate.plugin.number() != number)
}
