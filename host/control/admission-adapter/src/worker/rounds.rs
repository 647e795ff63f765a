//! A worker's part in the decisions of plugins with `queries`.

use super::{CallError, Case, Output, Worker};
use crate::baseline::Input;
use crate::chain::Link;
use crate::decision::Decision;
use crate::waiting::{Conclusion, Pending, Step};
use orlop_client::admission::AdmissionRequest;
use orlop_plugin::PluginError;
use orlop_plugin::admission::Request;
use orlop_plugin::manifest::admission::Phase;
use std::slice;
use std::time::Instant;

impl Worker {
    /// Lets a plugin decide one request. Afterwards the case has its verdict, or is waiting.
    pub(super) fn decide(
        &mut self,
        link: &Link,
        phase: Phase,
        mut request: Request,
        case: &mut Case,
    ) -> Result<(), CallError> {
        if let Some(tracer) = &self.tracer {
            request.seed = tracer.fixed.lock().seed;
        }

        if !link.active.health.admits(Instant::now()) {
            return Err(CallError::Suspended);
        }
        let Some(resolver) = link.resolver.clone() else {
            return self.decide_at_once(link, phase, request, case).map_err(CallError::Failed);
        };

        let mut decision = Decision::new(&link.active.object, &case.request.uid, request);
        if let Some(tracer) = &self.tracer {
            decision.fix(&tracer.fixed.lock());
        }

        let is_enforced = !link.fails_open_for(&case.request);
        let pending = Pending {
            revision: link.active.revision,
            resolver,
            decision,
            step: Step::Call,
            is_enforced,
            deadline: None,
        };
        self.resume(link, phase, Box::new(pending), case)
    }

    fn decide_at_once(
        &mut self,
        link: &Link,
        phase: Phase,
        mut request: Request,
        case: &mut Case,
    ) -> Result<(), PluginError> {
        let output = loop {
            match self.evaluate(link, phase, case, &request, &[])? {
                Some(output) => break output,
                None => case.widen(link, &mut request),
            }
        };
        self.conclude(link, phase, &[request], output, &mut [case])
    }

    /// Continues a decision. Afterwards the case has its verdict, or is waiting.
    pub(super) fn resume(
        &mut self,
        link: &Link,
        phase: Phase,
        mut pending: Box<Pending>,
        case: &mut Case,
    ) -> Result<(), CallError> {
        let has_asked = pending.decision.has_asked;
        if has_asked {
            // The verdict depends on more than the request, so it must not be reused.
            case.key = None;
        }

        let decision = &mut pending.decision;
        let step = match std::mem::replace(&mut pending.step, Step::Call) {
            Step::Call => self.play_round(link, phase, decision, case).unwrap_or_else(Step::Fail),
            step => step,
        };
        let result = match step {
            Step::Apply(Conclusion { verdict, samples }) => self.apply(
                link,
                phase,
                slice::from_ref(&decision.request),
                vec![verdict],
                samples,
                &mut [&mut *case],
            ),
            Step::Fail(error) => Err(error),
            step => {
                pending.step = step;
                case.pending = Some(pending);
                return Ok(());
            }
        };

        let may_be_outage = decision.may_be_outage();
        if link.trial.is_some() {
            case.transcript = Some(pending.decision.transcript);
        }
        result.map_err(|error| match has_asked {
            true => CallError::AfterQueries { error, may_be_outage },
            false => CallError::Failed(error),
        })
    }

    fn play_round(
        &mut self,
        link: &Link,
        phase: Phase,
        decision: &mut Decision,
        case: &mut Case,
    ) -> Result<Step, PluginError> {
        let Output { mut verdicts, samples, .. } = loop {
            match self.evaluate(link, phase, case, &decision.round(), &decision.transcript.answers)? {
                Some(output) => break output,
                None => case.widen(link, &mut decision.request),
            }
        };
        let mut verdict = verdicts.pop().ok_or(PluginError::Gone)?;

        if let Some(queries) = decision.queries_in(&verdict)? {
            // A probe ends at the first queries too, so this request can serve as one.
            link.record_success(phase, slice::from_ref(&decision.request));
            link.active.health.recover();

            // During an outage no decision may complete, and a latency budget still needs its baseline.
            if link.active.health.take_baseline_request() {
                self.time_baseline(link, phase, &case.request);
            }
            return Ok(Step::Answer(queries));
        }

        let input = Input { phase, context: &decision.request.context, decision: Some(decision) };
        if let Some(queries) = self.review(link, case, &mut verdict, input) {
            return Ok(Step::Answer(queries));
        }

        let is_stored = verdict.is_allowed() && phase == Phase::Validate && !case.request.dry_run;
        let has_vacancy = decision.transcript.answers.iter().any(|answer| answer.vacancy.is_some());
        let conclusion = Conclusion { verdict, samples };
        Ok(if is_stored && has_vacancy { Step::Claim(conclusion) } else { Step::Apply(conclusion) })
    }

    /// Whether the plugin handles a probe, with a verdict that is valid for `original` if that is given. Queries count
    /// as success and are never answered, so a probe has no side effects and does not depend on an endpoint.
    pub(super) fn handles(
        &mut self,
        link: &Link,
        phase: Phase,
        request: &Request,
        original: Option<&AdmissionRequest>,
    ) -> bool {
        let decision =
            link.resolver.is_some().then(|| Decision::new(&link.active.object, "", request.clone()));
        let round = decision.as_ref().map(Decision::round);

        let probe = round.as_ref().unwrap_or(request);
        let Ok(verdict) = self.invoke_silently(link, phase, probe, false) else { return false };

        match decision.map_or(Ok(None), |decision| decision.queries_in(&verdict)) {
            Ok(None) => original.is_none_or(|original| link.read(original, &verdict).is_ok()),
            queries => queries.is_ok(),
        }
    }
}
