//! Which admission plugins are called, and in which order.
//!
//! A built-in plugin that is on by default stays on unless the policy disables it by name, so a file that was written
//! before the plugin existed does not switch it off.

use super::{Owners, PluginName, PluginPolicy};
use crate::set::FailurePolicy;
use serde::{Deserialize, Serialize};

/// The built-in plugins that are on by default, in Kubernetes' order.
const DEFAULT_ORDER: [&str; 15] = [
    "NamespaceLifecycle",
    "LimitRanger",
    "ServiceAccount",
    "NodeRestriction",
    "PodSecurity",
    "Priority",
    "DefaultTolerationSeconds",
    "DefaultStorageClass",
    "StorageObjectInUseProtection",
    "PersistentVolumeClaimResize",
    "RuntimeClass",
    "DefaultIngressClass",
    "NodeDeclaredFeatureValidator",
    "PodResizeValidator",
    "UserIdentity",
];

const DISABLED: &str = "admission.disabled of the plugin policy lists it";
pub const IGNORES_FAILURES: &str = "its failurePolicy is Ignore, so a request that makes it fail passes";

pub fn is_on_by_default(name: &str) -> bool {
    DEFAULT_ORDER.contains(&name)
}

/// The section `admission` of the file.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct File {
    pub(super) order: Vec<String>,
    pub(super) disabled: Vec<String>,
    pub(super) user_plugins: bool,
}

impl Default for File {
    fn default() -> Self {
        Self { order: Vec::new(), disabled: Vec::new(), user_plugins: true }
    }
}

impl File {
    /// Returns `order` without `disabled`. Each missing default plugin is inserted after its default predecessor.
    pub(super) fn effective_order(&self, owners: &Owners) -> Vec<String> {
        let (mut order, mut next) = (self.order.clone(), 0);
        for name in DEFAULT_ORDER {
            let listed = order.iter().position(|listed| owners.refers_to(listed, owners.builtin(name)));
            if listed.is_none() {
                order.insert(next, name.to_owned());
            }
            next = listed.unwrap_or(next) + 1;
        }
        order.retain(|name| !self.disabled.contains(name));
        order
    }
}

impl PluginPolicy {
    /// Whether an admission plugin is called.
    pub fn calls(&self, plugin: PluginName<'_>, builtin: bool) -> bool {
        self.why_uncalled(plugin, builtin).is_none()
    }

    /// The place of an admission plugin in the order. The plugins that are unlisted or disabled share the last one.
    pub fn position(&self, plugin: PluginName<'_>) -> usize {
        let listed = self.admission.iter().position(|name| self.owners.refers_to(name, plugin));
        listed.filter(|_| !self.disables(plugin)).unwrap_or(usize::MAX)
    }

    fn disables(&self, plugin: PluginName<'_>) -> bool {
        self.disabled_admission.iter().any(|name| self.owners.refers_to(name, plugin))
    }

    /// Why an admission plugin is not called.
    pub fn why_uncalled(&self, plugin: PluginName<'_>, builtin: bool) -> Option<&'static str> {
        if self.disables(plugin) {
            Some(DISABLED)
        } else if self.position(plugin) != usize::MAX || self.user_admission && !builtin {
            None
        } else {
            Some("admission.order of the plugin policy does not list it")
        }
    }

    /// The default plugins that the policy disables or lets requests bypass, each with the reason.
    pub fn risks(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        DEFAULT_ORDER.into_iter().filter_map(|name| {
            let plugin = self.owners.builtin(name);
            let ignores = self.failure_policy(plugin, None) == FailurePolicy::Ignore;
            Some((name, self.why_uncalled(plugin, true).or(ignores.then_some(IGNORES_FAILURES))?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(manifest: &str) -> PluginName<'_> {
        PluginName { object: "object", manifest }
    }

    fn policy(body: &str) -> PluginPolicy {
        PluginPolicy::parse(&format!("apiVersion: orlop.dev/v1\nkind: PluginPolicy\n{body}")).unwrap()
    }

    #[test]
    fn files_that_do_not_name_a_built_in_plugin_leave_it_on() {
        let first_release = "admission: {order: [NamespaceLifecycle, LimitRanger, ServiceAccount, Priority, \
                             DefaultTolerationSeconds], userPlugins: true}";
        for body in [first_release, "userPlugins: false", "admission: {}", "admission: {order: []}"] {
            let policy = policy(body);
            assert_eq!(policy.admission, DEFAULT_ORDER, "{body}");
            assert!(
                policy.calls(named("Mine"), false) && !policy.calls(named("DenyServiceExternalIPs"), true),
                "{body}"
            );
            assert_eq!(policy.risks().count(), 0, "{body}");
        }
        assert_eq!(PluginPolicy::parse(super::super::DEFAULT).unwrap().admission, DEFAULT_ORDER);
    }

    #[test]
    fn listed_plugins_keep_their_order() {
        let order =
            policy("admission: {order: [NamespaceLifecycle, Mine, Priority, ServiceAccount]}").admission;
        let at = |name: &str| order.iter().position(|listed| listed == name).unwrap();
        assert!(at("Mine") < at("Priority") && at("Priority") < at("ServiceAccount"));
        assert_eq!((at("NodeRestriction"), order.len()), (at("ServiceAccount") + 1, DEFAULT_ORDER.len() + 1));
    }

    #[test]
    fn a_plugin_is_disabled_by_name_and_that_is_a_risk() {
        let policy = policy(
            "admission: {order: [PodSecurity], disabled: [PodSecurity, Mine]}\n\
             plugins: {NodeRestriction: {failurePolicy: Ignore}}",
        );
        assert!(!policy.calls(named("PodSecurity"), true) && !policy.calls(named("Mine"), false));
        assert!(!policy.admission.contains(&"PodSecurity".to_owned()));
        let risks: Vec<_> = policy.risks().collect();
        assert_eq!(risks, [("NodeRestriction", IGNORES_FAILURES), ("PodSecurity", DISABLED)]);
    }
}
