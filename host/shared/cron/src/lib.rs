//! Cron schedules and time zones with Kubernetes' semantics.
//!
//! Upstream uses the standard parser of `github.com/robfig/cron` v3, which has its own dialect: `N/step` runs to the
//! end of the field, days of the week end at 6, and `@every` counts from the last run. No Rust crate implements that
//! dialect, and its error messages reach users as CronJob validation errors.
//!
//! This crate does no I/O. It embeds the time zone database, so that the API server and sandboxed plugins know the same
//! zones.
#![forbid(unsafe_code)]

mod error;
mod field;
mod schedule;
mod zone;

pub use error::ScheduleError;
pub use schedule::Schedule;
pub use zone::{UnknownTimeZone, time_zone};
