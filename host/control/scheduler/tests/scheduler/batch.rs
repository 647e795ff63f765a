//! The batch queue, with the real engine, scheduler plugins and built-in planner.

mod claims;
mod device_counts;
mod devices;
mod failures;
mod fitting;
mod gangs;
mod job_cluster;
pub(crate) mod lab;
mod limits;
mod partitions;
mod progress;
mod properties;
mod requeues;
mod reservations;
