//! The inputs that are passed with a key, in addition to its own object.

use super::Resource;
use serde::Deserialize;

/// One list of objects that is passed with a key.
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
    /// Passed only while the key's object is being deleted.
    #[serde(default)]
    pub when_deleting: bool,
    /// Passed only if the key's object meets this condition.
    #[serde(default)]
    pub only_if: Option<OnlyIf>,
    /// Passed only if the key's object has a field at one of these paths. If empty, it is always passed.
    #[serde(default)]
    pub having: Vec<String>,
    /// Passed only if the array `memo.want` of the key's last plan contains the input's name.
    #[serde(default)]
    pub on_demand: bool,
    /// Passed only with the key of this name. If empty, it is passed with all keys.
    #[serde(default)]
    pub for_key: String,
    /// With `fieldOf` and `memo`, objects that are not cached are read from the API.
    #[serde(default)]
    pub live: bool,
    /// The fields to pass, in addition to name, namespace, uid and resourceVersion. If empty, all fields are passed.
    #[serde(default)]
    pub fields: Vec<String>,
    /// The rule that selects the objects.
    #[serde(flatten)]
    pub by: InputRule,
}

/// A condition on an object.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct OnlyIf {
    /// The path of a string field.
    pub path: String,
    /// The required value.
    pub is: String,
}

/// Selects the objects of an input.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "by", rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum InputRule {
    /// The objects whose controller owner is the key's object.
    Owned {},
    /// The number of objects whose controller owner is the key's object, for each combination of certain fields.
    OwnedCounts {
        /// The paths of the fields.
        group_by: Vec<String>,
    },
    /// The other objects with the same controller owner as the key's object.
    Siblings {},
    /// The objects whose controller owner is in another input.
    OwnedByInput {
        /// The name of an earlier input.
        input: String,
    },
    /// The distinct controller owners of the objects of another input.
    ControllersOf {
        /// The name of an earlier input.
        input: String,
    },
    /// The objects in the namespace that have no controller owner and match the selector at `path`.
    Orphans {
        /// The path of the selector in the key's object.
        path: String,
    },
    /// The objects in the namespace that match the selector at `path`, or none if there is no selector.
    Selected {
        /// The path of the selector in the key's object.
        path: String,
    },
    /// The objects in the key's namespace that match a selector string, such as the one in the status of a scale.
    SelectedBy {
        /// The name of the earlier `scale` input that has the selector.
        input: String,
        /// The path of the selector.
        path: String,
    },
    /// All objects in the key's namespace.
    Namespace {},
    /// The object with the key's namespace and name.
    SameName {
        /// Overrides the key's namespace, unless empty.
        #[serde(default)]
        namespace: String,
    },
    /// The object with this name in the namespace that the key names.
    NamedIn {
        /// Its name.
        object: String,
    },
    /// The objects in the key's namespace whose label has the key's name as its value.
    Label {
        /// Key of the label.
        key: String,
    },
    /// The objects that another input's objects name at `path`.
    FieldOf {
        /// The name of an earlier input, or empty for the key's object.
        #[serde(default)]
        input: String,
        /// The path of the name.
        path: String,
    },
    /// The cluster-scoped object that the memo of the key's last plan names at `path`.
    Memo {
        /// The path of the name.
        path: String,
    },
    /// The objects whose field at `path` is the key's name.
    Referencing {
        /// The path of the name.
        path: String,
        /// If set, match references to the objects of this earlier input instead.
        #[serde(default)]
        input: String,
        /// The path of the referenced value in those objects or the key's object. If empty, their name is used.
        #[serde(default)]
        of: String,
        /// The namespace must be the same, too.
        #[serde(default)]
        namespaced: bool,
    },
    /// The objects whose field at `path` has one of `values`.
    FieldIs {
        /// The path of the field.
        path: String,
        /// The values.
        values: Vec<String>,
        /// No objects are passed unless more than this many match.
        #[serde(default)]
        more_than: usize,
    },
    /// All objects.
    All {},
    /// The remaining objects of every deletable resource in a namespace, read from the API.
    NamespaceContent {},
    /// The owners of the key's object. Missing owners are verified against the API. Each has the flag `elsewhere`,
    /// which is set if it is in a namespace where the object may not have owners.
    Owners {},
    /// The objects of every deletable resource that name the key's object as an owner.
    Dependents {},
    /// The `scale` of the object that the key's object names at `path`, read from the API.
    Scale {
        /// The path of the reference with `apiVersion`, `kind` and `name`.
        path: String,
    },
    /// The objects of an unwatchable resource that have the same names as another input's objects, read from the API.
    Namesakes {
        /// The resource.
        of: Resource,
        /// The name of an earlier input.
        input: String,
    },
    /// The `scale` of each controller owner of another input's objects, read from the API.
    ControllerScales {
        /// The name of an earlier input.
        input: String,
        /// Names of earlier inputs; owners that are in one of them are skipped.
        #[serde(default)]
        except: Vec<String>,
    },
    /// What the custom and external metrics adapters report for each MetricSpec in a list of the key's object.
    AdapterMetrics {
        /// The path of the list.
        path: String,
        /// The name of the earlier `scale` input whose selector selects the pods.
        input: String,
    },
}

impl InputRule {
    /// Whether the input has no `resource`, because its objects span several resources or are not watched.
    pub(super) const fn has_no_resource(&self) -> bool {
        self.is_remote() || matches!(self, Self::NamespaceContent {} | Self::Owners {} | Self::Dependents {})
    }

    /// Whether the input has counts instead of objects.
    pub(super) const fn is_counted(&self) -> bool {
        matches!(self, Self::OwnedCounts { .. })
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
