//! Bindings of `orlop:admission@1`.

use crate::error::PluginError;
use crate::instance::{Slot, Store, World};
use crate::manifest::{Kind, Manifest};
use crate::observer::ObservedCall;
use crate::reserved_key;
use std::borrow::Cow;

mod bindings {
    #![allow(missing_docs, unreachable_pub, reason = "generated")]
    wasmtime::component::bindgen!({ path: "../../wit/admission", world: "admission" });
}

pub use bindings::exports::orlop::admission::plugin::{Request, Verdict};

/// The maximum number of requests in one call.
pub const MAX_BATCH: usize = 64;

/// World of admission plugins.
pub struct AdmissionWorld(bindings::Admission);

impl World for AdmissionWorld {
    const KIND: Kind = Kind::Admission;

    fn new(
        store: &mut Store,
        instance: &wasmtime::component::Instance,
        _manifest: &Manifest,
    ) -> wasmtime::Result<Self> {
        bindings::Admission::new(store, instance).map(Self)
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
        if let Some(request) = requests.first() {
            self.begin_round(&request.attributes)?;
        }
        let answer = self.call(
            |world, store| {
                world.0.orlop_admission_plugin().call_mutate(store, &without_reserved_key(requests))
            },
            |verdicts| checked(verdicts, requests.len()),
        );
        self.notify_observer(|| ObservedCall::Mutate(requests, answer.as_deref()));
        answer
    }

    /// Calls `validate` and returns one verdict per request. No verdict has a patch.
    ///
    /// # Errors
    /// See [`Slot::call`].
    pub fn validate(&mut self, requests: &[Request]) -> Result<Vec<Verdict>, PluginError> {
        if let Some(request) = requests.first() {
            self.begin_round(&request.attributes)?;
        }
        let answer = self.call(
            |world, store| {
                world.0.orlop_admission_plugin().call_validate(store, &without_reserved_key(requests))
            },
            |verdicts| {
                let verdicts = checked(verdicts, requests.len())?;
                if verdicts.iter().any(|v| v.allowed && !v.patch.is_empty()) {
                    return Err(PluginError::bad_output("validate returned a patch"));
                }
                Ok(verdicts)
            },
        );
        self.notify_observer(|| ObservedCall::Validate(requests, answer.as_deref()));
        answer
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

/// A warning with this prefix goes to the audit log instead of the client; `KEY=VALUE` follows it.
const AUDIT_PREFIX: &str = "orlop.dev/audit-annotation:";

/// The key and value, if a warning of a verdict is an audit annotation.
#[must_use]
pub fn audit_annotation(warning: &str) -> Option<(&str, &str)> {
    warning.strip_prefix(AUDIT_PREFIX)?.split_once('=')
}

/// The maximum number of warnings in one verdict.
const MAX_WARNINGS: usize = 16;

/// The maximum size of a warning in bytes. The interface guarantees only 256, but built-in plugins repeat upstream's
/// warnings, which can be longer.
const MAX_WARNING: usize = 4096;

fn checked(verdicts: Vec<Verdict>, expected: usize) -> Result<Vec<Verdict>, PluginError> {
    if verdicts.len() != expected {
        return Err(PluginError::bad_output(format!("{} verdicts for {expected} requests", verdicts.len())));
    }
    let is_too_much = |v: &&Verdict| {
        v.warnings.len() > MAX_WARNINGS || v.warnings.iter().any(|warning| warning.len() > MAX_WARNING)
    };
    if let Some(v) = verdicts.iter().find(is_too_much) {
        let longest = v.warnings.iter().map(String::len).max().unwrap_or(0);
        return Err(PluginError::bad_output(format!(
            "{} warnings of up to {longest} bytes; the limit is {MAX_WARNINGS} warnings of {MAX_WARNING} bytes",
            v.warnings.len()
        )));
    }
    Ok(verdicts)
}
