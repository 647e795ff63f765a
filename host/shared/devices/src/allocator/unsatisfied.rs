//! Why a node cannot satisfy claims. The messages name no node, so that the scheduler can count the nodes for each.

use crate::MAX_RESULTS;
use crate::inventory::PoolProblem;
use crate::selectors::SelectorError;
use std::sync::Arc;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsatisfied {
    /// One request cannot be satisfied, even alone.
    #[error("request {request}: {cause}")]
    Request { request: Arc<str>, cause: Cause },
    /// The requests compete for devices.
    #[error("too few devices are free for all requests together")]
    Together,
    /// With the constraint's attribute.
    #[error("the free devices do not satisfy the constraint on {0}")]
    Constraint(String),
    #[error("the claim would exceed the limit of {MAX_RESULTS} devices")]
    TooManyDevices,
    #[error("a pool of the driver {driver} cannot be used: {problem}")]
    Pool { driver: String, problem: PoolProblem },
    /// A selector failed. That is a mistake in the claim or its class, whichever node has the device.
    #[error("{origin}: {error}, on device {device}")]
    Selector { origin: String, device: String, error: SelectorError },
    #[error("the search for devices exceeded its cost limit; simplify the selectors or constraints")]
    TooExpensive,
}

/// Why a request has too few candidates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    #[error("no driver publishes devices for the node")]
    NoDevices,
    #[error("no device matches its class and selectors")]
    NoMatch,
    #[error("fewer devices match than it needs")]
    TooFew,
    #[error("the matching devices do not offer the requested capacity")]
    TooSmall,
    #[error("matching devices have an untolerated taint")]
    Tainted,
    #[error("matching devices are in use")]
    InUse,
    #[error("the matching devices have too little capacity left")]
    Consumed,
}
