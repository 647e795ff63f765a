//! What a controller watches, and how changes become keys.

use super::OnlyIf;
use orlop_apimachinery::Gvr;
use serde::Deserialize;

/// One watched resource; without `resource`, every deletable resource of the API.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Watch {
    /// `v1` or `apps/v1`.
    #[serde(default)]
    pub api_version: String,
    /// Plural name; empty for all.
    #[serde(default)]
    pub resource: String,
    /// Restricts the watch to this namespace, unless empty.
    #[serde(default)]
    pub namespace: String,
    /// How a change becomes keys.
    pub keys: Vec<KeyRule>,
    /// An update is ignored unless one of these paths changed. If empty, no update is ignored.
    #[serde(default)]
    pub changed: Vec<String>,
}

/// How an object becomes keys.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "by", rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum KeyRule {
    /// The object itself.
    #[serde(rename = "self")]
    Own {
        /// The object must have a field at one of these paths, unless the list is empty.
        #[serde(default)]
        having: Vec<String>,
    },
    /// Its controller owner of this kind.
    Controller {
        /// Group of the owner's kind; its version does not matter.
        #[serde(default)]
        group: String,
        /// Kind of the owner.
        kind: String,
        /// Uses the owner's own controller owner as the key. Specifies the first owner's resource and the second one's
        /// kind.
        #[serde(default)]
        then: Option<Then>,
        /// Applies only if the key's object meets this condition.
        #[serde(default)]
        only_if: Option<OnlyIf>,
    },
    /// The primary objects in its namespace whose selector at `path` matches it.
    Selectors {
        /// The path of the selector in a primary object.
        path: String,
        /// Applies only to objects without a controller owner.
        #[serde(default)]
        orphans_only: bool,
    },
    /// The key named after its namespace, or after itself if it is a Namespace.
    Namespace {
        /// Only while the primary of that name is being deleted.
        #[serde(default)]
        when_deleting: bool,
        /// Only for objects of this name.
        #[serde(default)]
        name: String,
    },
    /// A key in its namespace that is named by one of its labels.
    Label {
        /// Key of the label.
        key: String,
    },
    /// A key in its namespace (or without one) that has its name.
    SameName {
        /// The key has no namespace.
        #[serde(default)]
        cluster: bool,
    },
    /// The primaries that name it at `path`.
    References {
        /// The path of the reference in a primary object, such as `spec.nodeName`.
        path: String,
        /// The path of the referenced value in the object. If empty, its name is used.
        #[serde(default)]
        of: String,
        /// The namespace must be the same, too.
        #[serde(default)]
        namespaced: bool,
        /// If set, the references come from intermediate objects, which in turn name the keys.
        #[serde(default)]
        then: Option<Link>,
    },
    /// The keys that it names at `path`.
    Field {
        /// The path of the names.
        path: String,
        /// The keys have no namespace.
        #[serde(default)]
        cluster: bool,
        /// If set, the names refer to intermediate objects, which in turn name the keys.
        #[serde(default)]
        then: Option<Link>,
    },
    /// All primary objects. This is for objects that they all depend on, such as nodes.
    Primaries {
        /// Only those whose field at `path` has one of `values`.
        #[serde(default)]
        path: String,
        /// See `path`.
        #[serde(default)]
        values: Vec<String>,
        /// Applies only if the object meets this condition before or after the change.
        #[serde(default)]
        when: Option<OnlyIf>,
    },
    /// A key without an object.
    Fixed {
        /// Its name.
        name: String,
        /// Applies only if the object's field at `path` has one of `values`.
        #[serde(default)]
        path: String,
        /// See `path`.
        #[serde(default)]
        values: Vec<String>,
    },
    /// The keys that a garbage collector needs. Requires a watch of all resources.
    Ownership {},
}

impl KeyRule {
    /// Returns the intermediate objects through which the rule finds its keys, if any.
    #[must_use]
    pub const fn link(&self) -> Option<&Link> {
        match self {
            Self::References { then, .. } | Self::Field { then, .. } => then.as_ref(),
            _ => None,
        }
    }
}

/// Second step of [`KeyRule::Field`] and [`KeyRule::References`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Link {
    /// The API version of the intermediate objects.
    pub api_version: String,
    /// Their resource.
    pub resource: String,
    /// The path at which they name the keys.
    pub path: String,
}

impl Link {
    pub(crate) fn gvr(&self) -> Gvr {
        Gvr::from_api_version(&self.api_version, &self.resource)
    }
}

/// Second step of [`KeyRule::Controller`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Then {
    /// The API version of the first owner.
    pub api_version: String,
    /// Its resource.
    pub resource: String,
    /// Kind of the owner's owner.
    pub kind: String,
}
