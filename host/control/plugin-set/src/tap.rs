//! A scheduler plugin wrapper that records calls.

use crate::record::{self, Call, Outcome, bits, failure_of};
use orlop_scheduler::framework::{
    self, Delta, Descriptor, Explanation, ObjectChange, PluginError, Prepared, Reply, Rows, SchedulerPlugin,
    Stale, Supervised, Synced,
};
use serde_json::Value;

/// The destination of recorded calls.
pub trait Sink: Send {
    /// Records a call. Returns `false` if the recording has ended.
    fn put(&mut self, call: Call, outcome: Outcome) -> bool;

    /// Receives the time of the following calls, in milliseconds since 1970.
    fn set_time(&mut self, _unix_millis: u64) {}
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
            let call = call();
            let has_details = matches!(
                call,
                Call::Prepare { .. }
                    | Call::Filter { .. }
                    | Call::Score { .. }
                    | Call::ScoreRaw { .. }
                    | Call::Overlay { .. }
            );
            let details = self.inner.details().filter(|_| has_details);
            if !sink.put(call, record::evaluated(outcome, details)) {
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

impl Supervised for Tap {
    fn wrapped(&self) -> Option<&dyn Supervised> {
        Some(self.inner.as_ref())
    }

    fn wrapped_mut(&mut self) -> Option<&mut dyn Supervised> {
        Some(self.inner.as_mut())
    }

    fn set_time(&mut self, unix_millis: u64) -> bool {
        if let Some(sink) = &mut self.sink {
            sink.set_time(unix_millis);
        }
        self.inner.set_time(unix_millis)
    }
}

impl SchedulerPlugin for Tap {
    fn descriptor(&self) -> &Descriptor {
        self.inner.descriptor()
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

    fn call(&mut self, call: framework::Call<'_>) -> Result<Reply, PluginError> {
        let answer = self.inner.call(call);
        self.note(answer, || call.into(), record::reply)
    }
}
