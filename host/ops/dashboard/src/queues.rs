//! The batch queue as `orlop queue`, `orlop why` and the Queues page show it.

mod advice;
mod job;
pub(crate) mod page;
#[cfg(test)]
mod tests;
mod tree;

pub use advice::{Advice, amounts, moment, relative};
pub use job::Job;
pub use tree::{Queue, QueueTree};
