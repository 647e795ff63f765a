//! The types that the scheduler and its plugins exchange. The SDK exports them again, under its own paths.

pub mod devices;
pub mod gpu;
pub mod planner;
