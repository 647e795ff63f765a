//! DefaultPreemption: evicts lower-priority pods for a pod that fits no node.

mod choice;
mod preemption;

pub use preemption::DefaultPreemption;
