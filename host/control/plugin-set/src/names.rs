//! Ensures that plugin names are unique. The names of embedded plugins are reserved even if they are not running;
//! otherwise any plugin could take one after a restart. So are the names in the status of a plugin that has an active
//! revision, which this master may not have loaded yet.
//!
//! A name comes with the policy's settings for it, including its configuration, so a module's name is checked before it
//! first runs.

use super::object::{EmbeddedModule, StageError};
use super::set::PluginSets;
use crate::object::Builtins;
use orlop_client::Delta;
use orlop_controller_manager::Declaration;
use orlop_plugin::{Kind, Manifest};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The names of a plugin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    /// The name in profiles and policies.
    plugin: String,
    /// The controller name, which the controller manager uses.
    pub controller: Option<String>,
}

impl Names {
    pub fn of(manifest: &Manifest) -> Self {
        let declared = manifest.controller.as_ref().and_then(|s| Declaration::parse(&s.0).ok());
        Self { plugin: manifest.name.clone(), controller: declared.map(|d| d.name) }
    }

    /// Returns `None` if the plugin has no active revision.
    fn from_status(status: &Value) -> Option<Self> {
        let plugin = status["plugin"].as_str().filter(|_| status["activeRevision"].is_u64())?;
        let controller =
            status["controller"].as_str().filter(|_| status["kind"] == Kind::Controller.as_str());
        Some(Self { plugin: plugin.to_owned(), controller: controller.map(str::to_owned) })
    }

    /// Returns a name that both plugins have, if any.
    fn shared<'a>(&'a self, other: &Self) -> Option<(&'static str, &'a str)> {
        if self.plugin == other.plugin {
            return Some(("name", &self.plugin));
        }
        let controller = self.controller.as_deref().filter(|_| self.controller == other.controller);
        controller.map(|name| ("controller name", name))
    }
}

/// Tracks which plugin has which names.
pub struct NameRegistry {
    builtins: Builtins,
    /// The kinds and names of embedded plugins, by object name.
    embedded: OnceLock<BTreeMap<&'static str, (Kind, Names)>>,
    /// The names in the status of each plugin, by object name.
    recorded: Mutex<BTreeMap<String, Names>>,
    sets: PluginSets,
}

impl NameRegistry {
    /// Creates a registry of the embedded plugins and those in `sets`.
    pub const fn new(builtins: Builtins, sets: PluginSets) -> Self {
        Self { builtins, embedded: OnceLock::new(), recorded: Mutex::new(BTreeMap::new()), sets }
    }

    pub fn observe(&self, delta: &Delta) {
        let Some(object) = delta.latest() else { return };
        match delta.new.as_ref().and_then(|new| Names::from_status(&new.value_at("status"))) {
            Some(names) => self.recorded.lock().insert(object.name().to_owned(), names),
            None => self.recorded.lock().remove(object.name()),
        };
    }

    fn embedded(&self) -> &BTreeMap<&'static str, (Kind, Names)> {
        let read = |(object, module): &(&'static str, EmbeddedModule)| {
            let manifest = module.manifest()?;
            Some((*object, (manifest.kind, Names::of(&manifest))))
        };
        self.embedded.get_or_init(|| self.builtins.iter().filter_map(read).collect())
    }

    /// Returns the object names of the embedded plugins of a kind.
    pub fn embedded_of_kind(&self, kind: Kind) -> impl Iterator<Item = &'static str> {
        self.embedded().iter().filter(move |(_, (k, _))| *k == kind).map(|(object, _)| *object)
    }

    /// Returns the names that the embedded plugins have in profiles and policies.
    pub fn embedded_plugins(&self) -> impl Iterator<Item = &str> {
        self.embedded().values().map(|(_, names)| names.plugin.as_str())
    }

    /// Checks that a plugin may use these names.
    ///
    /// # Errors
    /// `NameTaken` if another plugin has one of them.
    pub fn check(&self, object: &str, names: &Names) -> Result<(), StageError> {
        let embedded = self.embedded().iter().map(|(other, (_, theirs))| (*other, theirs));
        let set = self.sets.borrow().clone();
        let candidates = set.candidates.values().map(|c| &c.plugin);
        let users = set.plugins.values().chain(candidates).filter(|other| !other.builtin);
        let users = users.map(|other| (other.object.as_str(), &other.facts.names));

        // Two plugins that have recorded the same names must not wait for each other.
        let recorded = self.recorded.lock();
        let is_new = recorded.get(object) != Some(names);
        let unloaded = recorded.iter().filter(|(other, _)| is_new && !set.plugins.contains_key(*other));
        let unloaded = unloaded.map(|(other, theirs)| (other.as_str(), theirs));

        for (other, theirs) in embedded.chain(users).chain(unloaded).filter(|(other, _)| *other != object) {
            if let Some((what, name)) = names.shared(theirs) {
                return Err(StageError::NameTaken { what, name: name.to_owned(), object: other.to_owned() });
            }
        }
        Ok(())
    }
}
