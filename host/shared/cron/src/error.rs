//! Errors of the schedule parser.

use crate::UnknownTimeZone;
use orlop_apimachinery::duration::DurationError;

/// The reason a schedule cannot be parsed. Not retryable: the author must correct the schedule.
///
/// The messages reach users verbatim and match upstream's, so each one includes its cause.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// The schedule is empty.
    #[error("empty spec string")]
    Empty,
    /// The schedule consists of only a `TZ=` prefix.
    #[error("invalid schedule format: nothing follows the name of the time zone")]
    OnlyTimeZone,
    /// The `TZ=` prefix names an unknown zone.
    #[error("provided bad location {}: {}", .0.0, .0)]
    TimeZone(UnknownTimeZone),
    /// The argument of `@every` is invalid.
    #[error("failed to parse duration {schedule}: {cause}")]
    Duration { schedule: String, cause: DurationError },
    /// The schedule starts with `@` but is not predefined.
    #[error("unrecognized descriptor: {descriptor}")]
    Descriptor { descriptor: String },
    /// The schedule does not have five fields.
    #[error("expected exactly 5 fields, found {}: [{}]", fields.len(), fields.join(" "))]
    FieldCount { fields: Vec<String> },
    /// A range has more than one `-`.
    #[error("too many hyphens: {range}")]
    TooManyHyphens { range: String },
    /// A range has more than one `/`.
    #[error("too many slashes: {range}")]
    TooManySlashes { range: String },
    /// A range starts below the field's minimum.
    #[error("beginning of range ({start}) below minimum ({min}): {range}")]
    BelowMinimum { start: u32, min: u32, range: String },
    /// A range ends above the field's maximum.
    #[error("end of range ({end}) above maximum ({max}): {range}")]
    AboveMaximum { end: u32, max: u32, range: String },
    /// A range starts after its end.
    #[error("beginning of range ({start}) beyond end of range ({end}): {range}")]
    Reversed { start: u32, end: u32, range: String },
    /// A range has the step 0.
    #[error("step of range should be a positive number: {range}")]
    ZeroStep { range: String },
    /// A value is neither a name nor an integer.
    #[error("failed to parse int from {text}: strconv.Atoi: parsing {text:?}: invalid syntax")]
    NotANumber { text: String },
    /// A value does not fit into 64 bits.
    #[error("failed to parse int from {text}: strconv.Atoi: parsing {text:?}: value out of range")]
    Overflow { text: String },
    /// A value is negative.
    #[error("negative number ({number}) not allowed: {text}")]
    Negative { number: i64, text: String },
}
