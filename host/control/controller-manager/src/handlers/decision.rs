//! One decision: its state, and the answers to its queries. [`super::steps`] runs the handler.

use super::Context;
use super::dependencies::Dependency;
use super::lanes::{Lane, Slot};
use super::reads::{ReadError, Source};
use super::revision::{Answer, Content, Input, Revision, side_effect};
use super::steps::Written;
use crate::consistency::Comparison;
use crate::desired::Writer;
use crate::filter::Filter;
use crate::framework::PluginFailure;
use crate::plan::{Failure, Plan, PlanError, Response};
use orlop_apimachinery::Gvr;
use orlop_queries::steps::{Event, Write};
use orlop_queries::{Https, Origin, Outcome, Query, SideEffects};
use std::collections::VecDeque;
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;

/// The total time of a decision's requests, after which it cannot send another.
const MAX_OUTBOUND_TIME: Duration = Duration::from_secs(120);
/// What a suspended instance counts as, while its decision waits for a lane.
const INSTANCE_BYTES: usize = 2 << 20;

pub(super) const RAISE_MEMORY_LIMIT: &str = "raise `limits.memoryBytes` in the plugin and, if necessary, in the plugin \
                                             policy, or divide the children among several objects";

/// Why a decision has no plan.
#[derive(Debug, thiserror::Error)]
pub(super) enum Undecided {
    #[error("the revision has stopped")]
    Stopped,
    #[error("something that the decision has read keeps changing before it can delete")]
    Stale,
    #[error("cannot verify the reads before a deletion: {0}")]
    Unverified(orlop_client::ApiError),
    /// The decision has done nothing. It starts again when this lane has a slot.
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
    #[error("the requests of the decision took more than {MAX_OUTBOUND_TIME:?}")]
    Timeout,
    #[error("the answers exceed {0} bytes; narrow the lists, or set `fields` in `queries.reads`")]
    TooLarge(usize),
    #[error(
        "the object and its children exceed the plugin's memory limit of {} MiB; {RAISE_MEMORY_LIMIT}",
        .0 >> 20
    )]
    TooManyChildren(usize),
}

impl Undecided {
    /// Whether the decision has failed, and was not merely postponed.
    pub(super) const fn is_failure(&self) -> bool {
        !matches!(self, Self::Stopped | Self::Stale | Self::Unverified(_) | Self::Busy(_) | Self::Unsent(_))
    }
}

pub(super) enum Role<'d> {
    /// The decision takes effect.
    Deciding(&'d mut Slot),
    Shadow(Known),
}

/// The active revision's results that a shadow has not used yet.
pub(super) struct Known {
    answers: VecDeque<Answer>,
    pub(super) writes: VecDeque<(Write, Written)>,
}

impl From<&Decided> for Known {
    fn from(Decided { transcript, .. }: &Decided) -> Self {
        Self { answers: transcript.answers.clone().into(), writes: transcript.writes.clone() }
    }
}

/// What happened during a decision.
#[derive(Default)]
pub(super) struct Transcript {
    pub(super) answers: Vec<Answer>,
    pub(super) writes: VecDeque<(Write, Written)>,
    /// They are recorded after the run, unless it starts again.
    pub(super) events: Vec<Event>,
    /// Set if a handler's last step was a write that failed.
    pub(super) rejected: Option<Failure>,
    /// What a handler returned, if the decision failed nevertheless.
    pub(super) unfinished: Option<Plan>,
    pub(super) dependencies: Vec<Dependency>,
    /// Describes the first query that failed.
    pub(super) failed_query: Option<String>,
    /// Whether a query left the cluster.
    pub(super) has_sent: bool,
    pub(super) has_slept: bool,
    pub(super) call_time: Duration,
    pub(super) request_bytes: usize,
    answer_bytes: usize,
    outbound_time: Duration,
}

pub(super) struct Decided {
    pub(super) plan: Result<Plan, Undecided>,
    pub(super) transcript: Transcript,
}

pub(super) async fn decide(
    context: &Context,
    revision: &Revision,
    input: &Input,
    role: Role<'_>,
    writer: &mut Writer<'_>,
) -> Decided {
    let mut decision = Decision { context, revision, input, role, writer, transcript: Transcript::default() };
    let plan = decision.run_handler().await;
    Decided { plan, transcript: decision.transcript }
}

pub(super) struct Decision<'d, 'w> {
    pub(super) context: &'d Context,
    pub(super) revision: &'d Revision,
    pub(super) input: &'d Input,
    pub(super) role: Role<'d>,
    pub(super) writer: &'d mut Writer<'w>,
    pub(super) transcript: Transcript,
}

impl Decision<'_, '_> {
    pub(super) fn request(&mut self) -> Result<Vec<u8>, Undecided> {
        self.check_running()?;
        let limit = self.revision.plugin.max_input_bytes();
        let request = self.revision.request(self.input, limit).ok_or(Undecided::TooManyChildren(limit))?;
        self.transcript.request_bytes = request.len();
        Ok(request)
    }

    pub(super) fn parse(response: Result<Vec<u8>, PluginFailure>) -> Result<Plan, Undecided> {
        let mut response = response.and_then(|json| Response::parse(&json, 1)).map_err(Undecided::Plugin)?;
        Ok(response.plans.pop().unwrap_or_default())
    }

    pub(super) fn check(&self, plan: &Plan) -> Result<(), Undecided> {
        // The children are checked one at a time, when they are applied.
        plan.check_fields(self.revision.plugin.declaration())?;
        match plan.desired_field() {
            Some(field) if self.input.subject.is_none() => Err(Undecided::NoPrimary(field)),
            _ => Ok(()),
        }
    }

    /// A stopped revision can still record what it has done, so that its successor does not do it again.
    pub(super) fn check_running(&self) -> Result<(), Undecided> {
        let may_finish = self.writer.has_effects() && !self.context.controller.applier.is_stopped();
        if self.revision.stopped.is_cancelled() && !may_finish { Err(Undecided::Stopped) } else { Ok(()) }
    }

    /// Answers a query, and adds it to the transcript.
    pub(super) async fn answer(&mut self, query: Query) -> Result<Content, Undecided> {
        if self.transcript.outbound_time > MAX_OUTBOUND_TIME {
            return Err(Undecided::Timeout);
        }

        let content = self.look_up(&query).await?;
        let answer = Answer { query, content: content.clone() };
        self.transcript.answer_bytes += answer.size();
        self.transcript.answers.push(answer);
        let limit = self.revision.max_answer_bytes();
        if self.transcript.answer_bytes > limit {
            return Err(Undecided::TooLarge(limit));
        }
        Ok(content)
    }

    async fn look_up(&mut self, query: &Query) -> Result<Content, Undecided> {
        let controller = &self.context.controller;
        let declared = &self.revision.plugin.declaration().queries;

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
                let content = if declared.endpoints.contains(endpoint) {
                    self.ask_outside(query, Lane::Endpoint(endpoint.clone())).await?
                } else {
                    Content::Error("the endpoint is not in the manifest's `queries.endpoints`".to_owned())
                };
                (format!("{method:.8} to the endpoint {endpoint:.63}"), content)
            }
            Query::Image(image) => {
                let content = if declared.images {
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

    async fn read(
        &mut self,
        query: &Query,
        gvr: Gvr,
        filter: impl FnOnce(&Source) -> Result<Filter, ReadError>,
    ) -> Content {
        let controller = &*self.context.controller;
        let revision = self.revision;
        let read = async {
            let source = revision.source(&gvr)?;
            revision.stopped.run_until_cancelled(source.wait_for_sync(&controller.caches)).await;
            let filter = filter(source)?;
            if let Some(known @ Content::Objects(..)) = self.reuse(query) {
                return Ok(known);
            }

            // A handler sees its own writes.
            self.writer.catch_up().await.map_err(ReadError::Behind)?;
            if matches!(self.role, Role::Deciding(_)) {
                self.transcript.dependencies.push(source.dependents.add(&self.input.key, &filter));
            }
            source.check(controller).await?;

            let mut comparison = source.comparison.clone();
            if self.writer.reads.is_retry {
                controller.catch_up(&source.shared, &filter).await.map_err(ReadError::Behind)?;
                comparison = Comparison::Verified;
            }
            let objects = filter.select(&source.shared);
            self.writer.reads.add(source.shared.clone(), filter, objects.clone(), comparison);
            Ok(Content::Objects(gvr.clone(), objects))
        };

        read.await.unwrap_or_else(|error: ReadError| {
            if matches!(error, ReadError::NotSynced(_) | ReadError::Behind(_)) {
                self.transcript.failed_query.get_or_insert(error.to_string());
            }
            Content::Error(error.to_string())
        })
    }

    /// For a shadow, returns the answer that the active revision received.
    fn reuse(&mut self, query: &Query) -> Option<Content> {
        let Role::Shadow(Known { answers, .. }) = &mut self.role else { return None };
        let position = answers.iter().position(|answer| answer.query == *query)?;
        Some(answers.remove(position)?.content)
    }

    async fn ask_outside(&mut self, query: &Query, lane: Lane) -> Result<Content, Undecided> {
        if let Some(known) = self.reuse(query) {
            return Ok(known);
        }

        let is_shadow = matches!(self.role, Role::Shadow(_));
        let side_effects = if is_shadow { SideEffects::Forbidden } else { SideEffects::Allowed };
        let outbound = self.revision.plugin.outbound();
        let origin = Origin { namespace: &self.input.key.namespace, side_effects };
        self.enter(lane).await?;

        let deletes = !is_shadow && side_effect(query).is_some_and(|request| request.method == "DELETE");
        if deletes && let Err(error) = self.writer.verify_reads().await {
            return Err(if error.is_conflict() { Undecided::Stale } else { Undecided::Unverified(error) });
        }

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
        self.writer.has_sent_changes |= !is_shadow && side_effect(query).is_some();
        Ok(outcome.into())
    }

    /// Moves the decision to a lane.
    pub(super) async fn enter(&mut self, lane: Lane) -> Result<(), Undecided> {
        let Role::Deciding(slot) = &mut self.role else { return Ok(()) };
        if slot.lane == lane {
            return Ok(());
        }

        let lanes = &self.context.lanes;
        let namespace = &self.input.key.namespace;
        if let Some(free) = lanes.try_acquire(&lane, namespace) {
            **slot = free;
            return Ok(());
        }
        if !self.transcript.has_sent && !self.transcript.has_slept && !self.writer.has_effects() {
            return Err(Undecided::Busy(lane));
        }

        let bytes = self.input.item.json.len() + self.transcript.answer_bytes + INSTANCE_BYTES;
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
