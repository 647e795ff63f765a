//! Counts usage up to the present, and against budgets.

use super::QueueTree;
use jiff::civil::Date;
use jiff::tz::Offset;
use jiff::{Timestamp, ToSpan};
use orlop_apimachinery::quantity::Quantity;
use orlop_batch::{Hours, Period, UsageDay, UsageRecord, unit};
use orlop_responses::queues::BudgetUse;
use std::borrow::Cow;
use std::collections::BTreeMap;

const MILLIS_PER_HOUR: i64 = 3_600_000;
const MILLIS_PER_DAY: i64 = 24 * MILLIS_PER_HOUR;

/// Returns the day in UTC.
#[must_use]
pub fn date_of(time: Timestamp) -> Date {
    Offset::UTC.to_datetime(time).date()
}

/// Returns a record's days, followed by what its running jobs have used since it was written.
pub fn charges(record: &UsageRecord, now: Timestamp) -> impl Iterator<Item = Cow<'_, UsageDay>> {
    let units = |(name, quantity): (&String, _)| {
        let scale = if name == "cpu" { 1.0 } else { unit(name) };
        Some((
            name.clone(),
            Quantity::from_value(quantity).filter(|it| it.signum() > 0)?.approximate() / scale,
        ))
    };
    let allocated: Hours = record.allocated.iter().filter_map(units).collect();
    let (mut start, end) = (record.as_of.as_millisecond(), now.as_millisecond());
    let accrued = std::iter::from_fn(move || {
        let date = date_of(
            Timestamp::from_millisecond(start).ok().filter(|_| start < end && !allocated.is_empty())?,
        );
        let length = (MILLIS_PER_DAY - start.rem_euclid(MILLIS_PER_DAY)).min(end - start);
        start += length;
        let hours = length as f64 / MILLIS_PER_HOUR as f64;
        let hours = allocated.iter().map(|(name, units)| (name.clone(), units * hours)).collect();
        Some(Cow::Owned(UsageDay { date, hours }))
    });
    record.days.iter().map(Cow::Borrowed).chain(accrued)
}

/// Returns the first day of the period that contains `today`, and of the next one.
fn bounds(period: Period, today: Date) -> Result<(Date, Date), jiff::Error> {
    let (first, length) = match period {
        Period::Day => (today, 1.day()),
        Period::Week => (today.checked_sub(today.weekday().to_monday_zero_offset().days())?, 1.week()),
        Period::Month => (today.first_of_month(), 1.month()),
        Period::Quarter => (Date::new(today.year(), (today.month() - 1) / 3 * 3 + 1, 1)?, 3.months()),
        Period::Year => (today.first_of_year(), 1.year()),
    };
    Ok((first, first.checked_add(length)?))
}

/// Returns the budgets of all queues. Without `records`, their use is unknown.
///
/// # Errors
/// A period ends after the last supported date.
pub fn budgets(
    tree: &QueueTree,
    records: Option<&[UsageRecord]>,
    now: Timestamp,
) -> Result<Vec<BudgetUse>, jiff::Error> {
    let mut all = Vec::new();
    for queue in tree.queues() {
        for budget in &queue.spec.budgets {
            let (first, renews) = bounds(budget.period, date_of(now))?;
            let covered = tree.selected_by(&queue.name);

            let mut by_user = BTreeMap::new();
            let mut total = 0.0;
            for record in records.into_iter().flatten().filter(|record| covered.contains(&*record.queue)) {
                let days = charges(record, now).filter(|day| day.date >= first);
                for hours in days.filter_map(|day| day.hours.get(&budget.resource).copied()) {
                    *by_user.entry(record.user.clone()).or_default() += hours;
                    total += hours;
                }
            }

            all.push(BudgetUse {
                queue: queue.name.clone(),
                budget: budget.clone(),
                renews,
                used: (records.is_some() && !budget.per_user).then_some(total),
                used_by_user: records.is_some().then_some(by_user),
            });
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::civil::date;

    #[test]
    fn periods_follow_the_calendar() {
        for (period, first, next) in [
            (Period::Day, date(2026, 12, 27), date(2026, 12, 28)),
            (Period::Week, date(2026, 12, 21), date(2026, 12, 28)),
            (Period::Month, date(2026, 12, 1), date(2027, 1, 1)),
            (Period::Quarter, date(2026, 10, 1), date(2027, 1, 1)),
            (Period::Year, date(2026, 1, 1), date(2027, 1, 1)),
        ] {
            assert_eq!(bounds(period, date(2026, 12, 27)).unwrap(), (first, next));
        }
    }
}
