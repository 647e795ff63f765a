//! The plugin manifest: JSON in the custom section `orlop:manifest`.
//!
//! The parser is strict. It rejects unknown fields and kinds, unsupported major versions of a world, and empty or
//! overlong names and lists, and reports the path of the invalid field. A plugin gets only what its manifest declares.

pub mod admission;
pub mod cloud;
pub mod controller;
mod extensions;
mod filter;
pub(crate) mod kinds;
mod matching;
mod omissions;
pub mod policy;
pub mod scheduler;

use crate::limits::Limits;
use crate::nearest::hinted;
use crate::retired;
pub use admission::AdmissionManifest;
pub use cloud::CloudManifest;
pub use controller::ControllerManifest;
pub use extensions::{Metric, MetricKind};
pub use kinds::{DeclaredKind, KindScope};
use orlop_queries::DeclaredQueries;
pub use scheduler::SchedulerManifest;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// Name of the custom section.
pub const SECTION: &str = "orlop:manifest";

/// The maximum size of a manifest in bytes.
pub const MAX_BYTES: usize = 256 << 10;

/// The maximum length of any list in a manifest.
pub const MAX_ITEMS: usize = 256;

/// The maximum length of any name, pattern or path in a manifest, in bytes.
pub const MAX_TEXT: usize = 512;

/// An invalid manifest. No variant is retryable: the author must fix the plugin.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// There is no section.
    #[error("the plugin has no manifest (custom section \"{SECTION}\")")]
    Missing,
    /// There is more than one section.
    #[error("the plugin has more than one manifest (custom section \"{SECTION}\")")]
    Repeated,
    /// The section is too large.
    #[error("the manifest is {size} bytes, which exceeds the limit of {MAX_BYTES}")]
    TooLarge {
        /// The size of the section in bytes.
        size: usize,
    },
    /// The JSON is invalid, or a field is unknown, missing or of the wrong type.
    #[error("the manifest cannot be read: {message}")]
    Syntax {
        /// The parser's message, with the position.
        message: String,
    },
    /// A field has an invalid value.
    #[error("the manifest is invalid: {path}: {message}")]
    Field {
        /// Path of the field, such as `admission.rules[0].operations`.
        path: String,
        /// What is wrong.
        message: String,
    },
    /// The plugin was built for a world that this host does not serve.
    #[error("the plugin was built for world {found}, but this host serves {served}")]
    World {
        /// The world in the manifest.
        found: String,
        /// The supported worlds.
        served: String,
    },
}

/// The kind of a plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Chooses nodes for pods.
    Scheduler,
    /// Plans writes in response to changes.
    Controller,
    /// Mutates and validates API requests.
    Admission,
    /// Calls the API of a cloud provider.
    Cloud,
    /// Decides which queued jobs start.
    Planner,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 5] =
        [Self::Scheduler, Self::Controller, Self::Admission, Self::Cloud, Self::Planner];

    /// Returns the supported worlds of this kind, each in its newest minor version.
    #[must_use]
    pub const fn worlds(self) -> &'static [&'static str] {
        match self {
            Self::Scheduler => &["orlop:scheduler/scheduler@2.0.0", "orlop:scheduler/scheduler-full@2.0.0"],
            Self::Controller => &["orlop:controller/controller@1.0.0", "orlop:handler/controller@1.0.0"],
            Self::Admission => &["orlop:admission/admission@2.0.0"],
            Self::Cloud => &["orlop:cloud/cloud@1.0.0"],
            Self::Planner => &["orlop:planner/planner@1.0.0"],
        }
    }

    /// Returns the name used in manifests.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Scheduler => "scheduler",
            Self::Controller => "controller",
            Self::Admission => "admission",
            Self::Cloud => "cloud",
            Self::Planner => "planner",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A versioned world name, such as `orlop:admission/admission@2.0.0`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorldRef {
    /// Package and world, such as `orlop:admission/admission`.
    pub path: String,
    /// Major, minor, patch.
    pub version: (u64, u64, u64),
}

impl WorldRef {
    /// Parses `package:name/world@1.2.3`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (path, version) = text.split_once('@')?;
        let mut parts = version.split('.').map(str::parse::<u64>);
        let version = (parts.next()?.ok()?, parts.next()?.ok()?, parts.next()?.ok()?);
        if parts.next().is_some() || path.is_empty() {
            return None;
        }
        Some(Self { path: path.to_owned(), version })
    }

    /// Whether a host that serves `self` can run a plugin built for `plugin`. The world and major version must match,
    /// and the plugin's version must not be newer than the host's.
    #[must_use]
    pub fn serves(&self, plugin: &Self) -> bool {
        self.path == plugin.path && self.version.0 == plugin.version.0 && self.version.1 >= plugin.version.1
    }
}

/// A plugin's manifest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Manifest {
    /// Always 1.
    pub manifest_version: u32,
    /// The name by which profiles and policies refer to the plugin, such as `NodeResourcesFit`.
    pub name: String,
    /// The plugin's own version. Informational.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// A one-line description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Determines which of the sections below is present. A planner has none.
    pub kind: Kind,
    /// The world that it was built for, such as `orlop:admission/admission@2.0.0`.
    pub world: String,
    /// Schema of the configuration; without one, only an empty configuration is accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_schema: Option<serde_json::Value>,
    /// The requested limits. The operator may grant less.
    #[serde(default, skip_serializing_if = "RequestedLimits::is_default")]
    pub limits: RequestedLimits,
    /// The requested WASI features, if the plugin imports WASI.
    #[serde(default, skip_serializing_if = "RequestedWasi::is_default")]
    pub wasi: RequestedWasi,
    /// The kinds that the host looks up in the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<DeclaredKind>,
    /// RBAC rules for access beyond the plugin's declared inputs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub permissions: Vec<Permission>,
    /// Present if the plugin can return queries instead of a decision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queries: Option<DeclaredQueries>,
    /// The plugin's own metrics.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub metrics: Vec<Metric>,
    /// The CRDs that are installed with the plugin.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub custom_resource_definitions: Vec<serde_json::Value>,
    /// Present if the kind is `scheduler`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduler: Option<SchedulerManifest>,
    /// Present if the kind is `controller`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub controller: Option<ControllerManifest>,
    /// Present if the kind is `admission`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admission: Option<AdmissionManifest>,
    /// Present if the kind is `cloud`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud: Option<CloudManifest>,
}

/// The limits that the plugin's author requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RequestedLimits {
    /// Memory of one instance, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Deadline of one call, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_milliseconds: Option<u64>,
}

impl RequestedLimits {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the requested limits, with defaults for unset values.
    #[must_use]
    pub fn limits(&self) -> Limits {
        let default = Limits::default();
        let memory_bytes =
            self.memory_bytes.and_then(|b| usize::try_from(b).ok()).unwrap_or(default.memory_bytes);
        Limits { memory_bytes, ..default }
    }

    /// Returns the requested deadline, or the default for `kind`.
    #[must_use]
    pub fn deadline(&self, kind: Kind) -> Duration {
        let default = match kind {
            Kind::Scheduler => 20,
            Kind::Admission => 50,
            Kind::Controller | Kind::Cloud | Kind::Planner => 1000,
        };
        Duration::from_millis(self.deadline_milliseconds.unwrap_or(default))
    }
}

/// Optional WASI features that a plugin requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RequestedWasi {
    /// Makes the wall clock run during a call, and gives tests the host's clocks. By default a call has one time.
    #[serde(default)]
    pub time: bool,
}

impl RequestedWasi {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// One RBAC rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Permission {
    /// API groups. The empty string is the core group.
    pub api_groups: Vec<String>,
    /// Resources, with subresources as `pods/status`.
    pub resources: Vec<String>,
    /// Verbs.
    pub verbs: Vec<String>,
    /// Limits the rule to the objects with these names. A manifest can set it only for `bind`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resource_names: Vec<String>,
    /// Limits the rule to one namespace. Only a grant can set it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
}

impl Permission {
    /// Whether the rule's limits include an object. An empty `namespace` or `name` stands for all.
    #[must_use]
    pub fn reaches(&self, namespace: &str, name: &str) -> bool {
        (self.namespace.is_empty() || self.namespace == namespace)
            && (self.resource_names.is_empty()
                || !name.is_empty() && self.resource_names.iter().any(|it| it == name))
    }
}

impl Manifest {
    /// Parses and checks a manifest.
    ///
    /// # Errors
    /// See [`ManifestError`].
    pub fn parse(json: &[u8]) -> Result<Self, ManifestError> {
        if json.len() > MAX_BYTES {
            return Err(ManifestError::TooLarge { size: json.len() });
        }
        // The SDK embeds the file as the author's editor saved it.
        if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] = json {
            let message = "the text is encoded as UTF-16; save the file as UTF-8".to_owned();
            return Err(ManifestError::Syntax { message });
        }
        let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        let mut json = serde_json::Deserializer::from_slice(json);
        let manifest: Self = serde_path_to_error::deserialize(&mut json).map_err(|error| {
            let path = error.path().to_string();
            let place = if path == "." { String::new() } else { format!("{path}: ") };
            ManifestError::Syntax { message: hinted(format!("{place}{}", error.inner())) }
        })?;
        json.end().map_err(|error| ManifestError::Syntax { message: error.to_string() })?;
        manifest.check()?;
        Ok(manifest)
    }

    /// Whether it is a controller with the world of `orlop:handler`.
    #[must_use]
    pub fn is_handler(&self) -> bool {
        self.world.starts_with("orlop:handler/")
    }

    fn check(&self) -> Result<(), ManifestError> {
        if self.manifest_version != 1 {
            return Err(field(
                "manifestVersion",
                format!("version {} is not supported; it must be 1", self.manifest_version),
            ));
        }
        let name_ok = self.name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
        if self.name.is_empty() || self.name.len() > 63 || !name_ok {
            return Err(field("name", "must be 1 to 63 letters, digits, '-', '.' or '_'"));
        }
        check_text("version", &self.version)?;
        check_text("description", &self.description)?;
        self.check_world()?;
        if self.config_schema.as_ref().is_some_and(|s| !s.is_object()) {
            return Err(field("configSchema", "must be an object"));
        }
        check_range("limits.memoryBytes", self.limits.memory_bytes, 128 << 10, 4 << 30)?;
        check_range("limits.deadlineMilliseconds", self.limits.deadline_milliseconds, 1, 60_000)?;
        check_len("permissions", self.permissions.len())?;
        for (i, p) in self.permissions.iter().enumerate() {
            check_texts(&format!("permissions[{i}].apiGroups"), &p.api_groups)?;
            check_texts(&format!("permissions[{i}].resources"), &p.resources)?;
            check_texts(&format!("permissions[{i}].verbs"), &p.verbs)?;
            check_texts(&format!("permissions[{i}].resourceNames"), &p.resource_names)?;
            if !p.resource_names.is_empty() && p.verbs != ["bind"] {
                return Err(field(format!("permissions[{i}].resourceNames"), "is only for the verb `bind`"));
            }
            if !p.namespace.is_empty() {
                return Err(field(
                    format!("permissions[{i}].namespace"),
                    "is only for a Plugin's spec.grants",
                ));
            }
        }
        kinds::check(&self.kinds)?;
        extensions::check(self)?;
        self.check_kind()
    }

    /// A retired world is valid, so that the manifest of a stored module stays readable.
    fn check_world(&self) -> Result<(), ManifestError> {
        let worlds = self.kind.worlds();
        let wrong = || ManifestError::World { found: cut(&self.world), served: worlds.join(", ") };
        let found = WorldRef::parse(&self.world).ok_or_else(wrong)?;

        let known = worlds.iter().chain(retired::worlds(self.kind));
        let is_known = known.filter_map(|world| WorldRef::parse(world)).any(|world| world.serves(&found));
        if is_known { Ok(()) } else { Err(wrong()) }
    }

    fn check_kind(&self) -> Result<(), ManifestError> {
        for (kind, present) in [
            (Kind::Scheduler, self.scheduler.is_some()),
            (Kind::Controller, self.controller.is_some()),
            (Kind::Admission, self.admission.is_some()),
            (Kind::Cloud, self.cloud.is_some()),
        ] {
            if present != (kind == self.kind) {
                let what = if present { "must not be set" } else { "is missing" };
                return Err(field(kind.as_str(), format!("{what} in a plugin of kind {}", self.kind)));
            }
        }
        if let Some(section) = &self.scheduler {
            section.check()?;
        }
        if let Some(section) = &self.controller {
            section.check()?;
        }
        if matches!(self.kind, Kind::Cloud | Kind::Planner) && !self.permissions.is_empty() {
            let message =
                format!("must be empty, because a {} plugin does not read or write objects", self.kind);
            return Err(field("permissions", message));
        }
        if let Some(section) = &self.cloud {
            section.check()?;
        }
        if let Some(section) = &self.admission {
            section.check()?;
            section.policy.check(self.config_schema.as_ref())?;
        }
        Ok(())
    }
}

/// Creates the error for one invalid field.
pub(crate) fn field(path: impl Into<String>, message: impl Into<String>) -> ManifestError {
    ManifestError::Field { path: path.into(), message: message.into() }
}

/// Checks that a string has at most [`MAX_TEXT`] bytes.
pub(crate) fn check_text(path: &str, text: &str) -> Result<(), ManifestError> {
    if text.len() > MAX_TEXT {
        return Err(field(path, format!("has {} bytes, more than {MAX_TEXT}", text.len())));
    }
    Ok(())
}

/// Checks that a list has at most [`MAX_ITEMS`] items.
pub(crate) fn check_len(path: &str, len: usize) -> Result<(), ManifestError> {
    if len > MAX_ITEMS {
        return Err(field(path, format!("has {len} items, more than {MAX_ITEMS}")));
    }
    Ok(())
}

/// Checks the length of a list and of each string in it.
pub(crate) fn check_texts(path: &str, texts: &[String]) -> Result<(), ManifestError> {
    check_len(path, texts.len())?;
    texts.iter().enumerate().try_for_each(|(i, t)| check_text(&format!("{path}[{i}]"), t))
}

fn check_range(path: &str, value: Option<u64>, min: u64, max: u64) -> Result<(), ManifestError> {
    match value {
        Some(v) if !(min..=max).contains(&v) => {
            Err(field(path, format!("{v} is not between {min} and {max}")))
        }
        _ => Ok(()),
    }
}

fn cut(text: &str) -> String {
    text.chars().take(200).collect()
}
