//! SchedulingGates: holds back pods that have scheduling gates.

mod gates;

pub use gates::SchedulingGates;

orlop_sdk::export_scheduler!(SchedulingGates);
