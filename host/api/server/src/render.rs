//! Renders responses: objects, lists, tables and partial metadata.

mod json_list;
pub(crate) mod protobuf;

use crate::body::Chain;
use crate::negotiate::{Accepted, Encoding, Shape};
use bytes::Bytes;
use json_list::JsonList;
use orlop_admission::schema;
use orlop_apimachinery::schema::TypeId;
use orlop_apimachinery::{Gvk, Object, Status};
use orlop_registry::{Column, Context, Resource};
use orlop_rest::read::Page;
use serde_json::{Value, json};
use std::borrow::Borrow;
use std::sync::Arc;

/// How much of each object a Table row includes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum IncludeObject {
    None,
    #[default]
    Metadata,
    Object,
}

impl IncludeObject {
    /// # Errors
    /// 400 for an unknown value.
    pub(crate) fn parse(text: &str) -> Result<Self, Status> {
        match text {
            "" | "Metadata" => Ok(Self::Metadata),
            "None" => Ok(Self::None),
            "Object" => Ok(Self::Object),
            other => Err(Status::bad_request(format!("unrecognized includeObject value: {other:?}"))),
        }
    }
}

/// The format in which a client wants objects.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View<'a> {
    pub(crate) row: &'a Resource,
    pub(crate) accepted: Accepted,
    pub(crate) include: IncludeObject,
    pub(crate) context: Context<'a>,
}

impl View<'_> {
    /// The type by which objects of a kind get their unset fields; `None` if they are sent as stored.
    fn go_type(&self, gvk: impl FnOnce() -> Gvk) -> Option<TypeId> {
        let is_needed = self.accepted.unset_fields && self.accepted.encoding != Encoding::Protobuf;
        is_needed.then(|| schema::go_type(&gvk())).flatten()
    }

    /// Returns the JSON of an object. A subresource may have a different kind than its resource.
    fn json(&self, object: &Object) -> Bytes {
        let stored = object.bytes();
        match self.go_type(|| protobuf::kind_of(&stored)).filter(|_| self.row.custom.is_none()) {
            Some(id) => orlop_registry::schemas().encode_json(id, object),
            None => stored,
        }
    }

    /// Renders one object.
    pub(crate) fn object(&self, object: &Object) -> Result<Chain, Status> {
        let chain = match self.accepted.shape {
            Shape::Object => Chain::from(self.json(object)),
            Shape::Partial(version) => Chain::from(Bytes::from(partial(object, version)?)),
            Shape::Table(version) => {
                let revision = object.meta().resource_version;
                let table =
                    self.table(version, &[object], true, json!({"resourceVersion": revision.to_string()}))?;
                Chain::from(Bytes::from(table))
            }
        };
        self.encode(chain)
    }

    /// Renders a page of a list.
    pub(crate) fn list(&self, page: &Page) -> Result<Chain, Status> {
        let meta = list_metadata(page);
        if self.accepted.encoding == Encoding::Protobuf {
            let of = match self.accepted.shape {
                Shape::Partial(_) => None,
                Shape::Object | Shape::Table(_) => Some(self.row.gvk()),
            };
            return protobuf::list(of.as_ref(), &meta, &page.items);
        }
        let chain = match self.accepted.shape {
            Shape::Table(version) => {
                let objects: Vec<&Object> = page.items.iter().map(AsRef::as_ref).collect();
                Chain::from(Bytes::from(self.table(version, &objects, true, meta)?))
            }
            Shape::Partial(version) => {
                let head = format!(
                    "{{\"kind\":\"PartialObjectMetadataList\",\"apiVersion\":\"{version}\",\"metadata\":{meta},\"items\":["
                );
                let items: Result<Vec<Bytes>, Status> =
                    page.items.iter().map(|o| partial(o, version).map(Bytes::from)).collect();
                joined(head, items?)
            }
            Shape::Object => self.json_list(&meta, page.items.iter()).into_chain(),
        };
        self.encode(chain)
    }

    /// Whether lists can be rendered with [`Self::list_in_pieces`].
    pub(crate) fn is_plain_json(&self) -> bool {
        matches!((self.accepted.shape, self.accepted.encoding), (Shape::Object, Encoding::Json))
    }

    /// Like [`Self::list`], but each piece is rendered when it is read.
    pub(crate) fn list_in_pieces(&self, page: Page) -> impl Iterator<Item = Chain> + use<> {
        self.json_list(&list_metadata(&page), page.items.into_iter())
    }

    fn json_list<I: Iterator<Item: Borrow<Arc<Object>>>>(&self, meta: &Value, items: I) -> JsonList<I> {
        let head = format!(
            "{{\"kind\":\"{}\",\"apiVersion\":\"{}\",\"metadata\":{meta},\"items\":[",
            self.row.list_kind(),
            self.row.gvr.api_version()
        );
        JsonList::new(head, items, self.go_type(|| self.row.gvk()))
    }

    fn encode(&self, chain: Chain) -> Result<Chain, Status> {
        match self.accepted.encoding {
            Encoding::Json => Ok(chain),
            Encoding::Protobuf => protobuf::body(&chain.into_bytes()),
            Encoding::Yaml => {
                let json = chain.into_bytes();
                let value: Value =
                    serde_json::from_slice(&json).map_err(|e| Status::internal(e.to_string()))?;
                Ok(Chain::from(Bytes::from(orlop_yaml::to_string(&value))))
            }
        }
    }

    /// Renders a Table. In a watch, only the first one has column definitions (`heads`).
    pub(crate) fn table(
        &self,
        version: &str,
        objects: &[&Object],
        heads: bool,
        meta: Value,
    ) -> Result<Vec<u8>, Status> {
        let mut out = format!(
            "{{\"kind\":\"Table\",\"apiVersion\":\"{version}\",\"metadata\":{meta},\"columnDefinitions\":"
        )
        .into_bytes();
        if heads {
            let heads: Vec<Value> = self.row.strategy.columns().iter().map(head).collect();
            write(&mut out, &heads)?;
        } else {
            out.extend_from_slice(b"null");
        }
        out.extend_from_slice(b",\"rows\":[");
        for (at, object) in objects.iter().enumerate() {
            if at > 0 {
                out.push(b',');
            }
            let value = object.to_value();
            out.extend_from_slice(b"{\"cells\":");
            write(&mut out, &self.row.strategy.cells(&self.context, &value))?;
            out.extend_from_slice(b",\"object\":");
            match self.include {
                IncludeObject::None => out.extend_from_slice(b"null"),
                IncludeObject::Metadata => out.extend_from_slice(&partial(object, version)?),
                IncludeObject::Object => out.extend_from_slice(&self.json(object)),
            }
            out.push(b'}');
        }
        out.extend_from_slice(b"]}");
        Ok(out)
    }

    /// Renders the object of a watch event. `first` adds the column definitions of a Table.
    pub(crate) fn event_object(&self, object: &Arc<Object>, first: bool) -> Result<Bytes, Status> {
        match self.accepted.shape {
            Shape::Object => Ok(self.json(object)),
            Shape::Partial(version) => partial(object, version).map(Bytes::from),
            Shape::Table(version) => {
                let meta = json!({"resourceVersion": object.meta().resource_version.to_string()});
                self.table(version, &[object], first, meta).map(Bytes::from)
            }
        }
    }

    /// Renders the object of a bookmark.
    pub(crate) fn bookmark(&self, revision: u64, initial_end: bool, first: bool) -> Result<Bytes, Status> {
        let mut meta = json!({"resourceVersion": revision.to_string()});
        if initial_end && let Value::Object(map) = &mut meta {
            map.insert("annotations".to_owned(), json!({"k8s.io/initial-events-end": "true"}));
        }
        let value = match self.accepted.shape {
            Shape::Table(version) => {
                let table =
                    self.table(version, &[], first, json!({"resourceVersion": revision.to_string()}))?;
                if !initial_end {
                    return Ok(Bytes::from(table));
                }
                // As upstream, the annotation is sent in a row's object.
                let mut table: Value =
                    serde_json::from_slice(&table).map_err(|e| Status::internal(e.to_string()))?;
                let object =
                    json!({"kind": "PartialObjectMetadata", "apiVersion": version, "metadata": meta});
                if let Value::Object(map) = &mut table {
                    let cells: Vec<Value> = self.row.strategy.columns().iter().map(|_| Value::Null).collect();
                    map.insert("rows".to_owned(), json!([{"cells": cells, "object": object}]));
                }
                table
            }
            Shape::Partial(version) => {
                json!({"kind": "PartialObjectMetadata", "apiVersion": version, "metadata": meta})
            }
            Shape::Object => {
                let name = json!({"kind": self.row.kind, "apiVersion": self.row.gvr.api_version()});
                let mut value = name;
                if let Value::Object(map) = &mut value {
                    map.insert("metadata".to_owned(), meta);
                }
                value
            }
        };
        serde_json::to_vec(&value).map(Bytes::from).map_err(|e| Status::internal(e.to_string()))
    }
}

fn write(out: &mut Vec<u8>, value: &impl serde::Serialize) -> Result<(), Status> {
    serde_json::to_writer(out, value).map_err(|e| Status::internal(e.to_string()))
}

fn head(column: &Column) -> Value {
    json!({
        "name": column.name, "type": column.r#type, "format": column.format,
        "description": column.description, "priority": column.priority,
    })
}

fn list_metadata(page: &Page) -> Value {
    let mut meta = json!({"resourceVersion": page.revision.to_string()});
    if let Value::Object(map) = &mut meta {
        if !page.continue_token.is_empty() {
            map.insert("continue".to_owned(), page.continue_token.clone().into());
        }
        if let Some(remaining) = page.remaining {
            map.insert("remainingItemCount".to_owned(), remaining.into());
        }
    }
    meta
}

fn joined(head: String, items: Vec<Bytes>) -> Chain {
    const COMMA: Bytes = Bytes::from_static(b",");
    let mut chain = Chain::from(Bytes::from(head));
    for (at, item) in items.into_iter().enumerate() {
        if at > 0 {
            chain.push(COMMA);
        }
        chain.push(item);
    }
    chain.push(Bytes::from_static(b"]}"));
    chain
}

fn partial(object: &Object, version: &str) -> Result<Vec<u8>, Status> {
    let metadata = object.part("metadata").unwrap_or(Bytes::from_static(b"{}"));
    Ok(format!(
        "{{\"kind\":\"PartialObjectMetadata\",\"apiVersion\":\"{version}\",\"metadata\":{}}}",
        str::from_utf8(&metadata).map_err(|e| Status::internal(e.to_string()))?
    )
    .into_bytes())
}
