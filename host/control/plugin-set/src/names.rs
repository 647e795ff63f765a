//! Ensures that plugin names are unique. The names of embedded plugins are reserved even if they are not running;
//! otherwise any plugin could take one after a restart. So are the names in the status of a plugin that has an active
//! revision, which this master may not have loaded yet.
//!
//! A name comes with the policy's settings for it, including its configuration, so a module's name is checked before it
//! first runs. The policy may also use the name of an object, so a new plugin cannot take that for its manifest, or the
//! other way round.

use super::object::{EmbeddedModule, StageError};
use super::policy::{InstalledPlugin, Owners};
use super::set::PluginSets;
use crate::object::Builtins;
use orlop_client::Delta;
use orlop_controller_manager::Declaration;
use orlop_plugin::manifest::admission::OptIn;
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

/// What the manifest of an embedded plugin declares.
struct Embedded {
    kind: Kind,
    names: Names,
    opt_in: Option<OptIn>,
}

/// Tracks which plugin has which names.
pub struct NameRegistry {
    builtins: Builtins,
    /// By object name.
    embedded: OnceLock<BTreeMap<&'static str, Embedded>>,
    /// The names in the status of each plugin, by object name.
    recorded: Mutex<BTreeMap<String, Names>>,
    /// All Plugin objects, by name.
    objects: Mutex<BTreeMap<String, InstalledPlugin>>,
    sets: PluginSets,
}

impl NameRegistry {
    /// Creates a registry of the embedded plugins and those in `sets`.
    pub const fn new(builtins: Builtins, sets: PluginSets) -> Self {
        Self {
            builtins,
            embedded: OnceLock::new(),
            recorded: Mutex::new(BTreeMap::new()),
            objects: Mutex::new(BTreeMap::new()),
            sets,
        }
    }

    pub fn observe(&self, delta: &Delta) {
        let Some(object) = delta.latest() else { return };
        let name = object.name();
        let status = delta.new.as_ref().map(|new| new.value_at("status"));
        match status.as_ref().and_then(Names::from_status) {
            Some(names) => self.recorded.lock().insert(name.to_owned(), names),
            None => self.recorded.lock().remove(name),
        };

        let installed = status.map(|status| InstalledPlugin {
            object: name.to_owned(),
            manifest: status["plugin"].as_str().unwrap_or_default().to_owned(),
            kind: serde_json::from_value(status["kind"].clone()).ok(),
        });
        match installed {
            Some(plugin) => self.objects.lock().insert(name.to_owned(), plugin),
            None => self.objects.lock().remove(name),
        };
    }

    /// Returns the plugins that are embedded or have an object. A replaced built-in plugin is listed under both manifests.
    pub fn installed(&self) -> Vec<InstalledPlugin> {
        let embedded = self.embedded().iter().map(|(object, Embedded { kind, names, .. })| InstalledPlugin {
            object: (*object).to_owned(),
            manifest: names.plugin.clone(),
            kind: Some(*kind),
        });
        embedded.chain(self.objects.lock().values().cloned()).collect()
    }

    /// Returns whose the contested names are. Both names of an embedded plugin are its own. Earlier releases allowed an
    /// object to be named like the manifest of another plugin, and that name keeps referring to the other plugin.
    pub fn owners(&self) -> Owners {
        let recorded = self.recorded.lock();
        let contested = (recorded.iter().map(|(object, names)| (names.plugin.as_str(), object.as_str())))
            .filter(|(name, object)| name != object && recorded.contains_key(*name));
        let embedded = (self.embedded().iter())
            .flat_map(|(object, it)| [(*object, *object), (it.names.plugin.as_str(), *object)]);
        contested.chain(embedded).collect()
    }

    fn embedded(&self) -> &BTreeMap<&'static str, Embedded> {
        let read = |(object, module): &(&'static str, EmbeddedModule)| {
            let manifest = module.manifest()?;
            let opt_in = manifest.admission.as_ref().and_then(|admission| admission.opt_in);
            Some((*object, Embedded { kind: manifest.kind, names: Names::of(&manifest), opt_in }))
        };
        self.embedded.get_or_init(|| self.builtins.iter().filter_map(read).collect())
    }

    /// Returns the object names of the embedded plugins of a kind.
    pub fn embedded_of_kind(&self, kind: Kind) -> impl Iterator<Item = &'static str> {
        self.embedded().iter().filter(move |(_, it)| it.kind == kind).map(|(object, _)| *object)
    }

    /// Returns how a cluster opts in to an embedded plugin, if it has to, and the plugin's name in policies.
    pub fn opt_in(&self, object: &str) -> Option<(OptIn, &str)> {
        let embedded = self.embedded().get(object)?;
        Some((embedded.opt_in?, &embedded.names.plugin))
    }

    /// Checks that a plugin may use these names.
    ///
    /// # Errors
    /// `NameTaken` if another plugin has one of them.
    pub fn check(&self, object: &str, names: &Names) -> Result<(), StageError> {
        let embedded = self.embedded().iter().map(|(other, it)| (*other, &it.names));
        let set = self.sets.borrow().clone();
        let candidates = set.candidates.values().map(|c| &c.plugin);
        let users = set.plugins.values().chain(candidates).filter(|other| !other.builtin);
        let users = users.map(|other| (other.object.as_str(), &other.facts.names));

        // Two plugins that have recorded the same names must not wait for each other.
        let recorded = self.recorded.lock();
        let is_new = recorded.get(object) != Some(names);
        let unloaded = recorded.iter().filter(|(other, _)| is_new && !set.plugins.contains_key(*other));
        let unloaded = unloaded.map(|(other, theirs)| (other.as_str(), theirs));

        let takes_name = recorded.get(object).is_none_or(|own| own.plugin != names.plugin);
        let is_custom = |object: &str| !self.embedded().contains_key(object);
        let crossed = |other: &str, theirs: &Names| {
            if takes_name && names.plugin == other && is_custom(other) {
                return Some(("name", names.plugin.as_str()));
            }
            let takes_object = !recorded.contains_key(object) && theirs.plugin == object;
            (takes_object && is_custom(object) && is_custom(other)).then_some(("object name", object))
        };

        for (other, theirs) in embedded.chain(users).chain(unloaded).filter(|(other, _)| *other != object) {
            if let Some((what, name)) = names.shared(theirs).or_else(|| crossed(other, theirs)) {
                return Err(StageError::NameTaken { what, name: name.to_owned(), object: other.to_owned() });
            }
        }
        Ok(())
    }
}
