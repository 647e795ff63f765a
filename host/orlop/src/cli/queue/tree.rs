//! `orlop queue tree`

use super::api::{Api, is_forbidden};
use super::usage::ledger::{charges, date_of};
use super::{Format, cell};
use crate::cli::ApiAccess;
use crate::cli::terminal::{self, Block, printable};
use anyhow::{Result, ensure};
use jiff::civil::Date;
use jiff::{Timestamp, ToSpan};
use orlop_batch::{Budget, Period, UsageRecord};
use orlop_dashboard::queues::{Queue, QueueTree, amounts};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;

/// The number of namespaces in a cell.
const MAX_NAMESPACES: usize = 3;
/// The number of users that the table shows for a budget.
const MAX_USERS: usize = 5;

#[derive(clap::Args, Debug)]
#[command(after_help = "The used part of a budget is shown only if you may list QueueUsages.")]
pub(crate) struct TreeArgs {
    /// Show only this queue and its descendants
    #[arg(value_name = "QUEUE")]
    queue: Option<String>,
    /// Output format
    #[arg(long, short, value_name = "FORMAT", default_value = "text")]
    output: Format,
    #[command(flatten)]
    api: ApiAccess,
}

/// A budget in its current period.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct BudgetUse<'a> {
    queue: &'a str,
    #[serde(flatten)]
    budget: &'a Budget,
    renews: Date,
    /// `None` if the user may not read usage.
    used_by_user: Option<BTreeMap<&'a str, f64>>,
}

pub(super) async fn run(args: &TreeArgs) -> Result<()> {
    let api = Api::connect(&args.api).await?;
    let tree = api.tree().await?;
    let queues = args.queue.as_deref().map_or(tree.queues(), |name| tree.subtree(name));
    if let Some(name) = &args.queue {
        ensure!(!queues.is_empty(), "there is no queue {name:?}; `orlop queue tree` lists all queues");
    }
    let records = match queues.iter().any(|queue| !queue.spec.budgets.is_empty()) {
        true => api
            .usage()
            .await
            .map(Some)
            .or_else(|error| if is_forbidden(&error) { Ok(None) } else { Err(error) })?,
        false => None,
    };
    let budgets = budgets(&tree, queues, records.as_deref(), Timestamp::now())?;
    match args.output {
        Format::Json => terminal::print(&terminal::json(&json!({"queues": queues, "budgets": budgets}))?),
        Format::Text if queues.is_empty() => {
            eprintln!("No queues found. An administrator creates them as BatchQueue objects.");
            Ok(())
        }
        Format::Text => {
            let broken = queues.iter().filter(|queue| !queue.problem.is_empty());
            let problems =
                broken.map(|queue| printable(&format!("{} is not ready: {}", queue.name, queue.problem)));
            terminal::print(&terminal::join(&[
                queue_table(queues),
                problems.collect(),
                budget_table(&budgets),
            ]))
        }
    }
}

fn queue_table(queues: &[Queue]) -> Block {
    let top = queues.first().map_or(0, |queue| queue.depth);
    let row = |queue: &Queue| {
        let Queue { name, depth, state, spec, status, .. } = queue;
        let mut namespaces = spec.namespaces[..spec.namespaces.len().min(MAX_NAMESPACES)].join(",");
        if spec.namespaces.len() > MAX_NAMESPACES {
            namespaces += &format!(" +{}", spec.namespaces.len() - MAX_NAMESPACES);
        }
        vec![
            "  ".repeat(depth - top) + name,
            state.clone(),
            spec.weight.unwrap_or(1).to_string(),
            status.running.to_string(),
            status.waiting.to_string(),
            cell(Some(amounts(&queue.allocated(), ","))),
            cell(Some(amounts(&spec.guaranteed, ","))),
            cell(Some(amounts(&spec.limit, ","))),
            cell(spec.max_time_limit),
            cell(Some(namespaces)),
        ]
    };
    let head = [
        "QUEUE",
        "STATE",
        "WEIGHT",
        "RUNNING",
        "WAITING",
        "ALLOCATED",
        "GUARANTEED",
        "LIMIT",
        "MAX TIME",
        "NAMESPACES",
    ];
    terminal::table(&head, queues.iter().map(row).collect())
}

/// Returns the first day of the period that contains `today`, and of the next one.
fn bounds(period: Period, today: Date) -> Result<(Date, Date)> {
    let (first, length) = match period {
        Period::Day => (today, 1.day()),
        Period::Week => (today.checked_sub(today.weekday().to_monday_zero_offset().days())?, 1.week()),
        Period::Month => (today.first_of_month(), 1.month()),
        Period::Quarter => (Date::new(today.year(), (today.month() - 1) / 3 * 3 + 1, 1)?, 3.months()),
        Period::Year => (today.first_of_year(), 1.year()),
    };
    Ok((first, first.checked_add(length)?))
}

fn budgets<'a>(
    tree: &QueueTree,
    queues: &'a [Queue],
    records: Option<&'a [UsageRecord]>,
    now: Timestamp,
) -> Result<Vec<BudgetUse<'a>>> {
    let mut all = Vec::new();
    for (queue, budget) in
        queues.iter().flat_map(|queue| queue.spec.budgets.iter().map(move |it| (queue, it)))
    {
        let (first, renews) = bounds(budget.period, date_of(now))?;
        let covered = tree.selected_by(&queue.name);
        let used_by_user = records.map(|records| {
            let mut used = BTreeMap::new();
            for record in records.iter().filter(|record| covered.contains(&*record.queue)) {
                let days = charges(record, now).filter(|day| day.date >= first);
                for hours in days.filter_map(|day| day.hours.get(&budget.resource).copied()) {
                    *used.entry(record.user.as_str()).or_default() += hours;
                }
            }
            used
        });
        all.push(BudgetUse { queue: &queue.name, budget, renews, used_by_user });
    }
    Ok(all)
}

fn budget_table(budgets: &[BudgetUse<'_>]) -> Block {
    let mut rows = Vec::new();
    for BudgetUse { queue, budget, renews, used_by_user } in budgets {
        let mut row = |user: &str, used: String| {
            let (period, hours) = (format!("{:?}", budget.period), budget.hours.to_string());
            rows.push(vec![
                (*queue).to_owned(),
                budget.resource.clone(),
                period,
                user.to_owned(),
                hours,
                used,
                renews.to_string(),
            ]);
        };
        let share = |used: f64| match budget.hours > 0.0 {
            true => format!("{used:.2} ({:.0}%)", (100.0 * used / budget.hours).floor()),
            false => format!("{used:.2}"),
        };
        let everyone = if budget.per_user { "<each>" } else { "<all>" };
        match used_by_user {
            None => row(everyone, "<unknown>".to_owned()),
            Some(used) if !budget.per_user || used.is_empty() => {
                row(everyone, share(used.values().fold(0.0, |sum, hours| sum + hours)));
            }
            Some(used) => {
                let mut users: Vec<_> = used.iter().collect();
                users.sort_by(|a, b| b.1.total_cmp(a.1));
                users.iter().take(MAX_USERS).for_each(|(user, used)| row(user, share(**used)));
                if let Some((_, most)) = users.get(MAX_USERS) {
                    row(&format!("<{} more>", users.len() - MAX_USERS), format!("at most {}", share(**most)));
                }
            }
        }
    }
    terminal::table(&["QUEUE", "BUDGET", "PERIOD", "USER", "HOURS", "USED", "RENEWS"], rows)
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

    #[test]
    fn a_budget_counts_the_descendants_in_its_period() {
        let spec = json!({"budgets": [{"resource": "cpu", "hours": 100}, {"resource": "cpu", "hours": 40, "perUser": true}]});
        let queues = json!([{"metadata": {"name": "lab"}, "spec": spec}, {"metadata": {"name": "gpu"}, "spec": {"parent": "lab"}}]);
        let tree = QueueTree::new(serde_json::from_value::<Vec<Queue>>(queues).unwrap());
        let day = |date: &str, cpu: u32| json!({"date": date, "hours": {"cpu": cpu}});
        let records: Vec<UsageRecord> = serde_json::from_value(json!([
            {"queue": "gpu", "user": "bob", "days": [day("2026-11-30", 99), day("2026-12-01", 30)]},
            {"queue": "lab", "user": "ann", "days": [day("2026-12-02", 5)]},
            {"queue": "other", "user": "ann", "days": [day("2026-12-02", 99)]},
        ]))
        .unwrap();
        let now = "2026-12-27T00:00:00Z".parse().unwrap();
        let table = |records| budget_table(&budgets(&tree, tree.queues(), records, now).unwrap());
        let expected = [
            "QUEUE   BUDGET   PERIOD   USER    HOURS   USED          RENEWS",
            "lab     cpu      Month    <all>   100     35.00 (35%)   2027-01-01",
            "lab     cpu      Month    bob     40      30.00 (75%)   2027-01-01",
            "lab     cpu      Month    ann     40      5.00 (12%)    2027-01-01",
        ];
        assert_eq!(table(Some(&records)), expected);
        assert_eq!(table(None)[2], "lab     cpu      Month    <each>   40      <unknown>   2027-01-01");
    }
}
