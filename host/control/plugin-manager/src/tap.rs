//! A scheduler plugin wrapper that records calls.

use crate::record::{self, Call, Outcome, bits, failure_of};
use orlop_scheduler::framework::{
    Binder, CandidatePods, Decision, Delta, Descriptor, Explanation, ObjectChange, Placement, PluginError,
    Prepared, Proposal, RebalanceSettings, Rows, SchedulerPlugin, Stale, Synced, Verdict,
};
use serde_json::{Value, json};
use std::time::Duration;

/// The destination of recorded calls.
pub trait Sink: Send {
    /// Records a call. Returns `false` if the recording has ended.
    fn put(&mut self, call: Call, outcome: Outcome) -> bool;
}

/// A plugin and its sink. After the recording ends, it costs one comparison per call.
pub struct Tap {
    inner: Box<dyn SchedulerPlugin>,
    sink: Option<Box<dyn Sink>>,
}

impl Tap {
    /// Wraps a plugin before its first call.
    #[must_use]
    pub fn new(inner: Box<dyn SchedulerPlugin>, sink: Box<dyn Sink>) -> Self {
        Self { inner, sink: Some(sink) }
    }

    fn note<T: Clone>(
        &mut self,
        answer: Result<T, PluginError>,
        call: impl FnOnce() -> Call,
        value: impl FnOnce(T) -> Value,
    ) -> Result<T, PluginError> {
        if let Some(sink) = &mut self.sink {
            let outcome = match &answer {
                Ok(answer) => Outcome::Answer(value(answer.clone())),
                Err(error) => Outcome::Failure(failure_of(error)),
            };
            if !sink.put(call(), outcome) {
                self.sink = None;
            }
        }
        answer
    }
}

fn rows(rows: Rows<'_>) -> Option<Vec<u32>> {
    match rows {
        Rows::All => None,
        Rows::Some(rows) => Some(rows.to_vec()),
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl SchedulerPlugin for Tap {
    fn descriptor(&self) -> &Descriptor {
        self.inner.descriptor()
    }

    fn user(&self) -> &str {
        self.inner.user()
    }

    fn required(&self) -> bool {
        self.inner.required()
    }

    fn admits(&self) -> bool {
        self.inner.admits()
    }

    fn is_observed(&self) -> bool {
        true
    }

    fn needs_full_sync(&mut self) -> bool {
        self.inner.needs_full_sync()
    }

    fn reject_output(&mut self, message: String) -> PluginError {
        self.inner.reject_output(message)
    }

    fn invalid_score(&mut self, class: u32, message: String) -> PluginError {
        self.inner.invalid_score(class, message)
    }

    fn blame(&mut self) {
        self.inner.blame();
    }

    fn take_longest_call(&mut self) -> Duration {
        self.inner.take_longest_call()
    }

    fn reset(&mut self) -> Result<(), PluginError> {
        let answer = self.inner.reset();
        self.note(answer, || Call::Reset, |()| Value::Null)
    }

    fn sync(&mut self, delta: &Delta) -> Result<Synced, PluginError> {
        let answer = self.inner.sync(delta);
        self.note(answer, || Call::Sync { delta: delta.into() }, record::synced)
    }

    fn prepare(&mut self, class: u32, pod: &[u8]) -> Result<Prepared, PluginError> {
        let answer = self.inner.prepare(class, pod);
        self.note(answer, || Call::Prepare { class, pod: text(pod) }, record::prepared)
    }

    fn release(&mut self, class: u32) -> Result<(), PluginError> {
        let answer = self.inner.release(class);
        self.note(answer, || Call::Release { class }, |()| Value::Null)
    }

    fn filter(&mut self, class: u32, asked: Rows<'_>) -> Result<Vec<u64>, PluginError> {
        let answer = self.inner.filter(class, asked);
        self.note(answer, || Call::Filter { class, rows: rows(asked) }, record::mask)
    }

    fn score(&mut self, class: u32, asked: Rows<'_>) -> Result<Vec<u8>, PluginError> {
        let answer = self.inner.score(class, asked);
        self.note(answer, || Call::Score { class, rows: rows(asked) }, record::numbers)
    }

    fn score_raw(&mut self, class: u32, asked: Rows<'_>) -> Result<Vec<i64>, PluginError> {
        let answer = self.inner.score_raw(class, asked);
        self.note(answer, || Call::ScoreRaw { class, rows: rows(asked) }, record::numbers)
    }

    fn normalize(&mut self, class: u32, feasible: &[u64], raw: &[i64]) -> Result<Vec<u8>, PluginError> {
        let answer = self.inner.normalize(class, feasible, raw);
        self.note(
            answer,
            || Call::Normalize { class, feasible: bits(feasible), raw: raw.to_vec() },
            record::numbers,
        )
    }

    fn explain(&mut self, class: u32, rows: &[u32]) -> Result<Explanation, PluginError> {
        let answer = self.inner.explain(class, rows);
        self.note(answer, || Call::Explain { class, rows: rows.to_vec() }, record::explanation)
    }

    fn overlay(&mut self, class: u32, delta: &Delta) -> Result<Vec<u64>, PluginError> {
        let answer = self.inner.overlay(class, delta);
        self.note(answer, || Call::Overlay { class, delta: delta.into() }, record::mask)
    }

    fn objects(&mut self, full: bool, changes: &[ObjectChange]) -> Result<Stale, PluginError> {
        let answer = self.inner.objects(full, changes);
        self.note(
            answer,
            || Call::Objects { full, changes: changes.iter().map(Into::into).collect() },
            |s| record::stale(&s),
        )
    }

    fn pre_enqueue(&mut self, pod: &[u8]) -> Result<Option<String>, PluginError> {
        let answer = self.inner.pre_enqueue(pod);
        self.note(answer, || Call::PreEnqueue { pod: text(pod) }, |held| json!(held))
    }

    fn sort_key(&mut self, pod: &[u8]) -> Result<Vec<i64>, PluginError> {
        let answer = self.inner.sort_key(pod);
        self.note(answer, || Call::SortKey { pod: text(pod) }, record::numbers)
    }

    fn offer_devices(&mut self, pod: &[u8], slot: u32) -> Result<Vec<u8>, PluginError> {
        let answer = self.inner.offer_devices(pod, slot);
        self.note(answer, || Call::OfferDevices { pod: text(pod), slot }, |offer| text(&offer).into())
    }

    fn score_devices(&mut self, pod: &[u8], slot: u32, offer: &[u8]) -> Result<Vec<u8>, PluginError> {
        let answer = self.inner.score_devices(pod, slot, offer);
        self.note(answer, || Call::ScoreDevices { pod: text(pod), slot, offer: text(offer) }, record::numbers)
    }

    fn prefer_devices(&mut self, pod: &[u8], order: &[String]) -> Result<(), PluginError> {
        let answer = self.inner.prefer_devices(pod, order);
        self.note(answer, || Call::PreferDevices { pod: text(pod), order: order.to_vec() }, |()| Value::Null)
    }

    fn reserve(&mut self, placement: &Placement) -> Result<(), PluginError> {
        let answer = self.inner.reserve(placement);
        self.note(answer, || Call::Reserve { placement: placement.into() }, |()| Value::Null)
    }

    fn unreserve(&mut self, placement: &Placement) -> Result<Vec<Decision>, PluginError> {
        let answer = self.inner.unreserve(placement);
        self.note(answer, || Call::Unreserve { placement: placement.into() }, |d| record::decisions(&d))
    }

    fn permit(&mut self, placement: &Placement) -> Result<(Verdict, Vec<Decision>), PluginError> {
        let answer = self.inner.permit(placement);
        self.note(answer, || Call::Permit { placement: placement.into() }, record::permitted)
    }

    fn pre_bind(&mut self, placement: &Placement) -> Result<(Verdict, Vec<Vec<u8>>), PluginError> {
        let answer = self.inner.pre_bind(placement);
        self.note(answer, || Call::PreBind { placement: placement.into() }, record::pre_bound)
    }

    fn bind(&mut self, placement: &Placement) -> Result<Binder, PluginError> {
        let answer = self.inner.bind(placement);
        self.note(answer, || Call::Bind { placement: placement.into() }, record::bound)
    }

    fn post_bind(&mut self, placement: &Placement) -> Result<(), PluginError> {
        let answer = self.inner.post_bind(placement);
        self.note(answer, || Call::PostBind { placement: placement.into() }, |()| Value::Null)
    }

    fn eligible(
        &mut self,
        pod: &[u8],
        nodes: u32,
        terminating: bool,
    ) -> Result<Result<u32, String>, PluginError> {
        let answer = self.inner.eligible(pod, nodes, terminating);
        self.note(answer, || Call::Eligible { pod: text(pod), nodes, terminating }, record::eligible)
    }

    fn victims(&mut self, pod: &[u8], pods: &CandidatePods) -> Result<Vec<u32>, PluginError> {
        let answer = self.inner.victims(pod, pods);
        self.note(answer, || Call::Victims { pod: text(pod), pods: pods.into() }, record::numbers)
    }

    fn choose(&mut self, pod: &[u8], victims: &CandidatePods) -> Result<u32, PluginError> {
        let answer = self.inner.choose(pod, victims);
        self.note(answer, || Call::Choose { pod: text(pod), victims: victims.into() }, |chosen| json!(chosen))
    }

    fn rebalance_settings(&mut self) -> Result<RebalanceSettings, PluginError> {
        let answer = self.inner.rebalance_settings();
        self.note(answer, || Call::RebalanceSettings, record::rebalance_settings)
    }

    fn movable(&mut self, pod: &[u8]) -> Result<Result<(), String>, PluginError> {
        let answer = self.inner.movable(pod);
        self.note(answer, || Call::Movable { pod: text(pod) }, record::consent)
    }

    fn approve_move(&mut self, pod: &[u8], proposal: &Proposal) -> Result<Result<(), String>, PluginError> {
        let answer = self.inner.approve_move(pod, proposal);
        self.note(answer, || Call::ApproveMove { pod: text(pod), proposal: proposal.into() }, record::consent)
    }
}
