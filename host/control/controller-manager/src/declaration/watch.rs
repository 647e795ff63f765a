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
    /// Only objects of this namespace; empty for all.
    #[serde(default)]
    pub namespace: String,
    /// How a change becomes keys.
    pub keys: Vec<KeyRule>,
    /// Paths of which one must differ for a modification to count; empty: all count.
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
        /// Paths of which the object must have one; empty: every object counts.
        #[serde(default)]
        having: Vec<String>,
    },
    /// Its managing owner of this kind.
    Controller {
        /// Group of the owner's kind; its version does not matter.
        #[serde(default)]
        group: String,
        /// Kind of the owner.
        kind: String,
        /// The key is not the owner but the owner's managing owner: where to find the former, and
        /// the kind of the latter.
        #[serde(default)]
        then: Option<Then>,
    },
    /// The primaries of its namespace whose selector at `path` selects it.
    Selectors {
        /// Where a primary has its selector.
        path: String,
        /// Only for objects without a managing owner.
        #[serde(default)]
        orphans_only: bool,
    },
    /// A key that is named like its namespace, or like itself where it is a Namespace.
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
        /// Where a primary names the object, such as `spec.nodeName`.
        path: String,
        /// Where the object has what they name; empty for its own name.
        #[serde(default)]
        of: String,
        /// The namespace must be the same, too.
        #[serde(default)]
        namespaced: bool,
        /// Not primaries name it, but objects that in turn name the keys.
        #[serde(default)]
        then: Option<Link>,
    },
    /// The keys that it names at `path`.
    Field {
        /// Where the names are.
        path: String,
        /// The keys have no namespace.
        #[serde(default)]
        cluster: bool,
        /// It does not name keys, but objects that in turn name them.
        #[serde(default)]
        then: Option<Link>,
    },
    /// All primaries, for what each of them depends on: nodes, say.
    Primaries {
        /// Only those whose field at `path` has one of `values`.
        #[serde(default)]
        path: String,
        /// See `path`.
        #[serde(default)]
        values: Vec<String>,
        /// Only where the object itself has, or had, this text.
        #[serde(default)]
        when: Option<OnlyIf>,
    },
    /// A key without object.
    Fixed {
        /// Its name.
        name: String,
        /// Only where the object's field at `path` has one of `values`.
        #[serde(default)]
        path: String,
        /// See `path`.
        #[serde(default)]
        values: Vec<String>,
    },
    /// What a collector of garbage must look at; needs a watch of all resources.
    Ownership {},
}

impl KeyRule {
    /// The objects through which it finds its keys, if any.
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
    /// Of the objects in between.
    pub api_version: String,
    /// See `api_version`.
    pub resource: String,
    /// Where they name the keys.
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
    /// Where the first owner is found.
    pub api_version: String,
    /// See `api_version`.
    pub resource: String,
    /// Kind of the owner's owner.
    pub kind: String,
}
