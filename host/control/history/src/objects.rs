//! The objects besides pods and nodes that a replay needs, and their recorded fields.

use orlop_apimachinery::Object;
use orlop_types::nullable;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The label that submits a Job or a pod to Kueue.
pub const KUEUE_QUEUE_LABEL: &str = "kueue.x-k8s.io/queue-name";

/// The objects that affect where pods are placed.
pub static SCHEDULING_CONTEXT: [Source; 3] = [
    Source::new("v1", "namespaces", &["metadata.labels"]),
    Source::new("v1", "services", &["spec.selector"]),
    Source::new("policy/v1", "poddisruptionbudgets", &["spec.selector", "status.disruptionsAllowed"]),
];

/// Kueue suspends a Job while it waits, so its pods do not show when it was submitted.
pub static KUEUE_JOBS: Source = Source {
    label_selector: KUEUE_QUEUE_LABEL,
    ..Source::new("batch/v1", "jobs", &["metadata.uid", "metadata.creationTimestamp", "metadata.labels"])
};

/// Volcano also delays the creation of pods.
pub static VOLCANO_JOBS: Source = Source::new(
    "batch.volcano.sh/v1alpha1",
    "jobs",
    &["metadata.uid", "metadata.creationTimestamp", "spec.queue"],
);

/// An object that plugins or the scheduler watch.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ContextObject {
    /// Such as `policy/v1`.
    pub api_version: String,
    /// The plural name.
    pub resource: String,
    /// Its recorded fields.
    pub object: Value,
}

impl ContextObject {
    /// Reads the fields that identify the object.
    ///
    /// # Errors
    /// If one of them is not a string.
    pub fn identity(&self) -> Result<Identity<'_>, serde_json::Error> {
        #[derive(Deserialize)]
        struct Head<'a> {
            #[serde(borrow, default)]
            metadata: Identity<'a>,
        }
        Head::deserialize(&self.object).map(|head| head.metadata)
    }
}

/// A part of an object's metadata. A field that is not recorded is empty.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Identity<'a> {
    /// `namespace`
    #[serde(borrow, deserialize_with = "nullable")]
    pub namespace: &'a str,
    /// `name`
    #[serde(borrow, deserialize_with = "nullable")]
    pub name: &'a str,
    /// `uid`
    #[serde(borrow, deserialize_with = "nullable")]
    pub uid: &'a str,
}

/// A recorded resource.
pub struct Source {
    /// Such as `policy/v1`.
    pub api_version: &'static str,
    /// The plural name.
    pub resource: &'static str,
    /// The recorded paths, besides the name and namespace.
    pub fields: &'static [&'static str],
    pub(crate) label_selector: &'static str,
}

impl Source {
    const fn new(api_version: &'static str, resource: &'static str, fields: &'static [&'static str]) -> Self {
        Self { api_version, resource, fields, label_selector: "" }
    }

    pub(crate) fn reduce(&self, whole: &Object) -> ContextObject {
        let mut object = json!({});
        for path in self.fields.iter().chain(&["metadata.namespace", "metadata.name"]) {
            let value = whole.value_at(path);
            if !value.is_null() {
                *path.split('.').fold(&mut object, |parent, key| &mut parent[key]) = value;
            }
        }
        ContextObject { api_version: self.api_version.to_owned(), resource: self.resource.to_owned(), object }
    }
}
