//! OpenAPI v3 per group and version, and v2 as one document. Documents are rendered on demand, cached compressed, and
//! identified by their hash.

pub(crate) mod protobuf;

use crate::aggregation::{merge_openapi, openapi_paths};
use crate::discovery::{self, Catalog, Served};
use crate::version;
use bytes::Bytes;
use orlop_admission::schema;
use orlop_apimachinery::schema::openapi::{Dialect, Docs, full_name, schemas};
use orlop_apimachinery::{Gvk, Status};
use orlop_cacher::resources::Resources;
use orlop_registry::apiextensions::custom;
use orlop_registry::{Resource, Row, Subresource, SubresourceKind};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::io::Write;
use std::sync::{Arc, LazyLock};

/// A rendered document.
#[derive(Clone, Debug)]
pub(crate) struct Document {
    /// Compressed with gzip.
    pub(crate) compressed: Bytes,
    pub(crate) etag: String,
}

/// The cached documents, each with what it was rendered from.
#[derive(Default)]
pub(crate) struct Documents(Mutex<HashMap<String, (Inputs, Document)>>);

/// Identifies the types that a document describes.
#[derive(Clone, Default, PartialEq, Eq)]
struct Inputs {
    /// [`Resources::digest`]
    types: String,
    /// The tags of the aggregated documents that it includes.
    remotes: String,
}

impl Inputs {
    fn of_v2(catalog: &Catalog) -> Self {
        let mut remotes = String::new();
        for remote in catalog.aggregation.remotes().iter() {
            remotes.extend(remote.discovered().openapi_v2.map(|(tag, _)| format!(" {} {tag}", remote.name)));
        }
        Self { types: catalog.cache.resources.digest(), remotes }
    }
}

/// Changes when any input of the documents changes.
static HASH: LazyLock<String> = LazyLock::new(|| {
    let mut hash = Sha256::new();
    hash.update(version::GIT_VERSION);
    for file in orlop_registry::DOCS {
        hash.update(file.len().to_le_bytes());
        hash.update(file);
    }
    for row in orlop_registry::built_in() {
        hash.update(row.gvr.to_string());
    }
    hex::encode_upper(hash.finalize())
});

/// `/openapi/v3`
pub(crate) fn index(catalog: &Catalog) -> Value {
    let mut paths = Map::new();
    let hash = format!("{}{}", *HASH, catalog.cache.resources.digest());
    let own = Served { rows: catalog.cache.resources.served(), remotes: Arc::default() };
    for (group, versions) in discovery::groups(&own) {
        for version in versions {
            let path =
                if group.is_empty() { format!("api/{version}") } else { format!("apis/{group}/{version}") };
            let url = format!("/openapi/v3/{path}?hash={hash}");
            paths.insert(path, json!({"serverRelativeURL": url}));
        }
    }
    let remotes = catalog.aggregation.remotes();
    remotes.iter().for_each(|remote| drop(paths.remove(remote.root().trim_start_matches('/'))));
    paths.extend(openapi_paths(&remotes));
    json!({"paths": paths})
}

impl Documents {
    /// Returns `/openapi/v3/api/v1` or `/openapi/v3/apis/<group>/<version>`, or `None` if it is not served.
    ///
    /// # Errors
    /// 500 if rendering fails.
    pub(crate) fn v3(&self, resources: &Resources, path: &str) -> Result<Option<Document>, Status> {
        let parts: Vec<&str> = path.split('/').collect();
        let (group, version) = match parts.as_slice() {
            ["api", version] => ("", *version),
            ["apis", group, version] if !group.is_empty() => (*group, *version),
            _ => return Ok(None),
        };
        let mut served = resources.served();
        served.retain(|r| r.gvr.group == group && r.gvr.version == version);
        if served.is_empty() {
            return Ok(None);
        }
        let value = || {
            json!({
                "openapi": "3.0.0",
                "info": {"title": "Kubernetes", "version": version::GIT_VERSION},
                "paths": paths(&served, Dialect::V3),
                "components": {"schemas": definitions(&served, Dialect::V3)},
            })
        };
        self.kept(&Inputs { types: resources.digest(), remotes: String::new() }, path, || as_json(&value()))
            .map(Some)
    }

    /// Returns `/openapi/v2`.
    ///
    /// # Errors
    /// 500 if rendering fails.
    pub(crate) fn v2(&self, catalog: &Catalog) -> Result<Document, Status> {
        self.kept(&Inputs::of_v2(catalog), "v2", || as_json(&v2_value(catalog)))
    }

    /// Returns `/openapi/v2` as [`protobuf::MEDIA`].
    ///
    /// # Errors
    /// 500 if rendering fails.
    pub(crate) fn v2_protobuf(&self, catalog: &Catalog) -> Result<Document, Status> {
        self.kept(&Inputs::of_v2(catalog), "v2-protobuf", || Ok(protobuf::encode(&v2_value(catalog))))
    }

    fn kept(
        &self,
        inputs: &Inputs,
        name: &str,
        render: impl FnOnce() -> Result<Vec<u8>, Status>,
    ) -> Result<Document, Status> {
        if let Some((made, known)) = self.0.lock().get(name)
            && made == inputs
        {
            return Ok(known.clone());
        }
        let fail = |e: std::io::Error| Status::internal(e.to_string());
        let bytes = render()?;
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::new(5));
        gzip.write_all(&bytes).map_err(fail)?;
        let compressed = Bytes::from(gzip.finish().map_err(fail)?);
        let etag = format!("\"{}\"", hex::encode_upper(Sha256::digest(&bytes)));
        let made = Document { compressed, etag };
        let mut documents = self.0.lock();
        // The document of a deleted group is never requested again, so nothing else would replace it.
        documents.retain(|_, (other, _)| other.types == inputs.types);
        documents.insert(name.to_owned(), (inputs.clone(), made.clone()));
        Ok(made)
    }
}

fn as_json(value: &Value) -> Result<Vec<u8>, Status> {
    serde_json::to_vec(value).map_err(|e| Status::internal(e.to_string()))
}

fn v2_value(catalog: &Catalog) -> Value {
    let served = catalog.cache.resources.served();
    let mut document = json!({
        "swagger": "2.0",
        "info": {"title": "Kubernetes", "version": version::GIT_VERSION},
        "paths": paths(&served, Dialect::V2),
        "definitions": definitions(&served, Dialect::V2),
    });
    merge_openapi(&mut document, &catalog.aggregation.remotes());
    document
}

/// Decompresses a document for clients that do not accept gzip.
///
/// # Errors
/// 500 if decompression fails.
pub(crate) fn plain(document: &Document) -> Result<Bytes, Status> {
    use std::io::Read;
    let mut out = Vec::new();
    flate2::read::GzDecoder::new(document.compressed.as_ref())
        .read_to_end(&mut out)
        .map_err(|e| Status::internal(e.to_string()))?;
    Ok(Bytes::from(out))
}

fn definitions(rows: &[Row], dialect: Dialect) -> Map<String, Value> {
    let set = orlop_registry::schemas();
    let docs = Docs::index(orlop_registry::DOCS);
    let mut roots = Vec::new();
    for row in rows {
        let list = Gvk { kind: row.list_kind().into(), ..row.gvk() };
        let subs = row.subresources.iter().map(|s| row.body_of(s));
        roots.extend([row.gvk(), list].into_iter().chain(subs).filter_map(|gvk| schema::of_kind(&gvk)));
    }
    for name in ["DeleteOptions", "Status", "Patch", "APIResourceList", "APIGroup"] {
        roots.extend(set.by_name(&format!("apimachinery.pkg.apis.meta.v1.{name}")));
    }
    let custom = rows.iter().any(|r| r.custom.is_some());
    for name in ["ObjectMeta", "ListMeta"].into_iter().filter(|_| custom) {
        roots.extend(set.by_name(&format!("apimachinery.pkg.apis.meta.v1.{name}")));
    }
    let mut out = schemas(set, &docs, roots, dialect);
    rows.iter().for_each(|row| custom::openapi::add(row, dialect, &mut out));
    out
}

/// Returns the paths with the details that clients need: actions, kinds, and the query parameters of writes.
fn paths(rows: &[Row], dialect: Dialect) -> Map<String, Value> {
    let mut out = Map::new();
    for row in rows {
        let root = if row.gvr.group.is_empty() {
            format!("/api/{}", row.gvr.version)
        } else {
            format!("/apis/{}/{}", row.gvr.group, row.gvr.version)
        };
        let place = if row.namespaced { "/namespaces/{namespace}" } else { "" };
        let collection = format!("{root}{place}/{}", row.gvr.resource);
        let gvk = row.gvk();
        let has = |verb: &str| row.verbs.contains(&verb);
        let mut operations = Map::new();
        for (verb, method, action) in [
            ("list", "get", "list"),
            ("create", "post", "post"),
            ("deletecollection", "delete", "deletecollection"),
        ] {
            if has(verb) {
                operations.insert(method.to_owned(), operation(row, &gvk, action, "", dialect));
            }
        }
        path_parameters(&mut operations, row.namespaced, false, dialect);
        out.insert(collection.clone(), Value::Object(operations));
        if row.namespaced && has("list") {
            let mut all = Map::new();
            all.insert("get".to_owned(), operation(row, &gvk, "list", "ForAllNamespaces", dialect));
            out.insert(format!("{root}/{}", row.gvr.resource), Value::Object(all));
        }
        if has("get") {
            let mut operations = Map::new();
            for (verb, method, action) in [
                ("get", "get", "get"),
                ("update", "put", "put"),
                ("patch", "patch", "patch"),
                ("delete", "delete", "delete"),
            ] {
                if has(verb) {
                    operations.insert(method.to_owned(), operation(row, &gvk, action, "", dialect));
                }
            }
            path_parameters(&mut operations, row.namespaced, true, dialect);
            out.insert(format!("{collection}/{{name}}"), Value::Object(operations));
        }
        for sub in &row.subresources {
            let gvk = row.body_of(sub);
            let mut operations = Map::new();
            for verb in sub.verbs {
                let (method, action) = match *verb {
                    "create" => ("post", if is_stream(sub) { "connect" } else { "post" }),
                    "get" => ("get", if is_stream(sub) { "connect" } else { "get" }),
                    "update" => ("put", "put"),
                    "patch" => ("patch", "patch"),
                    "delete" => ("delete", "connect"),
                    _ => continue,
                };
                operations.insert(method.to_owned(), operation(row, &gvk, action, sub.name, dialect));
            }
            path_parameters(&mut operations, row.namespaced, true, dialect);
            out.insert(format!("{collection}/{{name}}/{}", sub.name), Value::Object(operations));
        }
    }
    out
}

fn is_stream(sub: &Subresource) -> bool {
    match sub.kind {
        SubresourceKind::NodeStream(_) => sub.name != "log",
        SubresourceKind::PluginStream(_) | SubresourceKind::Proxy => true,
        _ => false,
    }
}

fn path_parameters(operations: &mut Map<String, Value>, namespaced: bool, named: bool, dialect: Dialect) {
    let mut list = Vec::new();
    if named {
        list.push(parameter("name", "path", "string", dialect));
    }
    if namespaced {
        list.push(parameter("namespace", "path", "string", dialect));
    }
    if !list.is_empty() {
        operations.insert("parameters".to_owned(), list.into());
    }
}

fn parameter(name: &str, place: &str, kind: &str, dialect: Dialect) -> Value {
    let mut out = json!({"name": name, "in": place, "uniqueItems": true});
    if let Value::Object(map) = &mut out {
        if place == "path" {
            map.insert("required".to_owned(), true.into());
        }
        match dialect {
            Dialect::V2 => map.insert("type".to_owned(), kind.into()),
            Dialect::V3 => {
                map.remove("uniqueItems");
                map.insert("schema".to_owned(), json!({"type": kind, "uniqueItems": true}))
            }
        };
    }
    out
}

fn operation(row: &Resource, gvk: &Gvk, action: &str, suffix: &str, dialect: Dialect) -> Value {
    let queries: &[(&str, &str)] = match action {
        "list" => &[
            ("allowWatchBookmarks", "boolean"),
            ("continue", "string"),
            ("fieldSelector", "string"),
            ("labelSelector", "string"),
            ("limit", "integer"),
            ("resourceVersion", "string"),
            ("resourceVersionMatch", "string"),
            ("sendInitialEvents", "boolean"),
            ("timeoutSeconds", "integer"),
            ("watch", "boolean"),
        ],
        "post" | "put" => &[("dryRun", "string"), ("fieldManager", "string"), ("fieldValidation", "string")],
        "patch" => &[
            ("dryRun", "string"),
            ("fieldManager", "string"),
            ("fieldValidation", "string"),
            ("force", "boolean"),
        ],
        "delete" | "deletecollection" => &[
            ("dryRun", "string"),
            ("gracePeriodSeconds", "integer"),
            ("orphanDependents", "boolean"),
            ("propagationPolicy", "string"),
        ],
        _ => &[],
    };
    let parameters: Vec<Value> = queries.iter().map(|(n, k)| parameter(n, "query", k, dialect)).collect();
    let group = if row.gvr.group.is_empty() {
        "Core".to_owned()
    } else {
        let first = row.gvr.group.split('.').next().unwrap_or_default();
        capital(first)
    };
    let scope = if row.namespaced && suffix != "ForAllNamespaces" { "Namespaced" } else { "" };
    let id = format!("{action}{group}{}{scope}{}{}", capital(&row.gvr.version), row.kind, capital(suffix));
    let own =
        schema::of_kind(gvk).and_then(|id| orlop_registry::schemas().get(id)).map(|t| full_name(&t.name));
    let custom = row.custom.as_ref().filter(|_| gvk.kind == row.kind).map(|_| custom::openapi::name(row));
    let list = if action == "list" && custom.is_some() { "List" } else { "" };
    let reference = own.or(custom).map(|name| {
        let name = format!("{name}{list}");
        match dialect {
            Dialect::V2 => json!({"$ref": format!("#/definitions/{name}")}),
            Dialect::V3 => json!({"$ref": format!("#/components/schemas/{name}")}),
        }
    });
    let mut ok = json!({"description": "OK"});
    if let (Some(reference), Value::Object(map)) = (&reference, &mut ok) {
        match dialect {
            Dialect::V2 => map.insert("schema".to_owned(), reference.clone()),
            Dialect::V3 => {
                map.insert("content".to_owned(), json!({"application/json": {"schema": reference}}))
            }
        };
    }
    let mut out = json!({
        "operationId": id,
        "parameters": parameters,
        "responses": {"200": ok, "401": {"description": "Unauthorized"}},
        "tags": [format!("{}_{}", group.to_lowercase(), row.gvr.version)],
        "x-kubernetes-action": action,
        "x-kubernetes-group-version-kind": {"group": gvk.group, "version": gvk.version, "kind": gvk.kind},
    });
    // Go clients compare documents after a round trip, which drops an empty list.
    if let Value::Object(map) = &mut out {
        map.retain(|_, value| value.as_array().is_none_or(|list| !list.is_empty()));
    }
    if dialect == Dialect::V3
        && matches!(action, "post" | "put")
        && let (Some(reference), Value::Object(map)) = (reference, &mut out)
    {
        map.insert(
            "requestBody".to_owned(),
            json!({"content": {"*/*": {"schema": reference}}, "required": true}),
        );
    }
    out
}

fn capital(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |c| c.to_uppercase().chain(chars).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_cached_until_the_types_change() {
        let documents = Documents::default();
        let get = |types: &str, name: &str, text: &str| {
            let inputs = Inputs { types: types.to_owned(), ..Inputs::default() };
            plain(&documents.kept(&inputs, name, || Ok(text.into())).unwrap()).unwrap()
        };
        assert_eq!([get("1", "a", "first"), get("1", "b", "first"), get("1", "a", "second")], ["first"; 3]);
        assert_eq!(get("2", "a", "second"), "second");
        assert_eq!(documents.0.lock().keys().collect::<Vec<_>>(), ["a"]);
    }
}
