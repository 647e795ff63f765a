//! Describes the scheduler's latest call. See `orlop:extensions/evaluations`.

use super::{accessors, reads};
use crate::Result;
use crate::misuse::{self, Misuse};
use std::cell::{Cell, RefCell};

/// A rule that looks up more objects for one node depends on their whole watches.
const MAX_LOOKUPS: usize = 64;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Evaluation {
    pub(crate) scores: Vec<f64>,
    pub(crate) failures: Vec<Failure>,
    pub(crate) lookups: Vec<Lookup>,
    pub(crate) needs_name: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) position: u32,
    pub(crate) message: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lookup {
    pub(crate) position: u32,
    pub(crate) watch: u32,
    pub(crate) namespace: String,
    /// Empty for a list.
    pub(crate) name: String,
}

thread_local! {
    static LATEST: RefCell<Evaluation> = RefCell::default();
    /// Set while a handler runs.
    static POSITION: Cell<Option<u32>> = const { Cell::new(None) };
}

/// Starts a call, to whose class the following reads belong.
pub(super) fn begin(class: u32) {
    reads::enter(class);
    LATEST.take();
}

/// Runs handlers for one position of the call, and reports their failure.
pub(super) fn run<T>(position: u32, handlers: impl FnOnce() -> Result<T>) -> Result<T> {
    run_unreported(position, handlers).inspect_err(|error| {
        LATEST.with_borrow_mut(|latest| {
            if !latest.needs_name {
                latest.failures.push(Failure { position, message: error.to_string() });
            }
        });
    })
}

pub(super) fn run_unreported<T>(position: u32, handlers: impl FnOnce() -> Result<T>) -> Result<T> {
    POSITION.set(Some(position));
    let result = handlers();
    POSITION.set(None);
    accessors::forget_all();

    let Some(misuse) = misuse::take() else { return result };
    LATEST.with_borrow_mut(|latest| latest.needs_name |= misuse == Misuse::NeedsName);
    Err(misuse.into_error())
}

pub(crate) fn is_running() -> bool {
    POSITION.get().is_some()
}

pub(super) fn record_lookup(watch: u32, namespace: &str, name: &str) {
    let Some(position) = POSITION.get() else { return };
    LATEST.with_borrow_mut(|latest| {
        let known = || latest.lookups.iter().rev().take_while(|it| it.position == position);
        let (namespace, name) = if known().count() < MAX_LOOKUPS { (namespace, name) } else { ("", "") };

        if !known().any(|it| it.watch == watch && it.namespace == namespace && it.name == name) {
            latest.lookups.push(Lookup { position, watch, namespace: namespace.into(), name: name.into() });
        }
    });
}

pub(super) fn record_scores(scores: Vec<f64>) {
    LATEST.with_borrow_mut(|latest| latest.scores = scores);
}

#[cfg(any(test, target_family = "wasm"))]
pub(crate) fn latest() -> Evaluation {
    LATEST.with_borrow(Clone::clone)
}
