//! The RBAC objects that an installation and its plugins need.

use orlop_apimachinery::Gvr;
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::resources::{CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES, ROLE_BINDINGS, ROLES};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A role or a binding. It is cluster-scoped if it has no namespace.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RbacObject {
    #[serde(skip)]
    pub(crate) resource: &'static Gvr,
    api_version: String,
    kind: &'static str,
    pub(crate) metadata: ObjectMeta,
    #[serde(flatten)]
    pub(crate) content: Content,
}

/// What an object grants. It stays JSON, so that a stored object with any other field differs from the wanted one.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Content {
    #[serde(skip_serializing_if = "Value::is_null")]
    rules: Value,
    #[serde(skip_serializing_if = "Value::is_null")]
    role_ref: Value,
    #[serde(skip_serializing_if = "Value::is_null")]
    subjects: Value,
}

impl RbacObject {
    pub(crate) fn role(namespace: &str, name: &str, rules: Value) -> Self {
        let (resource, kind) =
            if namespace.is_empty() { (&CLUSTER_ROLES, "ClusterRole") } else { (&ROLES, "Role") };
        Self::new(resource, kind, namespace, name, Content { rules, ..Content::default() })
    }

    /// Returns a binding of this role that has the same name.
    pub(crate) fn binding(&self, namespace: &str, subject: &Value) -> Self {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        let content = Content {
            role_ref: json!({ "apiGroup": self.resource.group, "kind": self.kind, "name": name }),
            subjects: json!([subject]),
            ..Content::default()
        };

        match namespace {
            "" => Self::new(&CLUSTER_ROLE_BINDINGS, "ClusterRoleBinding", namespace, name, content),
            _ => Self::new(&ROLE_BINDINGS, "RoleBinding", namespace, name, content),
        }
    }

    fn new(
        resource: &'static Gvr,
        kind: &'static str,
        namespace: &str,
        name: &str,
        content: Content,
    ) -> Self {
        let metadata = ObjectMeta {
            name: Some(name.to_owned()),
            namespace: (!namespace.is_empty()).then(|| namespace.to_owned()),
            ..ObjectMeta::default()
        };
        Self { resource, api_version: resource.api_version(), kind, metadata, content }
    }
}
