//! What plugins call themselves. A name belongs to one plugin; those of what the program carries are kept for it,
//! whether it runs or not, or else whoever comes first after a restart would have them.
//!
//! With a name goes what the operator's policy has for it, its configuration among it. So a module is checked before it
//! is run for the first time.

use super::manager::Builtins;
use super::object::StageError;
use super::set::PluginSets;
use orlop_controller_manager::Declaration;
use orlop_plugin::{Kind, Manifest};
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The names of a plugin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names {
    /// In profiles and policies.
    plugin: String,
    /// Of its controller, where it is one: the controller manager knows it by this one.
    controller: Option<String>,
}

impl Names {
    pub(crate) fn of(manifest: &Manifest) -> Self {
        let declared = manifest.controller.as_ref().and_then(|s| Declaration::parse(&s.0).ok());
        Self { plugin: manifest.name.clone(), controller: declared.map(|d| d.name) }
    }

    /// What both call themselves, if anything.
    fn shared<'a>(&'a self, other: &Self) -> Option<(&'static str, &'a str)> {
        if self.plugin == other.plugin {
            return Some(("name", &self.plugin));
        }
        let controller = self.controller.as_deref().filter(|_| self.controller == other.controller);
        controller.map(|name| ("controller name", name))
    }
}

/// Who has which names.
pub(crate) struct Register {
    builtins: Builtins,
    /// What the program carries, by object.
    carried: OnceLock<BTreeMap<&'static str, (Kind, Names)>>,
    sets: PluginSets,
}

impl Register {
    /// Of what the program carries, and what `sets` tells.
    pub(crate) const fn new(builtins: Builtins, sets: PluginSets) -> Self {
        Self { builtins, carried: OnceLock::new(), sets }
    }

    fn carried(&self) -> &BTreeMap<&'static str, (Kind, Names)> {
        let read = |(object, bytes): &(&'static str, &'static [u8])| {
            let manifest = orlop_plugin::manifest_of(bytes).ok()?;
            Some((*object, (manifest.kind, Names::of(&manifest))))
        };
        self.carried.get_or_init(|| self.builtins.iter().filter_map(read).collect())
    }

    /// Objects of the plugins of a kind that the program carries.
    pub(crate) fn carried_of_kind(&self, kind: Kind) -> impl Iterator<Item = &'static str> {
        self.carried().iter().filter(move |(_, (k, _))| *k == kind).map(|(object, _)| *object)
    }

    /// Whether a plugin may call itself so.
    ///
    /// # Errors
    /// `NameTaken` where another one does.
    pub(crate) fn check(&self, object: &str, names: &Names) -> Result<(), StageError> {
        let carried = self.carried().iter().map(|(other, (_, theirs))| (*other, theirs));
        let set = self.sets.borrow().clone();
        let candidates = set.candidates.values().map(|c| &c.plugin);
        let users = set.plugins.values().chain(candidates).filter(|other| !other.builtin);
        let users = users.map(|other| (other.object.as_str(), &other.facts.names));
        for (other, theirs) in carried.chain(users).filter(|(other, _)| *other != object) {
            if let Some((what, name)) = names.shared(theirs) {
                return Err(StageError::NameTaken { what, name: name.to_owned(), object: other.to_owned() });
            }
        }
        Ok(())
    }
}
