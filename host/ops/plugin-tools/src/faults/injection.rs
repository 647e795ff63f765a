//! Stands between the host and the plugin, the API server and the endpoints, to record steps and to inject faults.

use super::endpoints::describe;
use super::journal::{Fault, Journal};
use crate::golden::HttpsResponse;
use crate::golden::collections::{decode, idempotency_key};
use crate::golden::scenario::{ObjectId, Scenario};
use crate::reconcile::{Batch, Key};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use orlop_apimachinery::{Gvr, Object, Reason, Status};
use orlop_client::{
    ApiClient, ApiError, ApiResource, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef,
    WatchOptions, WatchStream, WriteOptions,
};
use orlop_controller_adapter::convert_error as controller_failure;
use orlop_controller_manager::{ControllerInstance, ControllerPlugin, Declaration, PluginFailure};
use orlop_plugin::controller::ControllerWorld;
use orlop_plugin::{PluginError, Slot};
use orlop_queries::steps::{Perform, Reply, Step};
use orlop_queries::{Https, Image, Origin, Outbound, Outcome, Query};
use parking_lot::Mutex;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// How long a late watch delivers nothing.
const WATCH_DELAY: Duration = Duration::from_secs(1);
/// The delay of a requeue that is brought forward.
const EARLY_REQUEUE_MILLISECONDS: u64 = 50;

const INJECTED: &str = "injected fault";
const READ_FAULTS: &[Fault] = &[Fault::Error];
const CREATE_FAULTS: &[Fault] = &[Fault::Crash, Fault::LostResponse, Fault::Error];
const WRITE_FAULTS: &[Fault] = &[Fault::Crash, Fault::LostResponse, Fault::Error, Fault::Conflict];

/// One life of the host, between two crashes.
#[derive(Clone)]
pub(super) struct Host {
    pub(super) scenario: Arc<Scenario>,
    pub(super) journal: Arc<Mutex<Journal>>,
    pub(super) generation: u32,
    /// The requests of the current decision.
    pub(super) requests: Arc<Mutex<Requests>>,
}

#[derive(Default)]
pub(super) struct Requests {
    answered: Vec<Https>,
    failed: Vec<Https>,
}

impl Host {
    fn is_dead(&self) -> bool {
        self.journal.lock().generation != self.generation
    }

    /// Returns whether the response of a step that has taken effect is lost.
    fn loses_response(&self, fault: Option<Fault>) -> bool {
        if fault == Some(Fault::Crash) {
            self.journal.lock().generation += 1;
        }
        matches!(fault, Some(Fault::Crash | Fault::LostResponse))
    }

    fn record_request(&self, query: &Https) {
        let path = |request: &Https| request.url.split('?').next().unwrap_or_default().to_owned();
        let is_look_up = |earlier: &Https| {
            earlier.method == "GET"
                && earlier.endpoint == query.endpoint
                && path(earlier).starts_with(&path(query))
        };
        let requests = self.requests.lock();
        let was_looked_up = requests.answered.iter().any(is_look_up);
        let is_unfounded = !was_looked_up && requests.failed.iter().any(is_look_up);
        drop(requests);

        // A scripted response never shows what an earlier request has created.
        let is_repeatable = self.scenario.fixtures().is_repeatable(query);
        let is_idempotent = query.method != "POST" || was_looked_up || is_repeatable;
        let key = if is_idempotent { Some("") } else { idempotency_key(query) };

        let mut journal = self.journal.lock();
        let sent = journal.sent(describe(query), &query.body, key);
        sent.is_unfounded |= is_unfounded;
        if query.method != "POST" && !is_repeatable {
            sent.body = Some(decode(&query.body));
        }
    }
}

#[async_trait]
impl Outbound for Host {
    async fn https(&self, query: &Https, _origin: Origin<'_>) -> Outcome {
        if self.is_dead() {
            return Outcome::Error(INJECTED.to_owned());
        }

        let is_read = matches!(query.method.as_str(), "GET" | "HEAD");
        let fault =
            self.journal.lock().step(&describe(query), "", if is_read { READ_FAULTS } else { CREATE_FAULTS });
        if fault == Some(Fault::Error) {
            self.requests.lock().failed.push(query.clone());
            return HttpsResponse::outcome(Ok(HttpsResponse::empty(503)));
        }

        // A DELETE has an effect on the responses of later decisions.
        let earlier = self.journal.lock().sent.get(&describe(query)).map(|sent| sent.total);
        let repeats = earlier.filter(|_| query.method == "DELETE").unwrap_or_else(|| {
            self.requests
                .lock()
                .answered
                .iter()
                .filter(|earlier| describe(earlier) == describe(query))
                .count()
        });
        let response = self.journal.lock().endpoints.respond(self.scenario.fixtures(), query, repeats);
        if !is_read && response.as_ref().is_ok_and(|response| response.status < 400) {
            self.record_request(query);
        }
        self.requests.lock().answered.push(query.clone());

        if self.loses_response(fault) {
            Outcome::Error(INJECTED.to_owned())
        } else {
            HttpsResponse::outcome(response)
        }
    }

    async fn image(&self, query: &Image, _origin: Origin<'_>) -> Outcome {
        if self.is_dead() || self.journal.lock().step("look up", &query.reference, READ_FAULTS).is_some() {
            return Outcome::Error(INJECTED.to_owned());
        }
        self.scenario.fixtures().image(query).unwrap_or_else(|error| Outcome::Error(error.to_string()))
    }
}

impl ControllerPlugin for Host {
    fn declaration(&self) -> &Declaration {
        &self.scenario.declaration
    }

    fn instantiate(&self) -> Result<Box<dyn ControllerInstance>, PluginFailure> {
        Ok(Box::new(Instance { host: self.clone(), slot: Slot::new(self.scenario.plugin.clone()) }))
    }

    fn plan_failed(&self, _key: &str, message: &str) {
        if !self.is_dead() {
            let mut journal = self.journal.lock();
            journal.error = Some(message.to_owned());
            journal.has_failed = true;
        }
    }

    fn outbound(&self) -> Option<Arc<dyn Outbound>> {
        Some(Arc::new(self.clone()))
    }
}

struct Instance {
    host: Host,
    slot: Slot<ControllerWorld>,
}

impl Instance {
    fn observe(
        &mut self,
        request: &[u8],
        call: impl FnOnce(&mut Slot<ControllerWorld>) -> Result<Vec<u8>, PluginError>,
    ) -> Result<Vec<u8>, PluginFailure> {
        let Batch { items } = Batch::parse(request)?;

        // Only a stopped host is certain to see the deletion before it decides again.
        let mut journal = self.host.journal.lock();
        if journal.awaits_deletion() && !items.is_empty() {
            journal.generation = self.host.generation + 1;
        }
        if journal.generation != self.host.generation {
            return Err(PluginFailure::Denied(INJECTED.to_owned()));
        }

        journal.calls_in_progress += 1;
        for item in &items {
            journal.begin_decision(&key(&item.key));
            *self.host.requests.lock() = Requests::default();
        }
        drop(journal);

        let result = call(&mut self.slot);
        let mut journal = self.host.journal.lock();
        journal.calls_in_progress -= 1;
        let text = result.map_err(|error| {
            journal.error = Some(error.to_string());
            controller_failure(&error)
        })?;

        // A controller must expect to run early, and the test cannot wait for minutes.
        let Ok(mut response) = serde_json::from_slice::<Value>(&text) else { return Ok(text) };
        let plans = response.get_mut("plans").and_then(Value::as_array_mut).into_iter().flatten();
        for (item, plan) in items.iter().zip(plans) {
            let delay = plan["afterMilliseconds"].as_u64().filter(|it| *it > EARLY_REQUEUE_MILLISECONDS);
            if journal.end_call(&key(&item.key), delay) {
                plan["afterMilliseconds"] = EARLY_REQUEUE_MILLISECONDS.into();
            }
        }
        Ok(response.to_string().into_bytes())
    }
}

fn key(key: &Key) -> String {
    format!("{} {}", key.resource(), key.path()).trim_start().to_owned()
}

impl ControllerInstance for Instance {
    fn reconcile(&mut self, request: &[u8], _items: usize) -> Result<Vec<u8>, PluginFailure> {
        self.observe(request, |slot| slot.reconcile(request))
    }

    fn run_handler(&mut self, request: &[u8], mut perform: Perform) -> Result<Vec<u8>, PluginFailure> {
        let journal = self.host.journal.clone();
        let with_faults = move |step: Step| {
            let (kind, target) = match &step {
                Step::Query(Query::Get(get)) => (format!("get {}", get.resource), get.name.as_str()),
                Step::Query(Query::List(list)) => (format!("list {}", list.resource), ""),
                _ => return perform(step),
            };
            let fault = journal.lock().step(&kind, target, READ_FAULTS);
            if fault.is_some() { Reply::Failed(INJECTED.to_owned()) } else { perform(step) }
        };
        self.observe(request, |slot| slot.reconcile_with(request, Box::new(with_faults)))
    }
}

pub(super) struct Client {
    pub(super) inner: Arc<dyn ApiClient>,
    pub(super) host: Host,
    /// Whether it is the plugin's client, whose writes are steps.
    pub(super) has_steps: bool,
    /// A list from before the scenario's objects existed, with which the informer of that resource starts.
    pub(super) outdated: Mutex<Option<(Gvr, ObjectList)>>,
}

impl Client {
    fn alive(&self) -> Result<&dyn ApiClient, ApiError> {
        if self.host.is_dead() { Err(lost()) } else { Ok(&*self.inner) }
    }

    /// Performs a write. `request` returns the stored object, or `None` for a deletion.
    async fn write(
        &self,
        verb: &str,
        at: ResourceRef<'_>,
        is_dry_run: bool,
        request: impl Future<Output = Result<Option<Arc<Object>>, ApiError>>,
    ) -> Result<Option<Arc<Object>>, ApiError> {
        if !self.has_steps || is_dry_run || at.gvr.resource == "events" {
            return request.await;
        }

        let mut id =
            ObjectId { gvr: at.gvr.clone(), namespace: at.namespace.to_owned(), name: at.name.to_owned() };
        let kind = format!("{verb} {}/{}", at.gvr.resource, at.subresource);
        let faults = if verb == "create" { CREATE_FAULTS } else { WRITE_FAULTS };
        let fault = self.host.journal.lock().step(kind.trim_end_matches('/'), at.name, faults);
        match fault {
            Some(Fault::Error) => return Err(Status::failure(Reason::ServiceUnavailable, INJECTED).into()),
            Some(Fault::Conflict) => return Err(Status::conflict(at.gvr, at.name, INJECTED).into()),
            _ => {}
        }

        let result = request.await;
        let mut journal = self.host.journal.lock();
        match &result {
            Ok(Some(stored)) if at.subresource != "eviction" => {
                if at.name.is_empty() {
                    stored.name().clone_into(&mut id.name);
                }
                journal.stored(id, stored);
            }
            Ok(_) if journal.deleted.insert(id) => journal.changed(),
            _ => {}
        }
        drop(journal);
        if self.host.loses_response(fault) { Err(lost()) } else { result }
    }

    async fn store(
        &self,
        verb: &str,
        at: ResourceRef<'_>,
        options: &WriteOptions,
        request: impl Future<Output = Result<Arc<Object>, ApiError>>,
    ) -> Result<Arc<Object>, ApiError> {
        self.write(verb, at, options.dry_run, async { request.await.map(Some) }).await?.ok_or_else(lost)
    }
}

fn lost() -> ApiError {
    ApiError::Transport { message: INJECTED.to_owned() }
}

#[async_trait]
impl ApiClient for Client {
    async fn resources(&self) -> Result<Vec<ApiResource>, ApiError> {
        self.alive()?.resources().await
    }

    async fn get(&self, at: ResourceRef<'_>) -> Result<Arc<Object>, ApiError> {
        self.alive()?.get(at).await
    }

    async fn list(&self, gvr: &Gvr, options: &ListOptions) -> Result<ObjectList, ApiError> {
        let outdated = self.outdated.lock().clone().filter(|(late, _)| late == gvr);
        match outdated {
            Some((_, list)) => Ok(list),
            None => self.alive()?.list(gvr, options).await,
        }
    }

    async fn watch(&self, gvr: &Gvr, options: &WatchOptions) -> Result<WatchStream, ApiError> {
        let events = self.alive()?.watch(gvr, options).await?;
        if self.outdated.lock().take_if(|(late, _)| late == gvr).is_none() {
            return Ok(events);
        }

        let journal = self.host.journal.clone();
        let late = async move {
            tokio::time::sleep(WATCH_DELAY).await;
            journal.lock().changed();
            events
        };
        Ok(stream::once(late).flatten().boxed())
    }

    async fn create(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        self.store("create", at, options, self.alive()?.create(at, body, options)).await
    }

    async fn update(
        &self,
        at: ResourceRef<'_>,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        self.store("update", at, options, self.alive()?.update(at, body, options)).await
    }

    async fn patch(
        &self,
        at: ResourceRef<'_>,
        patch: PatchType,
        body: Bytes,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        let verb = if patch == PatchType::Apply { "apply" } else { "patch" };
        self.store(verb, at, options, self.alive()?.patch(at, patch, body, options)).await
    }

    async fn delete(&self, at: ResourceRef<'_>, options: &DeleteOptions) -> Result<(), ApiError> {
        let request = self.alive()?.delete(at, options);
        self.write("delete", at, false, async { request.await.map(|()| None) }).await.map(drop)
    }
}
