//! Leaves out a failing custom plugin for the pods of `kube-system`, which the cluster needs in order to be repaired.
//!
//! Only failures are ignored: the plugin's rejections hold. A plugin with the name of a default plugin has taken over that
//! plugin's check, such as whether a node has room. It is never left out, like the plugin that it replaces.

use super::loaded::Loaded;
use super::{ClassDef, PluginChain};
use crate::class::put_bit;
use crate::config::DEFAULT_PLUGINS;
use crate::framework::Hooks;
use serde_json::Value;

/// The namespace of the cluster's own pods, in which only its operators create any.
pub(crate) const SYSTEM_NAMESPACE: &str = "kube-system";

/// Returns the namespace of a pod's projection, which is empty if no plugin needs it.
pub(super) fn namespace_of(pod: &Value) -> &str {
    pod["metadata"]["namespace"].as_str().unwrap_or_default()
}

pub(super) fn is_system_pod(pod: &Value) -> bool {
    namespace_of(pod) == SYSTEM_NAMESPACE
}

impl Loaded {
    /// Whether there are pods for which the plugin may be left out.
    pub(super) fn is_add_on(&self) -> bool {
        let is_custom = !self.enabled.user.is_empty();
        is_custom && DEFAULT_PLUGINS.iter().all(|(name, _)| *name != self.descriptor.name)
    }

    /// Whether a pod goes on without the plugin if it fails.
    pub(crate) fn may_be_left_out(&self, pod: &Value) -> bool {
        !self.enabled.user.is_empty() && is_system_pod(pod) && self.is_add_on()
    }

    /// Whether a pod waits while the plugin's filter or gate fails.
    pub(super) fn is_required_for(&self, pod: &Value) -> bool {
        self.enabled.required && !self.may_be_left_out(pod)
    }

    /// Accepts the rows for which the latest call of the filter has failed, and returns the failure.
    pub(super) fn accept_failed_rows(&self, mask: &mut [u64]) -> Option<String> {
        let details = self.enabled.plugin.details()?;
        for position in &details.failed {
            put_bit(mask, *position as usize, true);
        }
        details.failure.clone()
    }
}

impl ClassDef {
    /// Returns the plugin that preempts for such pods: the first with that hook that is not left out.
    pub(crate) fn post_filter(&self, plugins: &PluginChain) -> Option<usize> {
        let is_failing = |loaded: &Loaded| {
            loaded.enabled.plugin.is_placeholder() || loaded.is_resting() || loaded.quarantine.has(&self.key)
        };
        let is_left_out = |loaded: &Loaded| loaded.may_be_left_out(&self.pod) && is_failing(loaded);
        plugins.with_hook(Hooks::POST_FILTER).find(|at| !is_left_out(&plugins.loaded[*at]))
    }
}
