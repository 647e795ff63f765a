//! An admission plugin that evaluates Gatekeeper's ConstraintTemplates and Constraints with regorus.
//!
//! The [`program`] comes from the [`files`] in the module's source section. A module without one runs the tests of gator
//! suites: its configuration is the program, so that it is compiled only once for all tests.
//!
//! This crate runs only in the sandbox. Its tests are in `host/ops/plugin-tools/src/rego`.

mod analysis;
#[allow(unsafe_code, clippy::all, clippy::restriction, reason = "generated bindings")]
#[rustfmt::skip]
mod bindings;
mod builtins;
mod conventions;
mod definitions;
mod edits;
mod files;
mod flow;
mod forms;
mod grammar;
mod heads;
mod inventory;
mod json;
mod matching;
mod negation;
mod patterns;
mod policies;
mod program;
mod reads;
mod review;
mod source;
mod subresource;
mod syntax;
mod template;
mod verdict;
mod violation;

use bindings::exports::orlop::admission::plugin::{self, Message, Outcome, Request, Verdict};
use bindings::exports::orlop::extensions::{description, interpreter, request_reads};
use bindings::exports::orlop::types::lifecycle;
use bindings::orlop::types::log::log;
use policies::{Mode, Policies};
use std::cell::RefCell;

const LOG_ERROR: u32 = 0;
const LOG_INFO: u32 = 2;

thread_local! {
    static POLICIES: RefCell<Option<Policies>> = const { RefCell::new(None) };
}

struct Plugin;

#[allow(unsafe_code, reason = "generated exports")]
const _: () = {
    bindings::export!(Plugin with_types_in bindings);
};

fn load(source: &[u8], mode: Mode) -> Result<(), String> {
    std::panic::set_hook(Box::new(|info| log(LOG_ERROR, &info.to_string())));
    POLICIES.set(Some(Policies::load(source, mode).map_err(explain)?));
    Ok(())
}

fn with_policies<T>(call: impl FnOnce(&mut Policies) -> anyhow::Result<T>) -> Result<T, String> {
    POLICIES.with_borrow_mut(|policies| {
        call(policies.as_mut().ok_or("the module has no policies")?).map_err(explain)
    })
}

fn start_call() {
    POLICIES.with_borrow_mut(|policies| policies.iter_mut().for_each(|it| it.reads.start_call()));
}

/// regorus starts an error with an empty line and an excerpt. A table shows only the first line, so that gets the position
/// and the reason.
fn explain(error: anyhow::Error) -> String {
    let text = format!("{error:#}");
    let reordered = text.split_once("\n--> ").and_then(|(_, rest)| {
        let (position, rest) = rest.split_once('\n')?;
        let (excerpt, reason) = rest.split_once("\nerror: ")?;
        Some(format!("{position}: {reason}\n{excerpt}"))
    });
    reordered.unwrap_or(text)
}

impl interpreter::Guest for Plugin {
    fn load(source: Vec<u8>) -> Result<(), String> {
        load(&source, Mode::Cluster)
    }
}

impl description::Guest for Plugin {
    fn describe() -> Result<String, String> {
        with_policies(|policies| policies.manifest())
    }
}

impl lifecycle::Guest for Plugin {
    fn init(config: Vec<u8>) -> Result<(), String> {
        if POLICIES.with_borrow(Option::is_some) { Ok(()) } else { load(&config, Mode::Suite) }
    }

    fn self_test() -> Result<(), String> {
        Ok(())
    }
}

impl plugin::Guest for Plugin {
    fn mutate(requests: Vec<Request>) -> Vec<Verdict> {
        start_call();
        requests.iter().map(|_| verdict::allow()).collect()
    }

    fn validate(requests: Vec<Request>) -> Vec<Verdict> {
        start_call();
        let decide = |request| with_policies(|policies| policies.validate(request));
        requests.iter().map(|request| decide(request).unwrap_or_else(verdict::internal_error)).collect()
    }
}

impl request_reads::Guest for Plugin {
    fn latest() -> request_reads::Reads {
        with_policies(|policies| Ok(policies.reads.latest())).unwrap_or_else(request_reads::Reads::Stateful)
    }
}
