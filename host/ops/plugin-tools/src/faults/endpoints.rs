//! The endpoints of one run. Pure.
//!
//! A response in the test's `https` takes precedence over the default endpoint, but its request changes the same state.

use crate::golden::collections::{Collections, Item, decode, idempotency_key, not_found, path, scalar};
use crate::golden::{Fixtures, HttpsResponse, ScriptedResponse};
use orlop_queries::Https;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Something that a request has created, and that the test does not allow to remain.
pub(super) struct Remainder {
    pub(super) request: String,
    /// Whether the test shows that it is a resource. A `POST` can also be a notification or a token exchange.
    pub(super) is_resource: bool,
    pub(super) is_repeatable: bool,
    /// Whether the controller may have searched for it, and got a scripted response that cannot show it.
    pub(super) is_hidden: bool,
}

#[derive(Default)]
pub(super) struct Endpoints {
    collections: Collections,
    /// The endpoint and the URL of each scripted `DELETE` that has succeeded.
    gone: BTreeSet<(String, String)>,
    /// The requests whose items a scripted response may have hidden.
    hidden: BTreeSet<String>,
    /// The requests whose items the controller has deleted, which shows that they create resources.
    pub(super) undone: BTreeSet<String>,
    /// Whether a request was outside the test's `collections`, where a response may not be what the real endpoint sends.
    pub(super) has_unmodeled_request: bool,
}

impl Endpoints {
    /// Answers a request whose method and URL were used `repeats` times before. The error is a scripted one.
    pub(super) fn respond(
        &mut self,
        fixtures: Fixtures<'_>,
        query: &Https,
        repeats: usize,
    ) -> Result<HttpsResponse, String> {
        self.has_unmodeled_request |= !fixtures.is_in_collection(query);
        let before = self.count_by_request();

        let outcome = match fixtures.https(query, repeats) {
            Ok(scripted) => self.follow_script(fixtures, query, scripted),
            Err(_unanswered) => Ok(self.collections.serve(fixtures, query)),
        };

        let after = self.count_by_request();
        let undone = before.into_iter().filter(|(request, count)| after.get(request) < Some(count));
        self.undone.extend(undone.map(|(request, _)| request));
        outcome
    }

    fn count_by_request(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for item in self.collections.items() {
            *counts.entry(describe(&item.request)).or_default() += 1;
        }
        counts
    }

    fn follow_script(
        &mut self,
        fixtures: Fixtures<'_>,
        query: &Https,
        scripted: Result<HttpsResponse, String>,
    ) -> Result<HttpsResponse, String> {
        let success = scripted.as_ref().ok().filter(|response| response.status < 300);
        let exists = self.collections.find(query).is_some();

        let is_read = matches!(query.method.as_str(), "GET" | "HEAD");
        if is_read && !(exists && success.is_some()) {
            let items = self.collections.items().iter().filter(|it| it.request.endpoint == query.endpoint);
            self.hidden.extend(items.map(|item| describe(&item.request)));
        }
        let Some(response) = success else { return scripted };

        // What the test has a response for exists until it is deleted.
        let url = (query.endpoint.clone(), query.url.clone());
        let is_repeatable = fixtures.is_repeatable(query);
        match query.method.as_str() {
            "POST" => {
                let key = if is_repeatable { Some("") } else { idempotency_key(query) };
                let issued = decode(&response.body);
                self.collections.create(query, key, names(query, response), &issued);
                self.gone.remove(&url);
            }
            "PUT" => {
                self.collections.put(query);
                self.gone.remove(&url);
            }
            _ if !exists && !is_repeatable && self.gone.contains(&url) => return Ok(not_found()),
            "PATCH" => {
                self.collections.patch(query);
            }
            "DELETE" => {
                self.collections.delete(query);
                self.gone.insert(url);
            }
            _ => {}
        }
        scripted
    }

    pub(super) fn remainders(&self, fixtures: Fixtures<'_>) -> Vec<Remainder> {
        let is_declared = |item: &&Item| {
            fixtures.remains().any(|prefix| item.is_within(prefix) || path(&item.request) == prefix)
        };
        let remainder = |item: &Item| Remainder {
            request: describe(&item.request),
            is_resource: is_resource(fixtures, item),
            is_repeatable: fixtures.is_repeatable(&item.request),
            is_hidden: self.hidden.contains(&describe(&item.request)),
        };
        self.collections.items().iter().filter(|item| !is_declared(item)).map(remainder).collect()
    }
}

fn is_resource(fixtures: Fixtures<'_>, item: &Item) -> bool {
    let Https { endpoint, .. } = &item.request;
    let deletes_it = |response: &ScriptedResponse| {
        let path = response.url.split('?').next().unwrap_or_default();
        response.is_for(endpoint, "DELETE") && item.is_at(endpoint, path)
    };
    fixtures.is_in_collection(&item.request) || fixtures.responses().any(deletes_it)
}

/// Returns every value of a request and its scripted response, since any of them can be the ID.
fn names(query: &Https, response: &HttpsResponse) -> BTreeSet<String> {
    let location =
        response.headers.get("location").and_then(|url| url.rsplit('/').next()).filter(|it| !it.is_empty());
    let mut names: BTreeSet<String> = location.map(str::to_owned).into_iter().collect();

    let mut pending = vec![decode(&query.body), decode(&response.body)];
    while let Some(value) = pending.pop() {
        match value {
            Value::Object(fields) => pending.extend(fields.into_values()),
            Value::Array(items) => pending.extend(items),
            other => names.extend(scalar(&other)),
        }
    }
    names
}

pub(super) fn describe(query: &Https) -> String {
    format!("{} {} to {}", query.method, query.url, query.endpoint)
}

#[cfg(test)]
mod tests;
