//! Determines which plugins the cluster enforces although this master would not.

use super::request::fingerprint;
use super::{Context, Lifecycle};
use crate::manager::observed::{Agreed, Observed};
use orlop_plugin::Kind;
use orlop_plugin_api::PluginState;
use orlop_plugin_set::policy::{PluginName, PluginPolicy, parse_failure_policy};
use orlop_plugin_set::scope::Awaited;
use orlop_plugin_set::{FailurePolicy, Unloaded};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Whether another master's policy enables the plugin. This does not depend on the local policy, so that a change of it leaves
/// no gap.
pub(in crate::manager) fn is_enabled_elsewhere(observed: &Observed, cx: &Context<'_>) -> bool {
    cx.peers(observed).iter().filter_map(|peer| peer.report?.policy.as_ref()).any(|settings| settings.enabled)
}

/// Returns the cluster's active revision if this master does not run it.
fn missing_revision<'a>(
    observed: &'a Observed,
    life: Option<&'a Lifecycle>,
    cx: &Context<'_>,
) -> Option<&'a Agreed> {
    let leader = life
        .filter(|life| life.object.uid == observed.uid)
        .map(|life| &life.agreement)
        .filter(|it| it.overrides(observed) && cx.role.leads_for(observed.kind));
    let agreed = leader.map_or(&observed.agreed, |leader| leader.agreed());

    let is_ahead = leader.is_some_and(|leader| leader.is_deciding());
    let is_running = life.is_some_and(|life| enforces(life, observed, agreed.number()));
    (agreed.number() > 0 && !is_ahead && !is_running).then_some(agreed)
}

/// Returns `None` unless the plugin's work must wait until this master runs its active revision.
pub(in crate::manager) fn unloaded(
    name: &str,
    observed: &Observed,
    life: Option<&Lifecycle>,
    cx: &Context<'_>,
) -> Option<Unloaded> {
    let kind = observed.kind?;
    let is_waited_for = match (kind, life) {
        (Kind::Admission | Kind::Cloud, _) => false,
        // Without a revision a controller does nothing anyway, but the built-in one would act on its objects.
        (Kind::Controller, _) => life.is_some_and(|life| life.stand_in().is_some()),
        // The scheduler starts after the built-in plugins are loaded.
        (_, None) if observed.wants_builtin || observed.is_disabled => false,
        // Profiles may name a disabled plugin only once its lifecycle has stopped it.
        (_, Some(life)) if observed.is_disabled && life.verdict.state() == PluginState::Disabled => false,
        (Kind::Scheduler | Kind::Planner, _) => {
            let plugin = PluginName { object: name, manifest: &observed.plugin };
            cx.policy.failure_policy(plugin, observed.failure_policy) == FailurePolicy::Fail
        }
    };

    let number = missing_revision(observed, life, cx).filter(|_| is_waited_for)?.number();
    let message = format!(
        "master {} has not loaded the active revision {number} of the plugin {name}; see `orlop plugin status {name}`",
        cx.identity
    );
    Some(Unloaded { kind, plugin: observed.plugin.clone(), builtin: observed.wants_builtin, message })
}

/// Returns `None` unless this master does not run the plugin's active revision, and requests must wait for it, up to `timeout`.
/// They wait for an optional plugin only once it is reported Active, and therefore not during an ordinary update. If it
/// has failed to load, they get a warning.
pub(in crate::manager) fn awaited(
    name: &str,
    observed: &Observed,
    life: Option<&Lifecycle>,
    timeout: Duration,
    cx: &Context<'_>,
) -> Option<Awaited> {
    let agreed = missing_revision(observed, life, cx).filter(|_| !observed.is_disabled)?;
    let number = agreed.number();

    // The status of stored data may have no scope, which then comes from the revision itself.
    let recorded =
        life.filter(|life| life.object.uid == observed.uid).and_then(|life| life.catch_up.recorded_scope());
    let scope = agreed.scope.as_ref().or(recorded.filter(|scope| scope.revision == number));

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
    let is_mandatory = observed.failure_policy != Some(FailurePolicy::Ignore)
        && (is_called_here && cx.policy.failure_policy(plugin, declared) == FailurePolicy::Fail
            || elsewhere().any(|settings| settings.is_none_or(|settings| settings.fails_closed)));

    // The state returns to Loading when the leader notices this master.
    let earlier = cx.set.awaited.get(name);
    let was_active = earlier.is_some_and(|it| !it.is_mandatory && it.scope.as_ref() == scope);
    let has_failed = life.and_then(Lifecycle::load_error).is_some();
    let is_promised =
        (observed.is_active || was_active || has_failed) && (is_called_here || elsewhere().next().is_some());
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
        deadline: (!has_failed).then_some(deadline),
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
    let is_configured = [name.object, name.manifest].iter().any(|name| configures(spec, name));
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

/// Whether the spec of the PluginPolicy, which the manager has accepted, has a `config` under this name.
fn configures(spec: &Value, name: &str) -> bool {
    #[derive(Deserialize)]
    struct Spec {
        plugins: BTreeMap<String, Option<Rule>>,
    }
    #[derive(Deserialize)]
    struct Rule {
        config: Option<IgnoredAny>,
    }

    let is_set = |spec: Spec| matches!(spec.plugins.get(name), Some(Some(Rule { config: Some(_) })));
    Spec::deserialize(spec).is_ok_and(is_set)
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
