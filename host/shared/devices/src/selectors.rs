//! Compiled CEL selectors, and their cached results.

use crate::api::Device;
use orlop_cel::Failure;
use orlop_cel::device::{self, Input};
use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of compiled selectors at which all are dropped.
const MAX_COMPILED: usize = 256;
/// The memory of their regular expressions at which all are dropped.
const MAX_PATTERN_BYTES: usize = 8 << 20;
/// The number of selectors whose result a device remembers.
const MAX_VERDICTS: usize = 64;

/// Why a selector has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelectorError {
    /// The expression is invalid.
    #[error("CEL compile error: {0}")]
    Compile(String),
    /// It failed for a device, for example on a missing attribute.
    #[error("CEL runtime error: {0}")]
    Runtime(String),
    /// The caller's budget is exhausted.
    #[error("the cost limit was exceeded")]
    TooExpensive,
}

/// The latest results for one device, by the selectors' IDs.
#[derive(Debug, Default)]
pub(crate) struct Verdicts(RefCell<VecDeque<(u64, bool)>>);

type Predicate = Box<dyn Fn(&str, &Device, u64) -> (Result<bool, Failure>, u64) + Send + Sync>;

/// A compiled expression.
pub struct Selector {
    id: u64,
    predicate: Predicate,
}

impl Selector {
    /// Evaluates it for a device, and subtracts the cost from `budget`.
    ///
    /// # Errors
    /// The evaluation failed or exceeded the budget.
    pub fn matches(&self, driver: &str, device: &Device, budget: &mut u64) -> Result<bool, SelectorError> {
        let mut verdicts = device.verdicts.0.borrow_mut();
        if let Some((_, matches)) = verdicts.iter().find(|(id, _)| *id == self.id) {
            return Ok(*matches);
        }
        let limit = device::MAX_COST.min(*budget);
        if limit == 0 {
            return Err(SelectorError::TooExpensive);
        }
        let (result, cost) = (self.predicate)(driver, device, limit);
        *budget = budget.saturating_sub(cost + device.attributes.len() as u64 + 1);
        let matches = result.map_err(|failure| match failure {
            Failure::TooExpensive if limit < device::MAX_COST => SelectorError::TooExpensive,
            failure => SelectorError::Runtime(failure.to_string()),
        })?;
        verdicts.truncate(MAX_VERDICTS - 1);
        verdicts.push_front((self.id, matches));
        Ok(matches)
    }
}

/// Compiles each expression once.
pub struct Selectors {
    compile: fn(&str) -> Result<(Predicate, usize), SelectorError>,
    compiled: HashMap<String, Arc<Selector>>,
    pattern_bytes: usize,
}

impl Default for Selectors {
    fn default() -> Self {
        Self { compile, compiled: HashMap::new(), pattern_bytes: 0 }
    }
}

impl Selectors {
    /// Lets every selector match every device. A plugin that only needs estimates then contains no CEL interpreter.
    #[must_use]
    pub fn ignored() -> Self {
        Self {
            compile: |_| Ok((Box::new(|_, _, _| (Ok(true), 0)), 0)),
            compiled: HashMap::new(),
            pattern_bytes: 0,
        }
    }

    /// Returns the compiled form of an expression.
    ///
    /// # Errors
    /// The expression is invalid.
    pub fn get(&mut self, expression: &str) -> Result<Arc<Selector>, SelectorError> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        if let Some(known) = self.compiled.get(expression) {
            return Ok(known.clone());
        }
        if self.compiled.len() >= MAX_COMPILED || self.pattern_bytes >= MAX_PATTERN_BYTES {
            self.pattern_bytes = 0;
            self.compiled.clear();
        }
        let (predicate, pattern_bytes) = (self.compile)(expression)?;
        self.pattern_bytes += pattern_bytes;
        let selector = Arc::new(Selector { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), predicate });
        self.compiled.insert(expression.to_owned(), selector.clone());
        Ok(selector)
    }
}

/// Also returns the memory of the regular expressions.
fn compile(expression: &str) -> Result<(Predicate, usize), SelectorError> {
    let selector =
        device::Selector::compile(expression).map_err(|error| SelectorError::Compile(error.to_string()))?;
    let pattern_bytes = selector.pattern_bytes();
    let predicate: Predicate = Box::new(move |driver, device, budget| {
        let attributes = device.attributes.iter().map(|(name, value)| (name.as_str(), value));
        let capacity = device.capacity.iter().map(|(name, capacity)| (name.as_str(), capacity.value));
        selector.matches(&Input::new(driver, device.allow_multiple_allocations, attributes, capacity), budget)
    });
    Ok((predicate, pattern_bytes))
}
