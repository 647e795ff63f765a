//! What a key is handed beside its own object.

use super::Resource;
use serde::Deserialize;

/// One list of objects that a key is handed.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Input {
    /// Its name in the request.
    pub name: String,
    /// `v1` or `apps/v1`.
    #[serde(default)]
    pub api_version: String,
    /// Plural name.
    #[serde(default)]
    pub resource: String,
    /// Handed over only while the key's object is being deleted.
    #[serde(default)]
    pub when_deleting: bool,
    /// Handed over only where the key's object has this text at this path.
    #[serde(default)]
    pub only_if: Option<OnlyIf>,
    /// Handed over only where the key's object has a field at one of these paths; empty: whatever it has.
    #[serde(default)]
    pub having: Vec<String>,
    /// Handed over only where `memo.want` of the key's last plan, an array, has its name.
    #[serde(default)]
    pub on_demand: bool,
    /// Handed over only with the key of this name; empty for all keys.
    #[serde(default)]
    pub for_key: String,
    /// With `fieldOf` and `memo`: what the cache lacks is read from the API.
    #[serde(default)]
    pub live: bool,
    /// Paths of the fields that are handed over, beside name, namespace, uid and resourceVersion; empty: all fields.
    #[serde(default)]
    pub fields: Vec<String>,
    /// Which objects.
    #[serde(flatten)]
    pub by: InputRule,
}

/// A condition on an object.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct OnlyIf {
    /// Where the text is.
    pub path: String,
    /// The text.
    pub is: String,
}

/// Which objects an input holds.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "by", rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum InputRule {
    /// Those whose managing owner is the key's object.
    Owned {},
    /// Those that have the same managing owner as the key's object, without it.
    Siblings {},
    /// Those whose managing owner is in another input.
    OwnedByInput {
        /// Name of the other input; it must stand before this one.
        input: String,
    },
    /// The managing owners of the objects of another input, each once.
    ControllersOf {
        /// Name of the other input; it must stand before this one.
        input: String,
    },
    /// Those of the namespace that have no managing owner and that the selector at `path` selects.
    Orphans {
        /// Where the key's object has its selector.
        path: String,
    },
    /// Those of the namespace that the selector at `path` selects; none where there is no selector.
    Selected {
        /// Where the key's object has its selector.
        path: String,
    },
    /// Those of the key's namespace that a selector in text selects, such as the one in the status of a scale.
    SelectedBy {
        /// Name of the `scale` input that has it; it must stand before this one.
        input: String,
        /// Where it is.
        path: String,
    },
    /// Those of the key's namespace.
    Namespace {},
    /// The one with the key's namespace and name.
    SameName {
        /// Its namespace; empty for that of the key.
        #[serde(default)]
        namespace: String,
    },
    /// The one with this name, in the namespace that the key names.
    NamedIn {
        /// Its name.
        object: String,
    },
    /// Those of the key's namespace that have the key's name as this label.
    Label {
        /// Key of the label.
        key: String,
    },
    /// Those that the objects of another input name at `path`.
    FieldOf {
        /// Name of the other input, which must stand before this one; empty for the key's object.
        #[serde(default)]
        input: String,
        /// Where the name is.
        path: String,
    },
    /// The cluster-scoped one that the memo of the key's last plan names at `path`.
    Memo {
        /// Where the name is.
        path: String,
    },
    /// Those whose field at `path` is the key's name.
    Referencing {
        /// Where the name is.
        path: String,
        /// They name the objects of this input instead, which must stand before this one.
        #[serde(default)]
        input: String,
        /// Where those, or the key's object, have what they name; empty for their own name.
        #[serde(default)]
        of: String,
        /// The namespace must be the same, too.
        #[serde(default)]
        namespaced: bool,
    },
    /// Those whose field at `path` has one of `values`.
    FieldIs {
        /// Where the value is.
        path: String,
        /// The values.
        values: Vec<String>,
        /// Nothing is handed over unless there are more than so many.
        #[serde(default)]
        more_than: usize,
    },
    /// All.
    All {},
    /// What a namespace still contains, of every deletable resource, read from the API.
    NamespaceContent {},
    /// The owners that the key's object names, absent ones verified at the API, each with whether it is `elsewhere`: in a
    /// namespace from which the object may have no owner.
    Owners {},
    /// The objects of every deletable resource that name the key's object as an owner.
    Dependents {},
    /// The `scale` of the object that the key's object names at `path`, read from the API.
    Scale {
        /// Where `apiVersion`, `kind` and `name` are.
        path: String,
    },
    /// Those of a resource that cannot be watched that are named as the objects of another input, read from the API.
    Namesakes {
        /// The resource.
        of: Resource,
        /// Name of the other input; it must stand before this one.
        input: String,
    },
    /// The `scale` of each managing owner of the objects of another input, read from the API.
    ControllerScales {
        /// Name of the other input; it must stand before this one.
        input: String,
        /// Names of earlier inputs; owners that are in one of them are skipped.
        #[serde(default)]
        except: Vec<String>,
    },
    /// What the custom and external metrics adapters report for each MetricSpec in a list of the key's object.
    AdapterMetrics {
        /// Where the list is.
        path: String,
        /// Name of the `scale` input whose selector selects the pods; it must stand before this one.
        input: String,
    },
}

impl InputRule {
    /// Whether the input names no resource: what it holds is not of one, or is not watched.
    pub(super) const fn has_no_resource(&self) -> bool {
        self.is_remote() || matches!(self, Self::NamespaceContent {} | Self::Owners {} | Self::Dependents {})
    }

    /// Whether the object decides which server is asked. That may be an aggregated API server that does not respond.
    pub(crate) const fn is_remote(&self) -> bool {
        matches!(
            self,
            Self::Scale { .. }
                | Self::Namesakes { .. }
                | Self::ControllerScales { .. }
                | Self::AdapterMetrics { .. }
        )
    }
}
