//! `orlop queue tree`

use super::{Scope, cell};
use crate::terminal::{self, Block, printable};
use crate::{Effect, Output};
use anyhow::Result;
use orlop_batch::unit;
use orlop_dashboard::queues::{Queue, amounts};
use orlop_queue_admin::records;
use orlop_queue_admin::tree::{self, Overview};
use orlop_responses::queues::{BudgetUse, ClusterCapacity, ResourceCapacity};
use serde_json::json;

/// The number of namespaces in a cell.
const MAX_NAMESPACES: usize = 3;
/// The number of users that the table shows for a budget.
const MAX_USERS: usize = 5;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Unless you may list QueueUsages, a shared budget's use is shown only if you or the namespace use its queue."
)]
pub(crate) struct TreeArgs {
    /// Show only this queue and its descendants
    #[arg(value_name = "QUEUE")]
    queue: Option<String>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    scope: Scope,
}

pub(super) async fn run(args: &TreeArgs) -> Result<()> {
    let (client, namespace) = args.scope.connect(Effect::Read).await?;
    let tree = records::tree(&client).await?;
    let Overview { queues, budgets, capacity } =
        tree::overview(&client, &tree, args.queue.as_deref(), &namespace, warn).await?;

    args.output.print(&json!({"queues": queues, "budgets": budgets, "capacity": capacity}), || {
        if queues.is_empty() {
            eprintln!("No queues found. An administrator creates them as BatchQueue objects.");
            return Ok(());
        }

        let broken = queues.iter().filter(|queue| !queue.problem.is_empty());
        let problems =
            broken.map(|queue| printable(&format!("{} is not ready: {}", queue.name, queue.problem)));
        terminal::print(&terminal::join(&[
            queue_table(queues),
            problems.collect(),
            capacity.as_ref().map(capacity_table).unwrap_or_default(),
            budget_table(&budgets),
        ]))
    })
}

/// Reports a missing part of the output. The queues are still worth showing.
fn warn(error: &anyhow::Error) {
    eprintln!("{}", printable(&format!("warning: {error:#}")));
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
            cell(Some(amounts(&spec.user_limit, ","))),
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
        "USER LIMIT",
        "MAX TIME",
        "NAMESPACES",
    ];
    terminal::table(&head, queues.iter().map(row).collect())
}

fn capacity_table(capacity: &ClusterCapacity) -> Block {
    let row = |(name, capacity): (&String, &ResourceCapacity)| {
        let rounded = |amount: f64| (amount * 100.0).round() / 100.0;
        let show = |amount: f64| match unit(name) == unit("memory") {
            true => format!("{}Gi", rounded(amount / unit(name))),
            false => rounded(amount).to_string(),
        };
        vec![name.clone(), show(capacity.total), show(capacity.free), show(capacity.free_on_one_node)]
    };
    terminal::table(
        &["RESOURCE", "TOTAL", "FREE", "FREE ON ONE NODE"],
        capacity.resources.iter().map(row).collect(),
    )
}

fn budget_table(budgets: &[BudgetUse]) -> Block {
    let mut rows = Vec::new();
    for BudgetUse { queue, budget, renews, used, used_by_user } in budgets {
        let mut row = |user: &str, [used, left]: [String; 2]| {
            rows.push(vec![
                queue.clone(),
                budget.resource.clone(),
                format!("{:?}", budget.period),
                user.to_owned(),
                budget.hours.to_string(),
                used,
                left,
                renews.to_string(),
            ]);
        };
        let balance = |used: f64| {
            let left = format!("{:.2}", (budget.hours - used).max(0.0));
            match budget.hours > 0.0 {
                true => [format!("{used:.2} ({:.0}%)", (100.0 * used / budget.hours).floor()), left],
                false => [format!("{used:.2}"), left],
            }
        };

        let everyone = if budget.per_user { "<each>" } else { "<all>" };
        match (used, used_by_user) {
            (Some(used), _) => row(if budget.per_user { "<you>" } else { everyone }, balance(*used)),
            (None, None) => row(everyone, ["<unknown>"; 2].map(str::to_owned)),
            (None, Some(users)) if users.is_empty() => row(everyone, balance(0.0)),
            (None, Some(users)) => {
                let mut users: Vec<_> = users.iter().collect();
                users.sort_by(|a, b| b.1.total_cmp(a.1));
                users.iter().take(MAX_USERS).for_each(|(user, used)| row(user, balance(**used)));

                if let Some((_, most)) = users.get(MAX_USERS) {
                    let [used, left] = balance(**most);
                    let others = format!("<{} more>", users.len() - MAX_USERS);
                    row(&others, [format!("at most {used}"), format!("at least {left}")]);
                }
            }
        }
    }
    terminal::table(&["QUEUE", "BUDGET", "PERIOD", "USER", "HOURS", "USED", "LEFT", "RENEWS"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_batch::UsageRecord;
    use orlop_dashboard::queues::{QueueTree, budgets};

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
        let table = |records| budget_table(&budgets(&tree, records, now).unwrap());
        let expected = [
            "QUEUE   BUDGET   PERIOD   USER    HOURS   USED          LEFT    RENEWS",
            "lab     cpu      Month    <all>   100     35.00 (35%)   65.00   2027-01-01",
            "lab     cpu      Month    bob     40      30.00 (75%)   10.00   2027-01-01",
            "lab     cpu      Month    ann     40      5.00 (12%)    35.00   2027-01-01",
        ];
        assert_eq!(table(Some(&records)), expected);
        assert_eq!(
            table(None)[2],
            "lab     cpu      Month    <each>   40      <unknown>   <unknown>   2027-01-01"
        );
    }
}
