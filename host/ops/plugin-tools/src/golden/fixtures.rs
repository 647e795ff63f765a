//! The `https`, `images` and `collections` of a test, which answer a plugin's queries in place of a network.

use super::format::{described, present, string_map};
use super::{InputError, collections};
use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_plugin::Manifest;
use orlop_queries::{Https, Image, Outcome};
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;

described! {
    body = "a string; use `json` for other values";
}

/// An item of `https`.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ScriptedResponse {
    /// `None` matches any endpoint.
    endpoint: Option<String>,
    method: Option<String>,
    pub(crate) url: String,
    #[serde(deserialize_with = "status_code")]
    status: Option<u16>,
    #[serde(deserialize_with = "string_map")]
    headers: BTreeMap<String, String>,
    #[serde(deserialize_with = "body")]
    body: Option<String>,
    #[serde(deserialize_with = "present")]
    json: Option<Value>,
    error: Option<String>,
    repeatable: bool,
}

fn status_code<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u16>, D::Error> {
    match u16::deserialize(from) {
        Ok(code @ 100..=599) => Ok(Some(code)),
        _ => Err(D::Error::custom("an HTTP status code")),
    }
}

impl ScriptedResponse {
    /// Whether it is for requests with this endpoint and method.
    pub(crate) fn is_for(&self, endpoint: &str, method: &str) -> bool {
        self.endpoint.as_deref().is_none_or(|own| own == endpoint)
            && self.method.as_deref().unwrap_or("GET") == method
    }

    fn answers(&self, query: &Https) -> bool {
        self.is_for(&query.endpoint, &query.method) && self.url == query.url
    }

    fn response(&self) -> Result<HttpsResponse, String> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }

        let headers = self.headers.iter().map(|(name, value)| (name.to_lowercase(), value.clone()));
        let mut response =
            HttpsResponse { headers: headers.collect(), ..HttpsResponse::empty(self.status.unwrap_or(200)) };
        match &self.json {
            Some(json) => response = response.with_json(json),
            None => response.body = BASE64_STANDARD.encode(self.body.as_deref().unwrap_or_default()),
        }
        Ok(response)
    }
}

/// The result of an `https` query.
#[derive(Serialize)]
pub(crate) struct HttpsResponse {
    pub(crate) status: u16,
    /// The names are in lower case.
    pub(crate) headers: BTreeMap<String, String>,
    /// In base64.
    pub(crate) body: String,
}

impl HttpsResponse {
    pub(crate) const fn empty(status: u16) -> Self {
        Self { status, headers: BTreeMap::new(), body: String::new() }
    }

    pub(super) fn with_json(mut self, body: &Value) -> Self {
        self.headers.entry("content-type".to_owned()).or_insert_with(|| "application/json".to_owned());
        Self { body: BASE64_STANDARD.encode(body.to_string()), ..self }
    }

    /// Returns the answer to a query that has this response, or a network error.
    pub(crate) fn outcome(result: Result<Self, String>) -> Outcome {
        result.map_or_else(Outcome::Error, |response| Outcome::Result(json!(response)))
    }
}

/// `images`, by reference.
#[derive(Clone)]
pub(super) struct Images(BTreeMap<String, ScriptedImage>);

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct ScriptedImage {
    digest: Option<String>,
    verified: bool,
    error: Option<String>,
}

impl<'de> Deserialize<'de> for Images {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(ImagesVisitor)
    }
}

/// Describes the map, but leaves the errors of its entries as they are.
struct ImagesVisitor;

impl<'de> Visitor<'de> for ImagesVisitor {
    type Value = Images;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map from image references to results")
    }

    fn visit_map<A: MapAccess<'de>>(self, images: A) -> Result<Images, A::Error> {
        BTreeMap::deserialize(MapAccessDeserializer::new(images)).map(Images)
    }
}

/// The fixtures of an input, or of one of its requests.
#[derive(Clone, Copy, Default)]
pub(crate) struct Scope<'a> {
    pub(super) https: Option<&'a [ScriptedResponse]>,
    pub(super) images: Option<&'a Images>,
    pub(super) collections: Option<&'a [String]>,
    pub(super) remains: &'a [String],
}

impl Scope<'_> {
    /// `prefix` starts the paths of its fields.
    pub(super) fn check(self, prefix: &str, manifest: &Manifest) -> Result<(), InputError> {
        if !self.collections.into_iter().flatten().all(|path| path.starts_with('/')) {
            return Err(InputError::mismatch(
                format!("{prefix}collections"),
                "a list of paths, such as /buckets",
            ));
        }
        if self.remains.iter().any(String::is_empty) {
            let expected =
                "a list of paths, resources or objects, such as /audit, jobs or `jobs shop/backup`";
            return Err(InputError::mismatch(format!("{prefix}remains"), expected));
        }

        let fields = [
            ("https", self.https.is_some()),
            ("images", self.images.is_some()),
            ("collections", self.collections.is_some()),
        ];
        if let Some((field, _)) = fields.iter().find(|(_, is_set)| *is_set && manifest.queries.is_none()) {
            return Err(InputError::Unused { at: format!("{prefix}{field}"), needs: "queries" });
        }

        if let Some(i) =
            self.https.into_iter().flatten().position(|it| it.body.is_some() && it.json.is_some())
        {
            return Err(InputError::mismatch(
                format!("{prefix}https[{i}]"),
                "a response with either `body` or `json`",
            ));
        }
        let mut images = self.images.into_iter().flat_map(|images| &images.0);
        match images.find(|(_, image)| image.digest.is_none() && image.error.is_none()) {
            Some((reference, _)) => Err(InputError::missing(format!("{prefix}images.{reference}.digest"))),
            None => Ok(()),
        }
    }
}

/// The fixtures of one request, and then those of the input, over which they take precedence.
#[derive(Clone, Copy)]
pub(crate) struct Fixtures<'a>([Scope<'a>; 2]);

impl<'a> Fixtures<'a> {
    pub(crate) const fn new(input: Scope<'a>, request: Scope<'a>) -> Self {
        Self([request, input])
    }

    /// Returns the scripted responses.
    pub(crate) fn responses(self) -> impl Iterator<Item = &'a ScriptedResponse> {
        self.0.into_iter().filter_map(|scope| scope.https).flatten()
    }

    /// Returns the paths of the REST collections.
    pub(crate) fn collections(self) -> impl Iterator<Item = &'a str> {
        self.0.into_iter().filter_map(|scope| scope.collections).flatten().map(|it| it.trim_end_matches('/'))
    }

    pub(crate) fn is_in_collection(self, query: &Https) -> bool {
        self.collections().any(|it| collections::is_within(collections::path(query), it))
    }

    /// Returns the paths, resources and objects that may outlive the primary.
    pub(crate) fn remains(self) -> impl Iterator<Item = &'a str> {
        self.0.into_iter().flat_map(|scope| scope.remains).map(|it| it.trim_end_matches('/'))
    }

    /// Whether the test says that sending a request twice does no harm.
    pub(crate) fn is_repeatable(self, query: &Https) -> bool {
        self.responses().any(|response| response.answers(query) && response.repeatable)
    }

    /// Answers a request whose method and URL were used `repeats` times before. The inner error is a scripted one.
    pub(crate) fn https(
        self,
        query: &Https,
        repeats: usize,
    ) -> Result<Result<HttpsResponse, String>, InputError> {
        let nth =
            |scope: Scope<'a>| scope.https?.iter().filter(|it| it.answers(query)).take(repeats + 1).last();
        let scripted = self.0.into_iter().find_map(nth).ok_or_else(|| InputError::Unanswered {
            query: format!("`{} {}` from the endpoint {}", query.method, query.url, query.endpoint),
            field: "https",
        })?;
        Ok(scripted.response())
    }

    pub(crate) fn image(self, query: &Image) -> Result<Outcome, InputError> {
        let found = self.0.into_iter().find_map(|scope| scope.images?.0.get(&query.reference));
        let ScriptedImage { digest, verified, error } = found.ok_or_else(|| InputError::Unanswered {
            query: format!("the image `{}`", query.reference),
            field: "images",
        })?;

        Ok(match error {
            Some(error) => Outcome::Error(error.clone()),
            None if query.public_keys.is_empty() => Outcome::Result(json!({ "digest": digest })),
            None => Outcome::Result(json!({ "digest": digest, "verified": verified })),
        })
    }
}
