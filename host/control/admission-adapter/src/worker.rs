//! An admission worker thread, which takes a batch of requests through the chain with one call per plugin.

mod calls;
mod case;
mod diagnosis;
mod rounds;

pub(super) use case::{Case, Purpose};

use super::baseline::{Baseline, Input, Review};
use super::chain::{Chain, Link};
use super::context::{ContextError, ContextSource, Place};
use super::decision::Transcript;
use super::failure::{self, Cause};
use super::instances::{IDLE, Instances};
use super::queue::Job;
use super::shares::is_shared;
use super::standalone::Tracer;
use super::trial::{self, Decided, Shadow, Trial};
use super::versions::{self, ConversionError};
use super::{memo, namespaces, wire};
use bytes::Bytes;
use calls::{Manner, Output};
use orlop_client::admission::AdmissionRequest;
use orlop_plugin::admission::{self, MAX_BATCH, Request};
use orlop_plugin::manifest::admission::{AdmissionManifest, Phase};
use orlop_plugin::{PluginError, Sample};
use orlop_plugin_set::backlog::BacklogPermit;
use orlop_plugin_set::results;
use orlop_queries::Query;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Instant;

/// Why a call gave no verdicts.
enum CallError {
    /// The breaker is open, so the plugin was not called.
    Suspended,
    Failed(PluginError),
    /// An answer may be the cause, so the failure is never blamed on the plugin.
    AfterQueries {
        error: PluginError,
        may_be_outage: bool,
    },
}

pub(super) struct Worker {
    /// The revisions whose idle instances it drops.
    used: HashMap<u64, Weak<Instances>>,
    trimmed: Instant,
    pub(super) is_for_large: bool,
    context: Arc<ContextSource>,
    shadow: Shadow,
    /// Set in the test of a plugin.
    tracer: Option<Arc<Tracer>>,
}

impl Worker {
    pub(super) fn new(context: Arc<ContextSource>, shadow: Shadow) -> Self {
        Self {
            used: HashMap::new(),
            trimmed: Instant::now(),
            is_for_large: false,
            context,
            shadow,
            tracer: None,
        }
    }

    /// Makes it the worker of a test.
    pub(super) fn traced(self, tracer: Arc<Tracer>) -> Self {
        Self { tracer: Some(tracer), ..self }
    }

    pub(super) fn has_instances(&self) -> bool {
        !self.used.is_empty()
    }

    /// See [`Instances::trim`].
    pub(super) fn drop_idle_instances(&mut self, keeps_one: bool) {
        let now = Instant::now();
        self.trimmed = now;
        self.used.retain(|_, instances| instances.upgrade().is_some_and(|it| it.trim(keeps_one, now)));
    }

    fn instances(&mut self, link: &Link) -> Arc<Instances> {
        if let Some(tracer) = &self.tracer {
            return tracer.instances.clone();
        }
        self.used.entry(link.active.revision).or_insert_with(|| Arc::downgrade(&link.instances));
        link.instances.clone()
    }

    /// Takes jobs that share a phase and a chain through that chain.
    pub(super) fn process(&mut self, jobs: Vec<Job>) {
        let Some((phase, chain)) = jobs.first().map(|j| (j.phase, j.chain.clone())) else { return };

        let mut replies = Vec::with_capacity(jobs.len());
        let mut cases = Vec::new();
        for job in jobs {
            replies.push((job.cases.len(), job.reply));
            cases.extend(job.cases);
        }
        self.run_chain(&chain, phase, &mut cases);

        let mut done = cases.into_iter();
        for (count, reply) in replies {
            // The client may have disconnected meanwhile.
            let _ = reply.send(done.by_ref().take(count).collect());
        }
        if self.trimmed.elapsed() >= IDLE {
            self.drop_idle_instances(true);
        }
    }

    fn run_chain(&mut self, chain: &Chain, phase: Phase, cases: &mut [Case]) {
        for (at, link) in chain.links().iter().enumerate() {
            let is_next = |case: &&mut Case| {
                at >= case.next
                    && case.verdict.denied.is_none()
                    && !case.is_waiting()
                    && case.concerns(phase, link)
            };
            let (mut real, mut others): (Vec<_>, Vec<_>) =
                cases.iter_mut().filter(is_next).partition(|case| case.purpose == Purpose::Decision);

            for batch in real.chunks_mut(MAX_BATCH) {
                match &link.trial {
                    Some(trial) => self.call_both(at, link, trial, phase, batch),
                    None => self.ask(at, link, phase, batch),
                }
            }
            for single in others.chunks_mut(1) {
                self.ask(at, link, phase, single);
            }

            for case in real.into_iter().chain(others) {
                case.next = at;
                case.settle(link);
            }
        }
    }

    /// Calls a plugin that has a candidate.
    fn call_both(
        &mut self,
        at: usize,
        link: &Arc<Link>,
        trial: &Arc<Trial>,
        phase: Phase,
        batch: &mut [&mut Case],
    ) {
        let mut left: Vec<&mut Case> = Vec::with_capacity(batch.len());
        for case in batch.iter_mut() {
            let is_for_canary = match &case.pending {
                Some(pending) => pending.revision == trial.link.active.revision,
                None => trial.decides(&case.request),
            };
            if !(is_for_canary && self.call_canary(at, trial, phase, case)) {
                left.push(case);
            }
        }
        let watched: Vec<Option<(BacklogPermit, AdmissionRequest)>> = left
            .iter()
            .map(|c| {
                let permit = trial.is_shadow().then(|| self.shadow.permit(c)).flatten()?;
                Some((permit, c.request.clone()))
            })
            .collect();
        let mut wanted: Vec<&mut Case> =
            left.iter_mut().filter(|c| link.wants(phase, &c.request)).map(|c| &mut **c).collect();
        let (began, count) = (Instant::now(), wanted.len());
        if count > 0 {
            self.ask(at, link, phase, &mut wanted);
        }
        let took = u32::try_from(count).ok().filter(|n| *n > 0).map(|n| began.elapsed() / n);
        let has_decided = wanted.iter().any(|case| !case.is_waiting());
        if let Some(took) = took.filter(|_| !trial.is_shadow() && has_decided) {
            trial.candidate.comparison.active.add(took);
        }
        for (case, watched) in left.iter_mut().zip(watched) {
            let transcript = case.transcript.take();
            if !trial.is_shadow() || case.is_waiting() {
                continue;
            }
            let Some((permit, request)) = watched else {
                trial.candidate.comparison.dropped();
                continue;
            };

            let transcript = transcript.map(|transcript| trial.reusable(link, transcript));
            let (denied, object) = (case.verdict.denied.as_deref().cloned(), case.request.object.clone());
            let trial = trial.clone();
            self.shadow.watch(Decided {
                trial,
                phase,
                request,
                denied,
                object,
                took,
                transcript,
                _permit: permit,
            });
        }
    }

    /// Lets the candidate decide. Returns `false` if it fails, in which case the active revision is called.
    fn call_canary(&mut self, at: usize, trial: &Arc<Trial>, phase: Phase, case: &mut Case) -> bool {
        if !trial.link.wants(phase, &case.request) {
            return true;
        }
        let began = Instant::now();
        if let Some(pending) = case.pending.take() {
            let result = self.resume(&trial.link, phase, pending, case);
            return self.record_canary(trial, phase, case, began, 0, result);
        }

        let place = Place::Candidate(at);
        let selected =
            namespaces::is_selected(&self.context, &trial.link, place, &case.request, &mut case.prefetched);
        if !matches!(selected, Ok(true)) {
            return selected.is_ok();
        }
        let request = trial::prepare(&self.context, &trial.link, &mut case.prefetched, place, &case.request);
        case.key = None;
        case.sent = None;
        let Ok(request) = request else { return false };
        if trial.link.lacks_context(&request) {
            return true;
        }

        let size = trial.link.request_size(&request);
        let result = self.decide(&trial.link, phase, request, case);
        self.record_canary(trial, phase, case, began, size, result)
    }

    /// Records the result of a canary's call with `size` bytes, and returns whether it succeeded.
    fn record_canary(
        &mut self,
        trial: &Trial,
        phase: Phase,
        case: &Case,
        began: Instant,
        size: usize,
        result: Result<(), CallError>,
    ) -> bool {
        match result {
            Ok(()) if case.is_waiting() => true,
            Ok(()) => {
                trial.candidate.comparison.candidate.add(began.elapsed());
                true
            }
            Err(CallError::Suspended) => false,
            Err(error) => {
                let (_, error) = self.record_failure(&trial.link, phase, &case.request, size, error);
                tracing::warn!(plugin = trial.link.active.name(), %error, "canary failed, falling back to the active revision");
                false
            }
        }
    }

    /// Calls one plugin with a batch. If that fails, retries each request individually.
    fn ask(&mut self, at: usize, link: &Arc<Link>, phase: Phase, batch: &mut [&mut Case]) {
        let mut requests = Vec::with_capacity(batch.len());
        let mut asked: Vec<&mut Case> = Vec::with_capacity(batch.len());
        let Some(manifest) = link.manifest() else { return };
        for case in batch.iter_mut() {
            if let Some(pending) = case.pending.take() {
                if let Err(error) = self.resume(link, phase, pending, case) {
                    self.fail(link, phase, case, 0, error);
                }
                continue;
            }

            let selected = namespaces::is_selected(
                &self.context,
                link,
                Place::Active(at),
                &case.request,
                &mut case.prefetched,
            );
            if matches!(selected, Ok(false)) {
                continue;
            }

            // The request was converted for a canary, which has failed.
            if let Some(version) = versions::needed(link, &case.request) {
                let error = ConversionError::unsupported(&case.request.gvr, version);
                failure::apply(
                    link,
                    &case.request,
                    &mut case.verdict,
                    Cause::Request,
                    ConversionError::REASON,
                    &error,
                );
                continue;
            }

            match selected.and_then(|_| self.context(at, link, manifest, case)) {
                Ok(context)
                    if manifest
                        .context
                        .iter()
                        .zip(&context)
                        .any(|(declared, json)| declared.is_missing(json)) => {}
                Ok(context) if case.recall_one(at, link, phase, &context) => {}
                Ok(context) => {
                    requests.push(case.prepare(at, link, manifest, context));
                    asked.push(case);
                }
                Err(error) => {
                    let cause = match error.blame().filter(|_| case.purpose == Purpose::Decision) {
                        Some(blame) => self.diagnose(link, phase, &case.request, 0, &blame),
                        None => Cause::Request,
                    };
                    failure::apply(link, &case.request, &mut case.verdict, cause, error.reason(), &error);
                }
            }
        }

        let is_batch = asked.len() > 1 && link.resolver.is_none() && !link.reuse.is_active();
        if is_batch && self.call_batch(link, phase, &requests, &mut asked).is_ok() {
            return;
        }
        for (case, request) in asked.into_iter().zip(requests) {
            let size = case.sent.is_none().then(|| link.request_size(&request));
            if let Err(error) = self.decide(link, phase, request, case) {
                let whole = || wire::size(&wire::request(manifest, &case.request, Vec::new()));
                let size = size.unwrap_or_else(whole);
                self.fail(link, phase, case, size, error);
            }
        }
    }

    /// Records a failed call with `size` bytes, and applies the failure policy.
    fn fail(&mut self, link: &Link, phase: Phase, case: &mut Case, size: usize, error: CallError) {
        // A request that will not be stored says nothing about the plugin's health.
        let (cause, error) = match (case.purpose, error) {
            (Purpose::Explanation, _) => return,
            (Purpose::Template, CallError::Failed(error) | CallError::AfterQueries { error, .. }) => {
                (Cause::Request, error)
            }
            (_, error) => self.record_failure(link, phase, &case.request, size, error),
        };
        failure::apply(link, &case.request, &mut case.verdict, cause, error.reason(), &error);

        if let Some(tracer) = &self.tracer {
            tracer.trace.lock().failure = Some(error);
        }
    }

    fn context(
        &self,
        at: usize,
        link: &Link,
        manifest: &AdmissionManifest,
        case: &mut Case,
    ) -> Result<Vec<Bytes>, ContextError> {
        let mut context = Vec::with_capacity(manifest.context.len());
        for (i, declared) in manifest.context.iter().enumerate() {
            let place = Place::Active(at);
            context.push(self.context.get(&mut case.prefetched, place, i, declared, &case.request, link)?);
        }
        Ok(context)
    }

    /// Calls the plugin and applies its verdicts, all or none. The caller records a failure.
    fn call_batch(
        &mut self,
        link: &Link,
        phase: Phase,
        requests: &[Request],
        cases: &mut [&mut Case],
    ) -> Result<(), CallError> {
        if !link.active.health.admits(Instant::now()) || cases.iter().any(|case| case.sent.is_some()) {
            return Err(CallError::Suspended);
        }
        let output = self.run_plugin(link, phase, requests, Manner::default());
        output
            .and_then(|output| self.conclude(link, phase, requests, output, cases))
            .map_err(CallError::Failed)
    }

    /// Applies the output of a plugin without `queries`.
    fn conclude(
        &mut self,
        link: &Link,
        phase: Phase,
        requests: &[Request],
        Output { verdicts, samples, time, .. }: Output,
        cases: &mut [&mut Case],
    ) -> Result<(), PluginError> {
        let mut reviewed = Vec::with_capacity(verdicts.len());
        for ((mut verdict, request), case) in verdicts.into_iter().zip(requests).zip(cases.iter_mut()) {
            // If the call has read the clock, its verdicts are not cached, and a shadow gets the same time.
            if let Some(now) = time.and_then(|time| i64::try_from(time).ok()) {
                case.key = None;
                if link.trial.as_ref().is_some_and(|trial| trial.is_shadow()) {
                    case.transcript = Some(Transcript { now, answers: Vec::new() });
                }
            }

            self.review(link, case, &mut verdict, Input { phase, context: &request.context, decision: None });
            reviewed.push(verdict);
        }
        self.apply(link, phase, requests, reviewed, samples, cases)
    }

    /// Replaces a verdict that is only about what the stored object has too. Returns the queries that this needs first.
    fn review(
        &mut self,
        link: &Link,
        case: &mut Case,
        verdict: &mut admission::Verdict,
        input: Input<'_>,
    ) -> Option<Vec<Query>> {
        let baseline = Baseline::new(link, &case.request, verdict)?;
        // Other requests can have the same key, and this verdict may not be the plugin's own.
        case.key = None;

        match baseline.review(verdict, input, |other| self.invoke_silently(link, input.phase, other, true)) {
            Review::Stands => {}
            Review::Spared(spared) => *verdict = spared,
            Review::Asks(queries) => return Some(queries),
        }
        None
    }

    /// Applies final verdicts, all or none.
    fn apply(
        &mut self,
        link: &Link,
        phase: Phase,
        requests: &[Request],
        verdicts: Vec<admission::Verdict>,
        samples: Vec<Sample>,
        cases: &mut [&mut Case],
    ) -> Result<(), PluginError> {
        // Parse all denials and patches first, so that an invalid one has no partial effect.
        let outcomes = cases.iter().zip(requests).zip(&verdicts).map(|((case, request), verdict)| {
            if !link.active.builtin && !case.is_external {
                results::check_patch(request, verdict)?;
            }
            link.read(&case.request, verdict)
        });
        let outcomes =
            outcomes.collect::<Result<Vec<_>, _>>().inspect_err(|_| self.instances(link).clear())?;

        let health = &link.active.health;
        health.succeeded();
        if let Some(tracer) = &self.tracer {
            tracer.trace.lock().samples.extend(samples);
        } else if requests.iter().any(|request| !request.dry_run) {
            link.active.record_samples(samples);
        }

        if link.manifest().is_some_and(|manifest| manifest.memoize) && !link.memoizes() {
            link.plugin.report_ignored("ignored: `memoize`, because the plugin uses random numbers");
        }
        if let Some(manifest) = link.manifest() {
            link.record_success(phase, requests);
            if manifest.context.iter().any(is_shared) && health.report().degraded {
                health.set_degraded(false);
            }
        }
        for (((case, request), verdict), (denied, changed)) in
            cases.iter_mut().zip(requests).zip(verdicts).zip(outcomes)
        {
            if denied.is_none() && case.purpose == Purpose::Decision {
                link.record_admitted(phase, &case.request, request);
            }

            if let (Some(key), None) = (case.key.take(), &denied)
                && (link.memoizes() || link.reuses())
                && let Some(known) = memo::Known::new(&verdict)
            {
                link.memo.put(key, known);
            }
            if changed.is_some() {
                case.request.object = changed;
                case.verdict.changed = true;
                case.verdict.needs_reinvocation |= !link.is_reinvoked();
            }
            if let Some(status) = denied {
                case.deny(link, status);
            }
            wire::add_warnings(&link.active, &verdict.messages, &mut case.verdict);
        }
        if let Some(case) = cases.first().filter(|_| health.take_baseline_request()) {
            self.time_baseline(link, phase, &case.request);
        }
        Ok(())
    }
}
