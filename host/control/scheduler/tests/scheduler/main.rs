//! The scheduler with the real plugins' logic, natively.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test that cannot go on fails")]

mod actions;
mod batch;
mod batched;
mod choices;
mod clock;
mod cluster;
mod columns;
mod dictionaries;
mod disk_pressure;
mod engine;
mod exchange;
mod explaining;
mod isolated_inputs;
mod isolation;
mod lagging;
mod layers;
mod listener;
mod live;
mod placing;
mod preempting;
mod rebalancing;
mod reference;
mod reload;
mod scripted;
mod secondary;
mod siblings;
mod sorting;
mod startup;
mod storm;
mod usage;
mod waiting;
mod watches;
mod world;
