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
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::Delta;
use orlop_controller_manager::Declaration;
use orlop_plugin::manifest::admission::OptIn;
use orlop_plugin::{Kind, Manifest};
use orlop_plugin_api::PluginStatus;
use parking_lot::Mutex;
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
    fn from_status(status: &PluginStatus) -> Option<Self> {
        let controller = status.controller.clone().filter(|_| status.kind == Kind::Controller.as_str());
        status.active_revision.map(|_| Self { plugin: status.plugin.clone(), controller })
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
        let status = match delta.new.as_deref().map(PluginStatus::of).transpose() {
            Ok(status) => status,
            // It keeps the names that it had.
            Err(error) => {
                return tracing::warn!(error = %ErrorChain(&error), "cannot read the names of a plugin");
            }
        };

        match status.as_ref().and_then(Names::from_status) {
            Some(names) => self.recorded.lock().insert(name.to_owned(), names),
            None => self.recorded.lock().remove(name),
        };

        let installed = status.map(|status| InstalledPlugin {
            object: name.to_owned(),
            kind: Kind::ALL.into_iter().find(|kind| kind.as_str() == status.kind),
            manifest: status.plugin,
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

    /// Returns the reserved names. Both names of an embedded plugin are its own.
    pub fn owners(&self) -> Owners {
        let embedded = self.embedded().iter();
        embedded.flat_map(|(object, it)| [(*object, *object), (it.names.plugin.as_str(), *object)]).collect()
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
    /// `NameTaken` or `ObjectNameTaken` if another plugin has one of them.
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
        let takes_object_name = |other: &str| takes_name && names.plugin == other && is_custom(other);

        for (other, theirs) in
            embedded.chain(users.clone()).chain(unloaded).filter(|(other, _)| *other != object)
        {
            let crossed = || takes_object_name(other).then_some(("name", names.plugin.as_str()));
            if let Some((what, name)) = names.shared(theirs).or_else(crossed) {
                return Err(StageError::NameTaken { what, name: name.to_owned(), object: other.to_owned() });
            }
        }

        let recorded = recorded.iter().map(|(other, theirs)| (other.as_str(), theirs));
        check_object_name(self.builtins, object, users.chain(recorded))
    }
}

/// Checks the object name of a Plugin against the names that the statuses of all `plugins` record. It needs no module.
///
/// # Errors
/// `ObjectNameTaken` if another plugin has that name in its manifest.
pub fn check_stored<'a>(
    builtins: Builtins,
    object: &str,
    plugins: impl IntoIterator<Item = &'a Object>,
) -> Result<(), StageError> {
    let named = |plugin: &'a Object| {
        let status = PluginStatus::of(plugin).inspect_err(
            |error| tracing::warn!(error = %ErrorChain(error), "cannot read the names of a plugin"),
        );
        Some((plugin.name(), Names::from_status(&status.ok()?)?))
    };
    let recorded: Vec<_> = plugins.into_iter().filter_map(named).collect();
    check_object_name(builtins, object, recorded.iter().map(|(other, theirs)| (*other, theirs)))
}

/// The name of a built-in plugin's object always refers to that plugin, so only two custom plugins can contest one.
fn check_object_name<'a>(
    builtins: Builtins,
    object: &str,
    mut others: impl Iterator<Item = (&'a str, &'a Names)>,
) -> Result<(), StageError> {
    let is_custom = |object: &str| builtins.iter().all(|(builtin, _)| *builtin != object);
    let owner =
        others.find(|(other, theirs)| theirs.plugin == object && *other != object && is_custom(other));

    match owner.filter(|_| is_custom(object)) {
        Some((other, _)) => {
            Err(StageError::ObjectNameTaken { name: object.to_owned(), object: other.to_owned() })
        }
        None => Ok(()),
    }
}
