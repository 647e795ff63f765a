//! Finds the stored modules that this release would refuse, in a cluster that still runs the previous one.
//!
//! A module passes only if the master's own stages fetch and verify it, so every way in which those fail is a finding.
//!
//! The check only reads, and compiles nothing, so the new binary can run it beside a master. Each master must be checked,
//! because modules from files and registries are on its own disk.

use crate::manager::revisions::{self, is_owned};
use crate::manager::verify;
use crate::modules;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{Api, ApiClient, ApiError};
use orlop_plugin::{Digest, PluginError, Retired};
use orlop_plugin_api::{Plugin, PluginRevision, PluginStatus};
use orlop_plugin_set::names;
use orlop_plugin_set::object::{Builtins, Fetched, PluginSpec, StageError, unpack_text};
use orlop_plugin_set::policy::{self, PluginPolicy};
use orlop_plugin_set::replacement::{Builtin, NameConflict};
use std::error::Error;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// A module that this release would refuse.
#[derive(Debug)]
pub struct Finding {
    /// The name of the Plugin.
    pub plugin: String,
    /// The number of the PluginRevision, or `None` for the module that only the spec names.
    pub revision: Option<u64>,
    /// Whether the plugin runs the module or is about to. Otherwise only a rollback, or enabling the plugin, would.
    pub is_in_use: bool,
    /// Whether the Plugin is the object of a built-in plugin, which disabling it would turn off too.
    pub is_builtin_object: bool,
    pub problem: Problem,
}

/// Why a module would be refused.
#[derive(Debug)]
pub enum Problem {
    Retired(Retired),
    NameConflict(NameConflict),
    /// The Plugin is named like the module of another one.
    NameTaken(StageError),
    /// It cannot be fetched, or fails another check.
    Unloadable(Box<dyn Error + Send + Sync>),
}

impl From<StageError> for Problem {
    fn from(error: StageError) -> Self {
        match error {
            StageError::Plugin(PluginError::Retired(retired)) => Self::Retired(retired),
            error => Self::Unloadable(error.into()),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "plugin {}", self.plugin)?;
        if let Some(revision) = self.revision {
            write!(f, ", revision {revision}")?;
        }
        self.write_problem(f)?;

        match (self.is_in_use, self.is_builtin_object) {
            (false, _) => Ok(()),
            (true, false) => {
                write!(f, ".\n  If you no longer need the plugin, set its `spec.enabled` to false")
            }
            (true, true) => {
                write!(f, ".\n  To return to the built-in plugin, run `orlop plugin delete {}`", self.plugin)
            }
        }
    }
}

impl Finding {
    fn write_problem(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.problem {
            Problem::Retired(retired) if self.is_in_use => write!(
                f,
                ": the module was built for {}, which the new release does not run.\n  {}",
                retired.world(),
                retired.steps()
            ),
            Problem::Retired(retired) => write!(
                f,
                ": the module was built for {}. It is not in use, and cannot be activated again after the upgrade",
                retired.world()
            ),
            Problem::NameConflict(conflict) if self.is_in_use => write!(f, ": {conflict}"),
            Problem::NameConflict(_) => write!(
                f,
                ": the module would turn off the built-in plugin of that name. It is not in use, and cannot be \
                 activated again after the upgrade"
            ),
            Problem::NameTaken(error) => write!(f, ": {error}"),
            Problem::Unloadable(error) => write!(
                f,
                ": the new release could not load it after a restart: {}.\n  Correct that, or apply the plugin again",
                ErrorChain(error.as_ref())
            ),
        }
    }
}

/// Where the check reads modules from.
pub struct UpgradeCheck<'a> {
    pub client: &'a dyn ApiClient,
    /// The built-in plugins of this release.
    pub builtins: Builtins,
    /// The directory of the running master's [`ModuleStore`](crate::ModuleStore), if it is on this host.
    pub modules: Option<&'a Path>,
}

impl UpgradeCheck<'_> {
    /// Returns the findings of all Plugins.
    ///
    /// # Errors
    /// If the Plugins or their revisions cannot be listed.
    pub async fn run(&self) -> Result<Vec<Finding>, ApiError> {
        let plugins = Api::<Plugin>::all(self.client).undecoded().list().await?;
        let revisions = Api::<PluginRevision>::all(self.client).undecoded().list().await?;

        let mut findings = Vec::new();
        for plugin in &plugins {
            let owned = revisions.iter().filter(|revision| is_owned(revision, &plugin.meta().uid));
            findings.extend(self.of_plugin(plugin, owned).await);
            findings.extend(self.of_name(plugin, &plugins));
        }
        Ok(findings)
    }

    fn of_name(&self, plugin: &Object, all: &[Arc<Object>]) -> Option<Finding> {
        let error = names::check_stored(self.builtins, plugin.name(), all.iter().map(Arc::as_ref)).err()?;
        Some(Finding {
            plugin: plugin.name().to_owned(),
            revision: None,
            is_in_use: PluginSpec::of(plugin).ok().is_none_or(|spec| spec.is_enabled()),
            is_builtin_object: false,
            problem: Problem::NameTaken(error),
        })
    }

    async fn of_plugin(
        &self,
        plugin: &Object,
        revisions: impl Iterator<Item = &Arc<Object>>,
    ) -> Vec<Finding> {
        let finding = |revision, is_in_use, problem| Finding {
            plugin: plugin.name().to_owned(),
            revision,
            is_in_use,
            is_builtin_object: self.is_builtin_object(plugin),
            problem,
        };
        let status = match PluginStatus::of(plugin) {
            Ok(status) => status,
            Err(error) => return vec![finding(None, true, Problem::Unloadable(error.into()))],
        };

        // An invalid spec requests no module, and leaves the active revision running.
        let spec = PluginSpec::of(plugin).ok();
        let is_enabled = spec.as_ref().is_none_or(PluginSpec::is_enabled);
        let pinned = spec.as_ref().and_then(PluginSpec::pinned);
        let in_use = [status.active_revision, status.candidate_revision, pinned];

        let mut findings = Vec::new();
        let mut unexamined = spec.filter(|_| pinned.is_none());
        for revision in revisions {
            // A master also ignores a record that it cannot read, and loads the spec instead.
            let Some((recorded, module)) = revisions::read(revision) else { continue };
            let number = revisions::number_of(revision);
            let is_in_use = is_enabled && in_use.contains(&Some(number));
            if is_in_use || !is_enabled {
                unexamined = unexamined.filter(|spec| !has_module_of(&recorded, spec));
            }

            // Only a module that is in use is worth a request to a registry, or assembling a program.
            let module = module.or_else(|| self.stored_module(&recorded));
            if is_in_use || module.is_some() || recorded.source.chunks.is_some() {
                let problem = self.check(plugin, &recorded, module).await.err();
                findings.extend(problem.map(|problem| finding(Some(number), is_in_use, problem)));
            }
        }

        if let Some(spec) = unexamined {
            let problem = self.check(plugin, &spec, None).await.err();
            findings.extend(problem.map(|problem| finding(None, is_enabled, problem)));
        }

        // A module that is neither used nor loadable cannot be activated today either.
        findings.retain(|finding| finding.is_in_use || !matches!(finding.problem, Problem::Unloadable(_)));
        findings.sort_by_key(|finding| finding.revision.unwrap_or(u64::MAX));
        findings
    }

    fn is_builtin_object(&self, plugin: &Object) -> bool {
        self.builtins.iter().any(|(name, _)| *name == plugin.name())
    }

    fn stored_module(&self, recorded: &PluginSpec) -> Option<Fetched> {
        let directory = self.modules.filter(|_| recorded.source.is_fetched())?;
        modules::peek(directory, &recorded.digest).map(Fetched::owned)
    }

    /// Runs the first stages of loading, as a master does. Signatures are left out, because their rules do not change.
    async fn check(&self, plugin: &Object, spec: &PluginSpec, kept: Option<Fetched>) -> Result<(), Problem> {
        let Fetched { module, .. } = match kept {
            Some(kept) => kept,
            None => spec.source.fetch(self.builtins, Some(self.client)).await?,
        };

        let policy =
            PluginPolicy::parse(policy::DEFAULT).map_err(|error| Problem::Unloadable(error.into()))?;
        let (_, manifest) = verify(plugin.name(), spec, &policy, &module, None)?;

        let builtin = Builtin::find(self.builtins, plugin.name());
        builtin.map_or(Ok(()), |builtin| builtin.check(&manifest)).map_err(Problem::NameConflict)
    }
}

/// Whether a master would take the module of `spec` from the revision that records `recorded`.
fn has_module_of(recorded: &PluginSpec, spec: &PluginSpec) -> bool {
    if !spec.digest.is_empty() {
        return spec.digest == recorded.digest;
    }

    match &spec.source.inline {
        Some(text) => {
            unpack_text(text).is_ok_and(|module| Digest::of(&module).to_string() == recorded.digest)
        }
        None => spec.source == recorded.source,
    }
}

#[cfg(test)]
mod tests;
