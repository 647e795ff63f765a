//! The batch queue as `orlop queue`, `orlop why` and the Queues page show it.

mod advice;
pub(crate) mod page;
#[cfg(test)]
mod tests;
mod tree;

pub use advice::{advise, amounts, moment, relative};
pub use orlop_responses::queues::{Advice, Job, Queue};
pub use tree::QueueTree;
