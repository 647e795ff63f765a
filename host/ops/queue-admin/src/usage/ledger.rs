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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dimension {
    Queue,
    User,
    Day,
    Month,
    Year,
}

#[derive(Debug)]
pub struct Query {
    period: Option<Dimension>,
    by_queue: bool,
    by_user: bool,
    from: Option<Date>,
    to: Option<Date>,
}

#[derive(Debug, Serialize)]
pub struct Report {
    /// The names of the fields that the rows have besides `hours`.
    #[serde(skip)]
    pub columns: Vec<&'static str>,
    pub from: Option<Date>,
    pub to: Option<Date>,
    pub rows: Vec<Row>,
    pub total: Hours,
    pub notes: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct Row {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub period: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    pub hours: Hours,
}

impl Query {
    pub fn new(by: &[Dimension], from: Option<Date>, to: Option<Date>) -> Result<Self> {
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
    pub fn report(&self, records: &[UsageRecord], now: Timestamp) -> Result<Report> {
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

#[cfg(test)]
mod tests {
    use super::Dimension::{Day, Queue, Year};
    use super::*;
    use serde_json::json;

    /// The first day that is kept by itself is 2026-10-26.
    const NOW: &str = "2026-12-27T06:00:00Z";

    fn report(by: &[Dimension], from: &str, to: &str) -> Result<Report> {
        let days = [("2025-12-01", 1.0), ("2026-10-01", 2.0), ("2026-10-26", 4.0), ("2026-12-02", 24.0)];
        let days = days.map(|(date, cpu)| json!({"date": date, "hours": {"cpu": cpu}}));
        let record =
            serde_json::from_value(json!({"queue": "gpu", "user": "ann", "asOf": NOW, "days": days}))?;

        Query::new(by, from.parse().ok(), to.parse().ok())?.report(&[record], NOW.parse()?)
    }

    #[test]
    fn usage_that_is_kept_by_month_is_never_reported_as_a_day() {
        let daily = report(&[Day], "2026-10-01", "2026-10-31").unwrap();
        let periods: Vec<_> = daily.rows.iter().flat_map(|row| &row.period).collect();
        assert_eq!(periods, ["2026-10-01..2026-10-25", "2026-10-26"]);
        assert!(daily.notes[0].starts_with("Usage up to 2026-10-25 is kept only by month"));
        for (from, to, advice) in [
            ("2026-10-02", "", "use --from 2026-10-01 or --from 2026-10-26"),
            ("", "2025-12-01", "use --to 2025-12-31 or --to 2025-11-30"),
        ] {
            let error = report(&[Queue], from, to).unwrap_err().to_string();
            assert!(error.ends_with(advice), "{error}");
        }
        // These ranges divide only days, or a month without usage.
        for (from, cpu) in [("2026-10-26", 28.0), ("2026-09-15", 30.0)] {
            assert_eq!(report(&[Queue], from, "").unwrap().total["cpu"], cpu);
        }
    }

    #[test]
    fn invalid_queries_are_rejected() {
        assert!(report(&[Day, Year], "", "").is_err());
        assert!(report(&[Day], "2026-02-01", "2026-01-31").is_err());
    }
}
