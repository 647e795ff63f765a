//! PrioritySort: schedules pods with higher priority first.

mod sort;

pub use sort::PrioritySort;
