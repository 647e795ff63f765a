//! Applies SchedulerProfile objects to the scheduler and reports the outcome.
//!
//! A failed trial is kept in the status, and holds on every master until the spec or the plugin changes. The pods may be gone
//! later, and a second trial would then pass.

use crate::acceptance::{Acceptance, Watched, failed_trial, specs, status};
use crate::condition::Statement;
use crate::manager::PluginManager;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_plugin::Kind;
use orlop_plugin_api::{Condition, ConditionReason, ConditionType};
use orlop_plugin_set::PluginProvider;
use orlop_scheduler::plan::UnusablePlugins;
use orlop_scheduler::{EffectiveConfig, Scheduler, SchedulerError, TrialFailures};
use orlop_types::ConditionStatus;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The objects by name, each with the outcome for its spec.
type Tried = BTreeMap<String, (Arc<Object>, Outcome)>;

#[derive(Clone)]
enum Outcome {
    /// With the failures that its trials have tolerated.
    Applied(Vec<TrialFailures>),
    FailedTrial(TrialFailures),
    Rejected(String),
}

/// Applies the existing objects, and returns a future that watches them.
pub(super) async fn start(
    objects: Watched,
    scheduler: Scheduler,
    manager: Arc<PluginManager>,
    default_profile: String,
) -> impl Future<Output = ()> {
    let (mut seen, mut changes) = (objects.cache.changes(), scheduler.effective_config());
    let mut tried = apply(&objects, &scheduler, &manager, Tried::new(), true).await;
    let mut refusal = None;
    async move {
        loop {
            let effective_config = changes.borrow_and_update().clone();
            manager.set_profiles(effective_config.clone());
            if manager.leads_for(Kind::Scheduler) {
                for (object, outcome) in tried.values() {
                    report(&objects, object, outcome, &effective_config).await;
                }
            }
            if let Some(reason) =
                effective_config.refusal.as_ref().filter(|_| effective_config.refusal != refusal)
            {
                objects.announce(&default_profile, "FileRefused", format!("scheduler.yaml: {reason}"));
            }
            refusal = effective_config.refusal;
            let other_plugins = tokio::select! {
                goes_on = objects.next() => if goes_on { false } else { return },
                _ = changes.changed() => true,
            };
            if other_plugins || seen != objects.cache.changes() {
                seen = objects.cache.changes();
                tried = apply(&objects, &scheduler, &manager, tried, other_plugins).await;
            }
        }
    }
}

async fn report(objects: &Watched, object: &Object, outcome: &Outcome, effective_config: &EffectiveConfig) {
    let profile = object.name();
    let remarks: Vec<_> = effective_config.remarks.get(profile).into_iter().flatten().cloned().collect();
    let acceptance = match outcome {
        Outcome::Applied(_) if remarks.is_empty() => Acceptance::InForce,
        Outcome::Applied(_) => Acceptance::ProfilePartlyInForce(remarks),
        Outcome::FailedTrial(failures) => {
            let error = SchedulerError::Trial { profile: profile.to_owned(), source: failures.clone() };
            Acceptance::FailedTrial { cause: ErrorChain(&error).to_string(), failures: failures.clone() }
        }
        Outcome::Rejected(cause) => Acceptance::Refused(cause.clone()),
    };

    objects.tell(object, &acceptance, warning(object, outcome).into_iter().collect()).await;
}

/// Returns the condition that reports tolerated failures.
fn warning(object: &Object, outcome: &Outcome) -> Option<Condition> {
    let Outcome::Applied(tolerated) = outcome else { return None };
    let messages: Vec<_> = tolerated.iter().map(|it| format!("{}: {}", it.name, it.message)).collect();
    if messages.is_empty() {
        return None;
    }

    let reason = ConditionReason::FailuresTolerated;
    let warning =
        Statement::new(ConditionType::InputsHandled, ConditionStatus::False, reason, &messages.join("; "));
    Some(warning.into_condition(object.meta().generation, status(object).find(&ConditionType::InputsHandled)))
}

/// A rejected spec is attempted again only with `retries`. Otherwise the write of its status would repeat its trial.
async fn apply(
    objects: &Watched,
    scheduler: &Scheduler,
    manager: &Arc<PluginManager>,
    before: Tried,
    retries: bool,
) -> Tried {
    let all = objects.cache.list();
    let scheduler = scheduler.clone();
    let manager = manager.clone();
    let work = move || {
        let settle = |name: &str, spec: Option<Value>| {
            if let Err(error) = scheduler.set_profile(name, spec.as_ref(), UnusablePlugins::Tolerate) {
                tracing::warn!(profile = name, error = %ErrorChain(&error), "failed to apply a scheduler profile; keeping the previous one");
            }
        };
        before
            .keys()
            .filter(|name| !all.iter().any(|o| o.name() == *name))
            .for_each(|gone| settle(gone, None));

        // The current spec may be rejected, and this master may not have seen the accepted one.
        for object in &all {
            let accepted = specs(object).1;
            let old = before.get(object.name()).filter(|(old, _)| old.uid() == object.uid());
            if old.is_none_or(|(old, _)| specs(old).1 != accepted) {
                settle(object.name(), accepted);
            }
        }

        let attempt = |object: &Object| {
            let name = object.name();
            let is_same =
                |old: &Object| old.uid() == object.uid() && old.meta().generation == object.meta().generation;
            let earlier = before.get(name).filter(|(old, _)| is_same(old)).map(|(_, outcome)| outcome);

            if let Some(failures) = failed_trial(object).filter(|failures| manager.still_apply(failures)) {
                // This master's own trial may have passed.
                settle(name, specs(object).1);
                return Outcome::FailedTrial(failures);
            }
            let mut tolerated = match earlier {
                Some(same @ Outcome::FailedTrial(failures)) if manager.still_apply(failures) => {
                    return same.clone();
                }
                Some(same @ Outcome::Rejected(_)) if !retries => return same.clone(),
                Some(Outcome::Applied(tolerated)) => tolerated.clone(),
                _ => Vec::new(),
            };
            tolerated.retain(|failures| manager.still_apply(failures));

            match scheduler.set_profile(name, Some(&specs(object).0), UnusablePlugins::Refuse) {
                Ok(new) => Outcome::Applied([tolerated, new].concat()),
                Err(SchedulerError::Trial { profile, source }) if profile == name => {
                    Outcome::FailedTrial(source)
                }
                Err(error) => Outcome::Rejected(ErrorChain(&error).to_string()),
            }
        };
        all.iter().map(|object| (object.name().to_owned(), (object.clone(), attempt(object)))).collect()
    };
    tokio::task::spawn_blocking(work).await.unwrap_or_default()
}
