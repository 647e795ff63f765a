//! Reports the failing plugins without which a pod is placed.

use super::Record;
use crate::action::Action;
use crate::placement::{OpenClass, Placer};
use crate::pod::Uid;
use crate::profile::SYSTEM_NAMESPACE;

/// Reports the plugins that were left out up to the choice of a node.
pub(super) fn report_class(placer: &mut Placer, uid: &Uid, open: &OpenClass) {
    let Some(profile) = placer.profiles.get(open.class.profile) else { return };
    for (plugin, failure) in profile.results(open.id).left_out(&open.class.def) {
        report(placer, uid, open.class.profile, plugin, &failure);
    }
}

/// Returns whether the pod goes on without a plugin that has just failed, and reports that.
pub(super) fn leave_out(placer: &mut Placer, record: &Record, plugin: usize, failure: &str) -> bool {
    let profile = placer.profiles.get(record.profile);
    let is_left_out = profile
        .and_then(|profile| profile.plugins.loaded.get(plugin))
        .is_some_and(|loaded| loaded.may_be_left_out(&record.def.pod));
    if is_left_out {
        report(placer, &record.base.uid, record.profile, plugin, failure);
    }
    is_left_out
}

fn report(placer: &mut Placer, uid: &Uid, profile: usize, plugin: usize, failure: &str) {
    let Some(pod) = placer.pods.get(uid) else { return };
    let name = placer.profiles[profile].plugins.name(plugin);
    let message = format!(
        "Scheduler plugin {name} was left out, because the pods of {SYSTEM_NAMESPACE} do not wait for a custom \
         plugin that fails: {failure}"
    );

    placer.actions.push(Action::Event {
        pod: pod.reference(uid),
        normal: false,
        reason: "PluginLeftOut",
        action: "Scheduling",
        message: message.into(),
    });
}
