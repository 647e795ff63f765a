//! The parts of OCI's (and Docker's) index, manifest and image configuration that we read.
//!
//! Other runtimes decode them with Go, which accepts `null` for any field and names in either case.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Indexes may nest, but no real image does so more deeply.
pub(super) const MAX_INDEX_DEPTH: usize = 4;

/// A pointer to content.
#[derive(Debug, Clone, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    /// Media type of the content.
    #[serde(default, deserialize_with = "null_is_default")]
    pub media_type: String,
    /// `sha256:…` of the content.
    pub digest: String,
    /// Bytes.
    #[serde(default)]
    pub size: u64,
    /// The target platform, in an index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<Platform>,
    /// Names, in the index of a layout.
    #[serde(default, deserialize_with = "null_is_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// The platform that an image is built for.
#[derive(Debug, Clone, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct Platform {
    /// Go's GOARCH.
    #[serde(deserialize_with = "null_is_default")]
    pub architecture: String,
    /// Go's GOOS.
    #[serde(deserialize_with = "null_is_default")]
    pub os: String,
    /// Such as `v8`.
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "String::is_empty")]
    pub variant: String,
}

/// An index or a manifest, distinguished by which list is set.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Manifest {
    /// 2, or 1 for the format that Docker used before 2016.
    pub schema_version: Option<i64>,
    /// Empty in old OCI manifests.
    #[serde(deserialize_with = "null_is_default")]
    pub media_type: String,
    /// Set in an index.
    #[serde(deserialize_with = "null_is_default")]
    pub manifests: Vec<Descriptor>,
    /// Set in a manifest.
    pub config: Option<Descriptor>,
    /// Set in a manifest, the lowest first.
    #[serde(deserialize_with = "null_is_default")]
    pub layers: Vec<Descriptor>,
}

/// OCI's image configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageConfig {
    /// Go's GOARCH.
    #[serde(deserialize_with = "null_is_default")]
    pub architecture: String,
    /// Go's GOOS.
    #[serde(deserialize_with = "null_is_default")]
    pub os: String,
    /// How to run it.
    #[serde(deserialize_with = "null_is_default")]
    pub config: RunConfig,
    /// Its layers, uncompressed.
    pub rootfs: RootFs,
}

impl ImageConfig {
    /// Returns `os/architecture` if it differs from the host's. The image may still run, because these labels are often
    /// wrong.
    pub(super) fn foreign_platform(&self) -> Option<String> {
        let fits = self.architecture == architecture()
            || matches!((architecture(), &*self.architecture), (_, "") | ("amd64", "386") | ("arm64", "arm"));
        (!fits || !matches!(&*self.os, "" | "linux")).then(|| format!("{}/{}", self.os, self.architecture))
    }
}

/// How to run an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RunConfig {
    /// `user[:group]`, names or numbers.
    #[serde(alias = "user", deserialize_with = "null_is_default")]
    pub user: String,
    /// `NAME=value`.
    #[serde(alias = "env", deserialize_with = "null_is_default")]
    pub env: Vec<String>,
    /// First words of the command.
    #[serde(alias = "entrypoint", deserialize_with = "null_is_default")]
    pub entrypoint: Vec<String>,
    /// Default arguments.
    #[serde(alias = "cmd", deserialize_with = "null_is_default")]
    pub cmd: Vec<String>,
    /// Working directory.
    #[serde(alias = "workingDir", deserialize_with = "null_is_default")]
    pub working_dir: String,
    /// Name or number.
    #[serde(alias = "stopSignal", deserialize_with = "null_is_default")]
    pub stop_signal: String,
    /// The directories that the image declares as volumes.
    #[serde(alias = "volumes", deserialize_with = "null_is_default")]
    pub volumes: BTreeMap<String, serde_json::Value>,
}

/// The layers of an image.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RootFs {
    /// Digests of the uncompressed layers, the lowest first.
    #[serde(deserialize_with = "null_is_default")]
    pub diff_ids: Vec<String>,
}

/// One image of a `docker save` archive.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DockerImage {
    /// Path of the configuration in the archive.
    pub config: String,
    /// Names.
    #[serde(default, deserialize_with = "null_is_default")]
    pub repo_tags: Vec<String>,
    /// Paths of the layers, the lowest first.
    #[serde(default, deserialize_with = "null_is_default")]
    pub layers: Vec<String>,
}

pub(super) fn null_is_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

/// Returns the host's architecture as a GOARCH value.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "powerpc64" => "ppc64le",
        other => other,
    }
}

impl Platform {
    /// The architecture and variant in canonical form; `None` for another operating system.
    fn normalized(&self) -> Option<String> {
        let (architecture, variant) = (self.architecture.to_lowercase(), self.variant.to_lowercase());
        let normalized = match (architecture.as_str(), variant.trim_start_matches('v')) {
            ("amd64" | "x86_64" | "x86-64", "" | "1") => "amd64".to_owned(),
            ("arm64" | "aarch64", "" | "8" | "8.0") => "arm64".to_owned(),
            ("x86_64" | "x86-64", variant) => format!("amd64/v{variant}"),
            ("aarch64", variant) => format!("arm64/v{variant}"),
            ("i386", _) => "386".to_owned(),
            ("armhf", _) | ("arm", "") => "arm/v7".to_owned(),
            ("armel", _) => "arm/v6".to_owned(),
            (architecture, "") => architecture.to_owned(),
            (architecture, variant) => format!("{architecture}/v{variant}"),
        };
        (self.os.is_empty() || self.os.eq_ignore_ascii_case("linux")).then_some(normalized)
    }
}

/// The entry of an index that suits this host best.
pub fn choose(manifests: &[Descriptor]) -> Option<&Descriptor> {
    choose_for(architecture(), manifests)
}

/// Prefers the baseline of the architecture, which every CPU runs, then its 32-bit predecessors, then an entry
/// without a platform. The last resort is the lowest variant that needs a newer CPU.
fn choose_for<'a>(architecture: &str, manifests: &'a [Descriptor]) -> Option<&'a Descriptor> {
    let compatible: &[&str] = match architecture {
        "amd64" => &["amd64", "386"],
        "arm64" => &["arm64", "arm/v8", "arm/v7", "arm/v6", "arm/v5"],
        _ => &[architecture],
    };
    let rank = |descriptor: &Descriptor| {
        let Some(platform) = &descriptor.platform else { return Some((compatible.len(), String::new())) };
        let name = platform.normalized()?;
        let is_variant = name.split('/').next() == Some(architecture);
        let position = compatible.iter().position(|known| *known == name);
        Some((position.or(is_variant.then_some(compatible.len() + 1))?, name))
    };
    let ranked = manifests.iter().filter_map(|descriptor| Some((rank(descriptor)?, descriptor)));
    ranked.min_by(|(a, _), (b, _)| a.cmp(b)).map(|(_, descriptor)| descriptor)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_most_compatible_platform_is_chosen() {
        for (host, offered, expected) in [
            ("amd64", "linux/amd64/v3 linux/386 linux/amd64 linux/amd64/v2", Some("linux/amd64")),
            ("amd64", "linux/amd64/v4 linux/x86_64/v1", Some("linux/x86_64/v1")),
            ("amd64", "windows/amd64 unknown/unknown linux/386", Some("linux/386")),
            ("amd64", "linux/amd64/v3 linux/amd64/v2", Some("linux/amd64/v2")),
            ("amd64", "none linux/amd64", Some("linux/amd64")),
            ("amd64", "linux/arm64 none", Some("none")),
            ("amd64", "linux/arm64 windows/amd64", None),
            ("arm64", "linux/arm64/v9 linux/arm/v7 linux/aarch64/v8", Some("linux/aarch64/v8")),
            ("arm64", "linux/arm/v6 linux/arm linux/amd64", Some("linux/arm")),
        ] {
            let describe = |name: &str| {
                let parts: Vec<_> = name.split('/').collect();
                let platform = parts
                    .get(1)
                    .map(|cpu| json!({"os": parts[0], "architecture": cpu, "variant": parts.get(2)}));
                serde_json::from_value(json!({"digest": name, "platform": platform})).unwrap()
            };
            let all: Vec<Descriptor> = offered.split(' ').map(describe).collect();
            assert_eq!(choose_for(host, &all).map(|d| d.digest.as_str()), expected, "{offered}");
        }
    }

    #[test]
    fn nulls_and_lower_case_names_are_accepted() {
        let config = json!({"os": null, "config": {"User": null, "WorkingDir": null, "entrypoint": ["a"]}});
        assert_eq!(serde_json::from_value::<ImageConfig>(config).unwrap().config.entrypoint, ["a"]);
        let manifest = json!({"layers": null, "config": {"digest": "d", "annotations": null}});
        assert!(serde_json::from_value::<Manifest>(manifest).unwrap().config.is_some());
    }
}
