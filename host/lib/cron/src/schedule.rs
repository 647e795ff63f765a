//! A schedule, and when it is due next.

use crate::field::{self, Bits, STAR, has};
use crate::{duration, time_zone};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use std::fmt;

/// Why a schedule cannot be read, in upstream's words. Final: its author must repair it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduleError(String);

impl fmt::Display for ScheduleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ScheduleError {}

/// A schedule in its time zone.
#[derive(Clone, Debug)]
pub struct Schedule {
    rule: Rule,
    zone: TimeZone,
}

#[derive(Clone, Debug)]
enum Rule {
    /// So many seconds after the last time.
    Every(i64),
    /// Whenever the clock shows one of these.
    Fields { minute: Bits, hour: Bits, day: Bits, month: Bits, weekday: Bits },
}

/// Schedules that have a name, as their fields.
const NAMED: [(&str, &str); 7] = [
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];

/// A schedule that is not due within so many years never is.
const YEARS: i16 = 5;

impl Schedule {
    /// Reads a schedule: five fields or a name, after `TZ=zone ` or `CRON_TZ=zone ` where it has one of its own. Others are
    /// in UTC.
    ///
    /// # Errors
    /// [`ScheduleError`]
    pub fn parse(text: &str) -> Result<Self, ScheduleError> {
        if text.is_empty() {
            return Err(ScheduleError("empty spec string".into()));
        }
        let Some(zoned) = text.strip_prefix("TZ=").or_else(|| text.strip_prefix("CRON_TZ=")) else {
            return Ok(Self { rule: rule(text).map_err(ScheduleError)?, zone: TimeZone::UTC });
        };
        let Some((name, rest)) = zoned.split_once(' ') else {
            return Err(ScheduleError(
                "invalid schedule format: nothing follows the name of the time zone".into(),
            ));
        };
        let zone = time_zone(name)
            .map_err(|error| ScheduleError(format!("provided bad location {name}: {error}")))?;
        Ok(Self { rule: rule(rest.trim()).map_err(ScheduleError)?, zone })
    }

    /// The same in another time zone.
    #[must_use]
    pub fn in_zone(self, zone: TimeZone) -> Self {
        Self { zone, ..self }
    }

    /// The first time after `after`; `None` where there is none within five years, as on the 31st of February.
    ///
    /// A time that the clock skips is passed over, and one that it shows twice comes twice.
    #[must_use]
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        let second = after.as_second();
        let Rule::Fields { minute, hour, day, month, weekday } = self.rule else {
            let Rule::Every(delay) = self.rule else { return None };
            return Timestamp::from_second(second.checked_add(delay)?).ok();
        };
        let in_minutes =
            |at: Timestamp, minutes: i64| Timestamp::from_second(at.as_second() + minutes * 60).ok();
        let mut at = Timestamp::from_second(second - second.rem_euclid(60) + 60).ok()?;
        let mut shown = self.zone.to_datetime(at);
        let last = shown.year().saturating_add(YEARS);
        while shown.year() <= last {
            at = if !has(month, shown.month()) {
                self.start_of_day(shown.last_of_month())?
            } else if !is_due_on(&shown, day, weekday) {
                self.start_of_day(shown)?
            } else if !has(hour, shown.hour()) {
                in_minutes(at, 60 - i64::from(shown.minute()))?
            } else if !has(minute, shown.minute()) {
                let is_last = (minute & !STAR) >> shown.minute() == 0;
                in_minutes(at, if is_last { 60 - i64::from(shown.minute()) } else { 1 })?
            } else {
                return Some(at);
            };
            shown = self.zone.to_datetime(at);
        }
        None
    }

    /// When the day after `day` begins, which is not midnight where the clock skips it.
    fn start_of_day(&self, day: DateTime) -> Option<Timestamp> {
        self.zone.to_timestamp(day.date().tomorrow().ok()?.to_datetime(jiff::civil::Time::midnight())).ok()
    }
}

/// With both fields of days restricted, one is enough; a star leaves the decision to the other.
fn is_due_on(shown: &DateTime, day: Bits, weekday: Bits) -> bool {
    let by_day = has(day, shown.day());
    let by_weekday = has(weekday, shown.weekday().to_sunday_zero_offset());
    if (day | weekday) & STAR == 0 { by_day || by_weekday } else { by_day && by_weekday }
}

fn rule(text: &str) -> Result<Rule, String> {
    if text.starts_with('@') {
        if let Some(every) = text.strip_prefix("@every ") {
            let nanoseconds = duration::parse(every)
                .map_err(|error| format!("failed to parse duration {text}: {error}"))?;
            return Ok(Rule::Every((nanoseconds / 1_000_000_000).max(1)));
        }
        let named = NAMED.iter().find(|(name, _)| *name == text);
        return named
            .map_or_else(|| Err(format!("unrecognized descriptor: {text}")), |(_, fields)| rule(fields));
    }
    let fields: Vec<&str> = text.split_whitespace().collect();
    let [minute, hour, day, month, weekday] = fields.as_slice() else {
        return Err(format!("expected exactly 5 fields, found {}: [{}]", fields.len(), fields.join(" ")));
    };
    Ok(Rule::Fields {
        minute: field::parse(minute, &field::MINUTE)?,
        hour: field::parse(hour, &field::HOUR)?,
        day: field::parse(day, &field::DAY)?,
        month: field::parse(month, &field::MONTH)?,
        weekday: field::parse(weekday, &field::WEEKDAY)?,
    })
}

#[cfg(test)]
mod tests;
