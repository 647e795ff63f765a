//! Parses and validates a CDI specification file, of versions 0.3.0 to 1.1.0.

use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::Path;

const MAX_SIZE: usize = 4 << 20;
/// The released versions. They are also in lexical order.
const VERSIONS: [&str; 8] = ["0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "1.0.0", "1.1.0"];
const HOOKS: [&str; 6] =
    ["prestart", "createRuntime", "createContainer", "startContainer", "poststart", "poststop"];

/// Why a file is not a valid specification. Its vendor's tool must write it again.
#[derive(Debug, thiserror::Error)]
pub enum SpecError {
    /// It cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It exceeds the size limit.
    #[error("it is larger than {MAX_SIZE} bytes")]
    TooLarge,
    /// It is not JSON or YAML, or has an unknown field.
    #[error(transparent)]
    Syntax(#[from] orlop_yaml::Error),
    /// A field breaks a rule of the specification.
    #[error("invalid {field} {value:?}: expected {expected}")]
    Invalid {
        /// The field.
        field: &'static str,
        /// Its value.
        value: String,
        /// The rule.
        expected: &'static str,
    },
    /// It uses a feature of a later version than it declares.
    #[error("the spec version must be at least v{0}")]
    VersionTooLow(&'static str),
}

/// A valid specification.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Spec {
    cdi_version: String,
    pub(super) kind: String,
    #[serde(default, deserialize_with = "nullable")]
    annotations: BTreeMap<String, String>,
    devices: Vec<Device>,
    pub(super) container_edits: Option<Edits>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Device {
    name: String,
    #[serde(default, deserialize_with = "nullable")]
    annotations: BTreeMap<String, String>,
    container_edits: Edits,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Edits {
    #[serde(deserialize_with = "nullable")]
    pub(super) env: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub(super) device_nodes: Vec<DeviceNode>,
    #[serde(deserialize_with = "nullable")]
    pub(super) net_devices: Vec<BTreeMap<String, String>>,
    #[serde(deserialize_with = "nullable")]
    pub(super) hooks: Vec<Hook>,
    #[serde(deserialize_with = "nullable")]
    pub(super) mounts: Vec<Mount>,
    pub(super) intel_rdt: Option<IntelRdt>,
    #[serde(deserialize_with = "nullable")]
    pub(super) additional_gids: Vec<u32>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct DeviceNode {
    pub(super) path: String,
    pub(super) host_path: String,
    pub(super) r#type: String,
    pub(super) major: u64,
    pub(super) minor: u64,
    pub(super) file_mode: Option<u32>,
    pub(super) permissions: String,
    pub(super) uid: Option<u64>,
    pub(super) gid: Option<u64>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Mount {
    pub(super) host_path: String,
    pub(super) container_path: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) options: Vec<String>,
    pub(super) r#type: String,
}

/// Serializes as an OCI hook.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Hook {
    #[serde(skip_serializing)]
    pub(super) hook_name: String,
    path: String,
    args: Option<Vec<String>>,
    env: Option<Vec<String>>,
    timeout: Option<i64>,
}

/// Serializes as OCI's `intelRdt`.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct IntelRdt {
    #[serde(rename = "closID")]
    clos_id: Option<String>,
    l3_cache_schema: Option<String>,
    mem_bw_schema: Option<String>,
    #[serde(skip_serializing)]
    schemata: Option<Vec<String>>,
    #[serde(skip_serializing)]
    enable_monitoring: bool,
}

impl IntelRdt {
    pub(super) fn needs_version_1_1(&self) -> bool {
        self.schemata.is_some() || self.enable_monitoring
    }
}

/// Go programs write an empty list as `null`.
fn nullable<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

fn require(holds: bool, field: &'static str, value: &str, expected: &'static str) -> Result<(), SpecError> {
    if holds { Ok(()) } else { Err(SpecError::Invalid { field, value: value.to_owned(), expected }) }
}

fn is_name(text: &str, punctuation: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(plain)
        && text.ends_with(plain)
        && text.chars().all(|c| plain(c) || punctuation.contains(c))
}

fn starts_with_digit(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_digit())
}

impl Spec {
    pub(super) fn read(path: &Path) -> Result<Self, SpecError> {
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(MAX_SIZE as u64 + 1).read_to_end(&mut bytes)?;
        Self::parse(&bytes)
    }

    /// Parses JSON or YAML.
    ///
    /// # Errors
    /// The first violation of the specification.
    pub fn parse(bytes: &[u8]) -> Result<Self, SpecError> {
        if bytes.len() > MAX_SIZE {
            return Err(SpecError::TooLarge);
        }
        let spec: Self = orlop_yaml::from_slice(bytes)?;
        spec.validate().map(|()| spec)
    }

    /// Returns the edits of the device `vendor/class=name`.
    pub(super) fn device(&self, qualified: &str) -> Option<&Edits> {
        let name = qualified.strip_prefix(&self.kind)?.strip_prefix('=')?;
        self.devices.iter().find(|device| device.name == name).map(|device| &device.container_edits)
    }

    fn all_edits(&self) -> impl Iterator<Item = &Edits> {
        self.devices.iter().map(|device| &device.container_edits).chain(&self.container_edits)
    }

    fn validate(&self) -> Result<(), SpecError> {
        let version = self.cdi_version.strip_prefix('v').unwrap_or(&self.cdi_version);
        require(VERSIONS.contains(&version), "cdiVersion", version, "a release from 0.3.0 to 1.1.0")?;
        let (vendor, class) = self.kind.split_once('/').unwrap_or_default();
        let is_kind = [vendor, class].iter().all(|part| is_name(part, "_-.") && !starts_with_digit(part));
        require(is_kind, "kind", &self.kind, "a name such as vendor.com/class")?;
        require(!self.devices.is_empty(), "devices", "[]", "at least one device")?;
        let mut names = BTreeSet::new();
        for Device { name, container_edits, .. } in &self.devices {
            require(
                is_name(name, "_-.:"),
                "device name",
                name,
                "letters and digits, with _-.: between them",
            )?;
            require(names.insert(name), "device name", name, "a unique name")?;
            require(*container_edits != Edits::default(), "device", name, "containerEdits")?;
        }
        self.all_edits().try_for_each(Edits::validate)?;
        let is_annotated =
            !self.annotations.is_empty() || self.devices.iter().any(|d| !d.annotations.is_empty());
        let features = [
            ("0.6.0", is_annotated || class.contains('.')),
            ("0.5.0", names.iter().any(|name| starts_with_digit(name))),
        ];
        let used = self.all_edits().flat_map(Edits::features).chain(features).filter(|(_, is_used)| *is_used);
        match used.max() {
            Some((needed, _)) if needed > version => Err(SpecError::VersionTooLow(needed)),
            _ => Ok(()),
        }
    }
}

impl Edits {
    /// Returns for each version whether a field that it introduced is used.
    fn features(&self) -> [(&'static str, bool); 4] {
        let rdt = self.intel_rdt.as_ref();
        [
            ("1.1.0", !self.net_devices.is_empty() || rdt.is_some_and(IntelRdt::needs_version_1_1)),
            ("0.7.0", rdt.is_some() || !self.additional_gids.is_empty()),
            ("0.5.0", self.device_nodes.iter().any(|node| !node.host_path.is_empty())),
            ("0.4.0", self.mounts.iter().any(|mount| !mount.r#type.is_empty())),
        ]
    }

    fn validate(&self) -> Result<(), SpecError> {
        for entry in self.env.iter().chain(self.hooks.iter().flat_map(|hook| hook.env.iter().flatten())) {
            require(entry.find('=').is_some_and(|at| at > 0), "env", entry, "NAME=VALUE")?;
        }
        for DeviceNode { path, r#type: kind, permissions, .. } in &self.device_nodes {
            require(!path.is_empty(), "deviceNodes.path", path, "a path")?;
            require(matches!(&**kind, "" | "b" | "c" | "u" | "p"), "deviceNodes.type", kind, "b, c, u or p")?;
            let is_valid = permissions == "none" || permissions.chars().all(|c| "rwm".contains(c));
            require(is_valid, "deviceNodes.permissions", permissions, "letters of rwm, or none")?;
        }
        for Hook { hook_name, path, timeout, .. } in &self.hooks {
            require(HOOKS.contains(&&**hook_name), "hookName", hook_name, "the name of an OCI hook")?;
            require(path.starts_with('/'), "hooks.path", path, "an absolute path")?;
            require(timeout.is_none_or(|seconds| seconds > 0), "hook", path, "a positive timeout")?;
        }
        for Mount { host_path, container_path, .. } in &self.mounts {
            require(!host_path.is_empty(), "mounts.hostPath", host_path, "a path")?;
            require(!container_path.is_empty(), "mounts.containerPath", container_path, "a path")?;
        }
        let id = self.intel_rdt.as_ref().and_then(|rdt| rdt.clos_id.as_deref()).unwrap_or_default();
        let is_file_name = id.len() < 4096 && !matches!(id, "." | "..") && !id.contains(['/', '\n']);
        require(id == "/" || is_file_name, "intelRdt.closID", id, "a file name")
    }
}
