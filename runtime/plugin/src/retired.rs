//! Recognizes modules of a form that this release no longer runs.
//!
//! A cluster can still store such a module. Its manifest stays readable, so that its kind, name, rules and finalizers
//! are known, but compiling it fails with [`PluginError::Retired`].

use crate::compile::read;
use crate::error::PluginError;
use crate::manifest::{Kind, Manifest};
use serde_json::Value;
use std::fmt;

/// A form of plugin that this release no longer runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retired {
    /// An admission plugin that exports version 1 of its interface.
    Admission1,
    /// A scheduler plugin for version 1 of its world.
    Scheduler1,
    /// A controller that is not a handler, but declares `primaries` or `queries`.
    PlansWithQueries,
}

impl Retired {
    /// The reason in conditions and Events.
    pub const REASON: &str = "RetiredWorld";

    /// Classifies a module by its manifest and its exports.
    pub(crate) fn of(manifest: &Manifest, exports: AdmissionExports) -> Option<Self> {
        match manifest.kind {
            // The exports decide, because the Rust SDK exports version 2 whichever version the manifest names.
            Kind::Admission if exports.version_1 && !exports.version_2 => Some(Self::Admission1),
            Kind::Scheduler if manifest.world.starts_with("orlop:scheduler/scheduler@1.") => {
                Some(Self::Scheduler1)
            }
            Kind::Controller if !manifest.is_handler() && has_handler_fields(manifest) => {
                Some(Self::PlansWithQueries)
            }
            _ => None,
        }
    }

    /// Names the form for users.
    #[must_use]
    pub const fn world(self) -> &'static str {
        match self {
            Self::Admission1 => "orlop:admission@1",
            Self::Scheduler1 => "orlop:scheduler@1",
            Self::PlansWithQueries => "orlop:controller@1 with `primaries` or `queries`",
        }
    }

    /// Tells the user how to rebuild the plugin, in sentences without a final period.
    #[must_use]
    pub fn steps(self) -> String {
        let note = match self {
            Self::Admission1 => {
                "A Rego policy only needs to be applied again. Without an SDK, implement orlop:admission@2"
            }
            Self::Scheduler1 => "Without an SDK, implement orlop:scheduler@2",
            Self::PlansWithQueries => {
                "The new module is a handler, which also prunes StatefulSets, NetworkPolicies and children that own \
                 data. To keep such a child, annotate it with orlop.dev/prune=false"
            }
        };
        format!(
            "Rebuild it with Orlop 0.4.0, which runs both the old and the new module: run `orlop plugin upgrade` in \
             its project, then `orlop plugin test`, `orlop plugin apply --shadow` and `orlop plugin promote`. {note}"
        )
    }
}

impl fmt::Display for Retired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let world = self.world();
        write!(f, "the module was built for {world}, which this release no longer runs. {}", self.steps())
    }
}

impl std::error::Error for Retired {}

/// Returns the form of a module if it is retired. Reads the manifest and the exports, and compiles nothing.
///
/// # Errors
/// Fails if the bytes are not WebAssembly, or lack a valid manifest.
pub fn retired(wasm: &[u8]) -> Result<Option<Retired>, PluginError> {
    Ok(read(wasm)?.retired)
}

/// Returns the retired worlds that a manifest may still name.
pub(crate) const fn worlds(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Scheduler => &["orlop:scheduler/scheduler@1.0.0"],
        Kind::Admission => &["orlop:admission/admission@1.0.0"],
        Kind::Controller | Kind::Cloud | Kind::Planner => &[],
    }
}

fn has_handler_fields(manifest: &Manifest) -> bool {
    let primaries = manifest.controller.as_ref().and_then(|section| section.0.get("primaries"));
    manifest.queries.is_some() || primaries.and_then(Value::as_array).is_some_and(|list| !list.is_empty())
}

/// The major versions of the admission interface that a module exports.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AdmissionExports {
    version_1: bool,
    version_2: bool,
}

impl AdmissionExports {
    /// Takes the name of a component's interface, or of a core function such as `orlop:admission/plugin@2.0.0#mutate`
    /// or `cm32p2|orlop:admission/plugin@2|mutate`.
    pub(crate) fn add(&mut self, export: &str) {
        let Some((_, version)) = export.split_once("orlop:admission/plugin@") else { return };
        match version.split(['.', '|']).next() {
            Some("1") => self.version_1 = true,
            Some("2") => self.version_2 = true,
            _ => {}
        }
    }
}
