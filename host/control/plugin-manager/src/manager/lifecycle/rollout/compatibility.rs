//! Checks that a revision can be compared with the active one.

use orlop_controller_adapter::fields;
use orlop_plugin::Kind;
use orlop_plugin_set::rollout::RolloutError;
use orlop_plugin_set::sections;
use orlop_plugin_set::{ActivePlugin, PluginSet};
use orlop_scheduler::framework::Descriptor;
use orlop_scheduler_adapter::views;

pub(super) fn check(
    active: Option<&ActivePlugin>,
    candidate: &ActivePlugin,
    has_canary: bool,
    set: &PluginSet,
) -> Result<(), RolloutError> {
    let kind = candidate.manifest().kind;
    let other = set.candidates_of_kind(kind).find(|other| other.plugin.object != candidate.object);
    match (kind, other) {
        (Kind::Cloud, _) => return Err(RolloutError::Cloud),
        (Kind::Planner, _) if has_canary => return Err(RolloutError::PlannerCanary),
        (Kind::Planner, Some(other)) => {
            return Err(RolloutError::SecondPlanner { object: other.plugin.object.clone() });
        }
        _ => {}
    }

    let Some(active) = active else { return check_first(candidate, has_canary) };
    if active.manifest().kind != kind {
        return Err(RolloutError::DifferentKind { candidate: kind, active: active.manifest().kind });
    }
    check_declarations(active, candidate, has_canary)?;
    if has_canary { check_identity(active, candidate) } else { Ok(()) }
}

pub(super) fn check_canary(
    active: Option<&ActivePlugin>,
    candidate: &ActivePlugin,
) -> Result<(), RolloutError> {
    if candidate.manifest().kind == Kind::Planner {
        return Err(RolloutError::PlannerCanary);
    }
    active.map_or(Ok(()), |active| check_declarations(active, candidate, true))
}

/// Some hooks of a scheduler plugin have no neutral result with which its first revision could be compared.
fn check_first(candidate: &ActivePlugin, has_canary: bool) -> Result<(), RolloutError> {
    let left_out = candidate.left_out();
    let hooks = left_out.join(", ");
    if candidate.manifest().kind == Kind::Scheduler && left_out.len() == candidate.hooks().count() {
        return Err(RolloutError::OnlyExclusiveHooks { hooks });
    }
    if has_canary && !left_out.is_empty() {
        return Err(RolloutError::ExclusiveCanary { hooks });
    }
    Ok(())
}

/// A canary writes as the active revision's user.
fn check_identity(active: &ActivePlugin, candidate: &ActivePlugin) -> Result<(), RolloutError> {
    let binds = candidate.hooks().any(|hook| ["pre-bind", "bind"].contains(&hook));
    if binds && active.builtin != candidate.builtin {
        return Err(RolloutError::DifferentUser);
    }

    let writes = binds || candidate.manifest().kind == Kind::Controller;
    if writes && !active.builtin && !active.grants.iter().all(|grant| candidate.grants.contains(grant)) {
        return Err(RolloutError::DifferentGrants);
    }
    Ok(())
}

/// Checks that a candidate can be called with the input of the active revision.
fn check_declarations(
    active: &ActivePlugin,
    candidate: &ActivePlugin,
    has_canary: bool,
) -> Result<(), RolloutError> {
    let (as_shadow, as_canary) = if let (Some(a), Some(b)) = (descriptor(active), descriptor(candidate)) {
        let differs = active.manifest().scheduler != candidate.manifest().scheduler;
        (views::conflict(&a, &b), differs.then_some("scheduler"))
    } else if let (Ok(a), Ok(b)) =
        (sections::declaration(active.manifest()), sections::declaration(candidate.manifest()))
    {
        (fields::conflict(&a, &b, false), fields::conflict(&a, &b, true))
    } else {
        (None, None)
    };
    match (as_shadow, as_canary) {
        (Some(part), _) => Err(RolloutError::DifferentDeclaration { part }),
        (None, Some(part)) if has_canary => Err(RolloutError::DifferentCanary { part }),
        _ => Ok(()),
    }
}

/// Returns the descriptor of a scheduler plugin.
pub(super) fn descriptor(plugin: &ActivePlugin) -> Option<Descriptor> {
    let manifest = Some(plugin.manifest()).filter(|manifest| manifest.kind == Kind::Scheduler)?;
    sections::descriptor(manifest).ok()
}
