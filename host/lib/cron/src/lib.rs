//! Cron schedules and time zones, as Kubernetes reads them.
//!
//! Upstream reads schedules with the standard parser of `github.com/robfig/cron` v3, whose language is its own: `N/step`
//! runs to the end of the field, days of the week end at 6, `@every` counts from the last run. No crate speaks it, and its
//! words reach users as faults of a CronJob.
//!
//! Pure and without files: the time zone database is part of the crate, so that the API server and a sandboxed plugin know
//! the same zones.
#![forbid(unsafe_code)]

mod duration;
mod field;
mod schedule;
mod zone;

pub use schedule::{Schedule, ScheduleError};
pub use zone::{UnknownTimeZone, time_zone};
