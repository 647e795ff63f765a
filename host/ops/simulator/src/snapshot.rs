//! Everything that a replay needs from a cluster, read through its API. It can be saved as JSON.

use crate::error::Error;
use crate::span::Span;
use crate::workload::ContextObject;
use orlop_apimachinery::json::items;
use orlop_apimachinery::{ErrorChain, Gvr, Object};
use orlop_batch::SUBMISSION_ANNOTATION;
use orlop_client::{ApiClient, DynamicApi, ListOptions};
use orlop_history::file::Recording;
use orlop_history::objects::{SCHEDULING_CONTEXT, Source};
use orlop_history::segment::Segment;
use orlop_history::{History, Millis};
use orlop_plugin::Manifest;
use orlop_plugin_api::{Plugin, PluginRevision, PluginStatus, SchedulerProfile};
use orlop_plugin_set::declarations::{Served, resolve_without_cluster};
use orlop_plugin_set::object::unpack_text;
use orlop_scheduler::config::renamed_file;
use orlop_scheduler::profile_spec;
use orlop_scheduler::projection::Projection;
use orlop_types::resources::{
    ADVANCE_RESERVATIONS, BATCH_QUEUES, NODES, PLUGIN_REVISIONS, PLUGINS, PODS, SCHEDULER_PROFILES,
    SCHEDULING_HISTORIES,
};
use orlop_types::{Decode, DecodeError, nullable};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The format that this release writes, and the newest that it reads.
const FORMAT: u32 = 1;

/// The active revision of a scheduler or planner plugin.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct ClusterPlugin {
    /// The name in its manifest.
    pub name: String,
    /// The digest of its module.
    pub digest: String,
    /// Whether the module is part of the cluster's binary.
    pub builtin: bool,
    /// The `spec.config` of its revision.
    pub config: Value,
    /// The module in base64, optionally compressed with gzip, if it is available.
    pub module: Option<String>,
}

impl ClusterPlugin {
    pub(crate) fn module(&self) -> Result<Option<Vec<u8>>, Error> {
        let decoded = self.module.as_deref().map(unpack_text).transpose();
        decoded.map_err(|error| Error::Invalid(format!("the module of {} is damaged: {error}", self.name)))
    }
}

/// See the module.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Snapshot {
    kind: String,
    format: u32,
    pub(crate) from: Millis,
    pub(crate) until: Millis,
    pub(crate) notes: Vec<String>,
    pub(crate) scheduler_config: Option<String>,
    /// The accepted specs of SchedulerProfiles, by name.
    pub(crate) profiles: BTreeMap<String, Value>,
    /// The active scheduler plugins, and the planner if pods were queued.
    pub plugins: Vec<ClusterPlugin>,
    /// The name of that planner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) planner: Option<String>,
    /// The built-in plugins that are turned off.
    pub(crate) disabled: Vec<String>,
    pub(crate) objects: Vec<ContextObject>,
    pub(crate) history: History,
    /// Whether it is from `orlop attach observe`, so that other schedulers placed its pods.
    #[serde(skip)]
    pub(crate) is_observed: bool,
}

impl From<Recording> for Snapshot {
    fn from(mut recording: Recording) -> Self {
        Self {
            from: recording.from,
            until: recording.until,
            notes: recording.notes(),
            objects: std::mem::take(&mut recording.history.objects),
            history: recording.history,
            is_observed: true,
            ..Self::default()
        }
    }
}

/// A saved snapshot cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error("the saved history is damaged: {0}")]
    Damaged(#[from] serde_json::Error),
    #[error("the history was saved in format {0} by a later release; this one reads format {FORMAT}")]
    NewerFormat(u32),
}

impl Snapshot {
    pub(crate) const KIND: &str = "SchedulingSnapshot";

    pub(crate) fn from_json(text: &str) -> Result<Self, SnapshotError> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
        }
        match serde_json::from_str::<Header>(text)?.format {
            format if format > FORMAT => Err(SnapshotError::NewerFormat(format)),
            _ => Ok(serde_json::from_str(text)?),
        }
    }

    /// Reads the history of the `window` before `now`, and the current configuration of the scheduler.
    ///
    /// # Errors
    /// If a request fails, for example for lack of permission.
    pub async fn fetch(client: &dyn ApiClient, window: Span, now: jiff::Timestamp) -> Result<Self, Error> {
        let mut notes = Vec::new();
        let (plugins, disabled) = plugins(client, "scheduler", &mut notes).await?;
        let mut this = Self {
            kind: Self::KIND.to_owned(),
            format: FORMAT,
            from: now.as_millisecond() - window.0.cast_signed(),
            until: now.as_millisecond(),
            notes,
            scheduler_config: None,
            profiles: BTreeMap::new(),
            plugins,
            planner: None,
            disabled,
            objects: Vec::new(),
            history: History::default(),
            is_observed: false,
        };
        this.fetch_history(client).await?;
        for profile in list(client, &SCHEDULER_PROFILES, &ListOptions::default()).await? {
            let decoded = or_note(SchedulerProfile::decode(&profile), &mut this.notes);
            let accepted = decoded.and_then(|it| it.status.accepted).filter(Value::is_object);
            this.profiles.extend(accepted.map(|spec| (profile.name().to_owned(), spec)));
        }
        this.replace_object_names(client).await?;
        for Source { api_version, resource, fields, .. } in &SCHEDULING_CONTEXT {
            this.fetch_objects(client, api_version, resource, &ListOptions::default(), fields).await?;
        }
        if this.history.templates.iter().any(|template| template.get().contains(SUBMISSION_ANNOTATION)) {
            this.fetch_batch_queue(client).await?;
        }
        Ok(this)
    }

    /// Profiles may call a plugin by the name of its object, which a simulation does not have.
    async fn replace_object_names(&mut self, client: &dyn ApiClient) -> Result<(), Error> {
        let mut aliases = BTreeMap::new();
        for plugin in list(client, &PLUGINS, &ListOptions::default()).await? {
            let Some(status) = or_note(PluginStatus::of(&plugin), &mut self.notes) else { continue };
            if status.kind == "scheduler" && self.plugins.iter().all(|other| other.name != plugin.name()) {
                aliases.insert(plugin.name().to_owned(), status.plugin);
            }
        }

        for spec in self.profiles.values_mut() {
            profile_spec::rename(spec, &aliases);
        }
        // A malformed file is reported when it is used.
        if let Some(Ok(renamed)) = self.scheduler_config.as_deref().map(|file| renamed_file(file, &aliases)) {
            self.scheduler_config = Some(renamed);
        }
        Ok(())
    }

    async fn fetch_batch_queue(&mut self, client: &dyn ApiClient) -> Result<(), Error> {
        for gvr in [&BATCH_QUEUES, &ADVANCE_RESERVATIONS] {
            self.fetch_objects(client, &gvr.api_version(), &gvr.resource, &ListOptions::default(), &["spec"])
                .await?;
        }
        // A custom planner replaces the built-in one.
        let (planners, _) = plugins(client, "planner", &mut self.notes).await?;
        let planner = planners.into_iter().min_by_key(|planner| planner.builtin);
        self.planner = planner.as_ref().map(|planner| planner.name.clone());
        self.plugins.extend(planner);
        Ok(())
    }

    /// Returns the arguments that the first SchedulerProfile with any has for a plugin, or null.
    #[must_use]
    pub fn profile_arguments(&self, plugin: &str) -> &Value {
        let mut configs = self.profiles.values().flat_map(|spec| items(&spec["pluginConfig"]));
        configs.find(|config| config["name"] == plugin).map_or(&Value::Null, |config| &config["args"])
    }

    /// Adds the objects that the cluster's custom plugins and these further modules watch.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn fetch_watched(
        &mut self,
        client: &dyn ApiClient,
        mut modules: Vec<Vec<u8>>,
    ) -> Result<(), Error> {
        modules.extend(self.plugins.iter().filter_map(|plugin| plugin.module().ok()?));
        let manifests: Vec<_> =
            modules.iter().filter_map(|wasm| orlop_plugin::manifest_of(wasm).ok()).collect();
        let served = if manifests.iter().all(|manifest| manifest.kinds.is_empty()) {
            Served::default()
        } else {
            let resources = client.resources().await;
            Served::discovered(
                &resources.map_err(|source| Error::Api { resource: "resources".to_owned(), source })?,
            )
        };

        // A simulation has no CRDs, so it can have another name for the resource of a kind.
        let watches = |manifest: Manifest| manifest.scheduler.into_iter().flat_map(|section| section.watches);
        let pairs =
            |declared| watches(served.resolve(declared)).zip(watches(resolve_without_cluster(declared)));
        let pairs: Vec<_> = manifests.iter().flat_map(pairs).collect();
        for (watch, simulated) in &pairs {
            match watch.resource.as_str() {
                // The simulated ones are passed to the plugin instead.
                "pods" | "nodes" => {}
                "secrets" => {
                    self.notes.push("A plugin watches Secrets, and sees none in a simulation.".to_owned())
                }
                resource => {
                    let (namespace, label_selector) = (watch.namespace.clone(), watch.label_selector.clone());
                    let options = ListOptions { namespace, label_selector, ..ListOptions::default() };
                    let first = self.objects.len();
                    self.fetch_objects(client, &watch.api_version, resource, &options, &[]).await?;
                    for object in &mut self.objects[first..] {
                        object.resource.clone_from(&simulated.resource);
                    }
                }
            }
        }
        Ok(())
    }

    /// Without `fields`, it keeps whole objects.
    async fn fetch_objects(
        &mut self,
        client: &dyn ApiClient,
        api_version: &str,
        resource: &str,
        options: &ListOptions,
        fields: &[&str],
    ) -> Result<(), Error> {
        let projection =
            Projection::new(fields.iter().copied().chain(["metadata.namespace", "metadata.name"]));
        for object in list(client, &Gvr::from_api_version(api_version, resource), options).await? {
            let whole = object.to_unmanaged_value();
            let object = if fields.is_empty() { whole } else { projection.apply(&whole) };
            self.objects.push(ContextObject {
                api_version: api_version.to_owned(),
                resource: resource.to_owned(),
                object,
            });
        }
        Ok(())
    }

    /// Merges the segments with the pods and nodes that exist now. Those cover what has not changed for a long time, and
    /// the last seconds, which are not written yet.
    async fn fetch_history(&mut self, client: &dyn ApiClient) -> Result<(), Error> {
        let all = ListOptions::default();
        let mut segments = Vec::new();
        for object in list(client, &SCHEDULING_HISTORIES, &all).await? {
            match Segment::decode(&object) {
                Ok(segment) => segments.push(segment),
                Err(error) => self.notes.push(format!(
                    "The segment {} is left out: {}.",
                    object.name(),
                    ErrorChain(&error)
                )),
            }
        }
        let Some(oldest) = segments.iter().map(|segment| segment.from).min() else {
            return Err(Error::Invalid(
                "the cluster has no scheduling history: it is less than a minute old, or runs with --history-size 0".into(),
            ));
        };
        // The masters' clocks can be ahead of this host's.
        self.until = segments.iter().map(|segment| segment.until + 1000).fold(self.until, Millis::max);
        if oldest > self.from {
            let length = Span(self.until.abs_diff(oldest));
            self.notes.push(format!("The history covers only the last {length}."));
            self.from = oldest;
        }
        let mut current = History::default();
        let pods = list(client, &PODS, &all).await?;
        pods.iter().for_each(|pod| current.add_pod(pod));
        list(client, &NODES, &all).await?.iter().for_each(|node| current.add_node(node, false, self.until));
        self.scheduler_config = segments.last().and_then(|segment| segment.history.scheduler_config.clone());
        self.history = History::merge(segments.into_iter().map(|segment| segment.history).chain([current]));

        let existing: BTreeSet<&str> = pods.iter().map(|pod| pod.uid()).collect();
        let History { pods: records, starts, .. } = &mut self.history;
        for pod in
            records.iter_mut().filter(|pod| pod.ended.is_none() && !existing.contains(pod.uid.as_str()))
        {
            // It was deleted while nothing recorded, or a moment ago.
            let last_seen = pod.bound.as_ref().map_or(pod.arrived, |(at, _)| *at);
            pod.ended =
                Some(starts.iter().copied().filter(|start| *start > last_seen).min().unwrap_or(self.until));
        }
        records.retain(|pod| pod.ended.is_none_or(|ended| ended > self.from));
        Ok(())
    }
}

/// A Plugin or a PluginRevision with its whole spec. The types of these kinds leave out the module.
#[derive(Deserialize)]
struct WithSpec {
    #[serde(default)]
    spec: Value,
}

/// The fields that the specs of both kinds have.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ModuleSpec {
    #[serde(deserialize_with = "nullable")]
    module: String,
    #[serde(deserialize_with = "nullable")]
    source: ModuleSource,
    config: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ModuleSource {
    #[serde(deserialize_with = "nullable")]
    inline: String,
    #[serde(deserialize_with = "nullable")]
    builtin: String,
}

/// Returns the active plugins of a kind, and the names of all plugins that are turned off.
async fn plugins(
    client: &dyn ApiClient,
    kind: &str,
    notes: &mut Vec<String>,
) -> Result<(Vec<ClusterPlugin>, Vec<String>), Error> {
    let all = ListOptions::default();
    let mut revisions = BTreeMap::new();
    for object in list(client, &PLUGIN_REVISIONS, &all).await? {
        let Some(PluginRevision { spec, .. }) = or_note(PluginRevision::decode(&object), notes) else {
            continue;
        };
        revisions.entry((spec.plugin, u64::try_from(spec.revision).ok())).or_insert(object);
    }

    let mut plugins = Vec::new();
    let mut disabled = Vec::new();
    for object in list(client, &PLUGINS, &all).await? {
        let Some(Plugin { spec, status, .. }) = or_note(Plugin::decode(&object), notes) else { continue };
        if !spec.is_enabled() {
            disabled.extend(Some(status.plugin).filter(|name| !name.is_empty()));
            continue;
        }
        if status.kind != kind || status.active_digest.is_empty() {
            continue;
        }

        let revision = revisions.get(&(object.name().to_owned(), status.active_revision));
        let (resource, active) =
            revision.map_or((&PLUGINS, &object), |revision| (&PLUGIN_REVISIONS, revision));
        let unreadable = |error| DecodeError::new(resource, active, error);
        let whole = WithSpec::deserialize(active.to_value()).map_err(unreadable);
        let Some(WithSpec { mut spec }) = or_note(whole, notes) else { continue };
        // Without the module, the simulator asks for --module, and only if a profile enables the plugin.
        let _ = orlop_plugin_set::object::embed_module(client, &mut spec).await;

        let spec = ModuleSpec::deserialize(spec).map_err(unreadable);
        let Some(ModuleSpec { module, source, config }) = or_note(spec, notes) else { continue };
        plugins.push(ClusterPlugin {
            name: status.plugin,
            digest: status.active_digest,
            builtin: !source.builtin.is_empty(),
            config,
            module: [module, source.inline].into_iter().find(|module| !module.is_empty()),
        });
    }
    Ok((plugins, disabled))
}

/// An object that cannot be read is left out of the snapshot, with one note.
fn or_note<T>(decoded: Result<T, DecodeError>, notes: &mut Vec<String>) -> Option<T> {
    let note = match decoded {
        Ok(object) => return Some(object),
        Err(error) => format!("An object is left out: {}.", ErrorChain(&error)),
    };

    if !notes.contains(&note) {
        notes.push(note);
    }
    None
}

/// Returns the objects in the order of their names.
async fn list(client: &dyn ApiClient, gvr: &Gvr, options: &ListOptions) -> Result<Vec<Arc<Object>>, Error> {
    let listed = DynamicApi::dynamic(client, gvr, "").list_matching(options).await;
    let mut objects = listed.map_err(|source| Error::Api { resource: gvr.resource.to_string(), source })?;
    objects.sort_by(|a, b| (a.namespace(), a.name()).cmp(&(b.namespace(), b.name())));
    Ok(objects)
}
