//! SchedulingGates: holds back pods that have scheduling gates.

mod gates;

pub use gates::SchedulingGates;
