//! PluginRevision and PluginChunk, which are cluster-scoped and immutable.

use crate::{AuditSpec, EndpointRef, Stage, StoredSource, Unchecked};
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::resources::{PLUGIN_CHUNKS, PLUGIN_REVISIONS};
use orlop_types::{kind, nullable};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// One version of a Plugin, which owns it. Its name is `<plugin>-<number>`.
///
/// It includes its module, so do not keep one for each object.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct PluginRevision {
    /// Standard metadata.
    pub metadata: ObjectMeta,
    /// Written by the manager. Anyone who may create these objects can write one too, so it is not trusted.
    #[serde(deserialize_with = "nullable")]
    pub spec: RevisionSpec,
    /// Written by the manager.
    #[serde(deserialize_with = "nullable")]
    pub status: RevisionStatus,
}

kind!(PluginRevision, PLUGIN_REVISIONS, metadata);

/// `spec`. The fields without a comment are those of [`StoredSpec`](crate::StoredSpec).
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[expect(missing_docs, reason = "see `StoredSpec`")]
pub struct RevisionSpec {
    /// The name of the Plugin.
    pub plugin: String,
    /// The number of the revision.
    pub revision: i64,
    /// The module in base64, which may be compressed. Empty if only `source` has it.
    #[serde(deserialize_with = "nullable")]
    pub module: String,
    pub kind: String,
    pub world: String,
    #[serde(deserialize_with = "nullable")]
    pub source: StoredSource,
    pub digest: String,
    pub config: Option<Value>,
    pub grants: Option<Value>,
    pub failure_policy: Option<String>,
    pub namespaces: Option<Unchecked<BTreeSet<String>>>,
    pub audit: Option<Unchecked<AuditSpec>>,
    pub limits: Option<Value>,
    pub endpoints: Option<Unchecked<Vec<Unchecked<EndpointRef>>>>,
    pub namespace_selector: Option<Value>,
    pub object_selector: Option<Value>,
    pub signature: Option<Unchecked<RevisionSignature>>,
}

impl RevisionSpec {
    /// The endpoints that the revision may call.
    pub fn endpoints(&self) -> impl Iterator<Item = &EndpointRef> {
        self.endpoints.iter().filter_map(Unchecked::valid).flatten().filter_map(Unchecked::valid)
    }
}

/// `spec.signature`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RevisionSignature {
    /// The signature of the module.
    pub value: String,
    /// The name of the trusted key that has verified it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signed_by: Option<String>,
}

/// `status`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RevisionStatus {
    /// `None` until the manager has reported.
    pub stage: Option<Stage>,
    /// Why it was refused or rolled back, or empty.
    #[serde(deserialize_with = "nullable")]
    pub message: String,
}

/// A part of a module that is too large for a Plugin. Its name is the SHA-256 of its data.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct PluginChunk {
    /// Standard metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The gzip format in base64.
    pub data: String,
}

kind!(PluginChunk, PLUGIN_CHUNKS, metadata);
