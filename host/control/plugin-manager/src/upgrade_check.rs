//! Finds the stored modules that this release would refuse, in a cluster that still runs the previous one.
//!
//! It only reads, and compiles nothing, so the new binary can run it beside a master. Each master must be checked,
//! because modules from files and registries are on its own disk.

use crate::manager::REVISIONS;
use crate::modules;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{ApiClient, ApiError, ListOptions};
use orlop_plugin::{Digest, Retired};
use orlop_plugin_set::names;
use orlop_plugin_set::object::{Builtins, Module, PLUGINS, PluginSpec, Source, StageError, unpack_text};
use orlop_plugin_set::replacement::{Builtin, NameConflict};
use serde::Deserialize;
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
    /// The module may have either problem.
    Unreadable(Box<dyn Error + Send + Sync>),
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
            Problem::Unreadable(error) => write!(
                f,
                ": cannot check whether the new release runs its module: {}.\n  Make the module available, or \
                 apply the plugin again",
                ErrorChain(error.as_ref())
            ),
        }
    }
}

/// The part of a PluginRevision's spec that locates its module.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Revision {
    revision: u64,
    digest: String,
    source: Source,
    module: String,
}

#[derive(Deserialize)]
struct RevisionObject {
    spec: Revision,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    active_revision: Option<u64>,
    candidate_revision: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PluginObject {
    status: Status,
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
        let plugins = self.client.list(&PLUGINS, &ListOptions::default()).await?.items;
        let revisions = self.client.list(&REVISIONS, &ListOptions::default()).await?.items;

        let mut findings = Vec::new();
        for plugin in &plugins {
            findings.extend(self.of_plugin(plugin, &owned_revisions(plugin, &revisions)).await);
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

    async fn of_plugin(&self, plugin: &Object, revisions: &[Revision]) -> Vec<Finding> {
        let finding = |revision, is_in_use, problem| Finding {
            plugin: plugin.name().to_owned(),
            revision,
            is_in_use,
            is_builtin_object: self.is_builtin_object(plugin),
            problem,
        };
        let status = match plugin.parse::<PluginObject>() {
            Ok(object) => object.status,
            Err(error) => return vec![finding(None, true, Problem::Unreadable(error.into()))],
        };

        // An invalid spec requests no module, and leaves the active revision running.
        let spec = PluginSpec::of(plugin).ok();
        let is_enabled = spec.as_ref().is_none_or(PluginSpec::is_enabled);
        let pinned = spec.as_ref().and_then(PluginSpec::pinned);
        let in_use = [status.active_revision, status.candidate_revision, pinned];

        let mut findings = Vec::new();
        // The new binary brings its own built-in modules.
        for revision in revisions.iter().filter(|revision| revision.source.builtin.is_none()) {
            let is_in_use = is_enabled && in_use.contains(&Some(revision.revision));
            let problem = match self.recorded_module(revision, is_in_use).await {
                Ok(Some(module)) => self.check(plugin, &module),
                Ok(None) => None,
                Err(error) => Some(Problem::Unreadable(error)),
            };
            findings.extend(problem.map(|problem| finding(Some(revision.revision), is_in_use, problem)));
        }

        if let Some(spec) = spec.filter(|spec| pinned.is_none() && !spec.is_builtin()) {
            let mut examined =
                revisions.iter().filter(|it| !is_enabled || in_use.contains(&Some(it.revision)));
            if !examined.any(|revision| has_module_of(revision, &spec)) {
                let problem = match self.fetch(&spec.source).await {
                    Ok(module) => self.check(plugin, &module),
                    Err(error) => Some(Problem::Unreadable(error)),
                };
                findings.extend(problem.map(|problem| finding(None, is_enabled, problem)));
            }
        }

        // A module that is neither used nor readable cannot be activated today either.
        findings.retain(|finding| finding.is_in_use || !matches!(finding.problem, Problem::Unreadable(_)));
        findings
    }

    fn is_builtin_object(&self, plugin: &Object) -> bool {
        self.builtins.iter().any(|(name, _)| *name == plugin.name())
    }

    /// Returns `None` for a module that is not in use, instead of asking a file or a registry, or assembling a program.
    async fn recorded_module(
        &self,
        revision: &Revision,
        is_in_use: bool,
    ) -> Result<Option<Module>, Box<dyn Error + Send + Sync>> {
        if !revision.module.is_empty() {
            return Ok(Some(Module::Bytes(unpack_text(&revision.module)?)));
        }
        if let Some(stored) = self.modules.and_then(|directory| modules::peek(directory, &revision.digest)) {
            return Ok(Some(Module::Bytes(stored)));
        }
        if (revision.source.is_fetched() || revision.source.program.is_some()) && !is_in_use {
            return Ok(None);
        }

        self.fetch(&revision.source).await.map(Some)
    }

    async fn fetch(&self, source: &Source) -> Result<Module, Box<dyn Error + Send + Sync>> {
        Ok(source.fetch(self.builtins, Some(self.client)).await?.module)
    }

    fn check(&self, plugin: &Object, module: &Module) -> Option<Problem> {
        // A module that is invalid is refused by the running release too.
        if let Ok(Some(retired)) = module.retired() {
            return Some(Problem::Retired(retired));
        }

        let builtin = Builtin::find(self.builtins, plugin.name())?;
        builtin.check(&module.manifest().ok()?).err().map(Problem::NameConflict)
    }
}

/// Returns the revisions that the plugin manager would accept for a Plugin, oldest first.
fn owned_revisions(plugin: &Object, all: &[Arc<Object>]) -> Vec<Revision> {
    let is_owned = |revision: &&Arc<Object>| {
        revision.meta().owner_references.iter().any(|owner| *owner.uid == *plugin.meta().uid)
    };
    let parsed = all.iter().filter(is_owned).filter_map(|revision| revision.parse::<RevisionObject>().ok());

    let mut revisions: Vec<_> = parsed.map(|object| object.spec).collect();
    revisions.sort_by_key(|revision| revision.revision);
    revisions
}

/// Whether a master would take the module of `spec` from this revision.
fn has_module_of(revision: &Revision, spec: &PluginSpec) -> bool {
    if !spec.digest.is_empty() {
        return spec.digest == revision.digest;
    }

    match &spec.source.inline {
        Some(text) => {
            unpack_text(text).is_ok_and(|module| Digest::of(&module).to_string() == revision.digest)
        }
        None => spec.source == revision.source,
    }
}

#[cfg(test)]
mod tests;
