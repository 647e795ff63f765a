//! Reads the hierarchy of queues with their budgets, and the cluster's free capacity.

use crate::dashboard;
use crate::records::{self, is_forbidden};
use anyhow::{Error, Result, ensure};
use jiff::Timestamp;
use orlop_client::HttpsClient;
use orlop_dashboard::queues::{Queue, QueueTree, budgets};
use orlop_responses::queues::{BudgetUse, ClusterCapacity};

pub struct Overview<'a> {
    /// Each queue is followed by its descendants.
    pub queues: &'a [Queue],
    pub budgets: Vec<BudgetUse>,
    /// `None` if it cannot be read.
    pub capacity: Option<ClusterCapacity>,
}

/// Describes the queue `root` and its descendants, or all queues. `warn` gets the reason for each missing part.
pub async fn overview<'a>(
    client: &HttpsClient,
    tree: &'a QueueTree,
    root: Option<&str>,
    namespace: &str,
    warn: fn(&Error),
) -> Result<Overview<'a>> {
    let queues = root.map_or(tree.queues(), |name| tree.subtree(name));
    if let Some(name) = root {
        ensure!(!queues.is_empty(), "there is no queue {name:?}; `orlop queue tree` lists all queues");
    }

    let mut budgets = Vec::new();
    if queues.iter().any(|queue| !queue.spec.budgets.is_empty()) {
        budgets = read_budgets(client, tree, namespace, warn).await?;
        budgets.retain(|budget| queues.iter().any(|queue| queue.name == budget.queue));
    }

    let capacity = dashboard::capacity(client).await.inspect_err(warn).ok();
    Ok(Overview { queues, budgets, capacity })
}

async fn read_budgets(
    client: &HttpsClient,
    tree: &QueueTree,
    namespace: &str,
    warn: fn(&Error),
) -> Result<Vec<BudgetUse>> {
    let records = match records::usage(client).await {
        Err(error) if is_forbidden(&error) => {
            match dashboard::own_usage(client, namespace).await.inspect_err(warn) {
                Ok(own) => return Ok(own.budgets),
                Err(_) => None,
            }
        }
        all => Some(all?),
    };
    Ok(budgets(tree, records.as_deref(), Timestamp::now())?)
}
