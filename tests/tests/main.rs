//! The end-to-end tests of the main tier. They are one executable, because linking one takes seconds.

mod author;
mod bad_input;
mod batch;
mod cloud;
mod crash;
mod crd;
mod dashboard;
mod dev;
mod doctor;
mod examples;
mod growth;
mod guides;
mod life;
mod machines;
mod plugins;
mod pods;
mod rebalancing;
mod services;
mod simulate;
mod telemetry;
mod traffic;
mod tutorial;
mod why;
mod workloads;
