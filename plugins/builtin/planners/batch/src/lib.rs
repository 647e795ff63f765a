//! BatchPlanner: the built-in planner of the batch queue.
//!
//! Three indexes follow the host's changes, so that a pass does not have to visit every group: [`tree`] has the queues and
//! what runs in them, [`backlog`] the waiting groups, and [`usage`] the decayed usage. In a [`pass`], [`order`] offers one
//! waiting group after another. The host is asked about a group only if the totals in [`room`] and [`budgets`] allow it to
//! start. [`report`] explains why the others wait.

mod aging;
mod backlog;
mod budgets;
mod config;
mod memory;
mod order;
mod partitions;
mod pass;
mod planner;
mod report;
mod room;
#[cfg(test)]
mod tests;
mod text;
mod tree;
mod unfit;
mod usage;

pub use planner::BatchPlanner;

orlop_sdk::export_planner!(BatchPlanner);
