//! Installs the CustomResourceDefinitions of a module.
//!
//! The host writes them, but only if the plugin is permitted to. It changes only those that name the plugin in the
//! annotation [`OWNER`], and never deletes one.

mod merge;

use crate::access::{self, Access, is_authorization_denial};
use crate::set::ActivePlugin;
use merge::SchemaConflict;
use orlop_apimachinery::Object;
use orlop_client::{Api, ApiClient, ApiError, DynamicApi};
use orlop_plugin::{Digest, Manifest};
use orlop_types::definition::{Definition, Scope};
use orlop_types::nullable;
use orlop_types::resources::CUSTOM_RESOURCE_DEFINITIONS;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The annotation with the name of the `Plugin` that manages a CRD. An owner reference would delete the CRD with it.
const OWNER: &str = "orlop.dev/plugin";
/// The annotation with the digest of the definition that was last applied.
const APPLIED: &str = "orlop.dev/applied-definition";

/// A CRD cannot be installed. That is retried.
#[derive(Debug, thiserror::Error)]
#[error("cannot install the CustomResourceDefinition {name}: {cause}")]
pub struct CrdError {
    name: String,
    cause: Box<Cause>,
}

impl CrdError {
    pub(crate) const fn is_host_forbidden(&self) -> bool {
        matches!(*self.cause, Cause::HostForbidden { .. })
    }

    pub(crate) const fn is_forbidden(&self) -> bool {
        matches!(*self.cause, Cause::Forbidden { .. } | Cause::HostForbidden { .. })
    }
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error("the plugin may not {verb} CRDs; run `orlop plugin grant {plugin}`")]
    Forbidden { plugin: String, verb: &'static str },
    #[error("{error}; run `orlop plugin grant {plugin}`")]
    HostForbidden { plugin: String, error: ApiError },
    #[error(
        "the existing one does not belong to this plugin, and cannot store {path}; update it, or hand it over with \
         the annotation {OWNER}={plugin}"
    )]
    Foreign { plugin: String, path: String },
    #[error(transparent)]
    Schema(#[from] SchemaConflict),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Parse(#[from] serde_json::Error),
    #[error("the API server did not respond in time")]
    Timeout,
}

/// A CRD that keeps its unknown fields when it is written back.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Crd {
    metadata: Metadata,
    spec: Value,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource_version: Option<String>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Map::is_empty")]
    labels: Map<String, Value>,
    #[serde(deserialize_with = "nullable")]
    annotations: Map<String, Value>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

/// A CRD in a module.
pub struct DeclaredCrd {
    pub name: String,
    pub is_namespaced: bool,
}

/// Returns the CRDs of a module, except for malformed ones, which [`Installation::run`] reports.
pub fn declared(manifest: &Manifest) -> impl Iterator<Item = DeclaredCrd> {
    #[derive(Deserialize)]
    struct Summary {
        metadata: Metadata,
        #[serde(default)]
        spec: Spec,
    }
    #[derive(Default, Deserialize)]
    struct Spec {
        scope: Option<Scope>,
    }

    let summaries =
        manifest.custom_resource_definitions.iter().filter_map(|crd| Summary::deserialize(crd).ok());
    summaries.map(|crd| DeclaredCrd {
        name: crd.metadata.name,
        is_namespaced: crd.spec.scope == Some(Scope::Namespaced),
    })
}

/// What an installation may do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Changes {
    /// After a rollback, the objects may depend on the newer definition.
    CreateOnly,
    CreateAndUpdate,
}

pub struct Installation<'a> {
    pub client: &'a dyn ApiClient,
    pub access: &'a dyn Access,
    pub plugin: &'a ActivePlugin,
    pub changes: Changes,
}

impl Installation<'_> {
    /// Installs all CRDs of the plugin, and stops at the first error.
    pub async fn run(&self, deadline: tokio::time::Instant) -> Result<(), CrdError> {
        for declared in &self.plugin.manifest().custom_resource_definitions {
            let mut wanted = Crd::deserialize(declared).map_err(|error| CrdError {
                name: "of the module".to_owned(),
                cause: Box::new(error.into()),
            })?;
            wanted.metadata.annotations.insert(OWNER.to_owned(), self.plugin.object.as_str().into());
            wanted.metadata.annotations.insert(APPLIED.to_owned(), digest(declared).into());

            let result = tokio::time::timeout_at(deadline, self.install(&wanted)).await;
            if let Err(cause) = result.unwrap_or(Err(Cause::Timeout)) {
                return Err(CrdError { name: wanted.metadata.name, cause: Box::new(cause) });
            }
        }
        Ok(())
    }

    async fn install(&self, wanted: &Crd) -> Result<(), Cause> {
        loop {
            let result = match self.api().get(&wanted.metadata.name).await {
                Ok(_) if self.changes == Changes::CreateOnly => Ok(()),
                Ok(existing) => self.update(&existing, wanted).await,
                Err(error) if error.is_not_found() => self.create(wanted).await,
                Err(error) => Err(error.into()),
            };
            match result {
                Err(Cause::Api(error)) if error.is_conflict() => {}
                Err(Cause::Api(error)) if is_authorization_denial(&error) => {
                    return Err(Cause::HostForbidden { plugin: self.plugin.object.clone(), error });
                }
                result => return result,
            }
        }
    }

    async fn create(&self, wanted: &Crd) -> Result<(), Cause> {
        self.authorize("create").await?;

        let name = &wanted.metadata.name;
        let mut crd = Crd::deserialize(json!({
            "apiVersion": CUSTOM_RESOURCE_DEFINITIONS.api_version(),
            "kind": "CustomResourceDefinition",
            "metadata": { "name": name },
            "spec": wanted.spec,
        }))?;
        crd.metadata.extend(&wanted.metadata);
        match self.api().create(&crd).await {
            Err(error) if is_authorization_denial(&error) => {}
            result => return Ok(result.map(drop)?),
        }

        // RBAC can restrict only an apply to certain names. The version makes it fail if the CRD exists by now.
        crd.metadata.resource_version = Some("1".to_owned());
        self.api().with_field_manager("orlop-plugin-manager").apply(name, &crd).await?;
        Ok(())
    }

    async fn update(&self, existing: &Object, wanted: &Crd) -> Result<(), Cause> {
        let is_as_wanted = |key| {
            existing.annotation(key).map(Value::String).as_ref() == wanted.metadata.annotations.get(key)
        };
        let is_owned = is_as_wanted(OWNER);
        if is_owned && is_as_wanted(APPLIED) {
            return Ok(());
        }

        let mut crd: Crd = existing.parse()?;
        if !is_owned {
            return match merge::first_missing(&crd.spec, &wanted.spec)? {
                Some(path) => Err(Cause::Foreign { plugin: self.plugin.object.clone(), path }),
                None => Ok(()),
            };
        }

        self.authorize("update").await?;
        crd.spec = merge::updated(&crd.spec, &wanted.spec)?;
        crd.metadata.extend(&wanted.metadata);
        self.api().replace(existing.name(), &crd).await?;
        Ok(())
    }

    fn api(&self) -> DynamicApi<'_> {
        Api::<Definition>::all(self.client).undecoded()
    }

    async fn authorize(&self, verb: &'static str) -> Result<(), Cause> {
        if access::may_install_crds(self.access, self.plugin, verb).await? {
            return Ok(());
        }
        Err(Cause::Forbidden { plugin: self.plugin.object.clone(), verb })
    }
}

impl Metadata {
    /// Adds only labels and annotations, because a module must not set owner references or finalizers.
    fn extend(&mut self, wanted: &Self) {
        self.labels.extend(wanted.labels.clone());
        self.annotations.extend(wanted.annotations.clone());
    }
}

/// Whether [`would_update`] needs this annotation.
pub(crate) fn is_own_annotation(key: &str) -> bool {
    [OWNER, APPLIED].contains(&key)
}

/// Whether the Plugin `object` would write `wanted` to a CRD with these annotations.
pub(crate) fn would_update(annotations: &BTreeMap<String, String>, object: &str, wanted: &Value) -> bool {
    annotations.get(OWNER).is_some_and(|owner| owner == object)
        && annotations.get(APPLIED) != Some(&digest(wanted))
}

fn digest(definition: &Value) -> String {
    Digest::of(definition.to_string().as_bytes()).to_string()
}
