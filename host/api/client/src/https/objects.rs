//! Decodes responses into objects, lists and errors.
//!
//! Objects remain JSON text. Other servers write fields in their own order and omit the kind from list items, so such
//! JSON is re-encoded. Every [`Object`] then has the canonical form that Orlop's server stores.

use super::canonical;
use crate::api::{ApiError, ObjectList};
use orlop_apimachinery::{ErrorChain, Object, ObjectError, Reason, Status, raw};
use serde::Deserialize;
use serde_json::Value;
use std::borrow::Cow;
use std::sync::Arc;

/// Maximum length kept of an error body that is not a `Status`, such as a proxy's error page.
const MAX_MESSAGE_LENGTH: usize = 1024;

/// The JSON of `apiVersion` and `kind`, for objects that omit them.
pub(super) struct Kind {
    api_version: String,
    kind: String,
}

/// What a client does with `metadata.managedFields` in lists and watches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ManagedFields {
    #[default]
    Keep,
    Discard,
}

/// Decodes an object into its own allocation, so that it does not keep the rest of the response alive.
pub(super) fn object(text: &[u8]) -> Result<Object, ObjectError> {
    read(text, None, ManagedFields::Keep)
}

pub(super) fn read(text: &[u8], kind: Option<&Kind>, managed: ManagedFields) -> Result<Object, ObjectError> {
    let mut text = Cow::Borrowed(text);
    if managed == ManagedFields::Discard
        && let Some(trimmed) = without_managed_fields(&text)
    {
        text = trimmed.into();
    }

    if !is_canonical(&text) {
        let through_value = || serde_json::to_vec(&serde_json::from_slice::<Value>(&text)?);
        text =
            canonical::rewrite(&text).map_or_else(through_value, Ok).map_err(ObjectError::Malformed)?.into();
    }

    let is_untyped = |_: &&Kind| text.starts_with(b"{") && raw::member(&text, "kind").is_none();
    if let Some(Kind { api_version, kind }) = kind.filter(is_untyped) {
        let more = [("apiVersion", Some(api_version.as_bytes())), ("kind", Some(kind.as_bytes()))];
        text = raw::with_members(&text, &more).into();
    }
    Object::from_json(text.into_owned().into_boxed_slice().into())
}

/// Cuts the member out of compact JSON in any order. It is never the first member of a stored object's metadata.
fn without_managed_fields(text: &[u8]) -> Option<Vec<u8>> {
    let (_, metadata) = raw::members(text).find(|(key, _)| *key == b"metadata")?;
    let (_, fields) = raw::members(metadata).find(|(key, _)| *key == b"managedFields")?;

    let (before, rest) = text.split_at(fields.as_ptr().addr() - text.as_ptr().addr());
    Some([before.strip_suffix(br#","managedFields":"#)?, &rest[fields.len()..]].concat())
}

/// Returns whether the members are sorted and there is no whitespace. Go sorts maps but never structs: in a stored
/// object's metadata, it writes `uid` before `resourceVersion`. It sorts custom objects, but escapes `<`, `>` and `&`.
fn is_canonical(text: &[u8]) -> bool {
    let sorted = |text: &[u8]| {
        let mut members = raw::members(text);
        let mut last: &[u8] = b"";
        for (key, _) in members.by_ref() {
            if key <= last {
                return false;
            }
            last = key;
        }
        text.get(members.end()..) == Some(b"}")
    };
    sorted(text)
        && raw::member(text, "metadata").is_none_or(sorted)
        && memchr::memmem::find(text, br"\u").is_none()
}

#[derive(Default)]
struct List<'a> {
    api_version: String,
    kind: String,
    metadata: ListMeta,
    items: Vec<&'a str>,
}

impl<'a> List<'a> {
    fn read(text: &'a [u8]) -> serde_json::Result<Self> {
        let mut list = Self::default();
        raw::Reader::document(text, |key, reader| {
            match key {
                "apiVersion" => list.api_version = reader.parse()?,
                "kind" => list.kind = reader.parse()?,
                "metadata" => list.metadata = reader.parse()?,
                "items" => list.items = reader.array(raw::Reader::text)?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(list)
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ListMeta {
    resource_version: String,
    #[serde(deserialize_with = "orlop_types::nullable")]
    r#continue: String,
}

/// One response to a list request.
pub(crate) struct Page {
    pub(crate) list: ObjectList,
    /// The token that requests the next page. Empty on the last one.
    pub(crate) next: String,
}

impl Page {
    pub(crate) fn read(text: &[u8]) -> Result<Self, ApiError> {
        page(text, ManagedFields::Keep)
    }
}

/// Reads a list.
pub(super) fn list(text: &[u8], managed: ManagedFields) -> Result<ObjectList, ApiError> {
    Ok(page(text, managed)?.list)
}

fn page(text: &[u8], managed: ManagedFields) -> Result<Page, ApiError> {
    let list = List::read(text).map_err(|e| invalid_response("a list", &e))?;
    let quoted = |text: &str| Value::from(text).to_string();
    let kind = list
        .kind
        .strip_suffix("List")
        .filter(|kind| !kind.is_empty())
        .map(|kind| Kind { api_version: quoted(&list.api_version), kind: quoted(kind) });
    // Metrics are not stored, so their lists have no version.
    let is_metrics = list.api_version.starts_with("metrics.k8s.io/");
    let version = if is_metrics { Ok(0) } else { list.metadata.resource_version.parse() };
    let resource_version = version.map_err(|e| invalid_response("a list with a resourceVersion", &e))?;
    let items =
        list.items.into_iter().map(|item| read(item.as_bytes(), kind.as_ref(), managed).map(Arc::new));
    let items =
        items.collect::<Result<Vec<_>, _>>().map_err(|e| invalid_response("a list of objects", &e))?;
    Ok(Page { list: ObjectList { items, resource_version }, next: list.metadata.r#continue })
}

/// Returns the error for a successful response that cannot be decoded. If the request was a write, it was applied.
pub(super) fn invalid_response(expected: &str, error: &dyn std::error::Error) -> ApiError {
    ApiError::Transport { message: format!("the server's response is not {expected}: {}", ErrorChain(error)) }
}

/// Converts an error response from a server or proxy to a `Status`. All "too old" errors become [`Reason::Expired`].
pub(super) fn error_status(code: u16, retry_after: Option<u16>, body: &[u8]) -> Status {
    let status = serde_json::from_slice::<Status>(body).ok().filter(|s| s.status == "Failure");
    let mut status = status.unwrap_or_else(|| {
        let describe = String::from_utf8_lossy(body.get(..MAX_MESSAGE_LENGTH).unwrap_or(body));
        Status::failure(reason(code), format!("the server responded with status {code}: {}", describe.trim()))
    });
    status.code = code;
    if code == 410 || status.reason.is_empty() {
        status.reason = reason(code).as_str().to_owned();
    }
    if status.message.is_empty() {
        status.message = format!("the server responded with status {code}: {}", status.reason);
    }
    if let Some(seconds) = retry_after {
        let details = status.details.get_or_insert_default();
        details.retry_after_seconds = details.retry_after_seconds.max(seconds.into());
    }
    status
}

const fn reason(code: u16) -> Reason {
    match code {
        400 => Reason::BadRequest,
        401 => Reason::Unauthorized,
        403 => Reason::Forbidden,
        404 => Reason::NotFound,
        405 => Reason::MethodNotAllowed,
        406 => Reason::NotAcceptable,
        409 => Reason::Conflict,
        410 => Reason::Expired,
        413 => Reason::RequestEntityTooLarge,
        415 => Reason::UnsupportedMediaType,
        422 => Reason::Invalid,
        429 => Reason::TooManyRequests,
        502 | 503 => Reason::ServiceUnavailable,
        504 => Reason::Timeout,
        _ => Reason::InternalError,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn objects_of_other_servers_become_canonical() {
        // The field order of a Go struct.
        let pod = br#"{"kind":"Pod","apiVersion":"v1","metadata":{"name":"p","uid":"u","resourceVersion":"7"},"data":{"b":1,"a":2}}"#;
        let read = object(pod).unwrap();
        assert_eq!(read.meta().resource_version, 7);
        assert_eq!(read.part("data").as_deref(), Some(&br#"{"a":2,"b":1}"#[..]));
        let spaced = br#"{ "data": {"a": 1}, "metadata": {"name": "p"} }"#;
        assert_eq!(object(spaced).unwrap().part("data").as_deref(), Some(&br#"{"a":1}"#[..]));
        // Canonical JSON is kept unchanged.
        let kept =
            br#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p","resourceVersion":"7","uid":"u"}}"#;
        assert_eq!(object(kept).unwrap().bytes().as_ref(), kept);
    }

    #[test]
    fn only_the_objects_own_managed_fields_are_discarded() {
        let text = br#"{"metadata":{"name":"p","managedFields":[{"manager":"m"}]},"data":{"a":1,"managedFields":2}}"#;
        let read = read(text, None, ManagedFields::Discard).unwrap();
        assert_eq!(read.bytes(), r#"{"data":{"a":1,"managedFields":2},"metadata":{"name":"p"}}"#);
    }

    #[test]
    fn items_get_the_kind_of_their_list() {
        for item in [
            r#"{"metadata":{"name":"a","resourceVersion":"3","uid":"u"},"spec":{}}"#,
            r#"{"metadata":{"name":"a","uid":"u","resourceVersion":"3"},"spec":{}}"#,
        ] {
            let text = format!(
                r#"{{"kind":"PodList","apiVersion":"v1","metadata":{{"resourceVersion":"9"}},"items":[{item}]}}"#
            );
            let list = list(text.as_bytes(), ManagedFields::Keep).unwrap();
            assert_eq!(list.resource_version, 9);
            let expected = r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a","resourceVersion":"3","uid":"u"},"spec":{}}"#;
            assert_eq!(list.items[0].bytes(), expected);
        }
        let none = br#"{"kind":"PodList","metadata":{"resourceVersion":"9"},"items":null}"#;
        assert!(list(none, ManagedFields::Keep).unwrap().items.is_empty());
        let metrics = br#"{"apiVersion":"metrics.k8s.io/v1beta1","metadata":{},"items":[{"metadata":{}}]}"#;
        assert_eq!(list(metrics, ManagedFields::Keep).unwrap().items.len(), 1);
        for wrong in [
            "",
            "{}",
            r#"{"metadata":{"resourceVersion":"x"}}"#,
            r#"{"metadata":{"resourceVersion":"1"},"items":[1]}"#,
        ] {
            assert!(
                matches!(list(wrong.as_bytes(), ManagedFields::Keep), Err(ApiError::Transport { .. })),
                "{wrong}"
            );
        }
    }

    #[test]
    fn a_page_has_the_token_of_the_next_one() {
        let next =
            |metadata: Value| Page::read(json!({"metadata": metadata}).to_string().as_bytes()).unwrap().next;
        assert_eq!(next(json!({"resourceVersion": "9", "continue": "more"})), "more");
        assert_eq!(next(json!({"resourceVersion": "9"})), "");
    }

    #[test]
    fn error_responses_become_statuses() {
        let gone =
            json!({"kind": "Status", "status": "Failure", "reason": "Gone", "message": "old", "code": 410});
        assert!(error_status(410, None, gone.to_string().as_bytes()).is(Reason::Expired));
        let page = error_status(503, Some(3), b"<html>no backend</html>\n");
        assert!(page.is(Reason::ServiceUnavailable));
        assert!(page.message.ends_with("status 503: <html>no backend</html>"), "{page}");
        assert_eq!(page.details.unwrap().retry_after_seconds, 3);
        let silent = error_status(500, None, br#"{"status":"Failure","reason":"Odd"}"#);
        assert!(silent.message.ends_with("status 500: Odd"), "{silent}");
        assert!(error_status(404, None, b"404 page not found").is(Reason::NotFound));
        assert!(error_status(500, None, &[0xff; 5000]).message.len() < 5000);
    }
}
