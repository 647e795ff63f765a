//! Decides when the leader installs a module's CRDs: before the revision first decides, and whenever one is missing.

use super::request::StagingMode;
use super::{Action, Context, Lifecycle};
use crate::manager::report::State;
use orlop_plugin::Kind;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::comparison::Mode;
use orlop_plugin_set::crds::{Changes, CrdError};
use std::time::{Duration, Instant};

const CHECK_INTERVAL: Duration = Duration::from_secs(9);

/// The latest check of the active revision's CRDs.
pub(super) struct CrdCheck {
    at: Instant,
    pub(super) error: Option<CrdError>,
}

/// An outdated schema would prune what a controller writes. Other plugins do not wait: the revision that they replace may be
/// the admission plugin that denies the CRDs.
pub(super) fn needs_crds_first(plugin: &ActivePlugin) -> bool {
    plugin.manifest().kind == Kind::Controller
}

impl Lifecycle {
    /// Whether the result of a staging is a new module that decides at once, and must be refused without its CRDs.
    pub(in crate::manager) fn needs_crds(&self, serial: u64, plugin: &ActivePlugin) -> bool {
        let staging = self.request.staging.as_ref();
        staging.is_some_and(|staging| staging.serial == serial && staging.mode == StagingMode::Rollout)
            && needs_crds_first(plugin)
            && self.agreement.agreed.digest != plugin.digest().to_string()
            && self.object.rollout.next(None) != Some(Mode::Shadow)
    }

    pub(super) fn check_crds(&mut self, cx: &Context<'_>) {
        let Some(plugin) = self.active().cloned() else { return };
        let is_recent = self.crd_check.as_ref().is_some_and(|check| cx.now < check.at + CHECK_INTERVAL);
        if plugin.manifest().custom_resource_definitions.is_empty() || is_recent || !self.is_settled() {
            return;
        }

        let changes = match self.status.state {
            // The user may have deleted a CRD to make way for the refused module.
            State::Refused => return,
            State::Active if self.agreement.observed.pinned.is_none() => Changes::CreateAndUpdate,
            _ => Changes::CreateOnly,
        };
        self.actions.push(Action::InstallCrds { plugin, changes, promotion: None });
    }

    pub(super) fn note_crds(&mut self, result: Result<(), CrdError>, cx: &Context<'_>) {
        self.crd_check = Some(CrdCheck { at: cx.now, error: result.err() });
    }
}
