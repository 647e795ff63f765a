//! A variant: what differs from the baseline in the scheduler's configuration and in the nodes.

mod nodes;
mod observed;

use crate::error::Error;
use crate::input::Queue;
use crate::span::Span;
use orlop_scheduler::profile_spec;
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// See the module.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Variant {
    /// Its name in the report.
    pub name: String,
    /// A KubeSchedulerConfiguration file that replaces the baseline's.
    pub scheduler_config: Option<PathBuf>,
    /// Plugins to enable, replace or configure, in every profile, and at most one planner.
    #[serde(default)]
    pub plugins: Vec<PluginChange>,
    /// Plugins to disable, in every profile.
    #[serde(default)]
    pub disable: Vec<String>,
    /// Nodes to add.
    #[serde(default)]
    pub add_nodes: Vec<NodeChange>,
    /// Nodes to remove.
    #[serde(default)]
    pub remove_nodes: Vec<NodeChange>,
    /// Nodes that are lost during the simulation.
    #[serde(default)]
    pub failures: Vec<Failure>,
    /// Queues to add, or to replace those of the same names.
    #[serde(default)]
    pub queues: Vec<Queue>,
    /// Whether all pods are bound as they were recorded. See [`Self::observed`].
    #[serde(skip)]
    pub is_observed: bool,
}

/// A plugin that a variant enables.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct PluginChange {
    /// The name of a plugin, or a `.wasm` file. A file replaces the plugin of the same name.
    pub name: String,
    /// Its score weight. The default is the current one, or 1.
    pub weight: Option<i64>,
    /// Its arguments, which replace the current ones.
    pub config: Option<Value>,
}

/// A number of nodes of one kind.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct NodeChange {
    /// How many.
    pub count: usize,
    /// The name of a node, or a label selector. The default is the most common size of node.
    pub like: Option<String>,
}

/// The loss of a node, or of all nodes in a zone.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct Failure {
    /// The name of a node, or a label selector.
    pub node: Option<String>,
    /// A value of the label `topology.kubernetes.io/zone`.
    pub zone: Option<String>,
    /// The time since the start.
    #[serde(default)]
    pub at: Span,
    /// The time until the nodes return. By default they do not.
    pub duration: Option<Span>,
}

impl PluginChange {
    /// Returns the file, if the change names one.
    #[must_use]
    pub fn file(&self) -> Option<&Path> {
        let path = Path::new(&self.name);
        let extension = path.extension().and_then(|extension| extension.to_str());
        let is_file = matches!(extension, Some("wasm" | "py" | "ts" | "mts" | "js" | "mjs"));
        (is_file || self.name.contains('/') || self.name == ".").then_some(path)
    }
}

impl Variant {
    /// Makes relative paths start from the directory of the file that defines the variant.
    pub(crate) fn resolve_paths(&mut self, file: &Path) {
        let directory = file.parent().unwrap_or(file);
        self.scheduler_config = self.scheduler_config.take().map(|path| directory.join(path));
        for plugin in &mut self.plugins {
            if let Some(path) = plugin.file() {
                plugin.name = directory.join(path).to_string_lossy().into_owned();
            }
        }
    }

    /// Applies the changes of plugins to a valid KubeSchedulerConfiguration. `names` has the name in the manifest for each
    /// of `plugins`.
    pub(crate) fn configure(&self, config: &mut Value, names: &[String]) -> Result<(), Error> {
        for (change, name) in self.plugins.iter().zip(names) {
            if change.weight.is_some_and(|weight| !(1..=1_000_000).contains(&weight)) {
                return Err(Error::Invalid(format!("the weight of {name} must be from 1 to 1000000")));
            }
            if change.config.as_ref().is_some_and(|config| !config.is_object()) {
                return Err(Error::Invalid(format!("the configuration of {name} must be an object")));
            }
            if self.disable.contains(name) {
                return Err(Error::Invalid(format!("{name} is both enabled and disabled")));
            }
        }
        if config["profiles"].as_array().is_none_or(Vec::is_empty) {
            config["profiles"] = json!([{}]);
        }
        for profile in config["profiles"].as_array_mut().into_iter().flatten() {
            self.disable.iter().for_each(|name| profile_spec::disable(profile, name));
            for (change, name) in self.plugins.iter().zip(names) {
                profile_spec::enable(profile, name, change.weight);
                change.config.iter().for_each(|args| profile_spec::configure(profile, name, args));
            }
        }
        Ok(())
    }
}
