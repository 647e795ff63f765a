//! `ConversionReview`: the request to a webhook, and the validation of its response.
//!
//! This module does no I/O. Source: `conversion/webhook_converter.go`.

use super::error::{MetadataError, ObjectError, ResponseError};
use bytes::{BufMut, Bytes, BytesMut};
use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::{Gvk, Status, field, names, raw};
use serde::Deserialize;
use serde_json::{Map, Value};

const GROUP: &str = "apiextensions.k8s.io";

/// The API version of the review.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    V1,
    V1beta1,
}

impl Version {
    pub(super) fn named(name: &str) -> Option<Self> {
        match name {
            "v1" => Some(Self::V1),
            "v1beta1" => Some(Self::V1beta1),
            _ => None,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::V1 => "v1",
            Self::V1beta1 => "v1beta1",
        }
    }
}

/// A 500 without a reason, like upstream's storage errors.
pub(super) fn failure(message: &str) -> Status {
    Status { status: "Failure".to_owned(), message: message.to_owned(), code: 500, ..Status::default() }
}

/// The kind of the first object, for error messages.
pub(super) fn kind_of(objects: &[Bytes]) -> Gvk {
    let text = |key| {
        let value = objects.first().and_then(|object| raw::member(object, key)).unwrap_or_default();
        serde_json::from_slice::<String>(value).unwrap_or_default()
    };
    let (api_version, kind) = (text("apiVersion"), text("kind"));
    let (group, version) = split_api_version(&api_version);
    Gvk { group: group.to_owned().into(), version: version.to_owned().into(), kind: kind.into() }
}

/// Builds a request to convert `objects`, which are JSON texts, to `api_version`.
pub(super) fn request(version: Version, uid: &str, api_version: &str, objects: &[Bytes]) -> Bytes {
    let head = format!(
        "{{\"apiVersion\":\"{GROUP}/{}\",\"kind\":\"ConversionReview\",\"request\":{{\"desiredAPIVersion\":\"{api_version}\",\"uid\":\"{uid}\",\"objects\":[",
        version.name()
    );
    let capacity = head.len() + objects.iter().map(|object| object.len() + 1).sum::<usize>() + 3;
    let mut out = BytesMut::with_capacity(capacity);
    out.put_slice(head.as_bytes());
    for (at, object) in objects.iter().enumerate() {
        if at > 0 {
            out.put_u8(b',');
        }
        out.put_slice(object);
    }
    out.put_slice(b"]}}");
    out.freeze()
}

// Go encodes empty values as null.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Reply {
    api_version: Option<String>,
    kind: Option<String>,
    response: Option<Response>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    uid: Option<String>,
    converted_objects: Option<Vec<Value>>,
    result: Option<Outcome>,
}

#[derive(Default, Deserialize)]
struct Outcome {
    status: Option<String>,
    message: Option<String>,
}

/// Parses the response to the request with this UID.
///
/// # Errors
/// An invalid response, with upstream's message.
pub(super) fn read(version: Version, uid: &str, json: &[u8]) -> Result<Vec<Value>, ResponseError> {
    let reply: Reply = serde_json::from_slice(json).map_err(ResponseError::InvalidJson)?;
    if version == Version::V1 {
        let (api_version, kind) = (reply.api_version.unwrap_or_default(), reply.kind.unwrap_or_default());
        if api_version != format!("{GROUP}/v1") || kind != "ConversionReview" {
            let api_version = if api_version.contains('/') { api_version } else { format!("/{api_version}") };
            return Err(ResponseError::WrongKind { api_version, kind });
        }
    }
    let response = reply.response.ok_or(ResponseError::Absent)?;
    let found = response.uid.unwrap_or_default();
    if version == Version::V1 && found != uid {
        return Err(ResponseError::WrongUid { expected: uid.to_owned(), found });
    }
    let Outcome { status, message } = response.result.unwrap_or_default();
    let status = status.unwrap_or_default();
    if status != "Success" {
        let message = message.filter(|message| !message.is_empty());
        return Err(
            message.map_or(ResponseError::NotSuccess { status }, |message| ResponseError::Failed { message })
        );
    }
    Ok(response.converted_objects.unwrap_or_default())
}

/// Validates the converted objects, and restores their metadata. Only labels and annotations can differ.
///
/// # Errors
/// An invalid object, with upstream's message.
pub(super) fn check_objects(
    objects: &[Bytes],
    mut converted: Vec<Value>,
    api_version: &str,
) -> Result<Vec<Value>, ObjectError> {
    if converted.len() != objects.len() {
        return Err(ObjectError::WrongCount { expected: objects.len(), found: converted.len() });
    }
    let is_list = objects.len() > 1;
    for (at, (original, object)) in objects.iter().zip(&mut converted).enumerate() {
        let index = is_list.then_some(at);
        let kind = kind_of(std::slice::from_ref(original)).kind;
        for (key, field, expected) in [("apiVersion", "groupVersion", api_version), ("kind", "kind", &*kind)]
        {
            let found = orlop_apimachinery::json::key::text(object, key);
            if found != expected {
                let (expected, found) = (expected.to_owned(), found.to_owned());
                return Err(ObjectError::WrongType { index, field, expected, found });
            }
        }
        let before = raw::member(original, "metadata").and_then(|text| serde_json::from_slice(text).ok());
        let before: Map<String, Value> = before.unwrap_or_default();
        same_identity(&before, object, index)?;
        restore_metadata(before, object).map_err(|error| ObjectError::Metadata { index, error })?;
    }
    Ok(converted)
}

fn same_identity(
    before: &Map<String, Value>,
    object: &Value,
    index: Option<usize>,
) -> Result<(), ObjectError> {
    for (key, field) in [("name", "name"), ("namespace", "namespace"), ("uid", "UID")] {
        let old = before.get(key).and_then(Value::as_str).unwrap_or_default();
        let new = object.get("metadata").and_then(|m| m.get(key)).and_then(Value::as_str).unwrap_or_default();
        if old != new {
            return Err(ObjectError::IdentityChanged {
                index,
                field,
                old: old.to_owned(),
                new: new.to_owned(),
            });
        }
    }
    Ok(())
}

fn restore_metadata(before: Map<String, Value>, object: &mut Value) -> Result<(), MetadataError> {
    let metadata = object.get_mut("metadata").ok_or(MetadataError::Missing)?;
    let Value::Object(new) = std::mem::take(metadata) else {
        return Err(MetadataError::NotObject);
    };
    let mut restored = before;
    for key in ["labels", "annotations"] {
        let value = match new.get(key) {
            None | Some(Value::Null) => {
                restored.remove(key);
                continue;
            }
            Some(value) => value,
        };
        let Value::Object(map) = value else {
            return Err(MetadataError::NotMap { field: key });
        };
        if let Some((name, _)) = map.iter().find(|(_, value)| !value.is_string()) {
            return Err(MetadataError::NotString { field: key, key: name.clone() });
        }
        if restored.get(key) != Some(value) {
            let mut errors = Vec::new();
            let path = field::Path::new("metadata");
            match key {
                "labels" => names::check_labels(map, &path.child(key), &mut errors),
                _ => names::check_annotations(map.iter(), &path.child(key), &mut errors),
            }
            if !errors.is_empty() {
                return Err(MetadataError::Invalid { errors });
            }
        }
        restored.insert(key.to_owned(), value.clone());
    }
    *metadata = Value::Object(restored);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn object(version: &str, change: impl FnOnce(&mut Value)) -> Value {
        let mut object = json!({"apiVersion": format!("a.b/{version}"), "kind": "K", "spec": {"x": version},
            "metadata": {"name": "n", "namespace": "d", "uid": "u", "labels": {"a": "1"}, "generation": 3}});
        change(&mut object);
        object
    }

    fn checked(new: Value) -> Result<Value, ObjectError> {
        let old = Bytes::from(object("v1", |_| ()).to_string());
        check_objects(&[old], vec![new], "a.b/v2").map(|mut all| all.remove(0))
    }

    #[test]
    fn only_labels_and_annotations_of_metadata_change() {
        let new = object("v2", |o| {
            o["metadata"] = json!({"name": "n", "namespace": "d", "uid": "u", "labels": {"b": "2"},
                "annotations": {"c": "3"}, "generation": 9, "finalizers": ["x/y"]});
        });
        let metadata = &checked(new).unwrap()["metadata"];
        let expected = json!({"name": "n", "namespace": "d", "uid": "u", "labels": {"b": "2"},
            "annotations": {"c": "3"}, "generation": 3});
        assert_eq!(*metadata, expected);
    }

    #[test]
    fn invalid_conversions_are_rejected_with_upstreams_messages() {
        type Change = fn(&mut Value);
        let cases: [(Change, &str); 6] = [
            (
                |o| o["apiVersion"] = "a.b/v1".into(),
                "returned invalid object at index 0: invalid groupVersion (expected a.b/v2, received a.b/v1)",
            ),
            (
                |o| o["kind"] = "L".into(),
                "returned invalid object at index 0: invalid kind (expected K, received L)",
            ),
            (
                |o| o["metadata"]["name"] = "m".into(),
                "returned invalid object: must have the same name: n != m",
            ),
            (
                |o| o["metadata"]["uid"] = "v".into(),
                "returned invalid object: must have the same UID: u != v",
            ),
            (
                |o| o["metadata"]["labels"] = json!({"a": 1}),
                "returned invalid metadata: metadata.labels[a] must be a string in converted object",
            ),
            (|o| o["metadata"]["labels"] = json!({"a": "?"}), "returned invalid metadata: metadata.labels"),
        ];
        for (change, words) in cases {
            let why = checked(object("v2", change)).unwrap_err().to_string();
            assert!(why.starts_with(words), "{why}");
        }
        assert_eq!(
            check_objects(&[], vec![json!({})], "a.b/v2").unwrap_err().to_string(),
            "returned 1 objects, expected 0"
        );
    }

    #[test]
    fn a_response_must_match_its_request() {
        let answer = |version: &str, uid: &str, result: Value| {
            let review = json!({"apiVersion": format!("apiextensions.k8s.io/{version}"), "kind": "ConversionReview",
                "response": {"uid": uid, "convertedObjects": [{"a": 1}], "result": result}});
            review.to_string()
        };
        let good = json!({"status": "Success"});
        let v1 = |text: String| read(Version::V1, "u", text.as_bytes());
        assert_eq!(v1(answer("v1", "u", good.clone())).unwrap(), [json!({"a": 1})]);
        let why = v1(answer("v1", "w", good.clone())).unwrap_err().to_string();
        assert_eq!(why, "expected response.uid=\"u\", got \"w\"");
        let why = v1(answer("v1beta1", "u", good.clone())).unwrap_err().to_string();
        assert!(why.starts_with("expected webhook response of apiextensions.k8s.io/v1, Kind"), "{why}");
        let why =
            v1(answer("v1", "u", json!({"status": "Failure", "message": "no"}))).unwrap_err().to_string();
        assert_eq!(why, "no");
        let why = v1(answer("v1", "u", json!({}))).unwrap_err().to_string();
        assert_eq!(why, "response.result.status was '', not 'Success'");
        assert_eq!(read(Version::V1beta1, "u", answer("v1", "", good).as_bytes()).unwrap().len(), 1);
        let why =
            v1(json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview"}).to_string());
        assert_eq!(why.unwrap_err().to_string(), "no response provided");
    }

    #[test]
    fn the_request_is_a_conversion_review() {
        let objects = [Bytes::from_static(b"{\"a\":1}"), Bytes::from_static(b"{\"b\":2}")];
        let review: Value =
            serde_json::from_slice(&request(Version::V1beta1, "u", "a.b/v2", &objects)).unwrap();
        let request = json!({"uid": "u", "desiredAPIVersion": "a.b/v2", "objects": [{"a": 1}, {"b": 2}]});
        let expected = json!({"apiVersion": "apiextensions.k8s.io/v1beta1", "kind": "ConversionReview", "request": request});
        assert_eq!(review, expected);
    }
}
