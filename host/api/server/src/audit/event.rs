//! `audit.k8s.io/v1 Event`, as it is written to the log.

use super::policy::{Level, Stage};
use jiff::Timestamp;
use orlop_auth::authz::Attributes;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Event {
    pub(crate) kind: &'static str,
    pub(crate) api_version: &'static str,
    pub(crate) level: Level,
    #[serde(rename = "auditID")]
    pub(crate) audit_id: String,
    pub(crate) stage: Stage,
    #[serde(rename = "requestURI")]
    pub(crate) request_uri: String,
    pub(crate) verb: String,
    pub(crate) user: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) impersonated_user: Option<Value>,
    #[serde(rename = "sourceIPs", skip_serializing_if = "Vec::is_empty")]
    pub(crate) source_ips: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) user_agent: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) object_ref: Option<ObjectReference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) response_status: Option<Value>,
    /// Valid JSON on one line, which [`Self::to_line`] inserts unchanged.
    #[serde(skip)]
    pub(crate) request_object: Option<String>,
    /// Like `request_object`.
    #[serde(skip)]
    pub(crate) response_object: Option<String>,
    pub(crate) request_received_timestamp: String,
    pub(crate) stage_timestamp: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) annotations: BTreeMap<String, String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ObjectReference {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) resource: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) uid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) api_group: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) api_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) resource_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) subresource: String,
}

impl Event {
    /// Returns the event's line in the log.
    pub(crate) fn to_line(&self) -> serde_json::Result<String> {
        let mut line = serde_json::to_string(self)?;
        line.pop(); // the closing brace

        for (name, object) in
            [("requestObject", &self.request_object), ("responseObject", &self.response_object)]
        {
            if let Some(object) = object {
                line.extend([",\"", name, "\":", object.as_str()]);
            }
        }
        line.push_str("}\n");
        Ok(line)
    }

    /// Creates the event of a request that has not been authenticated yet.
    pub(crate) fn new(audit_id: &str, request_uri: String) -> Self {
        let now = micro_time();
        Self {
            kind: "Event",
            api_version: "audit.k8s.io/v1",
            level: Level::None,
            audit_id: audit_id.to_owned(),
            stage: Stage::RequestReceived,
            request_uri,
            verb: String::new(),
            user: Value::Object(serde_json::Map::new()),
            impersonated_user: None,
            source_ips: Vec::new(),
            user_agent: String::new(),
            object_ref: None,
            response_status: None,
            request_object: None,
            response_object: None,
            stage_timestamp: now.clone(),
            request_received_timestamp: now,
            annotations: BTreeMap::new(),
        }
    }
}

impl ObjectReference {
    /// Returns the object that a request refers to, or `None` for a non-resource path.
    pub(crate) fn of(a: &Attributes<'_>) -> Option<Self> {
        (!a.resource.is_empty()).then(|| Self {
            resource: a.resource.to_owned(),
            namespace: a.namespace.to_owned(),
            name: a.name.to_owned(),
            api_group: a.group.to_owned(),
            api_version: a.version.to_owned(),
            subresource: a.subresource.to_owned(),
            ..Self::default()
        })
    }
}

/// Returns the current time as a `MicroTime`.
pub(crate) fn micro_time() -> String {
    Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string()
}
