//! The storage format of objects: keys, the envelope, and the splice that adds a resourceVersion.
//!
//! A stored value is `o r l 0x01`, a little-endian u32, and the object's canonical JSON without
//! `metadata.resourceVersion`. The number is the offset in the JSON at which the resourceVersion belongs, so a read
//! only concatenates bytes. The fourth byte is the format version.

use bytes::{BufMut, Bytes, BytesMut};
use orlop_apimachinery::{Object, ObjectError, raw};
use serde_json::Value;

const MAGIC: [u8; 4] = [b'o', b'r', b'l', 1];
const HEADER: usize = 8;
/// The prefix of a value that the store could not decrypt.
const ENCRYPTED: &[u8] = b"orl:enc:";

/// Prefix of every key that holds an object.
pub const ROOT: &str = "/registry/";

/// Why a stored value cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// Not our format, or that of a newer version. The operator must act.
    #[error("the stored value is not in a format that this version reads")]
    Format,
    /// The store could not decrypt it. The operator must act.
    #[error(
        "the stored value is encrypted with a key that --encryption-provider-config of this master does not have"
    )]
    Encrypted,
    /// The JSON is broken. The operator must act.
    #[error("the stored value is not a valid object")]
    Object(#[source] ObjectError),
    /// Could not be serialised.
    #[error("the object cannot be stored")]
    Encode(#[source] serde_json::Error),
    /// The object has no `metadata` with a name.
    #[error("the object has no metadata to store")]
    NoMetadata,
}

/// `/registry/<prefix>/<namespace>/<name>`, without the namespace for cluster-scoped objects.
pub fn key(prefix: &str, namespace: &str, name: &str) -> Bytes {
    let mut key = String::with_capacity(ROOT.len() + prefix.len() + namespace.len() + name.len() + 2);
    key.push_str(ROOT);
    key.push_str(prefix);
    key.push('/');
    if !namespace.is_empty() {
        key.push_str(namespace);
        key.push('/');
    }
    key.push_str(name);
    Bytes::from(key)
}

/// The key just after all keys that begin with `prefix`.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return Bytes::from(end);
        }
    }
    Bytes::from_static(&[0])
}

/// Puts an object into its envelope. `metadata.resourceVersion` must be absent.
pub fn encode(object: &Value) -> Result<Bytes, StorageError> {
    let mut out = envelope(4096);
    serde_json::to_writer(&mut out, object).map_err(StorageError::Encode)?;
    seal(out)
}

/// Like [`encode`], from canonical JSON.
pub fn encode_json(json: &[u8]) -> Result<Bytes, StorageError> {
    let mut out = envelope(HEADER + json.len());
    out.extend_from_slice(json);
    seal(out)
}

fn envelope(room: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(room);
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&[0; 4]);
    out
}

/// Writes the splice offset into the envelope.
fn seal(mut out: Vec<u8>) -> Result<Bytes, StorageError> {
    let at = splice_offset(out.get(HEADER..).unwrap_or_default()).ok_or(StorageError::NoMetadata)?;
    let at = u32::try_from(at).map_err(|_| StorageError::NoMetadata)?;
    if let Some(slot) = out.get_mut(4..HEADER) {
        slot.copy_from_slice(&at.to_le_bytes());
    }
    Ok(Bytes::from(out))
}

/// The JSON in an envelope and its splice offset.
pub fn open(value: &Bytes) -> Result<(Bytes, u32), StorageError> {
    let header: [u8; HEADER] =
        value.get(..HEADER).and_then(|h| h.try_into().ok()).ok_or(StorageError::Format)?;
    let [m0, m1, m2, m3, o0, o1, o2, o3] = header;
    if [m0, m1, m2, m3] != MAGIC {
        return Err(if value.starts_with(ENCRYPTED) {
            StorageError::Encrypted
        } else {
            StorageError::Format
        });
    }
    let at = u32::from_le_bytes([o0, o1, o2, o3]);
    let json = value.slice(HEADER..);
    if at as usize > json.len() {
        return Err(StorageError::Format);
    }
    Ok((json, at))
}

/// The object at a revision.
pub fn decode(value: &Bytes, revision: u64) -> Result<(Object, u32), StorageError> {
    let (json, at) = open(value)?;
    let object = Object::from_json(splice(&json, at, revision)).map_err(StorageError::Object)?;
    Ok((object, at))
}

/// The store's key of the ConfigMap `kube-public/cluster-info`.
#[must_use]
pub fn cluster_info_key() -> Bytes {
    key("configmaps", "kube-public", "cluster-info")
}

/// Decodes a stored value as a tree, without a resourceVersion.
#[must_use]
pub fn stored_object(value: &Bytes) -> Option<Value> {
    serde_json::from_slice(&open(value).ok()?.0).ok()
}

/// Joins the JSON and its resourceVersion.
pub fn splice(json: &[u8], at: u32, revision: u64) -> Bytes {
    const NAME: &[u8] = b",\"resourceVersion\":\"";
    let (head, tail) = json.split_at(at as usize);
    let revision = revision.to_string();
    // Allocate the exact size, because sharing a buffer with spare capacity costs another allocation.
    let mut out = BytesMut::with_capacity(json.len() + NAME.len() + revision.len() + 1);
    out.put_slice(head);
    out.put_slice(NAME);
    out.put_slice(revision.as_bytes());
    out.put_u8(b'"');
    out.put_slice(tail);
    out.freeze()
}

/// Returns the object with a different resourceVersion, for a DELETED event.
pub fn with_revision(object: &Object, at: u32, revision: u64) -> Result<Object, StorageError> {
    let bytes = object.bytes();
    let old = object.meta().resource_version.to_string();
    let at = at as usize;
    let tail = at + b",\"resourceVersion\":\"\"".len() + old.len();
    let (Some(head), Some(tail)) = (bytes.get(..at), bytes.get(tail..)) else {
        return Err(StorageError::Format);
    };
    let mut json = Vec::with_capacity(bytes.len());
    json.extend_from_slice(head);
    json.extend_from_slice(tail);
    let at = u32::try_from(at).map_err(|_| StorageError::Format)?;
    Object::from_json(splice(&json, at, revision)).map_err(StorageError::Object)
}

/// The offset in canonical JSON for `,"resourceVersion":"…"`: after the last member of `metadata` that sorts before it.
/// Returns `None` if there is no such member.
fn splice_offset(json: &[u8]) -> Option<usize> {
    let mut fields = raw::members(json);
    let (_, metadata) = fields.find(|(key, _)| *key == b"metadata")?;
    let start = fields.end() - metadata.len();
    let mut members = raw::members(metadata);
    let mut end = None;
    while let Some((key, _)) = members.next() {
        if key > b"resourceVersion".as_slice() && end.is_some() {
            break;
        }
        end = Some(start + members.end());
    }
    end
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn round(value: &Value) -> Object {
        let stored = encode(value).unwrap();
        decode(&stored, 42).unwrap().0
    }

    #[test]
    fn resource_version_is_spliced_where_it_sorts() {
        let value = json!({"apiVersion":"v1","kind":"Pod","metadata":{"annotations":{"a":"}\"{","resourceVersion":"x"},
            "name":"n","namespace":"d","uid":"u"},"spec":{"metadata":{}}});
        let object = round(&value);
        let text = String::from_utf8(object.bytes().into()).unwrap();
        assert!(text.contains(r#""namespace":"d","resourceVersion":"42","uid":"u""#), "{text}");
        assert_eq!(object.meta().resource_version, 42);
        let mut expected = value;
        expected["metadata"]["resourceVersion"] = json!("42");
        assert_eq!(object.to_value(), expected);
    }

    #[test]
    fn another_revision_replaces_the_first() {
        let value = json!({"kind":"Pod","metadata":{"name":"n"},"z":1});
        let stored = encode(&value).unwrap();
        let (object, at) = decode(&stored, 9).unwrap();
        let later = with_revision(&object, at, 1000).unwrap();
        assert_eq!(later.meta().resource_version, 1000);
        assert_eq!(later.to_value()["metadata"], json!({"name":"n","resourceVersion":"1000"}));
    }

    #[test]
    fn unknown_formats_are_rejected() {
        assert!(matches!(open(&Bytes::from_static(b"{}")), Err(StorageError::Format)));
        assert!(matches!(open(&Bytes::from_static(b"orl\x02\0\0\0\0{}")), Err(StorageError::Format)));
        assert!(matches!(encode(&json!({"kind":"x"})), Err(StorageError::NoMetadata)));
    }

    #[test]
    fn prefix_ends_follow_all_their_keys() {
        assert_eq!(prefix_end(b"/registry/"), Bytes::from_static(b"/registry0"));
        assert_eq!(prefix_end(&[0xff]), Bytes::from_static(&[0]));
    }
}
