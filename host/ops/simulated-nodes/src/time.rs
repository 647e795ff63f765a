//! Converts between the times in a status, which have no fractions, and the seconds that the simulation counts in.

use jiff::Timestamp;
use orlop_types::meta::v1;

/// Seconds since the Unix epoch.
pub(crate) type Time = i64;

pub(crate) fn to_field(time: Time) -> v1::Time {
    v1::Time(Timestamp::from_second(time).unwrap_or(Timestamp::MAX))
}

pub(crate) fn from_field(field: &Option<v1::Time>) -> Option<Time> {
    field.as_ref().map(|time| time.0.as_second())
}
