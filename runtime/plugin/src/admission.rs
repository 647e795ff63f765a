//! Bindings of `orlop:admission`.

mod reads;
mod recorded;

use crate::error::PluginError;
use crate::instance::{Plugin, Slot, Store, World};
use crate::manifest::admission::Phase;
use crate::manifest::{Kind, Manifest};
use crate::observer::ObservedCall;
use crate::reserved_key;
use reads::Reporter;
use std::borrow::Cow;
use std::slice;

mod bindings {
    #![allow(missing_docs, unreachable_pub, reason = "generated")]
    wasmtime::component::bindgen!({ path: "../../wit/admission", world: "admission" });
}

pub use bindings::exports::orlop::admission::plugin::{Message, Outcome, Request, Verdict};
pub use reads::{Report, RequestReads};
pub use recorded::audit_annotation;

/// The maximum number of requests in one call.
pub const MAX_BATCH: usize = 64;

/// World of admission plugins.
pub struct AdmissionWorld {
    bindings: bindings::Admission,
    reporter: Option<Reporter>,
}

/// A verdict, and what it depends on.
pub struct Traced {
    /// The plugin's verdict.
    pub verdict: Verdict,
    /// What the call has read.
    pub report: Report,
    /// Whether the call has used neither a clock nor random numbers, and has written no log line and no metric.
    pub is_repeatable: bool,
}

impl Report {
    /// Whether the call would have been the same with the whole objects. `sent` is what it got of them.
    #[must_use]
    pub fn is_exact(&self, sent: Option<&RequestReads>) -> bool {
        sent.is_none_or(|sent| matches!(self, Self::Read(reads) if sent.covers(reads)))
    }
}

impl Plugin<AdmissionWorld> {
    /// Whether [`Slot::trace`] works.
    #[must_use]
    pub fn reports_reads(&self) -> bool {
        self.exports(reads::INTERFACE)
    }
}

impl World for AdmissionWorld {
    const KIND: Kind = Kind::Admission;

    fn new(
        store: &mut Store,
        instance: &wasmtime::component::Instance,
        _manifest: &Manifest,
    ) -> wasmtime::Result<Self> {
        let bindings = bindings::Admission::new(&mut *store, instance)?;
        Ok(Self { bindings, reporter: Reporter::new(store, instance)? })
    }
}

impl Verdict {
    /// Whether the request is allowed.
    #[must_use]
    pub const fn is_allowed(&self) -> bool {
        matches!(self.outcome, Outcome::Allow(_))
    }

    /// Returns the JSON Patch, which is empty unless the request is allowed and changed.
    #[must_use]
    pub fn patch(&self) -> &[u8] {
        if let Outcome::Allow(patch) = &self.outcome { patch } else { &[] }
    }
}

impl Message {
    /// Returns the length of its text in bytes.
    #[must_use]
    pub const fn size(&self) -> usize {
        match self {
            Self::Warning(text) => text.len(),
            Self::AuditAnnotation((key, value)) => key.len() + value.len(),
        }
    }
}

/// Codes of [`Request::operation`].
pub mod operation {
    /// POST
    pub const CREATE: u32 = 1;
    /// PUT, PATCH
    pub const UPDATE: u32 = 2;
    /// DELETE
    pub const DELETE: u32 = 3;
    /// exec, attach, port-forward, proxy
    pub const CONNECT: u32 = 4;
}

impl Slot<AdmissionWorld> {
    /// Calls `mutate` and returns one verdict per request.
    ///
    /// # Errors
    /// See [`Slot::call`].
    pub fn mutate(&mut self, requests: &[Request]) -> Result<Vec<Verdict>, PluginError> {
        let answer = self.admit(Phase::Mutate, requests);
        self.notify_observer(|| ObservedCall::Mutate(requests, answer.as_deref()));
        answer
    }

    /// Calls `validate` and returns one verdict per request. No verdict has a patch.
    ///
    /// # Errors
    /// See [`Slot::call`].
    pub fn validate(&mut self, requests: &[Request]) -> Result<Vec<Verdict>, PluginError> {
        let answer = self.admit(Phase::Validate, requests);
        self.notify_observer(|| ObservedCall::Validate(requests, answer.as_deref()));
        answer
    }

    /// Calls the plugin with one request, and asks what it has read. If the objects have only the parts `sent`, and the
    /// result is not [exact](Report::is_exact), the log lines of the call are discarded.
    ///
    /// # Errors
    /// See [`Slot::call`].
    pub fn trace(
        &mut self,
        phase: Phase,
        request: &Request,
        sent: Option<&RequestReads>,
    ) -> Result<Traced, PluginError> {
        self.begin_round(&request.attributes)?;
        let requests = slice::from_ref(request);
        let renamed = without_reserved_key(requests);

        let call = |world: &AdmissionWorld, store: &mut Store| {
            let verdicts = world.call(store, phase, &renamed)?;
            let reporter =
                world.reporter.as_ref().ok_or_else(|| wasmtime::Error::msg("it reports no reads"))?;
            let report = reporter.latest(store)?;
            if !report.is_exact(sent) {
                store.data_mut().log.mute();
            }
            Ok((verdicts, report, store.data_mut().is_call_repeatable()))
        };
        let traced = self.call(call, |(verdicts, report, is_repeatable)| {
            let verdict = checked(verdicts, phase, 1)?.pop().ok_or(PluginError::Gone)?;
            Ok(Traced { verdict, report, is_repeatable })
        });

        let answer = traced.as_ref().map(|traced| slice::from_ref(&traced.verdict));
        self.notify_observer(|| match phase {
            Phase::Mutate => ObservedCall::Mutate(requests, answer),
            Phase::Validate => ObservedCall::Validate(requests, answer),
        });
        traced
    }

    fn admit(&mut self, phase: Phase, requests: &[Request]) -> Result<Vec<Verdict>, PluginError> {
        if let Some(request) = requests.first() {
            self.begin_round(&request.attributes)?;
        }

        let requests = without_reserved_key(requests);
        self.call(
            |world, store| world.call(store, phase, &requests),
            |verdicts| checked(verdicts, phase, requests.len()),
        )
    }
}

impl AdmissionWorld {
    fn call(&self, store: &mut Store, phase: Phase, requests: &[Request]) -> wasmtime::Result<Vec<Verdict>> {
        let guest = self.bindings.orlop_admission_plugin();
        store.data_mut().log.hold();
        let verdicts = match phase {
            Phase::Mutate => guest.call_mutate(&mut *store, requests),
            Phase::Validate => guest.call_validate(&mut *store, requests),
        }?;

        // The next round starts from the beginning, and logs the same lines again.
        if let [Verdict { outcome: Outcome::Ask(_), .. }] = verdicts.as_slice() {
            store.data_mut().log.mute();
        }
        Ok(verdicts)
    }
}

fn without_reserved_key(requests: &[Request]) -> Cow<'_, [Request]> {
    let mut texts =
        requests.iter().flat_map(|r| r.context.iter().chain([&r.object, &r.old_object, &r.attributes]));
    if !texts.any(|text| reserved_key::is_in(text)) {
        return requests.into();
    }

    let mut requests = requests.to_vec();
    for r in &mut requests {
        for text in r.context.iter_mut().chain([&mut r.object, &mut r.old_object, &mut r.attributes]) {
            *text = reserved_key::rename(text).into_owned();
        }
    }
    requests.into()
}

/// The maximum number of warnings in one verdict.
const MAX_WARNINGS: usize = 16;

/// The maximum size of a warning in bytes. The interface guarantees only 256, but built-in plugins repeat upstream's
/// warnings, which can be longer.
const MAX_WARNING: usize = 4096;

fn checked(verdicts: Vec<Verdict>, phase: Phase, expected: usize) -> Result<Vec<Verdict>, PluginError> {
    if verdicts.len() != expected {
        return Err(PluginError::bad_output(format!("{} verdicts for {expected} requests", verdicts.len())));
    }
    if phase == Phase::Validate && verdicts.iter().any(|v| !v.patch().is_empty()) {
        return Err(PluginError::bad_output("validate returned a patch"));
    }

    let is_too_much = |v: &&Verdict| {
        v.messages.len() > MAX_WARNINGS || v.messages.iter().any(|message| message.size() > MAX_WARNING)
    };
    if let Some(v) = verdicts.iter().find(is_too_much) {
        let longest = v.messages.iter().map(Message::size).max().unwrap_or(0);
        return Err(PluginError::bad_output(format!(
            "{} warnings of up to {longest} bytes; the limit is {MAX_WARNINGS} warnings of {MAX_WARNING} bytes",
            v.messages.len()
        )));
    }
    Ok(verdicts)
}
