//! Reports the resource hours of queues and users.

mod ledger;

use crate::dashboard;
use crate::records::{self, is_forbidden};
use anyhow::{Result, ensure};
use jiff::Timestamp;
pub use ledger::{Dimension, Query, Report, Row};
use orlop_client::HttpsClient;

/// Selects the usage to include.
#[derive(Clone, Copy, Debug)]
pub struct Filter<'a> {
    /// Only this queue and its descendants.
    pub queue: Option<&'a str>,
    pub user: Option<&'a str>,
}

/// A user who may not list QueueUsages gets only their own usage, with a note.
pub async fn read(client: &HttpsClient, query: &Query, filter: Filter<'_>) -> Result<Report> {
    let mut note = None;
    let mut records = match records::usage(client).await {
        Err(error) if is_forbidden(&error) => {
            let own = dashboard::own_usage(client, "").await?;
            ensure!(
                filter.user.is_none_or(|user| user == own.user),
                "you may see only the usage of {}; ask an administrator for the report or for permission to list \
                 QueueUsages",
                own.user
            );
            note = Some(format!("Only the usage of {} is included.", own.user));
            own.records
        }
        all => all?,
    };

    if let Some(name) = filter.queue {
        let tree = records::tree(client).await?;
        let queues = tree.selected_by(name);
        records.retain(|record| queues.contains(&*record.queue));
        let is_known = !records.is_empty() || !tree.subtree(name).is_empty();
        ensure!(
            is_known,
            "there is no queue {name:?}, and no usage for it; `orlop queue tree` lists all queues"
        );
    }
    records.retain(|record| filter.user.is_none_or(|user| user == record.user));

    let mut report = query.report(&records, Timestamp::now())?;
    report.notes.extend(note);
    Ok(report)
}
