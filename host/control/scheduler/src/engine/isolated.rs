//! Isolates the placed pods and watched objects that make plugins slow, and turns all isolations into Events.
//!
//! The plugins' adapters measure the calls, and the scheduling thread decides when to search. The simulator never does.

use super::Engine;
use crate::action::Action;
use crate::isolation::Subject;
use crate::pod::Uid;
use orlop_apimachinery::{Object, raw};
use orlop_client::write::Reference;
use std::sync::Arc;
use std::time::Instant;

/// The number of identical pods that get an Event.
const MAX_PODS: usize = 10;

/// A scheduling cycle, or the delivery of changes to the plugins.
#[derive(Debug)]
pub struct Step {
    /// The namespace that is charged for it.
    pub namespace: Arc<str>,
    /// The pod of a cycle.
    pub pod: Option<Uid>,
}

/// A plugin that has made a slow call.
#[derive(Debug)]
pub struct SlowPlugin {
    profile: usize,
    plugin: usize,
}

impl Engine {
    /// Returns the plugins that have made a slow call since this was last asked. A search would restart them, so those
    /// for which a pod is waiting are left out.
    pub fn take_slow_plugins(&mut self) -> Vec<SlowPlugin> {
        let mut slow = Vec::new();
        for (at, profile) in self.profiles.iter_mut().enumerate() {
            let plugins = profile.take_slow_plugins().into_iter();
            slow.extend(plugins.map(|plugin| SlowPlugin { profile: at, plugin }));
        }

        slow.retain(|it| !self.placing.depends_on(it.profile, it.plugin));
        slow
    }

    /// Searches for the inputs that made these plugins slow in a step, and returns whether any were isolated.
    pub fn isolate_slow_inputs(&mut self, plugins: &[SlowPlugin], step: &Step, now: Instant) -> bool {
        let class = step.pod.as_ref().and_then(|uid| self.pods.get(uid)?.class.clone());

        let mut is_isolated = false;
        for slow in plugins {
            let def = class.as_ref().filter(|(at, _)| *at == slow.profile).map(|(_, def)| &**def);
            if def.is_some() == step.pod.is_some()
                && let Some(profile) = self.profiles.get_mut(slow.profile)
            {
                is_isolated |=
                    profile.isolate_slow_inputs(slow.plugin, &step.namespace, def, &self.table, now);
            }
        }

        // This refills the restarted plugins, so that the next pod is not charged for it.
        self.sync_placed_pods(now);
        self.objects_changed(now);
        is_isolated
    }

    pub(super) fn report_isolated(&mut self) {
        for profile in &mut self.profiles {
            for (plugin, notice) in profile.take_notices() {
                let mut objects: Vec<&Object> = match &notice.subject {
                    Subject::Object(object) => vec![object],
                    Subject::Pods(serial) => {
                        let pods = self.pods.values().filter(|pod| {
                            pod.footprint.placed.as_ref().is_some_and(|placed| placed.serial() == *serial)
                        });
                        pods.map(|pod| &*pod.object).collect()
                    }
                };
                objects.sort_by_key(|object| object.name());

                self.actions.extend(objects.into_iter().take(MAX_PODS).map(|object| Action::Isolated {
                    object: Box::new(reference(object)),
                    scheduler: profile.name().into(),
                    message: notice.message(&plugin).into(),
                }));
            }
        }
    }
}

fn reference(object: &Object) -> Reference {
    let text = |field| object.part(field).as_deref().and_then(raw::string).unwrap_or_default().to_owned();
    Reference {
        api_version: text("apiVersion"),
        kind: text("kind"),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        uid: object.uid().to_owned(),
        resource_version: String::new(),
    }
}
