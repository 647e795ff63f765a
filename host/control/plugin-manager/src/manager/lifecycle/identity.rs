//! Which object a lifecycle belongs to, and what is recorded for it.

use super::Context;
use crate::manager::stage::Source;
use orlop_plugin::Kind;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::object::PluginSpec;
use orlop_plugin_set::policy::PluginName;

#[derive(Clone, Default)]
pub(super) struct Identity {
    pub(super) name: String,
    /// Whether a built-in plugin has this name, which then always has an active revision.
    pub(super) has_builtin: bool,
    /// Another object with the same name is another plugin.
    pub(super) uid: Box<str>,
    /// The name in profiles and policies, or empty while it is unknown.
    pub(super) called: String,
}

impl Identity {
    pub(super) fn policy_name(&self) -> PluginName<'_> {
        PluginName { object: &self.name, manifest: &self.called }
    }

    pub(super) fn is_recorded_as(&self, number: u64, spec: &PluginSpec, cx: &Context<'_>) -> bool {
        number > 0 && cx.records.is_some_and(|records| records.is_same(&self.name, &self.uid, number, spec))
    }

    pub(super) fn recorded_spec(&self, number: u64, cx: &Context<'_>) -> Option<PluginSpec> {
        cx.records?.spec(&self.name, &self.uid, number)
    }

    /// The spec with which the object of a built-in plugin comes back. An admission plugin keeps its configuration, so that
    /// a deletion, for example by a pruning tool, never relaxes a check.
    pub(super) fn builtin_spec(&self, active: Option<&ActivePlugin>) -> PluginSpec {
        let spec = PluginSpec::builtin(&self.name);
        let configured = active.filter(|active| {
            active.builtin
                && active.manifest().kind == Kind::Admission
                && active.facts.spec.source == spec.source
        });
        PluginSpec { config: configured.and_then(|active| active.facts.spec.config.clone()), ..spec }
    }

    /// Returns what can replace `failed`: the recorded revisions `numbers`, and then the built-in plugin.
    pub(super) fn fallbacks(
        &self,
        failed: Option<&ActivePlugin>,
        numbers: [u64; 2],
        cx: &Context<'_>,
    ) -> Vec<Source> {
        let mut numbers = Vec::from(numbers);
        numbers.dedup();
        numbers.retain(|number| {
            *number > 0 && failed.is_some_and(|failed| self.can_replace(*number, failed, cx))
        });

        let mut sources: Vec<_> = numbers.into_iter().map(Source::Record).collect();
        if self.has_builtin && failed.is_none_or(|failed| !failed.builtin) {
            sources.push(Source::spec(PluginSpec::builtin(&self.name)));
        }
        sources
    }

    /// Whether a revision differs from `failed` in more than what is done with its results, so that it may work instead.
    /// Otherwise requests that make a policy fail could return it to mode `Warn`.
    pub(super) fn can_replace(&self, number: u64, failed: &ActivePlugin, cx: &Context<'_>) -> bool {
        let behaviour = |number| {
            let spec = self.recorded_spec(number, cx)?;
            Some(PluginSpec {
                failure_policy: None,
                mode: None,
                workloads: None,
                existing_violations: None,
                ..spec
            })
        };
        let is_same = behaviour(number).is_some_and(|spec| Some(spec) == behaviour(failed.number()));
        number != failed.number() && !is_same
    }
}
