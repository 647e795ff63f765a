//! Renders responses as Kubernetes protobuf from the canonical JSON in the cache.

use crate::body::Chain;
use bytes::Bytes;
use orlop_admission::schema::of_kind;
use orlop_apimachinery::schema::TypeId;
use orlop_apimachinery::schema::protobuf::{EncodeError, around, put_bytes};
use orlop_apimachinery::{Gvk, Object, Status, raw};
use orlop_registry::schemas;
use serde_json::Value;
use std::sync::Arc;

const META: &str = "apimachinery.pkg.apis.meta.v1";

fn broken(error: &EncodeError) -> Status {
    Status::internal(error.to_string())
}

fn of_name(name: &str) -> Result<TypeId, Status> {
    schemas()
        .by_name(&format!("{META}.{name}"))
        .ok_or_else(|| Status::internal(format!("{name} has no schema")))
}

/// Returns a member of a JSON object whose keys may be in any order.
fn member<'t>(json: &'t [u8], name: &str) -> &'t [u8] {
    let found = raw::members(json).find(|(key, _)| *key == name.as_bytes());
    found.map(|(_, value)| value).unwrap_or_default()
}

pub(super) fn kind_of(json: &[u8]) -> Gvk {
    let text = |name| serde_json::from_slice::<String>(member(json, name)).unwrap_or_default();
    let api_version = match text("apiVersion") {
        // `APIVersions` has no `apiVersion`.
        version if version.is_empty() => "v1".to_owned(),
        version => version,
    };
    Gvk::from_api_version(&api_version, &text("kind"))
}

/// Appends the protobuf message of an object to `out`.
fn message(gvk: &Gvk, json: &[u8], out: &mut Vec<u8>) -> Result<(), Status> {
    if &*gvk.kind == "PartialObjectMetadata" {
        return metadata(member(json, "metadata"), out);
    }
    let id = of_kind(gvk).filter(|id| schemas().has_protobuf(*id));
    let id = id.ok_or_else(|| Status::internal(format!("{gvk} has no protobuf encoding")))?;
    schemas().encode_protobuf(id, json, out).map_err(|e| broken(&e))
}

fn metadata(json: &[u8], out: &mut Vec<u8>) -> Result<(), Status> {
    let mut meta = Vec::with_capacity(json.len());
    schemas().encode_protobuf(of_name("ObjectMeta")?, json, &mut meta).map_err(|e| broken(&e))?;
    put_bytes(out, 1, &meta);
    Ok(())
}

fn sealed(gvk: &Gvk, message: Vec<u8>) -> Chain {
    let (head, tail) = around(gvk, message.len());
    let mut chain = Chain::from(Bytes::from(head));
    chain.push(message);
    chain.push(Bytes::from_static(tail));
    chain
}

/// Converts the JSON of an object to a response body.
pub(crate) fn body(json: &[u8]) -> Result<Chain, Status> {
    let gvk = kind_of(json);
    let mut out = Vec::with_capacity(json.len());
    message(&gvk, json, &mut out)?;
    Ok(sealed(&gvk, out))
}

/// Renders a list of objects of this kind, or of their metadata if `of` is `None`.
pub(crate) fn list(of: Option<&Gvk>, meta: &Value, items: &[Arc<Object>]) -> Result<Chain, Status> {
    let mut out = Vec::with_capacity(items.iter().map(|item| item.size()).sum::<usize>() / 2);
    let mut one = Vec::new();
    schemas()
        .encode_protobuf(of_name("ListMeta")?, meta.to_string().as_bytes(), &mut one)
        .map_err(|e| broken(&e))?;
    put_bytes(&mut out, 1, &one);
    for item in items {
        one.clear();
        match of {
            Some(gvk) => message(gvk, &item.bytes(), &mut one)?,
            None => metadata(item.part("metadata").as_deref().unwrap_or(b"{}"), &mut one)?,
        }
        put_bytes(&mut out, 2, &one);
    }
    let gvk = match of {
        Some(gvk) => Gvk { kind: format!("{}List", gvk.kind).into(), ..gvk.clone() },
        None => Gvk::new("meta.k8s.io", "v1", "PartialObjectMetadataList"),
    };
    Ok(sealed(&gvk, out))
}

/// Renders a length-prefixed watch event. The embedded object has its own envelope.
pub(crate) fn frame(kind: &str, json: &[u8]) -> Result<Bytes, Status> {
    let body = body(json)?.into_bytes();
    let mut object = Vec::with_capacity(body.len() + 8);
    put_bytes(&mut object, 1, &body);
    let mut out = vec![0; 4];
    put_bytes(&mut out, 1, kind.as_bytes());
    put_bytes(&mut out, 2, &object);
    let length = u32::try_from(out.len() - 4).map_err(|e| Status::internal(e.to_string()))?;
    if let Some(head) = out.first_chunk_mut() {
        *head = length.to_be_bytes();
    }
    Ok(out.into())
}
