//! The batch queue, with the real engine, scheduler plugins and built-in planner.

mod claims;
mod devices;
mod failures;
mod gangs;
mod lab;
mod properties;
mod reservations;
