//! Determines which admission plugins the cluster enforces although this master would not.

use super::{Context, Lifecycle};
use crate::manager::observed::Observed;
use orlop_plugin_set::FailurePolicy;
use orlop_plugin_set::policy::parse_failure_policy;
use orlop_plugin_set::scope::Awaited;
use std::time::Duration;

/// Whether another master's policy enables the plugin. This does not depend on the local policy, so that a change of it leaves
/// no gap.
pub(in crate::manager) fn is_enabled_elsewhere(observed: &Observed, cx: &Context<'_>) -> bool {
    cx.peers(observed).iter().filter_map(|peer| peer.report?.policy.as_ref()).any(|settings| settings.enabled)
}

/// Returns `None` unless the plugin is mandatory, and this master does not run its active revision. Requests wait for it up to
/// `timeout`.
pub(in crate::manager) fn awaited(
    name: &str,
    observed: &Observed,
    life: Option<&Lifecycle>,
    timeout: Duration,
    cx: &Context<'_>,
) -> Option<Awaited> {
    let of_object = life.filter(|life| life.object.uid == observed.uid);
    let leader =
        of_object.map(|life| &life.agreement).filter(|it| it.leads && cx.role.leads_for(observed.kind));
    let agreed = leader.map_or(&observed.agreed, |leader| &leader.agreed);
    let number = agreed.number();

    let is_ahead = leader.is_some_and(|leader| leader.decision.is_some());
    if number == 0
        || is_ahead
        || observed.is_optional
        || life.is_some_and(|life| life.enforces(observed, number))
    {
        return None;
    }

    // Release 0.2.0 records no scope, so it then comes from another master or from the revision itself.
    let reported = observed.reports.iter().filter_map(|report| report.admission.as_ref());
    let recorded = of_object.and_then(|life| life.catch_up.recorded_scope.as_ref());
    let scope =
        agreed.scope.as_ref().or_else(|| reported.chain(recorded).find(|scope| scope.revision == number));

    let declared = scope.and_then(|scope| parse_failure_policy(scope.failure_policy.as_deref()?));
    let is_mandatory_here = cx.policy.calls(&observed.plugin, observed.wants_builtin)
        && cx.policy.failure_policy(&observed.plugin, declared) == FailurePolicy::Fail
        && !life.is_some_and(Lifecycle::is_withdrawn);
    let is_mandatory_elsewhere =
        cx.peers(observed).iter().filter_map(|peer| peer.running(number)).any(|report| {
            report.policy.as_ref().is_none_or(|settings| settings.enabled && settings.fails_closed)
        });
    if !is_mandatory_here && !is_mandatory_elsewhere {
        return None;
    }

    let deadline = cx.set.awaited.get(name).and_then(|earlier| earlier.deadline).unwrap_or(cx.now + timeout);
    Some(Awaited {
        plugin: observed.plugin.clone(),
        message: format!(
            "master {} has not loaded the active revision {number}; see `orlop plugin status {name}`",
            cx.identity
        ),
        scope: scope.cloned(),
        deadline: life.and_then(Lifecycle::load_error).is_none().then_some(deadline),
    })
}

impl Lifecycle {
    /// Whether this master runs revision `number`, or its own build of that revision.
    fn enforces(&self, observed: &Observed, number: u64) -> bool {
        // After a failure to load the revision, the built-in plugin has its defaults or earlier settings.
        let is_builtin = (observed.wants_builtin || self.catch_up.builtin_revision == number)
            && self.load_error().is_none();
        self.active().is_some_and(|active| {
            active.number() == number && self.object.uid == observed.uid || active.builtin && is_builtin
        })
    }
}
