//! Decides when the leader installs a module's CRDs: before the revision first decides, and whenever one is missing.

use super::{Action, Context, Lifecycle};
use orlop_plugin::Kind;
use orlop_plugin_api::PluginState;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::comparison::Mode;
use orlop_plugin_set::crds::{Changes, CrdError};
use std::time::{Duration, Instant};

const CHECK_INTERVAL: Duration = Duration::from_secs(9);

/// The latest check of the active revision's CRDs.
pub(super) struct CrdCheck {
    pub(super) at: Instant,
    pub(super) error: Option<CrdError>,
}

/// An outdated schema would prune what a controller writes. Other plugins do not wait: the revision that they replace may be
/// the admission plugin that denies the CRDs.
pub(super) fn needs_crds_first(plugin: &ActivePlugin) -> bool {
    plugin.manifest().kind == Kind::Controller
}

/// Whether the result of a staging is a new module that decides at once, and must be refused without its CRDs.
pub(in crate::manager) fn are_needed(life: &Lifecycle, serial: u64, plugin: &ActivePlugin) -> bool {
    life.is_new_module(serial, plugin)
        && needs_crds_first(plugin)
        && life.rollout.settings().next(None) != Some(Mode::Shadow)
}

/// Returns the periodic check, if it is due.
pub(super) fn check(life: &Lifecycle, cx: &Context<'_>) -> Option<Action> {
    let plugin = life.active()?;
    let is_recent = life.crd_check.as_ref().is_some_and(|check| cx.now < check.at + CHECK_INTERVAL);
    if plugin.manifest().custom_resource_definitions.is_empty() || is_recent || !life.is_settled() {
        return None;
    }

    let changes = match life.verdict.state() {
        // The user may have deleted a CRD to make way for the refused module.
        PluginState::Refused => return None,
        PluginState::Active if life.observed().pinned.is_none() => Changes::CreateAndUpdate,
        _ => Changes::CreateOnly,
    };
    Some(Action::InstallCrds { plugin: plugin.clone(), changes, promotion: None })
}
