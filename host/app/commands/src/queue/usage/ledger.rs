//! Sums usage records by period, queue and user.

use anyhow::{Result, bail, ensure};
use jiff::civil::Date;
use jiff::{Timestamp, ToSpan};
use orlop_batch::{Hours, UsageRecord};
use orlop_dashboard::queues::{charges, date_of};
use serde::Serialize;
use std::collections::BTreeMap;

/// Usage that is older than this many days is listed under the first day of its month.
const DAILY_DAYS: i64 = 62;

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dimension {
    Queue,
    User,
    Day,
    Month,
    Year,
}

#[derive(Debug)]
pub(super) struct Query {
    period: Option<Dimension>,
    by_queue: bool,
    by_user: bool,
    from: Option<Date>,
    to: Option<Date>,
}

#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// The names of the fields that the rows have besides `hours`.
    #[serde(skip)]
    pub(super) columns: Vec<&'static str>,
    pub(super) from: Option<Date>,
    pub(super) to: Option<Date>,
    pub(super) rows: Vec<Row>,
    pub(super) total: Hours,
    pub(super) notes: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Row {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) period: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) queue: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) user: Option<String>,
    pub(super) hours: Hours,
}

impl Query {
    pub(super) fn new(by: &[Dimension], from: Option<Date>, to: Option<Date>) -> Result<Self> {
        let mut periods =
            [Dimension::Day, Dimension::Month, Dimension::Year].into_iter().filter(|it| by.contains(it));
        let period = periods.next();
        ensure!(periods.next().is_none(), "--by can have only one of day, month and year");
        if let Some((from, to)) = from.zip(to) {
            ensure!(from <= to, "--from {from} is after --to {to}");
        }
        Ok(Self {
            period,
            by_queue: by.contains(&Dimension::Queue),
            by_user: by.contains(&Dimension::User),
            from,
            to,
        })
    }

    /// Fails if the range divides usage that is known only by month.
    pub(super) fn report(&self, records: &[UsageRecord], now: Timestamp) -> Result<Report> {
        // This host's clock may be behind the scheduler's.
        let latest = records.iter().map(|record| record.as_of).fold(now, Timestamp::max);
        let last_monthly = date_of(latest).checked_sub((DAILY_DAYS + 1).days())?;
        let (from, to) = (self.from.unwrap_or(Date::MIN), self.to.unwrap_or(Date::MAX));
        let mut sums = BTreeMap::<_, Hours>::new();
        let (mut total, mut has_ranges) = (Hours::new(), false);
        for record in records {
            for day in charges(record, now) {
                // The days that the entry may cover.
                let (first, last) = match day.date <= last_monthly {
                    true => (day.date.first_of_month(), day.date.last_of_month().min(last_monthly)),
                    false => (day.date, day.date),
                };
                if last < from || first > to {
                    continue;
                }
                if first < from || last > to {
                    let (flag, inside, outside) = match first < from {
                        true => ("--from", first, last.tomorrow()?),
                        false => ("--to", last, first.yesterday()?),
                    };
                    bail!(
                        "usage that is older than {DAILY_DAYS} days is kept only by month, so {first} to {last} cannot be \
                         divided; use {flag} {inside} or {flag} {outside}"
                    );
                }
                has_ranges |= first != last && self.period == Some(Dimension::Day);
                let (queue, user) =
                    (self.by_queue.then_some(&record.queue), self.by_user.then_some(&record.user));
                let sum = sums.entry((self.period_of(first, last), queue, user)).or_default();
                for (name, hours) in &day.hours {
                    *sum.entry(name.clone()).or_default() += hours;
                    *total.entry(name.clone()).or_default() += hours;
                }
            }
        }
        let rows = sums.into_iter().map(|((period, queue, user), hours)| Row {
            period,
            queue: queue.cloned(),
            user: user.cloned(),
            hours,
        });
        let rows: Vec<Row> = rows.collect();
        let columns = [("period", self.period.is_some()), ("queue", self.by_queue), ("user", self.by_user)];
        let columns = columns.into_iter().filter_map(|(name, is_shown)| is_shown.then_some(name)).collect();
        let mut notes = Vec::new();
        if rows.is_empty() {
            notes.push("No usage found.".to_owned());
        } else if has_ranges {
            notes.push(format!(
                "Usage up to {last_monthly} is kept only by month, so its rows cover several days."
            ));
        }
        Ok(Report { columns, from: self.from, to: self.to, rows, total, notes })
    }

    fn period_of(&self, first: Date, last: Date) -> Option<String> {
        Some(match self.period? {
            Dimension::Year => first.strftime("%Y").to_string(),
            Dimension::Month => first.strftime("%Y-%m").to_string(),
            _ if first == last => first.to_string(),
            _ => format!("{first}..{last}"),
        })
    }
}
