//! The configuration: defaults for namespaces without labels, and exemptions.

use crate::pod_security::policy::Policy;
use orlop_pod_security::{Level, Standard, Version};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;

/// Equivalent to upstream's `PodSecurityConfiguration`.
#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) defaults: Policy,
    /// Whether the operator has chosen `defaults.enforce`, which then applies to tenants too.
    pub(crate) sets_enforce: bool,
    namespaces: BTreeSet<String>,
    runtime_classes: BTreeSet<String>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Raw {
    defaults: Defaults,
    exemptions: Exemptions,
}

#[derive(Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Defaults {
    enforce: Option<String>,
    enforce_version: String,
    audit: String,
    audit_version: String,
    warn: String,
    warn_version: String,
}

impl Default for Defaults {
    fn default() -> Self {
        let (level, version) = (|| "privileged".to_owned(), || "latest".to_owned());
        Self {
            enforce: None,
            enforce_version: version(),
            audit: level(),
            audit_version: version(),
            warn: level(),
            warn_version: version(),
        }
    }
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Exemptions {
    namespaces: BTreeSet<String>,
    runtime_classes: BTreeSet<String>,
}

fn standard(mode: &str, level: &str, version: &str) -> Result<Standard, String> {
    Ok(Standard {
        level: Level::parse(level)
            .map_err(|why| format!("defaults.{mode}: Invalid value: {level:?}: {why}"))?,
        version: Version::parse(version)
            .map_err(|why| format!("defaults.{mode}-version: Invalid value: {version:?}: {why}"))?,
    })
}

impl Config {
    /// # Errors
    /// A message for the user if the configuration is invalid.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, String> {
        let Raw { defaults, exemptions } = serde_json::from_slice(bytes).map_err(|e| e.to_string())?;
        let enforce = defaults.enforce.as_deref().unwrap_or("privileged");
        Ok(Self {
            sets_enforce: defaults.enforce.is_some(),
            defaults: Policy {
                enforce: standard("enforce", enforce, &defaults.enforce_version)?,
                audit: standard("audit", &defaults.audit, &defaults.audit_version)?,
                warn: standard("warn", &defaults.warn, &defaults.warn_version)?,
            },
            namespaces: exemptions.namespaces,
            runtime_classes: exemptions.runtime_classes,
        })
    }

    pub(crate) fn exempts_namespace(&self, name: &str) -> bool {
        self.namespaces.contains(name)
    }

    /// Whether the RuntimeClass of a pod spec is exempt.
    pub(crate) fn exempts_runtime(&self, spec: &Value) -> bool {
        let class = spec.get("runtimeClassName").and_then(Value::as_str);
        class.is_some_and(|class| self.runtime_classes.contains(class))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_sets_defaults_and_exemptions() {
        let config = Config::read(b"{}").unwrap();
        assert!(config.defaults.is_privileged());
        let config = br#"{"defaults": {"enforce": "baseline", "warn-version": "v1.30"}, "exemptions": {"namespaces": ["kube-system"]}}"#;
        let config = Config::read(config).unwrap();
        assert_eq!(config.defaults.enforce.to_string(), "baseline:latest");
        assert_eq!(config.defaults.warn.to_string(), "privileged:v1.30");
        assert!(config.exempts_namespace("kube-system") && !config.exempts_namespace("default"));
        assert_eq!(
            Config::read(br#"{"defaults": {"audit": "all"}}"#).unwrap_err(),
            "defaults.audit: Invalid value: \"all\": must be one of privileged, baseline, restricted"
        );
    }
}
