//! PolicyException, which is cluster-scoped.

use orlop_types::meta::v1::{ObjectMeta, Time};
use orlop_types::resources::POLICY_EXCEPTIONS;
use orlop_types::{kind, nullable};
use serde::Deserialize;

/// Exempts some objects from some admission plugins, until it expires.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct PolicyException {
    /// Standard metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// What is excepted.
    pub spec: ExceptionSpec,
}

kind!(PolicyException, POLICY_EXCEPTIONS, metadata);

/// The `spec` of a PolicyException. In a pattern, `*` stands for any text.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct ExceptionSpec {
    /// The names of Plugins.
    pub policies: Vec<String>,
    /// Patterns. If there are none, `objects` applies in the whole cluster.
    #[serde(default, deserialize_with = "nullable")]
    pub namespaces: Vec<String>,
    /// If there are none, all objects in `namespaces` are excepted.
    #[serde(default, deserialize_with = "nullable")]
    pub objects: Vec<ExceptedObject>,
    /// Why the exception was granted.
    pub reason: String,
    /// When it stops taking effect.
    pub expires: Time,
}

/// An entry of `spec.objects`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct ExceptedObject {
    /// The kind, in any API group.
    pub kind: String,
    /// A pattern.
    pub name: String,
}
