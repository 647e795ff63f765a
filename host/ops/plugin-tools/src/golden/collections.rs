//! The default endpoint of a controller's test: REST collections in memory. Pure.

use super::{Fixtures, HttpsResponse};
use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_apimachinery::patch::merge_patch;
use orlop_queries::Https;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// What a `POST` or a `PUT` has created.
pub(crate) struct Item {
    pub(crate) request: Https,
    collection: String,
    /// The values that address it as the last segment of a path.
    names: BTreeSet<String>,
    body: Value,
}

impl Item {
    /// Whether this is its path.
    pub(crate) fn is_at(&self, endpoint: &str, path: &str) -> bool {
        let (collection, name) = path.rsplit_once('/').unwrap_or(("", path));
        self.request.endpoint == endpoint
            && self.collection == collection
            && self.names.contains(&unescape(name))
    }

    /// Whether one of its paths is `prefix`, or below it.
    pub(crate) fn is_within(&self, prefix: &str) -> bool {
        self.paths().any(|path| is_within(&path, prefix))
    }

    fn paths(&self) -> impl Iterator<Item = String> {
        self.names.iter().map(|name| format!("{}/{name}", self.collection))
    }

    /// A query parameter that is not one of its fields, such as a page size, selects every item.
    fn is_selected(&self, query: &Https) -> bool {
        let parameters = query.url.split_once('?').map_or("", |(_, parameters)| parameters);
        let matches = |(field, value): (&str, &str)| {
            scalar(&self.body[field]).is_none_or(|own| own == unescape(&value.replace('+', " ")))
        };
        self.request.endpoint == query.endpoint
            && parameters.split('&').filter_map(|parameter| parameter.split_once('=')).all(matches)
    }
}

#[derive(Default)]
pub(crate) struct Collections {
    items: Vec<Item>,
    /// The number of IDs that were issued.
    issued: usize,
}

impl Collections {
    pub(crate) fn items(&self) -> &[Item] {
        &self.items
    }

    pub(crate) fn find(&self, query: &Https) -> Option<&Item> {
        self.items.iter().find(|item| item.is_at(&query.endpoint, path(query)))
    }

    /// Performs a request, and returns the response.
    pub(crate) fn serve(&mut self, fixtures: Fixtures<'_>, query: &Https) -> HttpsResponse {
        match query.method.as_str() {
            "POST" => {
                self.issued += 1;
                let id = format!("id-{}", self.issued);
                let issued = json!({ "id": id });
                let names = [id].into_iter().chain(scalar(&body(query)["name"])).collect();

                // A repeated request gets the item that the first one has created.
                let item = self.create(query, idempotency_key(query), names, &issued);
                let location =
                    format!("{}/{}", item.collection, scalar(&item.body["id"]).unwrap_or_default());
                let mut created = response(201, &item.body);
                created.headers.insert("location".to_owned(), location);
                created
            }
            "PUT" => {
                let status = if self.find(query).is_some() { 200 } else { 201 };
                response(status, self.put(query))
            }
            "PATCH" => self.patch(query).map_or_else(not_found, |body| response(200, body)),
            "DELETE" if self.delete(query).is_empty() => not_found(),
            "DELETE" => HttpsResponse::empty(204),
            _ => self.read(fixtures, query).map_or_else(not_found, |body| response(200, &body)),
        }
    }

    /// Nothing distinguishes an empty collection from a missing item, unless the test declares it.
    fn read(&self, fixtures: Fixtures<'_>, query: &Https) -> Option<Value> {
        if let Some(item) = self.find(query) {
            return Some(item.body.clone());
        }

        let members = || self.items.iter().filter(|item| item.collection == path(query));
        let is_collection = members().next().is_some() || fixtures.collections().any(|it| it == path(query));
        is_collection
            .then(|| members().filter(|item| item.is_selected(query)).map(|item| item.body.clone()).collect())
    }

    /// Adds an item with the request's fields and those that were `issued`, unless `key` has already created one.
    pub(crate) fn create(
        &mut self,
        query: &Https,
        key: Option<&str>,
        names: BTreeSet<String>,
        issued: &Value,
    ) -> &Item {
        let is_same = |item: &Item| {
            item.request.endpoint == query.endpoint
                && item.collection == path(query)
                && key.is_some_and(|key| idempotency_key(&item.request).unwrap_or_default() == key)
        };
        let index = self.items.iter().position(is_same).unwrap_or(self.items.len());

        if index == self.items.len() {
            let mut body = body(query);
            merge_patch(&mut body, issued);
            self.items.push(Item { request: query.clone(), collection: path(query).to_owned(), names, body });
        }
        &self.items[index]
    }

    /// Creates or replaces an item, and returns its body.
    pub(crate) fn put(&mut self, query: &Https) -> &Value {
        let (collection, name) = path(query).rsplit_once('/').unwrap_or(("", path(query)));
        let index = self.position(query).unwrap_or(self.items.len());
        if index == self.items.len() {
            self.items.push(Item {
                request: query.clone(),
                collection: collection.to_owned(),
                names: [unescape(name)].into(),
                body: json!({ "id": name }),
            });
        }

        let stored = &mut self.items[index].body;
        let mut new = body(query);
        if let Some(fields) = new.as_object_mut() {
            fields.entry("id").or_insert_with(|| stored["id"].clone());
        }
        *stored = new;
        stored
    }

    /// Merges the request into an item, and returns its body.
    pub(crate) fn patch(&mut self, query: &Https) -> Option<&Value> {
        let index = self.position(query)?;
        let stored = &mut self.items[index].body;
        merge_patch(stored, &body(query));
        Some(stored)
    }

    /// Removes and returns the item at the request's path, and the items below it.
    pub(crate) fn delete(&mut self, query: &Https) -> Vec<Item> {
        let mut removed: Vec<Item> =
            self.position(query).map(|it| self.items.remove(it)).into_iter().collect();
        let mut parents: Vec<String> = removed.iter().flat_map(Item::paths).collect();
        parents.push(path(query).to_owned());

        let is_below = |item: &mut Item| {
            item.is_selected(query) && parents.iter().any(|parent| is_within(&item.collection, parent))
        };
        removed.extend(self.items.extract_if(.., is_below));
        removed
    }

    fn position(&self, query: &Https) -> Option<usize> {
        self.items.iter().position(|item| item.is_at(&query.endpoint, path(query)))
    }
}

/// Returns the URL without its query string and a final slash.
pub(crate) fn path(query: &Https) -> &str {
    query.url.split('?').next().unwrap_or_default().trim_end_matches('/')
}

fn unescape(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

pub(crate) fn is_within(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(crate) fn idempotency_key(query: &Https) -> Option<&str> {
    let header = query.headers.iter().find(|(name, _)| name.to_ascii_lowercase().contains("idempotency"));
    header.map(|(_, key)| key.as_str())
}

/// Decodes a body to JSON, or else to a string. An empty one has no fields.
pub(crate) fn decode(base64: &str) -> Value {
    let bytes = BASE64_STANDARD.decode(base64).unwrap_or_default();
    if bytes.is_empty() {
        return json!({});
    }
    serde_json::from_slice(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into())
}

fn body(query: &Https) -> Value {
    decode(&query.body)
}

/// Returns a value as it appears in a URL.
pub(crate) fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

fn response(status: u16, body: &Value) -> HttpsResponse {
    HttpsResponse::empty(status).with_json(body)
}

pub(crate) fn not_found() -> HttpsResponse {
    response(404, &json!({ "error": "not found" }))
}
