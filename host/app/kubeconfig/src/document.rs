//! A view of a kubeconfig file, for commands that read a few of its fields without connecting.
//!
//! Unlike kube-rs's type, it accepts incomplete entries, and anything in the fields that it omits.

use orlop_types::nullable;
use serde::Deserialize;
use serde_json::Value;

/// See the module. It has no `Debug`, because it holds keys.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Document {
    #[serde(deserialize_with = "nullable")]
    pub clusters: Vec<NamedCluster>,
    #[serde(deserialize_with = "nullable")]
    pub users: Vec<NamedUser>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) contexts: Vec<NamedContext>,
}

/// YAML reads an unquoted name such as `2024` as a number.
type Name = Value;

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct NamedCluster {
    pub(crate) name: Name,
    #[serde(deserialize_with = "nullable")]
    pub cluster: Cluster,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Cluster {
    pub server: Option<String>,
    pub certificate_authority_data: Option<String>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) extensions: Vec<Extension>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Extension {
    pub(crate) name: Name,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct NamedUser {
    pub(crate) name: Name,
    #[serde(deserialize_with = "nullable")]
    pub user: User,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct User {
    /// A path, relative to the kubeconfig.
    pub client_certificate: Option<String>,
    pub client_certificate_data: Option<String>,
    pub client_key_data: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct NamedContext {
    pub(crate) name: Name,
    #[serde(deserialize_with = "nullable")]
    pub(crate) context: Context,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Context {
    pub(crate) cluster: Name,
    pub(crate) user: Name,
}
