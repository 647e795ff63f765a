//! A view of a CustomResourceDefinition without its schemas, which can be a megabyte of JSON.

use crate::apiextensions::v1::{
    CustomResourceDefinitionCondition, CustomResourceDefinitionNames, CustomResourceSubresources,
};
use crate::meta::v1::ObjectMeta;
use crate::resources::CUSTOM_RESOURCE_DEFINITIONS;
use crate::{ConditionRef, HasConditions, kind, nullable, string_enum};
use serde::Deserialize;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Definition {
    /// Its name is `PLURAL.GROUP`.
    pub metadata: ObjectMeta,
    /// What it defines.
    pub spec: DefinitionSpec,
    /// Written by the API server.
    #[serde(deserialize_with = "nullable")]
    pub status: DefinitionStatus,
}

kind!(Definition, CUSTOM_RESOURCE_DEFINITIONS, metadata);

/// `spec`
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct DefinitionSpec {
    /// The API group.
    pub group: String,
    /// The kind, the plural and the other names.
    pub names: CustomResourceDefinitionNames,
    /// Whether its objects have a namespace.
    pub scope: Scope,
    /// All versions, whether they are served or not.
    pub versions: Vec<DefinitionVersion>,
}

string_enum! {
    /// `spec.scope`
    #[derive(Default)]
    pub enum Scope {
        /// Each object is in a namespace.
        #[default]
        Namespaced,
        /// No object is in a namespace.
        Cluster,
    }
}

/// An item of `spec.versions`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct DefinitionVersion {
    /// Such as `v1`.
    pub name: String,
    /// Whether clients can use it.
    pub served: bool,
    /// Whether objects are stored in it.
    pub storage: bool,
    /// `status` and `scale`.
    #[serde(deserialize_with = "nullable")]
    pub subresources: CustomResourceSubresources,
}

/// `status`
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DefinitionStatus {
    /// `Established`, `NamesAccepted` and `Terminating`.
    #[serde(deserialize_with = "nullable")]
    pub conditions: Vec<CustomResourceDefinitionCondition>,
    /// The versions in which objects have been stored.
    #[serde(deserialize_with = "nullable")]
    pub stored_versions: Vec<String>,
}

impl HasConditions for Definition {
    fn conditions(&self) -> impl Iterator<Item = ConditionRef<'_>> {
        self.status.conditions.conditions()
    }
}

impl Definition {
    /// Whether the API server has accepted the definition.
    #[must_use]
    pub fn is_established(&self) -> bool {
        self.is_condition_true("Established")
    }

    /// Whether the definition is established and serves this version.
    #[must_use]
    pub fn serves(&self, version: &str) -> bool {
        self.is_established() && self.spec.versions.iter().any(|it| it.served && it.name == version)
    }
}
