//! `orlop queue usage`

#[cfg(test)]
mod tests;

use super::connect;
use crate::terminal::{self, Block, printable};
use crate::{ApiAccess, Effect};
use anyhow::{Context, Result};
use jiff::civil::Date;
use orlop_batch::{Hours, unit};
use orlop_queue_admin::usage::{self, Dimension, Filter, Query, Report, Row};
use std::collections::BTreeSet;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Shows only your own usage, unless you may list QueueUsages. Dates are in UTC. Usage that is older \
                  than 62 days is kept only by month."
)]
pub(crate) struct UsageArgs {
    /// Comma-separated columns to group by, with at most one of day, month and year
    #[arg(long, value_name = "COLUMN", value_delimiter = ',', default_value = "month,queue,user")]
    by: Vec<Column>,
    /// First day, month or year to include, such as 2026-03-15, 2026-03 or 2026
    #[arg(long, value_name = "DATE", value_parser = |text: &str| days(text).map(|(first, _)| first))]
    from: Option<Date>,
    /// Last day, month or year to include
    #[arg(long, value_name = "DATE", value_parser = |text: &str| days(text).map(|(_, last)| last))]
    to: Option<Date>,
    /// Include only this queue and its descendants
    #[arg(long, value_name = "NAME")]
    queue: Option<String>,
    /// Include only this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Output format
    #[arg(long, short, value_name = "FORMAT", default_value = "text")]
    output: Format,
    #[command(flatten)]
    api: ApiAccess,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
enum Format {
    Text,
    Json,
    Yaml,
    Csv,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
enum Column {
    Queue,
    User,
    Day,
    Month,
    Year,
}

impl From<Column> for Dimension {
    fn from(column: Column) -> Self {
        match column {
            Column::Queue => Self::Queue,
            Column::User => Self::User,
            Column::Day => Self::Day,
            Column::Month => Self::Month,
            Column::Year => Self::Year,
        }
    }
}

/// Returns the first and the last day of a day, month or year.
fn days(text: &str) -> Result<(Date, Date)> {
    let (rest, last): (&str, fn(Date) -> Date) = match text.split('-').map(str::len).collect::<Vec<_>>()[..] {
        [4] => ("-01-01", Date::last_of_year),
        [4, 2] => ("-01", Date::last_of_month),
        [4, 2, 2] => ("", std::convert::identity),
        _ => anyhow::bail!("use YYYY-MM-DD, YYYY-MM or YYYY"),
    };
    let first: Date = format!("{text}{rest}").parse().ok().context("there is no such date")?;
    Ok((first, last(first)))
}

pub(super) async fn run(args: &UsageArgs) -> Result<()> {
    let by = Vec::from_iter(args.by.iter().copied().map(Dimension::from));
    let query = Query::new(&by, args.from, args.to)?;
    let client = connect(&args.api.kubeconfigs(Effect::Read).await?).await?;

    let filter = Filter { queue: args.queue.as_deref(), user: args.user.as_deref() };
    let mut report = usage::read(&client, &query, filter).await?;
    for note in &mut report.notes {
        *note = printable(note);
    }

    terminal::print(&match args.output {
        Format::Text => terminal::join(&[table(&report)]),
        Format::Json => terminal::json(&report)?,
        Format::Yaml => terminal::yaml(&report)?,
        Format::Csv => csv(&report)?,
    })?;
    report.notes.iter().for_each(|note| eprintln!("{note}"));
    Ok(())
}

/// Returns CPUs, then devices such as GPUs, then the other resources.
fn resources(report: &Report) -> Vec<&str> {
    let names: BTreeSet<&str> = report.total.keys().map(String::as_str).chain(["cpu"]).collect();
    let mut names = Vec::from_iter(names);
    names.sort_by_key(|name| (*name != "cpu", !name.contains('/')));
    names
}

fn head(report: &Report) -> Vec<String> {
    let of_resource = |name: &str| match unit(name) == unit("memory") {
        true => format!("{name} GiB-hours"),
        false if name == "pods" => "pod hours".to_owned(),
        false => format!("{name} hours"),
    };
    let labels = report.columns.iter().map(ToString::to_string);
    labels.chain(resources(report).into_iter().map(of_resource)).collect()
}

fn labels(row: &Row) -> impl Iterator<Item = &String> {
    [&row.period, &row.queue, &row.user].into_iter().flatten()
}

fn numbers(hours: &Hours, resources: &[&str], decimals: usize) -> Vec<String> {
    resources.iter().map(|name| format!("{:.decimals$}", hours.get(*name).unwrap_or(&0.0))).collect()
}

fn table(report: &Report) -> Block {
    let resources = resources(report);
    let row = |row: &Row| labels(row).cloned().chain(numbers(&row.hours, &resources, 2)).collect();
    let mut rows: Vec<Vec<String>> = report.rows.iter().map(row).collect();
    if rows.len() > 1 {
        let labels = ["TOTAL", "", ""].into_iter().take(report.columns.len()).map(str::to_owned);
        rows.push(labels.chain(numbers(&report.total, &resources, 2)).collect());
    }
    terminal::table(&head(report).iter().map(|name| name.to_uppercase()).collect::<Vec<_>>(), rows)
}

fn csv(report: &Report) -> Result<String> {
    // A spreadsheet may trim a cell before it looks for a formula.
    let text = |text: &String| orlop_simulator::csv_cell(printable(text).trim_start());
    let resources = resources(report);
    let mut writer =
        csv::WriterBuilder::new().quote_style(csv::QuoteStyle::NonNumeric).from_writer(Vec::new());
    writer.write_record(head(report).iter().map(text))?;
    for row in &report.rows {
        writer.write_record(labels(row).map(text).chain(numbers(&row.hours, &resources, 6)))?;
    }
    Ok(String::from_utf8(writer.into_inner()?)?)
}
