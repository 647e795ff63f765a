//! The writes that plugins request, as documented in `wit/controller/controller.wit`: their JSON format and their
//! execution.

use crate::api::{ApiClient, ApiError, DeleteOptions, PatchType, Propagation, ResourceRef, WriteOptions};
use bytes::Bytes;
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_types::nullable;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The fields of a JSON object that its format does not define. They are kept so that they can be refused.
pub type UnknownFields = BTreeMap<String, Value>;

/// One write.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Write {
    /// The operation.
    pub op: Op,
    /// `v1` or `apps/v1`; not needed for events.
    #[serde(default, deserialize_with = "nullable")]
    pub api_version: String,
    /// Plural name; not needed for events.
    #[serde(default, deserialize_with = "nullable")]
    pub resource: String,
    /// Empty for cluster-scoped objects.
    #[serde(default, deserialize_with = "nullable")]
    pub namespace: String,
    /// Empty for a create, whose body names the object.
    #[serde(default, deserialize_with = "nullable")]
    pub name: String,
    /// `status`, `finalize` …; empty for the object.
    #[serde(default, deserialize_with = "nullable")]
    pub subresource: String,
    /// Object or patch.
    #[serde(default)]
    pub body: Value,
    /// For a create: the number of objects to create from the body, which must use `generateName`.
    #[serde(default)]
    pub count: Option<usize>,
    /// For an update, patch or delete: a precondition on the object's uid.
    #[serde(default, deserialize_with = "nullable")]
    pub uid: String,
    /// For an update, patch or delete: a precondition on the object's resourceVersion.
    #[serde(default, deserialize_with = "nullable")]
    pub resource_version: String,
    /// For a patch: whether the body is a JSON patch rather than a merge patch.
    #[serde(default, deserialize_with = "nullable")]
    pub json_patch: bool,
    /// For a patch: whether the body is a strategic merge patch.
    #[serde(default, deserialize_with = "nullable")]
    pub strategic_merge: bool,
    /// For a delete: the grace period.
    #[serde(default)]
    pub grace_period_seconds: Option<i64>,
    /// For a delete: `Background`, `Foreground` or `Orphan`.
    #[serde(default, deserialize_with = "nullable")]
    pub propagation: String,
    /// Adjacent parallel writes form a batch, which is executed with a slow start.
    #[serde(default, deserialize_with = "nullable")]
    pub parallel: bool,
    /// Error reasons that do not abort the plan, such as `NotFound`.
    #[serde(default, deserialize_with = "nullable")]
    pub ignore: Vec<String>,
    /// Recorded after success; for `op: event`, the event.
    #[serde(default)]
    pub event: Option<Event>,
    /// Recorded after a failure that is not ignored.
    #[serde(default)]
    pub failure_event: Option<Event>,
    /// All other fields.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

/// What a [`Write`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Op {
    /// POST
    Create,
    /// PUT
    Update,
    /// PATCH
    Patch,
    /// DELETE
    Delete,
    /// DELETE of all objects of a resource in a namespace.
    DeleteCollection,
    /// Records an event only.
    Event,
}

impl Op {
    /// The RBAC verb.
    #[must_use]
    pub const fn verb(self) -> &'static str {
        match self {
            Self::Create | Self::Event => "create",
            Self::Update => "update",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
        }
    }
}

impl Write {
    /// The resource.
    #[must_use]
    pub fn gvr(&self) -> Gvr {
        Gvr::from_api_version(&self.api_version, &self.resource)
    }

    /// Returns whether the plugin ignores this error, by its reason or by one of its causes.
    #[must_use]
    pub fn ignores(&self, error: &ApiError) -> bool {
        let ApiError::Status(status) = error else { return false };
        let causes = status.details.iter().flat_map(|d| &d.causes).map(|c| c.reason.as_str());
        causes.chain([status.reason.as_str()]).any(|reason| self.ignore.iter().any(|i| i == reason))
    }

    /// Options of a deletion.
    #[must_use]
    pub fn deletion(&self) -> DeleteOptions {
        DeleteOptions {
            grace_period_seconds: self.grace_period_seconds,
            uid: self.uid.clone(),
            resource_version: self.resource_version.parse().ok(),
            propagation: match self.propagation.as_str() {
                "Background" => Some(Propagation::Background),
                "Foreground" => Some(Propagation::Foreground),
                "Orphan" => Some(Propagation::Orphan),
                _ => None,
            },
        }
    }

    /// The body with the preconditions that the server checks.
    fn conditional(&self) -> String {
        let conditions = [("uid", &self.uid), ("resourceVersion", &self.resource_version)];
        if let Some(operations) = self.body.as_array() {
            let conditions = conditions.into_iter().filter(|(_, value)| !value.is_empty());
            let added = conditions.map(
                |(field, value)| json!({ "op": "add", "path": format!("/metadata/{field}"), "value": value }),
            );
            return operations.iter().cloned().chain(added).collect::<Value>().to_string();
        }

        let Some(patch) =
            self.body.as_object().filter(|_| conditions.iter().any(|(_, value)| !value.is_empty()))
        else {
            return self.body.to_string();
        };
        let mut metadata =
            patch.get("metadata").filter(|m| m.is_object()).cloned().unwrap_or_else(|| json!({}));
        for (field, value) in conditions.into_iter().filter(|(_, value)| !value.is_empty()) {
            metadata[field] = json!(value);
        }
        // The other members may be large, so they are not copied.
        let mut members: BTreeMap<&str, &Value> =
            patch.iter().map(|(key, value)| (key.as_str(), value)).collect();
        members.insert("metadata", &metadata);
        serde_json::to_string(&members).unwrap_or_default()
    }

    /// Performs one create, update, patch or delete, ignoring `count`, and returns the written object if there is one.
    /// Events and collection deletes are not handled here.
    ///
    /// # Errors
    /// Returns the API server's error.
    pub async fn perform(
        &self,
        client: &dyn ApiClient,
        options: &WriteOptions,
    ) -> Result<Option<Arc<Object>>, ApiError> {
        let gvr = self.gvr();
        let name = match self.op {
            Op::Create if self.subresource.is_empty() => {
                self.body.pointer("/metadata/name").and_then(Value::as_str).unwrap_or_default()
            }
            _ => self.name.as_str(),
        };
        let at = ResourceRef::new(&gvr, &self.namespace, name).subresource(&self.subresource);
        let body = || Bytes::from(self.body.to_string());
        match self.op {
            Op::Create => client.create(at, body(), options).await.map(Some),
            Op::Update => client.update(at, self.conditional().into(), options).await.map(Some),
            Op::Patch if self.json_patch => {
                client.patch(at, PatchType::Json, self.conditional().into(), options).await.map(Some)
            }
            Op::Patch => {
                let patch = Bytes::from(self.conditional());
                let kind = if self.strategic_merge { PatchType::StrategicMerge } else { PatchType::Merge };
                client.patch(at, kind, patch, options).await.map(Some)
            }
            Op::Delete => client.delete(at, &self.deletion()).await.map(|()| None),
            Op::DeleteCollection | Op::Event => Err(Status::bad_request(format!(
                "the plugin write operation {:?} is not supported here",
                self.op
            ))
            .into()),
        }
    }
}

/// A Kubernetes Event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Event {
    /// `Normal` or `Warning`.
    #[serde(rename = "type", deserialize_with = "nullable")]
    pub kind: String,
    /// Such as `SuccessfulCreate`.
    #[serde(deserialize_with = "nullable")]
    pub reason: String,
    /// A human-readable message. `{name}` is replaced with the name of the written object, and `{error}` with the
    /// error.
    #[serde(deserialize_with = "nullable")]
    pub message: String,
    /// The involved object. Defaults to the object of the key being reconciled.
    pub about: Option<About>,
    /// All other fields.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

/// The object that an [`Event`] is about.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct About {
    /// The object.
    #[serde(flatten)]
    pub reference: Reference,
    /// All other fields.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

/// `v1.ObjectReference`
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Reference {
    /// `v1` or `apps/v1`.
    #[serde(deserialize_with = "nullable")]
    pub api_version: String,
    /// Kind.
    #[serde(deserialize_with = "nullable")]
    pub kind: String,
    /// Empty for cluster-scoped objects.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "nullable")]
    pub namespace: String,
    /// Name.
    #[serde(deserialize_with = "nullable")]
    pub name: String,
    /// Uid.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "nullable")]
    pub uid: String,
    /// resourceVersion.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "nullable")]
    pub resource_version: String,
}
