//! PrioritySort: schedules pods with higher priority first.

mod sort;

pub use sort::PrioritySort;

orlop_sdk::export_scheduler!(PrioritySort);
