//! A change of the policy is a revision like any other: it takes effect only if the plugins that it affects load under it.
//!
//! A policy can still stop plugins on purpose, with `userPlugins: false` or a signature rule. Only the signature of a mandatory
//! admission plugin must stay valid, because all requests that it checks would otherwise be rejected.

use crate::manager::check_settings;
use orlop_plugin::{Kind, Runtime};
use orlop_plugin_set::object::{Builtins, EmbeddedModule, FetchError, StageError};
use orlop_plugin_set::policy::{LimitsSpec, PluginPolicy, PolicyError, is_same};
use orlop_plugin_set::{ActivePlugin, FailurePolicy, PluginSet};
use std::sync::Arc;

#[derive(Clone)]
pub(crate) struct Preflight {
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) builtins: Builtins,
}

impl Preflight {
    /// Checks the change from `current` to `policy`. It blocks.
    pub(crate) fn check(
        &self,
        policy: &PluginPolicy,
        current: &PluginPolicy,
        set: &PluginSet,
    ) -> Result<(), PolicyError> {
        let refusal = |plugin: &str, error: StageError| PolicyError::Plugin {
            plugin: plugin.to_owned(),
            message: error.to_string(),
        };
        for (name, plugin) in &set.plugins {
            self.check_running(plugin, policy).map_err(|error| refusal(name, error))?;
        }

        if policy.has_same_rules(current) {
            return Ok(());
        }
        for (name, module) in self.builtins.iter().filter(|(name, _)| !set.plugins.contains_key(*name)) {
            self.check_embedded(name, *module, policy, current).map_err(|error| refusal(name, error))?;
        }
        Ok(())
    }

    fn check_running(&self, plugin: &ActivePlugin, policy: &PluginPolicy) -> Result<(), StageError> {
        let is_mandatory = plugin.manifest().kind == Kind::Admission
            && policy.calls(plugin.policy_name(), plugin.builtin)
            && plugin.failure_policy_under(policy) == FailurePolicy::Fail;
        match plugin.check_trust(policy) {
            Err(error @ StageError::Signature(_)) if is_mandatory => return Err(error),
            Err(_) => return Ok(()),
            Ok(()) => {}
        }

        let options = plugin.options_under(policy);
        if is_same(&options, &plugin.options) {
            Ok(())
        } else {
            check_settings(&self.runtime, &plugin.compiled, &options)
        }
    }

    fn check_embedded(
        &self,
        name: &str,
        module: EmbeddedModule,
        policy: &PluginPolicy,
        current: &PluginPolicy,
    ) -> Result<(), StageError> {
        let module = module.load().map_err(|error| StageError::Fetch(FetchError::Module(error)))?;
        let manifest = module.manifest()?;
        let options =
            |policy: &PluginPolicy| policy.options(name, &manifest, true, LimitsSpec::default(), None);

        // Without a configuration in the policy, only an admission plugin is sure to need none from its object or the host.
        let is_complete =
            manifest.kind == Kind::Admission || options(policy).config != options(current).config;
        if !is_complete || is_same(&options(policy), &options(current)) {
            return Ok(());
        }
        let compiled = module.compile(&self.runtime, module.digest()?)?;
        check_settings(&self.runtime, &compiled, &options(policy))
    }
}
