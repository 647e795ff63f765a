//! Builds `input.review`, the `AdmissionRequest` that Gatekeeper passes to a template.

use crate::Request;
use crate::json::{self, object, text};
use crate::program::EnforcementPoint;
use crate::subresource;
use anyhow::Result;
use regorus::Value;

/// The fields that [`Review::from_request`] can set.
pub(crate) const FIELDS: [&str; 16] = [
    "uid",
    "kind",
    "requestKind",
    "resource",
    "requestResource",
    "subResource",
    "requestSubResource",
    "name",
    "namespace",
    "namespaceObject",
    "operation",
    "userInfo",
    "object",
    "oldObject",
    "dryRun",
    "options",
];

pub(crate) struct Review {
    /// `input.review`
    pub(crate) value: Value,
    pub(crate) point: EnforcementPoint,
    /// Selects the templates. It is empty for a plain object in a suite.
    operation: String,
    /// The object's Namespace, or null.
    pub(crate) namespace: Value,
}

impl Review {
    /// Whether a template with these operations applies. An audit covers those for either kind of write.
    pub(crate) fn is_for(&self, operations: &[String]) -> bool {
        if self.point == EnforcementPoint::Audit {
            return operations.iter().any(|operation| operation == "CREATE" || operation == "UPDATE");
        }
        self.operation.is_empty() || operations.contains(&self.operation)
    }

    /// The case of a suite has the whole review in place of the object.
    pub(crate) fn from_case(request: &Request) -> Result<Self> {
        let value = json::parse(&request.object)?;
        let operation = text(&value["operation"]).to_owned();
        Ok(Self { value, point: EnforcementPoint::Gator, operation, namespace: parse_namespace(request)? })
    }

    pub(crate) fn from_request(request: &Request, attributes: &Value) -> Result<Self> {
        let mut operation = match request.operation {
            1 => "CREATE",
            2 => "UPDATE",
            3 => "DELETE",
            4 => "CONNECT",
            _ => "UNKNOWN",
        };
        let mut old = json::parse(&request.old_object)?;
        let mut new = if is_deletion(request) { old.clone() } else { json::parse(&request.object)? };

        if request.subresource == "scale" && text(&new["kind"]) != "Scale" {
            old = subresource::scale(&old);
            new = subresource::scale(&new);
        } else if request.subresource == "binding" && text(&new["kind"]) != "Binding" {
            operation = "CREATE";
            old = Value::Null;
            new = subresource::binding(&new);
        }

        let is_namespace = request.group.is_empty() && request.kind == "Namespace";
        let namespace_name = if is_namespace { "" } else { &request.namespace };
        let namespace = if is_namespace { Value::Null } else { parse_namespace(request)? };

        // The object of a subresource, such as a Scale, can be in another group than its resource.
        let (group, version) = match json::string(&new["apiVersion"]) {
            Some(api_version) => api_version.split_once('/').unwrap_or(("", api_version)),
            None => (request.group.as_str(), request.version.as_str()),
        };
        let kind = json::string(&new["kind"]).unwrap_or(&request.kind);
        let kind = strings(&[("group", group), ("version", version), ("kind", kind)]);
        let resource = strings(&[
            ("group", &request.group),
            ("version", &request.version),
            ("resource", &request.resource),
        ]);

        // Templates recognize an audit by the absence of an operation and a user.
        let is_audit = attributes["audit"] == Value::Bool(true);
        let user = ["username", "uid", "groups", "extra"]
            .map(|name| (name, omit_empty(attributes["user"][name].clone())));

        let value = object(&[
            ("uid", uid(request.seed).into()),
            ("kind", kind.clone()),
            ("requestKind", kind),
            ("resource", resource.clone()),
            ("requestResource", resource),
            ("subResource", omit_empty(request.subresource.as_str().into())),
            ("requestSubResource", omit_empty(request.subresource.as_str().into())),
            ("name", omit_empty(request.name.as_str().into())),
            ("namespace", omit_empty(namespace_name.into())),
            ("namespaceObject", namespace.clone()),
            ("operation", if is_audit { "" } else { operation }.into()),
            ("userInfo", object(if is_audit { &[] } else { &user })),
            ("object", new),
            ("oldObject", old),
            ("dryRun", if is_audit { Value::Undefined } else { request.dry_run.into() }),
            ("options", attributes["options"].clone()),
        ]);
        let point = if is_audit { EnforcementPoint::Audit } else { EnforcementPoint::Webhook };
        Ok(Self { value, point, operation: operation.to_owned(), namespace })
    }
}

/// The `object` of a deletion's review is the stored object.
pub(crate) fn is_deletion(request: &Request) -> bool {
    request.operation == 3
}

fn parse_namespace(request: &Request) -> serde_json::Result<Value> {
    request.context.first().map_or(Ok(Value::Null), |namespace| json::parse(namespace))
}

fn strings(fields: &[(&str, &str); 3]) -> Value {
    object(&fields.map(|(name, value)| (name, value.into())))
}

/// Go's `omitempty`.
fn omit_empty(value: Value) -> Value {
    match &value {
        Value::String(text) if !text.is_empty() => value,
        Value::Array(items) if !items.is_empty() => value,
        Value::Object(fields) if !fields.is_empty() => value,
        _ => Value::Undefined,
    }
}

fn uid(seed: u64) -> String {
    format!("{:08x}-0000-4000-8000-{:012x}", seed >> 32, seed as u32)
}
