//! Gives SchedulerProfile objects to the scheduler, and tells users what came of them.

use crate::acceptance::{Acceptance, Followed, specs};
use crate::manager::PluginManager;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_plugin::Kind;
use orlop_scheduler::Scheduler;
use orlop_scheduler::plan::Faults;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Objects by name, each with why it was refused.
type Tried = BTreeMap<String, (Arc<Object>, Option<String>)>;

/// Puts the objects to work; the future that it returns follows them.
pub(super) async fn start(
    objects: Followed,
    scheduler: Scheduler,
    manager: Arc<PluginManager>,
) -> impl Future<Output = ()> {
    let (mut seen, mut changes) = (objects.cache.changes(), scheduler.in_force());
    let mut tried = apply(&objects, &scheduler, Tried::new()).await;
    let mut refusal = None;
    async move {
        loop {
            let in_force = changes.borrow_and_update().clone();
            manager.set_profiles(in_force.clone());
            if manager.speaks_for(Kind::Scheduler) {
                for (name, (object, refused)) in &tried {
                    let remarks: Vec<&str> =
                        in_force.remarks.get(name).into_iter().flatten().map(String::as_str).collect();
                    let acceptance = match refused {
                        Some(why) => Acceptance::Refused(why.clone()),
                        None if remarks.is_empty() => Acceptance::InForce,
                        None => Acceptance::PartlyInForce(remarks.join("; ")),
                    };
                    objects.tell(object, &acceptance).await;
                }
            }
            if let Some(why) = in_force.refusal.as_ref().filter(|_| in_force.refusal != refusal) {
                objects.announce("default-scheduler", "FileRefused", format!("scheduler.yaml: {why}"));
            }
            refusal = in_force.refusal;
            let other_plugins = tokio::select! {
                goes_on = objects.next() => if goes_on { false } else { return },
                _ = changes.changed() => true,
            };
            if other_plugins || seen != objects.cache.changes() {
                seen = objects.cache.changes();
                tried = apply(&objects, &scheduler, tried).await;
            }
        }
    }
}

async fn apply(objects: &Followed, scheduler: &Scheduler, before: Tried) -> Tried {
    let (all, scheduler) = (objects.cache.list(), scheduler.clone());
    let work = move || {
        let settle = |name: &str, spec: Option<serde_json::Value>| {
            if let Err(error) = scheduler.set_profile(name, spec.as_ref(), Faults::Bear) {
                tracing::warn!(profile = name, error = %ErrorChain(&error), "a scheduler profile stays as it is");
            }
        };
        before
            .keys()
            .filter(|name| !all.iter().any(|o| o.name() == *name))
            .for_each(|gone| settle(gone, None));
        // After a restart, what was in force comes first: the spec may be one that was refused.
        let new = all.iter().filter(|o| before.get(o.name()).is_none_or(|(old, _)| old.uid() != o.uid()));
        new.for_each(|object| settle(object.name(), specs(object).1));
        let attempt = |object: Arc<Object>| {
            let refused = scheduler.set_profile(object.name(), Some(&specs(&object).0), Faults::Refuse).err();
            (object.name().to_owned(), (object, refused.map(|error| ErrorChain(&error).to_string())))
        };
        all.into_iter().map(attempt).collect()
    };
    tokio::task::spawn_blocking(work).await.unwrap_or_default()
}
