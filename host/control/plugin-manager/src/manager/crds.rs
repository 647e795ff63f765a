//! Decides when the leader installs a module's CRDs: before the revision first decides, and whenever one is missing.

use super::report::State;
use super::stage::{Refusal, Stage};
use super::{PluginManager, Session, Staged};
use crate::comparison::Mode;
use crate::crds::{Changes, CrdError, Installation};
use crate::set::ActivePlugin;
use orlop_plugin::Kind;
use std::time::{Duration, Instant};

/// The manager does nothing else during an installation.
const TIMEOUT: Duration = Duration::from_secs(5);
/// At startup, writes wait for the manager to load the admission plugins, so it must not wait for a write.
const STARTUP_TIMEOUT: Duration = Duration::from_millis(500);
const CHECK_INTERVAL: Duration = Duration::from_secs(9);

/// The latest check of the active revision's CRDs.
pub(super) struct CrdCheck {
    at: Instant,
    pub(super) error: Option<CrdError>,
}

impl PluginManager {
    async fn install_crds(
        &self,
        session: &Session,
        plugin: &ActivePlugin,
        changes: Changes,
    ) -> Result<(), CrdError> {
        if !self.leads_for(plugin.manifest().kind) {
            return Ok(());
        }

        let installation = Installation {
            client: session.client.as_ref(),
            access: self.stager.access.as_ref(),
            plugin,
            changes,
        };
        let timeout = if *self.users_loaded.borrow() { TIMEOUT } else { STARTUP_TIMEOUT };
        installation.run(tokio::time::Instant::now() + timeout).await
    }

    /// Installs the CRDs of a controller that is about to decide, because an outdated schema would prune what it writes.
    /// Other plugins do not wait: the revision that they replace may be the admission plugin that denies the CRDs.
    pub(super) async fn prepare_crds(
        &self,
        session: &Session,
        plugin: &ActivePlugin,
    ) -> Result<(), CrdError> {
        if plugin.manifest().kind != Kind::Controller {
            return Ok(());
        }
        self.install_crds(session, plugin, Changes::CreateAndUpdate).await
    }

    /// Prepares the CRDs of a staged module that is about to become active, and refuses it if that fails.
    pub(super) async fn prepare_staged(&self, session: &Session, (name, serial, result): &mut Staged) {
        let Ok(plugin) = &result else { return };
        let progress = self.entries.lock().get(name).and_then(|entry| {
            let is_new = entry.agreed.digest != plugin.digest().to_string();
            let staging =
                entry.staging.as_ref().filter(|staging| staging.serial == *serial && !staging.at_once)?;
            (is_new && entry.rollout.next(None) != Some(Mode::Shadow)).then(|| staging.progress.clone())
        });

        if let Some(progress) = progress
            && let Err(error) = self.prepare_crds(session, plugin).await
        {
            let facts = Some(plugin.facts.clone());
            *result =
                Err(Refusal { error: error.into(), stage: Stage::Warm, facts, passed: progress.passed() });
        }
    }

    /// Installs the CRDs of the active revisions.
    pub(super) async fn check_crds(&self, session: &Session) {
        let mut due = Vec::new();
        for entry in self.entries.lock().values() {
            let Some(active) = &entry.active else { continue };
            let is_recent = entry.crd_check.as_ref().is_some_and(|check| check.at.elapsed() < CHECK_INTERVAL);
            if active.manifest().custom_resource_definitions.is_empty() || is_recent || !entry.is_settled() {
                continue;
            }

            let changes = match entry.standing.state {
                // The user may have deleted a CRD to make way for the refused module.
                State::Refused => continue,
                State::Active if entry.observed.pinned.is_none() => Changes::CreateAndUpdate,
                _ => Changes::CreateOnly,
            };
            due.push((active.clone(), changes));
        }

        for (plugin, changes) in due {
            let error = self.install_crds(session, &plugin, changes).await.err();
            self.with_entry(&plugin.object, |entry| {
                entry.crd_check = Some(CrdCheck { at: Instant::now(), error })
            });
        }
    }
}
