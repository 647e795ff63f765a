//! What a `PluginRevision` records of a Plugin's spec, and the label that identifies it.

use orlop_apimachinery::Object;
use orlop_gateway::Endpoint;
use orlop_plugin::Digest;
use orlop_plugin::manifest::Permission;
use orlop_plugin::manifest::policy::{ExistingViolations, Mode, Workloads};
use orlop_plugin_api::{AuditSpec, RevisionSignature, Unchecked};
use orlop_plugin_set::Facts;
use orlop_plugin_set::object::{PluginSpec, Source};
use orlop_types::nullable;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// An entry in the `limits` of a revision with `namespaces`. It is part of the content label, so without it every
/// confined plugin would get a new revision.
const CONFINED: &str = "confined";

/// The validated form of [`orlop_plugin_api::RevisionSpec`]. Its JSON is hashed, so a field that is not set is left out.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Content {
    pub(super) plugin: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) module: Option<String>,
    #[serde(skip_deserializing)]
    kind: String,
    #[serde(skip_deserializing)]
    world: String,
    #[serde(deserialize_with = "nullable")]
    source: Source,
    #[serde(deserialize_with = "nullable")]
    digest: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    grants: Option<Vec<Permission>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure_policy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespaces: Option<BTreeSet<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    audit: Option<AuditSpec>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limits: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    endpoints: Option<Vec<Endpoint>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace_selector: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_selector: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mode: Option<Mode>,
    #[serde(skip_serializing_if = "Option::is_none")]
    workloads: Option<Workloads>,
    #[serde(skip_serializing_if = "Option::is_none")]
    existing_violations: Option<ExistingViolations>,
    #[serde(skip_serializing_if = "Option::is_none")]
    exempt_namespaces: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    signature: Option<Unchecked<RevisionSignature>>,
}

impl Content {
    /// Leaves out the number and the module, by which revisions are not compared.
    pub(super) fn new(plugin: &str, facts: &Facts) -> Self {
        let spec = &facts.spec;

        let mut limits = spec.limits.clone();
        if spec.namespaces.is_some() {
            limits.insert(json!(spec.limits().unwrap_or_default()))[CONFINED] = true.into();
        }
        let signature = facts
            .signature
            .clone()
            .map(|value| RevisionSignature { value, signed_by: facts.signed_by.clone() });

        Self {
            plugin: plugin.to_owned(),
            revision: None,
            module: None,
            kind: facts.kind.as_str().to_owned(),
            world: facts.world.clone(),
            // The bytes of an inline module are in `module`.
            source: Source {
                inline: spec.source.inline.as_ref().map(|_| String::new()),
                ..spec.source.clone()
            },
            digest: facts.digest.to_string(),
            config: spec.config.clone(),
            grants: spec.grants.clone(),
            failure_policy: spec.failure_policy.clone(),
            namespaces: spec.namespaces.clone(),
            audit: spec.audit.clone(),
            limits,
            endpoints: (!spec.endpoints.is_empty()).then(|| spec.endpoints.clone()),
            namespace_selector: spec.namespace_selector.clone(),
            object_selector: spec.object_selector.clone(),
            mode: spec.mode,
            workloads: spec.workloads,
            existing_violations: spec.existing_violations,
            exempt_namespaces: spec.exempt_namespaces.clone(),
            signature: signature.map(Unchecked::Valid),
        }
    }

    /// Returns `None` for an invalid revision, which counts as one that does not exist.
    pub(super) fn of(revision: &Object) -> Option<Self> {
        let content = serde_json::from_value(revision.value_at("spec"));
        content
            .inspect_err(|error| tracing::debug!(name = revision.name(), %error, "ignoring a revision"))
            .ok()
    }

    pub(super) fn into_spec(mut self) -> PluginSpec {
        if let (Some(_), Some(Value::Object(limits))) = (&self.namespaces, &mut self.limits) {
            limits.remove(CONFINED);
        }
        let signature = self.signature.as_ref().and_then(Unchecked::valid);

        PluginSpec {
            signature: signature.map(|signature| signature.value.clone()).unwrap_or_default(),
            source: self.source,
            digest: self.digest,
            config: self.config,
            grants: self.grants,
            failure_policy: self.failure_policy,
            namespaces: self.namespaces,
            audit: self.audit,
            limits: self.limits,
            endpoints: self.endpoints.unwrap_or_default(),
            namespace_selector: self.namespace_selector,
            object_selector: self.object_selector,
            mode: self.mode,
            workloads: self.workloads,
            existing_violations: self.existing_violations,
            exempt_namespaces: self.exempt_namespaces,
            ..PluginSpec::default()
        }
    }

    /// Returns the value of the content label, and the one that 0.1.0 wrote, which includes the name of the signing key.
    pub(super) fn labels(&self) -> [String; 2] {
        let mut unnamed = self.clone();
        if let Some(Unchecked::Valid(signature)) = &mut unnamed.signature {
            signature.signed_by = None;
        }

        // A `Value` has its keys sorted.
        let hash = |content: &Self| Digest::of(json!(content).to_string().as_bytes());
        [&unnamed, self].map(|content| hash(content).hex().chars().take(40).collect())
    }
}
