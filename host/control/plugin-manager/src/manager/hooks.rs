//! Derives the [`Hook`]s of the cluster's admission plugins, and reflects their registration in the status.

use super::PluginManager;
use super::lifecycle::Lifecycle;
use super::report::PluginReport;
use orlop_admission_adapter::hooks::{Hook, HookProvider, Purpose, Registration};
use orlop_plugin::Kind;
use orlop_plugin::manifest::admission::{AdmissionManifest, Phase, Rule};
use orlop_plugin_api::{ConditionReason, PluginState};
use orlop_plugin_set::comparison::Mode;
use orlop_plugin_set::object::PluginSpec;
use orlop_plugin_set::policy::PluginName;
use orlop_plugin_set::scope::Scope;
use orlop_plugin_set::{ActivePlugin, FailurePolicy};

impl HookProvider for PluginManager {
    /// Those of a revision that this master does not run come from the status.
    fn hooks(&self) -> Vec<Hook> {
        let entries = self.plugins.lock();
        let awaited = self.enforcement(&entries).awaited;
        let policy = self.policy.borrow().clone();

        let mut all: Vec<_> = self.observed.lock().clone().into_iter().collect();
        all.sort_by_key(|(name, observed)| {
            let active = entries.get(name).and_then(Lifecycle::active);
            let plugin = active.map_or(observed.plugin.as_str(), |active| active.name());
            policy.position(PluginName { object: name, manifest: plugin })
        });

        let mut hooks = Vec::new();
        for (name, observed) in all {
            let entry = entries.get(&name);
            let fails_closed = awaited.get(&name).is_some_and(|awaited| awaited.is_mandatory);
            let is_active = observed.kind == Some(Kind::Admission) && observed.agreed.number() > 0;
            let is_missing = entry.is_none_or(|entry| entry.active().is_none() || entry.is_behind());

            if fails_closed || is_active && is_missing {
                let recorded = awaited.get(&name).map_or(&observed.agreed.scope, |awaited| &awaited.scope);
                let scope =
                    recorded.clone().unwrap_or_else(|| Scope::from_record(0, &PluginSpec::default(), None));
                hooks.push(Hook {
                    fails_closed,
                    ..Hook::new(&name, scope, &[Phase::Mutate, Phase::Validate])
                });
            } else if let Some(entry) = entry {
                hooks.extend(self.loaded_hooks(entry));
            }
        }
        hooks
    }

    fn set_registrations(&self, registrations: Vec<Registration>) {
        let mut known = self.registrations.lock();
        if known.as_ref() != Some(&registrations) {
            *known = Some(registrations);
            self.changed.notify_one();
        }
    }
}

impl PluginManager {
    fn loaded_hooks(&self, life: &Lifecycle) -> Vec<Hook> {
        let active = life.active().and_then(|active| self.hook(active));
        let fails_closed = life.active().is_some_and(|it| it.failure_policy == FailurePolicy::Fail);

        // A candidate fails open, because the active revision decides if it fails.
        let candidate = life.candidate().and_then(|candidate| {
            let hook = self.hook(&candidate.plugin).filter(|hook| Some(hook) != active.as_ref())?;
            let purpose = if active.is_some() { Purpose::Candidate } else { Purpose::Plugin };
            Some(Hook { purpose, is_shadow: candidate.mode == Mode::Shadow, ..hook })
        });

        let Some(mut hook) = active else { return candidate.into_iter().collect() };
        let rules: Vec<_> = hook.rules.extract_if(.., |rule| rule.fails_open).collect();
        let optional =
            (!rules.is_empty()).then(|| Hook { purpose: Purpose::Optional, rules, ..hook.clone() });
        [Hook { fails_closed, ..hook }].into_iter().chain(optional).chain(candidate).collect()
    }

    fn hook(&self, plugin: &ActivePlugin) -> Option<Hook> {
        let AdmissionManifest { phases, rules, .. } = plugin.manifest().admission.as_ref()?;
        let mut scope = Scope::from_plugin(plugin)?;
        if !plugin.facts.spec.audit.as_ref().is_some_and(|audit| audit.only) {
            scope.rules =
                rules.iter().map(|rule| Rule { omit: Default::default(), ..rule.clone() }).collect();
            plugin.policy_settings().namespaces.narrow(&mut scope.rules);
        }

        let is_enabled = self.policy.borrow().calls(plugin.policy_name(), plugin.builtin);
        let is_called = is_enabled || self.sets.borrow().enabled_elsewhere.contains(&plugin.object);
        is_called.then(|| Hook::new(&plugin.object, scope, phases))
    }

    /// A plugin is not Active while the API server does not send its requests.
    pub(super) fn note_registration(&self, life: &Lifecycle, status: &mut PluginReport) {
        let registrations = self.registrations.lock();
        let Some(registrations) = registrations.as_ref() else { return };

        // The adapter derives the hook for workloads, and registers it together with the others.
        let mut hooks = self.loaded_hooks(life);
        let is_for_workloads = |hook: &&Hook| {
            hook.purpose == Purpose::Workloads && life.active().is_some_and(|it| it.object == hook.plugin)
        };
        let registered = registrations.iter().map(|registration| &registration.hook);
        let workloads = registered.filter(is_for_workloads).cloned();

        // A problem that all of its hooks have is reported once.
        let has_problem =
            |hook: &Hook| registrations.iter().any(|it| it.hook == *hook && it.problem.is_some());
        if !hooks.iter().any(has_problem) {
            hooks.extend(workloads);
        }

        for hook in hooks {
            let registration = registrations.iter().find(|registration| registration.hook == hook);
            let (state, message) = match registration {
                Some(Registration { problem: None, .. }) => continue,
                Some(Registration { problem: Some(problem), .. }) => {
                    (PluginState::Degraded, problem.as_str())
                }
                None => (PluginState::Loading, "its rules are not registered with the API server yet"),
            };

            if status.state == PluginState::Active {
                status.state = state;
                status.reason = if registration.is_some_and(|it| it.is_uncalled) {
                    ConditionReason::NotEnforced
                } else {
                    ConditionReason::RulesNotRegistered
                };
                message.clone_into(&mut status.message);
            } else {
                status.note_uncalled(message);
            }
        }
    }
}
