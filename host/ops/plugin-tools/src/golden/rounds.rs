//! Plays the host's part in a decision: performs a handler's steps, or answers an admission plugin's queries and
//! calls it again until it decides.

use super::InputError;
use super::collections::Collections;
use super::fixtures::Fixtures;
use super::steps::{self, Changes};
use crate::workbench::{self, Guest};
use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_apimachinery::{Object, Selector};
use orlop_controller_manager::read_view::index_values;
use orlop_controller_manager::simulation::project_input;
use orlop_plugin::controller::{ControllerWorld, with_steps};
use orlop_plugin::{Manifest, PluginError, Sample, Slot};
use orlop_plugin_set::monitor::reconciled;
use orlop_plugin_set::record::{self, Call};
use orlop_queries::steps::{RecordedStep, Reply, Step};
use orlop_queries::{Answer, DeclaredQueries, Get, Https, List, MAX_QUERIES, Outcome, Query, Read};
use serde::Deserialize;
use serde_json::{Value, json};

/// 2026-01-01T00:00:00Z.
pub(crate) const DEFAULT_NOW: u64 = 1_767_225_600_000;
/// Expected outputs contain random values that derive from this, so it must not change.
const SEED: &str = "orlop-golden-test";

/// Why the host would not answer a query. The plugin receives the message.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("{0} is not declared in the manifest's `queries`")]
    Undeclared(String),
    #[error("the plugin may read only {0}, as its `reads` declare")]
    OutsideDeclared(String),
    #[error("invalid query: {0}")]
    Invalid(String),
    #[error("a dry run cannot send a {0} request")]
    SideEffect(String),
}

/// The decisions about one request of a test.
pub(super) struct Rounds<'a> {
    manifest: &'a Manifest,
    fixtures: Fixtures<'a>,
    /// Receives the calls of each decision.
    decisions: &'a mut Vec<Vec<Call>>,
    changes: Changes,
    collections: Collections,
    sent: Vec<Https>,
    samples: Vec<Sample>,
}

impl<'a> Rounds<'a> {
    pub(super) fn new(
        manifest: &'a Manifest,
        fixtures: Fixtures<'a>,
        decisions: &'a mut Vec<Vec<Call>>,
    ) -> Self {
        Self {
            manifest,
            fixtures,
            decisions,
            changes: Changes::default(),
            collections: Collections::default(),
            sent: Vec::new(),
            samples: Vec::new(),
        }
    }

    /// Returns the outcome of the final round.
    pub(super) fn decide(&mut self, guest: &mut Guest, call: &Call) -> Result<record::Outcome, InputError> {
        let Some(declared) = &self.manifest.queries else { return Ok(self.perform(guest, call)) };

        if let (Guest::Controller(slot), Call::Reconcile { request }) = (&mut *guest, call) {
            let request = self.with_time_and_seed(request)?.to_string();
            return self.run_handler(slot, &request, declared);
        }

        let mut answers = Vec::new();
        let mut calls = Vec::new();
        let outcome = loop {
            let round = self.with_answers(call, &answers)?;
            let outcome = self.perform(guest, &round);
            calls.push(round);

            let queries = match queries(&outcome, answers.len()) {
                Ok(queries) if queries.is_empty() => break outcome,
                Ok(queries) => queries,
                Err(error) => break record::Outcome::Failure(workbench::failure(&error)),
            };
            for query in queries {
                answers.push(Answer { outcome: self.answer(declared, &query)?, query });
            }
        };

        self.decisions.push(calls);
        Ok(outcome)
    }

    fn run_handler(
        &mut self,
        slot: &mut Slot<ControllerWorld>,
        request: &str,
        declared: &DeclaredQueries,
    ) -> Result<record::Outcome, InputError> {
        let mut recorded = Vec::new();
        let mut unanswered = None;
        let response = steps::run(slot, request, |step| {
            let reply = self.reply(declared, &step).unwrap_or_else(|error| {
                unanswered = Some(error);
                Reply::Interrupted
            });
            recorded.push(RecordedStep { step, reply: reply.clone() });
            reply
        });
        if let Some(error) = unanswered {
            return Err(error);
        }

        self.samples.extend(slot.take_samples());
        let request = String::from_utf8_lossy(&with_steps(request.as_bytes(), &recorded)).into_owned();
        self.decisions.push(vec![Call::Reconcile { request }]);
        Ok(response
            .map_or_else(|error| record::Outcome::Failure(workbench::failure(&error)), |it| reconciled(&it)))
    }

    fn reply(&mut self, declared: &DeclaredQueries, step: &Step) -> Result<Reply, InputError> {
        let query = match step {
            Step::Query(query) => query,
            Step::Write(write) => return Ok(self.changes.write(self.fixtures, write)),
            Step::Event(_) | Step::Sleep(_) => return Ok(Reply::Objects(Vec::new())),
        };

        Ok(match (query, self.answer(declared, query)?) {
            (Query::Get(_), Outcome::Result(Value::Null)) => Reply::Objects(Vec::new()),
            (Query::Get(_), Outcome::Result(object)) => Reply::Objects(vec![object.to_string()]),
            (Query::List(_), Outcome::Result(Value::Array(all))) => {
                Reply::Objects(all.iter().map(Value::to_string).collect())
            }
            (_, outcome) => outcome.into(),
        })
    }

    /// Adds the HTTPS requests and the metric samples to the output for the request.
    pub(super) fn report(&self, result: &mut Value) {
        if !self.sent.is_empty() {
            result["sent"] = self.sent.iter().map(show_request).collect();
        }
        if !self.samples.is_empty() {
            result["metrics"] =
                self.samples.iter().filter_map(|sample| show_sample(self.manifest, sample)).collect();
        }
    }

    fn perform(&mut self, guest: &mut Guest, call: &Call) -> record::Outcome {
        let outcome = guest.perform(call);
        self.samples.extend(guest.take_samples());
        outcome
    }

    fn with_time_and_seed(&self, json: &str) -> Result<Value, InputError> {
        let mut input: Value = serde_json::from_str(json).map_err(InputError::Json)?;
        input["now"] = self.fixtures.input["now"].as_u64().unwrap_or(DEFAULT_NOW).into();
        input["seed"] = SEED.into();
        Ok(input)
    }

    fn with_answers(&self, call: &Call, answers: &[Answer]) -> Result<Call, InputError> {
        let mut call = call.clone();
        if let Call::Mutate { requests } | Call::Validate { requests } = &mut call {
            for request in requests {
                let mut attributes = self.with_time_and_seed(&request.attributes)?;
                attributes["answers"] = json!(answers);
                request.attributes = attributes.to_string();
            }
        }
        Ok(call)
    }

    fn answer(&mut self, declared: &DeclaredQueries, query: &Query) -> Result<Outcome, InputError> {
        let result = match query {
            Query::Get(get) => self.get(declared, get),
            Query::List(list) => self.list(declared, list),
            Query::Image(image) if declared.images => return self.fixtures.image(image),
            Query::Image(_) => Err(Refusal::Undeclared("`images`".to_owned())),
            Query::Https(https) => match self.check_request(declared, https) {
                Ok(()) => return self.send(https),
                Err(refusal) => Err(refusal),
            },
        };
        Ok(result.map_or_else(|refusal| Outcome::Error(refusal.to_string()), Outcome::Result))
    }

    fn get(&self, declared: &DeclaredQueries, query: &Get) -> Result<Value, Refusal> {
        let read = read(declared, &query.api_version, &query.resource)?;
        let Get { api_version, resource, namespace, name } = query;
        if !read.covers(namespace, name) {
            return Err(Refusal::OutsideDeclared(read.describe()));
        }

        let written = self.changes.get([api_version, resource, namespace, name]);
        let found = written.or_else(|| self.fixtures.get(api_version, resource, namespace, name));
        found.filter(|object| !object.is_null()).map_or(Ok(Value::Null), |object| project(read, object))
    }

    fn list(&self, declared: &DeclaredQueries, query: &List) -> Result<Value, Refusal> {
        let read = read(declared, &query.api_version, &query.resource)?;
        if !read.covers(&query.namespace, "") {
            return Err(Refusal::OutsideDeclared(read.describe()));
        }
        let selector =
            Selector::parse(&query.label_selector).map_err(|error| Refusal::Invalid(error.to_string()))?;

        let namespace = Some(query.namespace.as_str()).filter(|namespace| !namespace.is_empty());
        let mut objects = self.fixtures.list(&query.api_version, &query.resource, namespace);
        self.changes.update_list([&query.api_version, &query.resource, &query.namespace], &mut objects);
        objects.retain(|object| selector.matches_value(&object["metadata"]["labels"]));

        if let Some(index) = &query.index {
            if !read.indexes.contains(&index.path) {
                return Err(Refusal::Undeclared(format!("the index {} of {}", index.path, read.resource)));
            }
            let has_key = |object: Object| index_values(&object, &index.path).contains(&index.value);
            objects.retain(|object| Object::from_value(object).is_ok_and(has_key));
        }
        objects.into_iter().map(|object| project(read, object)).collect()
    }

    fn check_request(&self, declared: &DeclaredQueries, query: &Https) -> Result<(), Refusal> {
        if !declared.endpoints.contains(&query.endpoint) {
            return Err(Refusal::Undeclared(format!("the endpoint {}", query.endpoint)));
        }
        if BASE64_STANDARD.decode(&query.body).is_err() {
            return Err(Refusal::Invalid("the body is not base64".to_owned()));
        }

        match query.method.as_str() {
            "GET" | "HEAD" => Ok(()),
            _ if self.fixtures.request["dryRun"] == true => Err(Refusal::SideEffect(query.method.clone())),
            "POST" | "PUT" | "PATCH" | "DELETE" => Ok(()),
            other => Err(Refusal::Invalid(format!("unsupported method {other}"))),
        }
    }

    fn send(&mut self, query: &Https) -> Result<Outcome, InputError> {
        let is_same = |sent: &&Https| {
            sent.endpoint == query.endpoint && sent.method == query.method && sent.url == query.url
        };
        let repeats = self.sent.iter().filter(is_same).count();
        self.sent.push(query.clone());
        match self.fixtures.https(query, repeats) {
            Err(_unanswered) if self.fixtures.is_in_collection(query) => {
                Ok(self.collections.serve(self.fixtures, query))
            }
            scripted => scripted,
        }
    }
}

/// Returns the queries of a verdict, or none if it is final.
fn queries(outcome: &record::Outcome, answered: usize) -> Result<Vec<Query>, PluginError> {
    let record::Outcome::Answer(response) = outcome else { return Ok(Vec::new()) };

    let queries = Option::<Vec<Query>>::deserialize(&response[0]["status"]["queries"])
        .map_err(|error| PluginError::bad_output(format!("queries: {error}")))?
        .unwrap_or_default();
    if answered + queries.len() > MAX_QUERIES {
        return Err(PluginError::bad_output(format!("more than {MAX_QUERIES} queries in one decision")));
    }
    Ok(queries)
}

fn read<'d>(declared: &'d DeclaredQueries, api_version: &str, resource: &str) -> Result<&'d Read, Refusal> {
    let found =
        declared.reads.iter().find(|read| read.api_version == api_version && read.resource == resource);
    found.ok_or_else(|| Refusal::Undeclared(format!("the resource {api_version}/{resource}")))
}

fn project(read: &Read, object: &Value) -> Result<Value, Refusal> {
    if read.fields.is_empty() {
        return Ok(object.clone());
    }

    let parsed = Object::from_value(object).map_err(|error| Refusal::Invalid(error.to_string()))?;
    let fields = [&read.fields[..], &["apiVersion".to_owned(), "kind".to_owned()]].concat();
    Ok(project_input(&fields, &parsed))
}

fn show_request(query: &Https) -> Value {
    let mut shown = json!({ "endpoint": query.endpoint, "method": query.method, "url": query.url });
    if !query.headers.is_empty() {
        shown["headers"] =
            query.headers.iter().map(|(name, value)| (name.to_lowercase(), value.as_str())).collect();
    }

    if let Some(body) = BASE64_STANDARD.decode(&query.body).ok().filter(|body| !body.is_empty()) {
        match serde_json::from_slice(&body) {
            Ok(value) => shown["json"] = value,
            Err(_) => shown["body"] = String::from_utf8_lossy(&body).into(),
        }
    }
    shown
}

fn show_sample(manifest: &Manifest, sample: &Sample) -> Option<Value> {
    let metric = manifest.metrics.get(sample.metric)?;
    let mut shown = json!({ "name": metric.name, "value": sample.value });
    if !metric.labels.is_empty() {
        shown["labels"] = metric.labels.iter().zip(sample.labels.clone()).collect();
    }
    // Authors write `1`, which does not equal `1.0`.
    if let Ok(integer) = sample.value.to_string().parse::<i64>() {
        shown["value"] = integer.into();
    }
    Some(shown)
}

#[cfg(test)]
mod tests;
