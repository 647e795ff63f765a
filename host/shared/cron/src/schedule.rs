//! Parses a schedule and computes its next run.

use crate::field::{self, Bits, STAR, has};
use crate::{ScheduleError, time_zone};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use orlop_apimachinery::duration;

/// A schedule in its time zone.
#[derive(Clone, Debug)]
pub struct Schedule {
    rule: Rule,
    zone: TimeZone,
}

#[derive(Clone, Debug)]
enum Rule {
    /// Runs this many seconds after the previous run.
    Every(i64),
    /// Runs whenever the local time matches the fields.
    Fields { minute: Bits, hour: Bits, day: Bits, month: Bits, weekday: Bits },
}

/// Predefined schedules and their equivalent fields.
const DESCRIPTORS: [(&str, &str); 7] = [
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];

/// A schedule that does not run within this many years is treated as never running.
const MAX_YEARS: i16 = 5;

impl Schedule {
    /// Parses five fields or a descriptor such as `@daily`. A `TZ=zone ` or `CRON_TZ=zone ` prefix sets the time zone,
    /// which defaults to UTC.
    ///
    /// # Errors
    /// [`ScheduleError`]
    pub fn parse(text: &str) -> Result<Self, ScheduleError> {
        if text.is_empty() {
            return Err(ScheduleError::Empty);
        }
        let Some(zoned) = text.strip_prefix("TZ=").or_else(|| text.strip_prefix("CRON_TZ=")) else {
            return Ok(Self { rule: rule(text)?, zone: TimeZone::UTC });
        };
        let (name, rest) = zoned.split_once(' ').ok_or(ScheduleError::OnlyTimeZone)?;
        let zone = time_zone(name).map_err(ScheduleError::TimeZone)?;
        Ok(Self { rule: rule(rest.trim())?, zone })
    }

    /// Returns the same schedule in another time zone.
    #[must_use]
    pub fn in_zone(self, zone: TimeZone) -> Self {
        Self { zone, ..self }
    }

    /// Returns the first run after `after`, or `None` if there is none within five years, as for February 31.
    ///
    /// When daylight saving time changes, a skipped local time does not run, and a repeated one runs twice.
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
        let mut local = self.zone.to_datetime(at);
        let last = local.year().saturating_add(MAX_YEARS);
        while local.year() <= last {
            at = if !has(month, local.month()) {
                self.start_of_day(local.last_of_month())?
            } else if !is_due_on(&local, day, weekday) {
                self.start_of_day(local)?
            } else if !has(hour, local.hour()) {
                in_minutes(at, 60 - i64::from(local.minute()))?
            } else if !has(minute, local.minute()) {
                let is_last = (minute & !STAR) >> local.minute() == 0;
                in_minutes(at, if is_last { 60 - i64::from(local.minute()) } else { 1 })?
            } else {
                return Some(at);
            };
            local = self.zone.to_datetime(at);
        }
        None
    }

    /// Returns the start of the day after `day`. That is not midnight if daylight saving time skips midnight.
    fn start_of_day(&self, day: DateTime) -> Option<Timestamp> {
        self.zone.to_timestamp(day.date().tomorrow().ok()?.to_datetime(jiff::civil::Time::midnight())).ok()
    }
}

/// If both day fields are restricted, either may match. If one is a star, the other decides.
fn is_due_on(local: &DateTime, day: Bits, weekday: Bits) -> bool {
    let by_day = has(day, local.day());
    let by_weekday = has(weekday, local.weekday().to_sunday_zero_offset());
    if (day | weekday) & STAR == 0 { by_day || by_weekday } else { by_day && by_weekday }
}

fn rule(text: &str) -> Result<Rule, ScheduleError> {
    if text.starts_with('@') {
        if let Some(every) = text.strip_prefix("@every ") {
            let nanoseconds = duration::parse(every)
                .map_err(|cause| ScheduleError::Duration { schedule: text.to_owned(), cause })?;
            return Ok(Rule::Every((nanoseconds / 1_000_000_000).max(1)));
        }
        let named = DESCRIPTORS.iter().find(|(name, _)| *name == text);
        return named.map_or_else(
            || Err(ScheduleError::Descriptor { descriptor: text.to_owned() }),
            |(_, fields)| rule(fields),
        );
    }
    let fields: Vec<&str> = text.split_whitespace().collect();
    let [minute, hour, day, month, weekday] = fields.as_slice() else {
        return Err(ScheduleError::FieldCount {
            fields: fields.iter().map(|&field| field.to_owned()).collect(),
        });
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
