//! A view of a kubeconfig file, for commands that read a few of its fields without connecting.
//!
//! Unlike kube-rs's type, it accepts any file that other tools have written: a field of the wrong type counts as absent.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// See the module. It has no `Debug`, because it holds keys.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Document {
    #[serde(deserialize_with = "entries")]
    pub clusters: Vec<NamedCluster>,
    #[serde(deserialize_with = "entries")]
    pub users: Vec<NamedUser>,
    #[serde(deserialize_with = "entries")]
    pub(crate) contexts: Vec<NamedContext>,
}

impl From<&Value> for Document {
    fn from(file: &Value) -> Self {
        Self::deserialize(file).unwrap_or_default()
    }
}

/// YAML reads an unquoted name such as `2024` as a number.
type Name = Value;

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct NamedCluster {
    pub(crate) name: Name,
    #[serde(deserialize_with = "lenient")]
    pub cluster: Cluster,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Cluster {
    #[serde(deserialize_with = "lenient")]
    pub server: Option<String>,
    #[serde(deserialize_with = "lenient")]
    pub certificate_authority_data: Option<String>,
    #[serde(deserialize_with = "entries")]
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
    #[serde(deserialize_with = "lenient")]
    pub user: User,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct User {
    /// A path, relative to the kubeconfig.
    #[serde(deserialize_with = "lenient")]
    pub client_certificate: Option<String>,
    #[serde(deserialize_with = "lenient")]
    pub client_certificate_data: Option<String>,
    #[serde(deserialize_with = "lenient")]
    pub client_key_data: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct NamedContext {
    pub(crate) name: Name,
    #[serde(deserialize_with = "lenient")]
    pub(crate) context: Context,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Context {
    pub(crate) cluster: Name,
    pub(crate) user: Name,
}

fn lenient<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(from: D) -> Result<T, D::Error> {
    Ok(T::deserialize(&Value::deserialize(from)?).unwrap_or_default())
}

/// Reads each entry of a list on its own, so that a wrong one does not hide the others.
fn entries<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(from: D) -> Result<Vec<T>, D::Error> {
    let list: Vec<Value> = lenient(from)?;
    Ok(list.iter().map(|entry| T::deserialize(entry).unwrap_or_default()).collect())
}
