//! Answers the queries of one revision: gets and lists from its tables, and the others through its gateway.

mod pull_secrets;

use super::decision::{Answered, Decision};
use super::shares::{self, SharedList};
use super::table::{Filter, Key, ReadError, Table, TableFactory};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::Confinement;
use orlop_client::admission::AdmissionRequest;
use orlop_controller_manager::read_view::MAX_ANSWER_BYTES;
use orlop_plugin::{PluginError, PluginOptions};
use orlop_queries::{DeclaredQueries, List, Origin, Outbound, Outcome, Query};
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The number of queries of one round that are in flight at once.
const CONCURRENCY: usize = 8;
/// The answers of a decision may take this fraction of the plugin's memory.
const MEMORY_DIVISOR: usize = 8;
/// A query that times out sooner than this shows no outage: its request has used up the time with other queries.
const MIN_OUTAGE: Duration = Duration::from_millis(500);

pub(super) struct Resolver {
    tables: Vec<Table>,
    outbound: Option<Arc<dyn Outbound>>,
    confinement: Confinement,
    /// The maximum size of the answers of one decision.
    max_bytes: usize,
    /// See [`shares::capacity`].
    capacity: usize,
    /// Notified when a query makes a list shared.
    pub(super) learned: Notify,
}

/// The circumstances of a decision.
#[derive(Clone, Copy)]
pub(super) struct QueryContext<'a> {
    pub(super) request: &'a AdmissionRequest,
    pub(super) origin: Origin<'a>,
    /// Queries that are unanswered by then get an error.
    pub(super) deadline: Instant,
    /// Whether the request creates an object that is already stored, which lists then omit.
    pub(super) hides_object: bool,
    /// Whether the decision can deny a write. A list that only other decisions need must not limit any write.
    pub(super) is_enforced: bool,
    /// Answers to reuse. The nth equal query gets the nth answer.
    pub(super) replay: &'a [Answered],
}

impl Resolver {
    pub(super) fn new(
        declared: &DeclaredQueries,
        options: &PluginOptions,
        tables: &TableFactory,
        outbound: Option<Arc<dyn Outbound>>,
    ) -> Self {
        Self {
            tables: declared.reads.iter().map(|read| tables.for_read(read)).collect(),
            outbound,
            confinement: tables.confinement.clone(),
            max_bytes: (options.limits.memory_bytes / MEMORY_DIVISOR).min(MAX_ANSWER_BYTES),
            capacity: shares::capacity(options),
            learned: Notify::new(),
        }
    }

    /// Adopts the shared lists of a revision with the same `reads`, so that neither a reload nor a restart lifts the shares.
    pub(super) fn share(&self, lists: &[List]) {
        for list in lists {
            let Ok(table) = self.table(&list.api_version, &list.resource) else { continue };
            let mut contents = table.lock();
            if let Ok(filter) = contents.filter(list) {
                contents.share(&filter);
            }
        }
    }

    pub(super) fn shared_lists(&self) -> Vec<List> {
        let mut lists = Vec::new();
        for table in &self.tables {
            lists.extend(table.lock().shared_filters().into_iter().map(|filter| List {
                api_version: table.gvr().api_version(),
                resource: table.gvr().resource.to_string(),
                namespace: filter.namespace,
                label_selector: filter.labels.to_string(),
                index: filter.index,
            }));
        }
        lists
    }

    pub(super) fn tables(&self) -> &[Table] {
        &self.tables
    }

    /// Adds the answers to the queries of one round. A cancelled call may have sent requests.
    ///
    /// # Errors
    /// Fails if the answers are too large.
    pub(super) async fn answer(
        &self,
        decision: &mut Decision,
        queries: Vec<Query>,
        context: QueryContext<'_>,
    ) -> Result<(), PluginError> {
        decision.has_asked = true;
        let mut remaining = self.max_bytes.saturating_sub(decision.transcript.size());

        // A request that changes something may depend on the one before it.
        let is_ordered = queries
            .iter()
            .any(|query| matches!(query, Query::Https(https) if !matches!(&*https.method, "GET" | "HEAD")));

        let mut unused: Vec<&Answered> = context.replay.iter().collect();
        let mut reuse = |query: &Query| Some(unused.remove(unused.iter().position(|it| it.query == *query)?));
        for earlier in &decision.transcript.answers {
            reuse(&earlier.query);
        }

        let mut pending: Vec<BoxFuture<'_, Answered>> = Vec::with_capacity(queries.len());
        for query in queries {
            pending.push(match reuse(&query) {
                Some(answered) => std::future::ready(answered.clone()).boxed(),
                None => self.answer_in_time(query, context, decision.began, remaining).boxed(),
            });
        }

        let mut answers =
            futures::stream::iter(pending).buffered(if is_ordered { 1 } else { CONCURRENCY }).boxed();
        while let Some(answered) = answers.next().await {
            remaining = remaining.checked_sub(answered.json.len()).ok_or_else(|| PluginError::Undecided {
                message: format!("the answers to its queries exceed {} bytes", self.max_bytes),
            })?;
            decision.transcript.answers.push(answered);
        }

        decision.is_overdue = Instant::now() >= context.deadline;
        Ok(())
    }

    async fn answer_in_time(
        &self,
        query: Query,
        context: QueryContext<'_>,
        since: Instant,
        max_bytes: usize,
    ) -> Answered {
        let answering = self.answer_one(&query, context, since, max_bytes);
        let remaining = context.deadline.saturating_duration_since(Instant::now());
        if !remaining.is_zero()
            && let Ok(result) = tokio::time::timeout_at(context.deadline.into(), answering).await
        {
            return result.unwrap_or_else(|error| Answered {
                may_be_outage: matches!(error, ReadError::Unavailable { .. }),
                ..failure(&query, &error.to_string())
            });
        }

        if remaining < MIN_OUTAGE {
            return failure(&query, "earlier queries have used up the time for this request");
        }

        let source = match &query {
            Query::Get(_) | Query::List(_) => "the API server".to_owned(),
            Query::Https(https) => format!("the endpoint \"{}\"", https.endpoint),
            Query::Image(image) => format!("the registry of {}", image.reference),
        };
        Answered { may_be_outage: true, ..failure(&query, &format!("timed out waiting for {source}")) }
    }

    async fn answer_one(
        &self,
        query: &Query,
        context: QueryContext<'_>,
        since: Instant,
        max_bytes: usize,
    ) -> Result<Answered, ReadError> {
        let outcome = match (query, &self.outbound) {
            (Query::Get(get), _) => {
                let table = self.table(&get.api_version, &get.resource)?;
                table.refresh(&get.namespace, since).await?;
                let object = table.lock().get(&get.namespace, &get.name)?;
                return Ok(encode(query, "result", &object));
            }
            (Query::List(list), _) => {
                let table = self.table(&list.api_version, &list.resource)?;
                table.refresh(&list.namespace, since).await?;
                let (objects, vacancy) = self.list(table, list, context, max_bytes)?;
                return Ok(Answered { vacancy, ..encode(query, "result", &objects) });
            }
            (Query::Https(https), Some(outbound)) => outbound.https(https, context.origin).await,
            (Query::Image(image), Some(outbound)) => match pull_secrets::of(context.request) {
                Some(secrets) => outbound.pod_image(image, context.origin, &secrets).await,
                None => outbound.image(image, context.origin).await,
            },
            (_, None) => {
                Outcome::Error("the plugin has no endpoints; grant them in spec.endpoints".to_owned())
            }
        };

        Ok(match outcome {
            Outcome::Error(message) => Answered { may_be_outage: true, ..failure(query, &message) },
            Outcome::Refused(message) => Answered { is_refused: true, ..failure(query, &message) },
            // Only the plugin can tell whether an endpoint's response makes sense.
            Outcome::Result(result) => Answered {
                may_be_outage: matches!(query, Query::Https(_)),
                ..encode(query, "result", result.to_string().as_bytes())
            },
        })
    }

    fn table(&self, api_version: &str, resource: &str) -> Result<&Table, ReadError> {
        let gvr = Gvr::from_api_version(api_version, resource);
        self.tables.iter().find(|table| *table.gvr() == gvr).ok_or_else(|| ReadError::UndeclaredResource {
            api_version: api_version.to_owned(),
            resource: resource.to_owned(),
        })
    }

    /// Returns the objects, and [`Answered::vacancy`].
    fn list(
        &self,
        table: &Table,
        list: &List,
        context: QueryContext<'_>,
        max_bytes: usize,
    ) -> Result<(Bytes, Option<Filter>), ReadError> {
        let request = context.request;
        let hidden = (context.hides_object && table.holds(&request.gvr)).then(|| key_of(request));

        let mut contents = table.lock();
        let filter = contents.filter(list)?;
        let objects = contents.list(&filter, hidden.as_ref(), usize::MAX, max_bytes);

        if context.is_enforced {
            let fits = || objects.as_ref().is_ok_and(|objects| shares::query_cost(objects) <= self.capacity);
            if contents.note_list(&filter, &request.namespace, fits) {
                self.learned.notify_one();
            }
        }

        let objects = objects?;
        let is_vacant = filter.index.is_some() && *table.gvr() == request.gvr && objects == "[]";
        Ok((objects, is_vacant.then_some(filter)))
    }

    /// Claims the index values that a decision found unused and that the request's object has. Returns `false` if
    /// another object has taken one meanwhile. Cancel-safe.
    pub(super) async fn claim(&self, decision: &Decision, request: &AdmissionRequest) -> bool {
        let Some(table) = self.tables.iter().find(|table| *table.gvr() == request.gvr) else { return true };
        let Some(Ok(object)) = request.object.as_ref().map(Object::from_value) else { return true };

        let vacancies = decision.transcript.answers.iter().filter_map(|answer| answer.vacancy.as_ref());
        let filled: Vec<Filter> = vacancies.filter(|filter| filter.matches(&object)).cloned().collect();
        table.claim(&key_of(request), &filled).await
    }

    /// Charges a write to its namespace's share of the lists that contain the object, or returns its denial.
    pub(super) fn charge(&self, plugin: &str, request: &AdmissionRequest) -> Result<(), Box<Status>> {
        if !self.confinement.contains(&request.namespace) {
            return Ok(());
        }

        let shared: Vec<&Table> =
            self.tables.iter().filter(|table| table.lock().has_shared_lists()).collect();
        for table in shared.iter().filter(|table| table.holds(&request.gvr)) {
            let limits = SharedList::new(table.gvr().clone(), plugin, self.capacity / shared.len());
            table.lock().charge(&limits, request)?;
        }
        Ok(())
    }
}

pub(super) fn key_of(request: &AdmissionRequest) -> Key {
    let namespace = if super::chain::is_namespace(request) { "" } else { &request.namespace };
    Key::new(namespace, &request.name)
}

fn failure(query: &Query, message: &str) -> Answered {
    encode(query, "error", json!(message).to_string().as_bytes())
}

/// Builds an answer without parsing the JSON of its outcome.
fn encode(query: &Query, field: &str, json: &[u8]) -> Answered {
    let head = format!(r#"{{"query":{},"{field}":"#, json!(query));
    let json = [head.as_bytes(), json, b"}"].concat().into();
    Answered { query: query.clone(), json, may_be_outage: false, is_refused: false, vacancy: None }
}
