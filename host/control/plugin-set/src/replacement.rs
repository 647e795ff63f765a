//! Which module may run in the Plugin object of a built-in plugin.
//!
//! A *replacement* has the kind and the manifest name of the built-in plugin. Any other module merely has an object of
//! the same name, and would turn the built-in plugin off by accident.

use crate::object::Builtins;
use orlop_plugin::{Kind, Manifest};

/// The identity of a built-in plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Builtin {
    /// The name of its Plugin object.
    pub object: &'static str,
    /// The name in its manifest.
    pub name: String,
    pub kind: Kind,
}

/// A module is not a replacement for the built-in plugin of its object. The author must change its manifest.
#[derive(Debug, thiserror::Error)]
#[error(
    "the name \"{object}\" belongs to the built-in {builtin_kind} plugin {builtin}, which the {kind} plugin \"{name}\" \
     would turn off; to run both, rename your plugin and its object; to replace the built-in plugin on purpose, build \
     a plugin of the kind {builtin_kind} with the name \"{builtin}\"; set the name with `manifestName` in \
     orlop-plugin.json, or with `name` if the project has a manifest.json",
    object = .builtin.object,
    builtin_kind = .builtin.kind,
    builtin = .builtin.name
)]
pub struct NameConflict {
    builtin: Builtin,
    name: String,
    kind: Kind,
}

impl Builtin {
    /// Returns the built-in plugin whose object has this name. This may decompress its module.
    #[must_use]
    pub fn find(builtins: Builtins, object: &str) -> Option<Self> {
        let (object, module) = builtins.iter().find(|(name, _)| *name == object)?;
        let Manifest { name, kind, .. } = module.manifest()?;
        Some(Self { object, name, kind })
    }

    /// Checks that a module is a replacement for this plugin.
    ///
    /// # Errors
    /// If it has another kind or name.
    pub fn check(&self, manifest: &Manifest) -> Result<(), NameConflict> {
        if manifest.kind == self.kind && manifest.name == self.name {
            return Ok(());
        }
        Err(NameConflict { builtin: self.clone(), name: manifest.name.clone(), kind: manifest.kind })
    }
}
