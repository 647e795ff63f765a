//! Runs the code of a plugin, unless an earlier call has already given the result.

use super::{Case, Purpose, Worker};
use crate::chain::Link;
use crate::decision::Answered;
use crate::instances::Lane;
use crate::memo::Known;
use crate::reuse::Input;
use crate::standalone::Round;
use crate::wire;
use orlop_plugin::admission::{AdmissionWorld, Outcome, Report, Request, RequestReads, Traced, Verdict};
use orlop_plugin::manifest::admission::Phase;
use orlop_plugin::{PluginError, Sample, Slot};
use orlop_queries::Query;
use std::slice;
use std::sync::Arc;
use std::time::Instant;

/// The worker for large requests gives a plugin that receives more than this an instance of its own.
const LARGE_INPUT_BYTES: usize = 64 << 10;

/// The result of one call.
#[derive(Default)]
pub(super) struct Output {
    pub(super) verdicts: Vec<Verdict>,
    pub(super) samples: Vec<Sample>,
    /// Milliseconds since the Unix epoch, if the call has read the clock.
    pub(super) time: Option<u64>,
    /// Set if the plugin has reported what the call has read.
    reads: Option<Arc<RequestReads>>,
    is_repeatable: bool,
    /// Whether the call must be repeated with the whole objects.
    is_inexact: bool,
}

/// How a call is made.
#[derive(Clone, Copy, Default)]
pub(super) struct Manner<'a> {
    /// Whether the call must not change the state on which the verdicts for clients depend.
    pub(super) is_hypothetical: bool,
    /// Whether its log lines are discarded.
    pub(super) is_silent: bool,
    /// See [`Case::sent`].
    pub(super) sent: Option<&'a RequestReads>,
}

impl Worker {
    /// Returns the result of one round for a client's request, or `None` if the plugin needs the whole objects.
    pub(super) fn evaluate(
        &mut self,
        link: &Link,
        phase: Phase,
        case: &mut Case,
        request: &Request,
        answers: &[Answered],
    ) -> Result<Option<Output>, PluginError> {
        let input =
            Input { phase, request: &case.request, stored: &case.stored, context: &request.context, answers };
        let is_local = |answer: &Answered| matches!(answer.query, Query::Get(_) | Query::List(_));
        let reuses = link.reuses() && answers.iter().all(is_local);
        if reuses && let Some(known) = link.reuse.find(&link.memo, &input) {
            return Ok(Some(Output { verdicts: vec![known.verdict.clone()], ..Output::default() }));
        }

        let is_hypothetical = case.purpose != Purpose::Decision;
        let manner = Manner { is_hypothetical, is_silent: is_hypothetical, sent: case.sent.as_deref() };
        let output = match self.run_plugin(link, phase, slice::from_ref(request), manner) {
            Ok(output) if output.is_inexact => return Ok(None),
            // A missing field may be the cause.
            Err(_) if case.sent.is_some() => return Ok(None),
            output => output,
        };
        if let Some(tracer) = &self.tracer {
            let verdict = output.as_ref().ok().and_then(|output| output.verdicts.first()).cloned();
            tracer.trace.lock().rounds.push(Round { request: request.clone(), verdict });
        }

        let output = output?;
        let (Some(reads), [verdict]) = (&output.reads, output.verdicts.as_slice()) else {
            return Ok(Some(output));
        };
        let number = link.reuse.learn(reads);
        if reuses && output.is_repeatable && !reads.is_unique {
            let key = input.key(number, reads);
            // A patch is cached once it has been checked.
            if !verdict.patch().is_empty() {
                case.key = Some(key);
            } else if let Some(known) = Known::new(verdict) {
                link.memo.put(key, known);
            }
        }
        Ok(Some(output))
    }

    /// Calls the plugin with a request that no client has sent, and discards its log lines and metrics.
    pub(super) fn invoke_silently(
        &mut self,
        link: &Link,
        phase: Phase,
        request: &Request,
        is_hypothetical: bool,
    ) -> Result<Verdict, PluginError> {
        let manner = Manner { is_hypothetical, is_silent: true, sent: None };
        self.run_plugin(link, phase, slice::from_ref(request), manner)?
            .verdicts
            .pop()
            .ok_or(PluginError::Gone)
    }

    /// Runs the plugin's code, and nothing else.
    pub(super) fn run_plugin(
        &mut self,
        link: &Link,
        phase: Phase,
        requests: &[Request],
        manner: Manner<'_>,
    ) -> Result<Output, PluginError> {
        let is_stateless = link.reuse.is_active() || link.active.builtin || link.memoizes();
        let lane = match requests {
            [request] if self.is_for_large && wire::size(request) > LARGE_INPUT_BYTES => Lane::Temporary,
            _ if manner.is_hypothetical && !is_stateless && self.tracer.is_none() => Lane::Side,
            _ => Lane::Main,
        };
        let now = self.tracer.as_ref().and_then(|tracer| tracer.fixed.lock().now);
        let was_tracing = link.reuse.is_active();

        let output = self.instances(link).lend(lane, |slot| {
            // Another worker has just found that the plugin has state, and this instance may be the one that has it.
            if !link.reuse.is_active() && manner.sent.is_some() {
                return Ok(Some(Output { is_inexact: true, ..Output::default() }));
            }
            if !link.reuse.is_active() && was_tracing && manner.is_hypothetical {
                return Ok(None);
            }

            slot.set_next_time(now);
            if manner.is_silent {
                slot.mute_next_call()?;
            }
            let began = Instant::now();
            let output = call(link, slot, phase, requests, manner);
            link.active.health.latency.add(began.elapsed());
            output.map(Some)
        })?;
        output.map_or_else(|| self.run_plugin(link, phase, requests, manner), Ok)
    }
}

fn call(
    link: &Link,
    slot: &mut Slot<AdmissionWorld>,
    phase: Phase,
    requests: &[Request],
    manner: Manner<'_>,
) -> Result<Output, PluginError> {
    let mut output = Output::default();
    let mut has_false_state = false;
    match (requests, phase) {
        ([request], _) if link.reuse.is_active() => {
            let Traced { verdict, report, is_repeatable } = slot.trace(phase, request, manner.sent)?;
            output.is_inexact = !report.is_exact(manner.sent);
            output.is_repeatable = is_repeatable && !matches!(verdict.outcome, Outcome::Fail(_));
            output.verdicts.push(verdict);

            match report {
                Report::Read(reads) => output.reads = Some(reads),
                Report::Stateful(reason) => {
                    has_false_state = output.is_inexact || manner.is_hypothetical;
                    if link.reuse.stop() {
                        link.active
                            .health
                            .set_cost(format!("it is called for every request, because {reason}"));
                    }
                }
            }
        }
        (_, Phase::Mutate) => output.verdicts = slot.mutate(requests)?,
        (_, Phase::Validate) => output.verdicts = slot.validate(requests)?,
    }

    output.samples = slot.take_samples();
    output.time = slot.last_time();

    // This was the first change of its state, so a new instance is as this one was before the call.
    if has_false_state {
        slot.clear();
    }
    Ok(output)
}
