//! Plays the rounds of one decision: calls the plugin and answers its queries until it returns a final plan.

use super::Context;
use super::dependencies::{Dependency, Filter};
use super::lanes::{Lane, Slot};
use super::reads::{ReadError, Source};
use super::revision::{Answer, Content, Input, Revision, side_effect};
use crate::framework::PluginFailure;
use crate::plan::{Plan, PlanError, Response};
use orlop_apimachinery::Gvr;
use orlop_queries::{Https, MAX_QUERIES, Origin, Outcome, Query, SideEffects};
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;

/// The total time of a decision's requests, after which it cannot send another.
const MAX_OUTBOUND_TIME: Duration = Duration::from_secs(120);
/// The total time of a decision's calls, after which it cannot ask again. Other keys wait for the same thread.
const MAX_CALL_TIME: Duration = Duration::from_secs(30);

/// Why a decision has no final plan.
#[derive(Debug, thiserror::Error)]
pub(super) enum Undecided {
    #[error("the revision has stopped")]
    Stopped,
    /// The decision has sent nothing. It starts again when this lane has a slot.
    #[error("the endpoint is busy")]
    Busy(Lane),
    #[error("a shadow cannot send this request")]
    Unsent(Box<Https>),
    #[error("the plugin {0}")]
    Plugin(PluginFailure),
    #[error(transparent)]
    Plan(#[from] PlanError),
    #[error("a plan has `{0}`, but its key has no object")]
    NoPrimary(&'static str),
    #[error(
        "the decision needs more than {MAX_QUERIES} queries; use a list, or continue in a later decision"
    )]
    TooManyQueries,
    #[error(
        "the decision took more than {MAX_OUTBOUND_TIME:?} in requests, or {MAX_CALL_TIME:?} in the plugin"
    )]
    Timeout,
    #[error(
        "the object, its children and the answers exceed {0} bytes; narrow the lists, or set `fields` in \
         `queries.reads`"
    )]
    TooLarge(usize),
}

pub(super) enum Role<'d> {
    /// The decision takes effect. `replay` has the responses that an earlier attempt received.
    Deciding { slot: &'d mut Slot, replay: &'d [Answer] },
    /// `known` has the active revision's answers that were not used yet.
    Shadow { known: Vec<Answer> },
}

/// What happened during a decision.
#[derive(Default)]
pub(super) struct Transcript {
    pub(super) answers: Vec<Answer>,
    pub(super) dependencies: Vec<Dependency>,
    /// Describes the first query that failed.
    pub(super) failed_query: Option<String>,
    /// Whether a query left the cluster.
    pub(super) has_sent: bool,
    pub(super) has_side_effects: bool,
    pub(super) call_time: Duration,
    /// Of the last round.
    pub(super) request_bytes: usize,
    answer_bytes: usize,
    outbound_time: Duration,
}

pub(super) struct Decided {
    pub(super) plan: Result<Plan, Undecided>,
    pub(super) transcript: Transcript,
}

pub(super) async fn decide(context: &Context, revision: &Revision, input: &Input, role: Role<'_>) -> Decided {
    let mut decision = Decision { context, revision, input, role, transcript: Transcript::default() };
    Decided { plan: decision.play().await, transcript: decision.transcript }
}

struct Decision<'d> {
    context: &'d Context,
    revision: &'d Revision,
    input: &'d Input,
    role: Role<'d>,
    transcript: Transcript,
}

impl Decision<'_> {
    async fn play(&mut self) -> Result<Plan, Undecided> {
        loop {
            let plan = self.call().await?;
            plan.check(self.revision.plugin.declaration())?;
            if let Some(field) = plan.desired_field().filter(|_| self.input.subject.is_none()) {
                return Err(Undecided::NoPrimary(field));
            }
            if plan.queries.is_empty() {
                return Ok(plan);
            }
            if self.transcript.answers.len() + plan.queries.len() > MAX_QUERIES {
                return Err(Undecided::TooManyQueries);
            }

            for query in plan.queries {
                if self.transcript.outbound_time > MAX_OUTBOUND_TIME
                    || self.transcript.call_time > MAX_CALL_TIME
                {
                    return Err(Undecided::Timeout);
                }

                let answer = Answer { content: self.answer(&query).await?, query };
                self.transcript.answer_bytes += answer.size();
                self.transcript.answers.push(answer);
                if self.transcript.answer_bytes > self.revision.max_request_bytes() {
                    return Err(self.too_large());
                }
            }
        }
    }

    fn too_large(&self) -> Undecided {
        Undecided::TooLarge(self.revision.max_request_bytes())
    }

    /// A stopped revision can still record what it has done outside, so that its successor does not do it again.
    fn check_running(&self) -> Result<(), Undecided> {
        let may_finish = self.transcript.has_side_effects && !self.context.controller.applier.is_stopped();
        if self.revision.stopped.is_cancelled() && !may_finish { Err(Undecided::Stopped) } else { Ok(()) }
    }

    async fn call(&mut self) -> Result<Plan, Undecided> {
        // The request is built under the lock, so that only one exists at a time.
        let thread = self.revision.thread.lock().await;
        self.check_running()?;
        let request =
            self.revision.request(self.input, &self.transcript.answers).ok_or_else(|| self.too_large())?;
        self.transcript.request_bytes = request.len();

        let began = std::time::Instant::now();
        let response = thread.ask(request, 1).await;
        self.transcript.call_time += began.elapsed();
        drop(thread);

        self.check_running()?;
        let mut response = response.and_then(|json| Response::parse(&json, 1)).map_err(Undecided::Plugin)?;
        Ok(response.plans.pop().unwrap_or_default())
    }

    async fn answer(&mut self, query: &Query) -> Result<Content, Undecided> {
        let controller = &self.context.controller;
        let declared = self.revision.plugin.declaration().queries.as_ref();

        let (subject, content) = match query {
            Query::Get(get) => {
                let gvr = Gvr::from_api_version(&get.api_version, &get.resource);
                return Ok(self.read(query, gvr, |source| source.get_filter(controller, get)).await);
            }
            Query::List(list) => {
                let gvr = Gvr::from_api_version(&list.api_version, &list.resource);
                return Ok(self.read(query, gvr, |source| source.list_filter(controller, list)).await);
            }
            Query::Https(Https { endpoint, method, .. }) => {
                let content = if declared.is_some_and(|declared| declared.endpoints.contains(endpoint)) {
                    self.ask_outside(query, Lane::Endpoint(endpoint.clone())).await?
                } else {
                    Content::Error("the endpoint is not in the manifest's `queries.endpoints`".to_owned())
                };
                (format!("{method:.8} to the endpoint {endpoint:.63}"), content)
            }
            Query::Image(image) => {
                let content = if declared.is_some_and(|declared| declared.images) {
                    self.ask_outside(query, Lane::Images).await?
                } else {
                    Content::Error("the manifest does not set `queries.images`".to_owned())
                };
                (format!("the look-up of the image {:.255}", image.reference), content)
            }
        };

        let failure = match &content {
            Content::Error(message) => format!("{subject} failed: {message}"),
            Content::Result(_, Some(status @ (401 | 403 | 408 | 429 | 500..))) => {
                format!("{subject} returned status {status}")
            }
            _ => return Ok(content),
        };
        self.transcript.failed_query.get_or_insert(failure);
        Ok(content)
    }

    async fn read<'q>(
        &mut self,
        query: &Query,
        gvr: Gvr,
        filter: impl FnOnce(&Source) -> Result<Filter<'q>, ReadError>,
    ) -> Content {
        let caches = &self.context.controller.caches;
        let source = self.revision.source(&gvr);
        if let Ok(source) = source {
            self.revision.stopped.run_until_cancelled(source.wait_for_sync(caches)).await;
        }
        let is_interrupted = caches.is_interrupted(&gvr, &self.context.controller.cluster_caches).await;

        let result = source.and_then(|source| {
            let filter = filter(source)?;
            if let Some(known @ Content::Objects(..)) = self.reuse(query) {
                return Ok(known);
            }
            if matches!(self.role, Role::Deciding { .. }) {
                self.transcript.dependencies.push(source.dependents.add(&self.input.key, &filter));
            }
            if is_interrupted {
                return Err(ReadError::NotSynced(gvr));
            }
            Ok(Content::Objects(gvr, source.read(&self.context.controller, &filter)?))
        });

        result.unwrap_or_else(|error| {
            if matches!(error, ReadError::NotSynced(_)) {
                self.transcript.failed_query.get_or_insert(error.to_string());
            }
            Content::Error(error.to_string())
        })
    }

    /// Returns the answer that the active revision, or an earlier attempt, received.
    fn reuse(&mut self, query: &Query) -> Option<Content> {
        match &mut self.role {
            Role::Shadow { known } => {
                let position = known.iter().position(|answer| answer.query == *query)?;
                Some(known.remove(position).content)
            }
            Role::Deciding { replay, .. } => {
                side_effect(query)?;
                // After a different request, the later responses no longer apply.
                let (first, rest) =
                    std::mem::take(replay).split_first().filter(|(it, _)| it.query == *query)?;
                *replay = rest;
                Some(first.content.clone())
            }
        }
    }

    async fn ask_outside(&mut self, query: &Query, lane: Lane) -> Result<Content, Undecided> {
        if let Some(known) = self.reuse(query) {
            return Ok(known);
        }

        let is_shadow = matches!(self.role, Role::Shadow { .. });
        let side_effects = if is_shadow { SideEffects::Forbidden } else { SideEffects::Allowed };
        let outbound = self.revision.plugin.outbound();
        let origin = Origin { namespace: &self.input.key.namespace, side_effects };
        self.enter(lane).await?;

        let began = Instant::now();
        let outcome = match (&outbound, query) {
            (Some(outbound), Query::Https(request)) => {
                self.while_in_charge(outbound.https(request, origin)).await?
            }
            (Some(outbound), Query::Image(image)) => {
                self.while_in_charge(outbound.image(image, origin)).await?
            }
            _ => Outcome::Error("the Plugin has no spec.endpoints".to_owned()),
        };
        if is_shadow && let (Some(request), Outcome::Error(_)) = (side_effect(query), &outcome) {
            return Err(Undecided::Unsent(Box::new(request.clone())));
        }

        self.transcript.outbound_time += began.elapsed();
        self.transcript.has_sent = true;
        self.transcript.has_side_effects |= !is_shadow && side_effect(query).is_some();
        Ok(outcome.into())
    }

    /// Moves the decision to a lane.
    async fn enter(&mut self, lane: Lane) -> Result<(), Undecided> {
        let Role::Deciding { slot, .. } = &mut self.role else { return Ok(()) };
        if slot.lane == lane {
            return Ok(());
        }

        let lanes = &self.context.lanes;
        let namespace = &self.input.key.namespace;
        if let Some(free) = lanes.try_acquire(&lane, namespace) {
            **slot = free;
            return Ok(());
        }
        if !self.transcript.has_sent {
            return Err(Undecided::Busy(lane));
        }

        let bytes = self.input.item.json.len() + self.transcript.answer_bytes;
        let switch = lanes.switch(slot, lane, namespace, bytes);
        self.revision.stopped.run_until_cancelled(switch).await.ok_or(Undecided::Stopped)
    }

    /// Checks the term before every step of a request, because the gateway may delay sending it.
    async fn while_in_charge(&self, request: impl Future<Output = Outcome>) -> Result<Outcome, Undecided> {
        let mut request = std::pin::pin!(request);
        let mut stopped = std::pin::pin!(self.revision.stopped.cancelled());
        std::future::poll_fn(|cx| {
            if stopped.as_mut().poll(cx).is_ready() || !self.context.controller.applier.is_leader() {
                return Poll::Ready(Err(Undecided::Stopped));
            }
            request.as_mut().poll(cx).map(Ok)
        })
        .await
    }
}
