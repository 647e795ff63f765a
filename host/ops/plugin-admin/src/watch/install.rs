//! Installs a project's module in the cluster, and reports the plugin's status.
//!
//! The object of a program holds its source files. The cluster reads any other module from a file in the project's own
//! directory, so the size limit of objects does not apply. An annotation tells which project a Plugin belongs to, even
//! after a restart.

use super::build::Module;
use super::crds;
use super::output::Output;
use crate::endpoints::{self, Change};
use crate::profiles::{self, DEFAULT_PROFILE};
use crate::spec::{ApplySettings, DEV_PROJECT, ModuleLocation, ResolvedSource, config_file};
use crate::{Environment, Session, Verdict, cluster, delete, lookup, replacement, stranded, upload};
use anyhow::{Context, Result, bail, ensure};
use orlop_plugin::{Digest, Manifest};
use orlop_plugin_api::{ConditionType, Plugin, PluginState, StoredSource};
use orlop_plugin_set::access;
use orlop_plugin_set::object::FinalizerPolicy;
use orlop_plugin_tools::project::{CONFIG_FILE, CRD_FILE, read_crds};
use orlop_scheduler::profile_spec;
use orlop_types::prelude::*;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

/// What the installations of all projects share.
pub(super) struct Cluster {
    session: Session,
    projects: BTreeSet<PathBuf>,
    modules: PathBuf,
    /// Held while a project claims a name or edits a profile.
    writing: Mutex<()>,
}

impl Cluster {
    pub(super) fn new(session: Session, projects: BTreeSet<PathBuf>, modules: PathBuf) -> Self {
        Self { session, projects, modules, writing: Mutex::default() }
    }

    pub(super) fn projects(&self) -> impl Iterator<Item = &Path> {
        self.projects.iter().map(PathBuf::as_path)
    }

    pub(super) const fn environment(&self) -> &Environment {
        &self.session.environment
    }

    fn modules_of(&self, project: &Path) -> PathBuf {
        self.modules.join(project_id(project))
    }

    fn project_of(&self, plugin: &Plugin) -> Option<&Path> {
        let id = plugin.annotation(DEV_PROJECT)?;
        self.projects().find(|project| project_id(project) == id)
    }
}

fn project_id(project: &Path) -> String {
    Digest::of(project.as_os_str().as_encoded_bytes()).hex()
}

/// A project's objects in the cluster.
pub(super) struct Installation<'a> {
    cluster: &'a Cluster,
    project: &'a Path,
    output: Output,
    /// The contents of `crd.yaml` that were last applied.
    crds: Vec<Value>,
    /// The contents of `config.yaml` that were last applied. Until they change, edits of `spec.config` are kept.
    config: Option<Value>,
    /// The same for `endpoints.yaml`.
    endpoints: Change,
    /// Whether the plugin was added to the default profile. That is done once, so that the user can disable it.
    was_enabled: bool,
    /// The status that was last printed.
    status: String,
    followed: Option<Followed>,
}

/// The Plugin whose status and log are shown.
struct Followed {
    name: String,
    _log: AbortOnDropHandle<()>,
}

impl<'a> Installation<'a> {
    pub(super) fn new(cluster: &'a Cluster, project: &'a Path, output: Output) -> Self {
        Self {
            cluster,
            project,
            output,
            crds: Vec::new(),
            config: None,
            endpoints: Change::Keep,
            was_enabled: false,
            status: String::new(),
            followed: None,
        }
    }

    /// Applies the module with the project's CRDs and configuration, and prints the resulting status.
    pub(super) async fn update(&mut self, module: Module) -> Result<Verdict> {
        let config = self.directory().map_or(Ok(None), read_config);
        let config = config.with_context(|| format!("cannot use {CONFIG_FILE}"))?;
        let crds = match &module.inspection.manifest.custom_resource_definitions[..] {
            [] => self.directory().map_or(Ok(Vec::new()), read_crds)?,
            carried => carried.to_vec(),
        };

        // The running revision may be an admission plugin that denies the CRDs. It must still be replaced, so only
        // the second attempt counts.
        let _ = self.apply_crds(&crds).await;
        self.apply_module(module, config).await?;
        self.apply_crds(&crds).await?;

        self.status.clear();
        self.refresh().await
    }

    /// Prints the status if it has changed, and enables a scheduler plugin once it runs. That may be long after the
    /// update, if the plugin was refused until the user configured it.
    pub(super) async fn refresh(&mut self) -> Result<Verdict> {
        let Some(Followed { name, .. }) = &self.followed else { return Ok(Verdict::Failure) };
        let Some(mut plugin) = self.cluster.session.plugins().get_opt(name).await? else {
            self.show(format!("plugin.orlop.dev/{name} was deleted; the next build installs it again")).await;
            return Ok(Verdict::Failure);
        };

        let is_running = match plugin.status.state {
            None | Some(PluginState::Loading) => return Ok(Verdict::Failure),
            Some(
                PluginState::Active
                | PluginState::Degraded
                | PluginState::Waiting
                | PluginState::Shadow
                | PluginState::Canary,
            ) => true,
            _ => false,
        };
        if is_running && !self.was_enabled && plugin.status.kind == "scheduler" {
            self.was_enabled = true;
            self.enable(&plugin).await?;
            plugin = self.cluster.session.plugins().get(name).await?;
        }

        self.show(describe(&plugin)).await;
        Ok(if is_running { Verdict::Success } else { Verdict::Failure })
    }

    /// Returns the directory of the optional files, which a single file does not have.
    fn directory(&self) -> Option<&Path> {
        (!super::is_single_file(self.project)).then_some(self.project)
    }

    async fn show(&mut self, status: String) {
        if status != self.status {
            self.output.print(&status).await;
            self.status = status;
        }
    }

    async fn enable(&self, plugin: &Plugin) -> Result<()> {
        if plugin.status.profiles.as_ref().is_some_and(|profiles| !profiles.is_empty()) {
            return Ok(());
        }

        let _writing = self.cluster.writing.lock().await;
        let edit = |spec: &mut Value, name: &str| profile_spec::enable(spec, name, None);
        let result =
            profiles::edit_and_wait(&self.cluster.session, plugin, DEFAULT_PROFILE, true, &edit).await;

        let advice =
            format!("cannot enable the plugin; try again with `orlop plugin enable {}`", plugin.name());
        ensure!(matches!(result.context(advice.clone())?, Verdict::Success), advice);
        self.output.print(&format!("enabled in {DEFAULT_PROFILE}")).await;
        Ok(())
    }

    async fn apply_crds(&mut self, crds: &[Value]) -> Result<()> {
        if !crds.is_empty() && crds != self.crds {
            crds::apply(&self.cluster.session.client, crds)
                .await
                .with_context(|| format!("cannot apply {CRD_FILE}"))?;
            self.output.print(&format!("applied {CRD_FILE}")).await;
            self.crds = crds.to_vec();
        }
        Ok(())
    }

    /// Writes the Plugin object, and waits until the cluster has accepted or refused it.
    async fn apply_module(
        &mut self,
        Module { wasm, inspection, program, .. }: Module,
        config: Option<Value>,
    ) -> Result<()> {
        let endpoints = self.directory().map_or(Ok(Change::Keep), endpoints::read_project)?;
        let session = &self.cluster.session;
        let writing = self.cluster.writing.lock().await;
        let name = cluster::object_name(session, &inspection.manifest.name).await?;
        if let Some(conflict) = replacement::conflict(session, &name, &inspection.manifest).await? {
            return Err(conflict.into());
        }
        let existing = self.claim(&name, &inspection.manifest).await?;

        let file = self.cluster.modules_of(self.project).join(format!("{}.wasm", inspection.digest.hex()));
        let path = file.to_str().context("the path of the data directory is not UTF-8")?;
        let source = program
            .map_or_else(|| ModuleLocation::File(path.to_owned()).locate(&session.environment, &wasm), Ok)?;
        let new_config = config.clone().filter(|_| config != self.config);

        // Writing the same module again would undo the user's rollback.
        let stored = StoredSource::deserialize(json!(source.source))?;
        let is_installed = existing.as_ref().is_some_and(|plugin| plugin.spec.source == stored);
        if is_installed && new_config.is_none() && endpoints == self.endpoints && self.followed.is_some() {
            self.output.print("the module is unchanged").await;
            return Ok(());
        }

        if source.interpreter.is_some() {
            self.upload(&source, existing.as_ref()).await?;
        } else {
            store_module(file.clone(), wasm).await.with_context(|| format!("cannot write {path}"))?;
        }
        let manifest = crate::kinds::resolve(&session.client, &inspection.manifest).await?;
        let settings = ApplySettings {
            config: new_config,
            endpoints: if endpoints == self.endpoints { Change::Keep } else { endpoints.clone() },
            grants: crate::delegation::without_any_role(access::needs(&manifest)),
            finalizers: Some(FinalizerPolicy::Remove),
            dev_project: Some(project_id(self.project)),
            ..ApplySettings::default()
        };
        let generation = cluster::write(session, &name, &inspection, &source, &settings).await?.generation;
        drop(writing);

        self.config = config;
        self.endpoints = endpoints;
        self.follow(&name);
        remove_other_modules(&file);

        // The user may change the object again before this module is active.
        let digest = inspection.digest.to_string();
        let is_expected = |plugin: &Plugin| {
            plugin.status.active_digest == digest || plugin.status.observed_generation > generation
        };
        cluster::settle(session, &name, generation, Duration::ZERO, is_expected).await.map(drop)
    }

    /// Uploads the chunks of a program, except those that the cluster keeps for the existing object.
    async fn upload(&self, program: &ResolvedSource, existing: Option<&Plugin>) -> Result<()> {
        let both = existing
            .and_then(|plugin| plugin.spec.source.program.as_ref())
            .zip(program.source.program.as_ref());

        if both.is_none_or(|(old, new)| old.interpreter != new.interpreter) {
            upload::interpreter(&self.cluster.session.client, program).await?;
        }
        if both.is_none_or(|(old, new)| old.dependencies != new.dependencies) {
            upload::upload(&self.cluster.session.client, &program.chunks).await?;
        }
        Ok(())
    }

    /// Checks that no other project has a plugin of this name, and deletes this project's plugin if it has another
    /// name or kind. Returns the project's remaining plugin.
    async fn claim(&mut self, name: &str, manifest: &Manifest) -> Result<Option<Plugin>> {
        let cluster = self.cluster;
        let all = lookup::all(&cluster.session).await?;

        let mut existing = all.iter().find(|plugin| plugin.name() == name).cloned();
        if let Some(owner) = existing.as_ref().and_then(|plugin| cluster.project_of(plugin))
            && owner != self.project
        {
            bail!(
                "the plugin in {} is also called {name}; rename one file, or change `name` in one manifest.json or orlop-plugin.json",
                owner.display()
            );
        }

        for plugin in all {
            if cluster.project_of(&plugin) == Some(self.project) && !is_same_plugin(&plugin, name, manifest) {
                existing.take_if(|_| plugin.name() == name);
                for change in delete::remove(&cluster.session, plugin).await? {
                    self.output.print(&change).await;
                }
            }
        }

        if existing.is_none() || self.followed.as_ref().is_none_or(|followed| followed.name != name) {
            self.config = None;
            self.endpoints = Change::Keep;
            self.was_enabled = false;
        }
        Ok(existing)
    }

    fn follow(&mut self, name: &str) {
        if self.followed.as_ref().is_none_or(|followed| followed.name != name) {
            let log = self.output.clone().follow_log(self.cluster.session.clone(), name.to_owned());
            self.followed =
                Some(Followed { name: name.to_owned(), _log: AbortOnDropHandle::new(tokio::spawn(log)) });
        }
    }
}

fn is_same_plugin(plugin: &Plugin, name: &str, manifest: &Manifest) -> bool {
    let manifest_name = &plugin.status.plugin;
    plugin.name() == name
        && plugin.spec.kind == manifest.kind.as_str()
        && (manifest_name.is_empty() || *manifest_name == manifest.name)
}

fn read_config(project: &Path) -> Result<Option<Value>> {
    let file = project.join(CONFIG_FILE);
    if !file.exists() {
        return Ok(None);
    }

    let config = config_file(&file.to_string_lossy())?;
    ensure!(config.is_object(), "expected a map, such as `limit: 3`");
    Ok(Some(config))
}

async fn store_module(file: PathBuf, wasm: Vec<u8>) -> Result<()> {
    let write = move || {
        file.parent().map_or(Ok(()), fs::create_dir_all)?;
        orlop_durable::write(&file, &wasm, orlop_durable::PUBLIC)
    };
    Ok(tokio::task::spawn_blocking(write).await??)
}

/// The cluster keeps its own copies for rollbacks. A file that cannot be removed is tried again after the next build.
fn remove_other_modules(current: &Path) {
    let entries = current.parent().into_iter().flat_map(fs::read_dir).flatten().flatten();
    for file in entries.map(|entry| entry.path()).filter(|file| file != current) {
        let _ = fs::remove_file(file);
    }
}

/// Summarizes a plugin's status in one line.
fn describe(plugin: &Plugin) -> String {
    let state = cluster::state_name(plugin);
    let mut line = format!("plugin.orlop.dev/{} is {state}", plugin.name());

    match plugin.status.active_revision {
        None | Some(0) => {}
        Some(revision) if plugin.status.is(&PluginState::Active) => {
            line += &format!(" (revision {revision})")
        }
        Some(revision) => line += &format!(" (revision {revision} is in use)"),
    }

    let message = &plugin.status.message;
    if !message.eq_ignore_ascii_case(state) {
        line += &format!(": {message}");
    }
    if plugin.status.find(&ConditionType::ConfigAccepted).is_some() {
        line += &format!("; the project's {CONFIG_FILE} sets the configuration");
    }
    let failures = plugin.status.find(&ConditionType::InputsHandled).map(|condition| &condition.message);
    if let Some(failures) = failures.filter(|_| !plugin.status.is(&PluginState::Refused)) {
        line += &format!("; {failures}");
    }
    if let Some(finalizers) = stranded::describe(plugin) {
        line += &format!("; {finalizers}");
    }
    line
}
