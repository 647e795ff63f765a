//! `orlop queue list`

use super::{Format, Scope, cell};
use crate::cli::terminal::{self, Block};
use anyhow::Result;
use jiff::Timestamp;
use orlop_batch::JobPhase;
use orlop_dashboard::queues::{Job, QueueTree, relative};
use serde::Serialize;

#[derive(clap::Args, Debug)]
pub(crate) struct ListArgs {
    /// List the jobs of all namespaces
    #[arg(long, short = 'A', conflicts_with = "namespace")]
    all_namespaces: bool,
    /// List only the jobs of this queue and its descendants
    #[arg(long, value_name = "NAME")]
    queue: Option<String>,
    /// List only the jobs of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Output format
    #[arg(long, short, value_name = "FORMAT", default_value = "text")]
    output: Format,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Serialize)]
struct Listing<'a> {
    jobs: &'a [Job],
}

pub(super) async fn run(args: &ListArgs) -> Result<()> {
    let (api, namespace) = args.scope.connect().await?;
    let tree = if args.queue.is_some() { api.tree().await? } else { QueueTree::default() };
    let queues = args.queue.as_deref().map(|name| tree.selected_by(name));
    let is_wanted = |job: &Job| {
        queues.as_ref().is_none_or(|queues| queues.contains(&*job.status.queue))
            && args.user.as_ref().is_none_or(|user| *user == job.status.user)
    };
    let mut jobs = api.jobs(if args.all_namespaces { "" } else { &namespace }, is_wanted).await?;
    jobs.sort_unstable_by(|a, b| a.plan_order().cmp(&b.plan_order()));
    match args.output {
        Format::Json => terminal::print(&terminal::json(&Listing { jobs: &jobs })?),
        Format::Text if jobs.is_empty() => {
            let place =
                if args.all_namespaces { String::new() } else { format!(" in namespace {namespace}") };
            match args.queue.as_deref().filter(|name| tree.subtree(name).is_empty()) {
                Some(name) => eprintln!("No jobs found{place}, and there is no queue {name:?}."),
                None => eprintln!("No jobs found{place}."),
            }
            Ok(())
        }
        Format::Text => {
            terminal::print(&terminal::join(&[table(&jobs, args.all_namespaces, Timestamp::now())]))
        }
    }
}

fn table(jobs: &[Job], with_namespace: bool, now: Timestamp) -> Block {
    let head = ["NAMESPACE", "NAME", "QUEUE", "USER", "PHASE", "POSITION", "START", "TIME LIMIT", "REASON"];
    let skipped = usize::from(!with_namespace);
    let row = |job: &Job| {
        let status = &job.status;
        let start = match status.phase {
            JobPhase::Waiting => status.expected_start_time.map(|start| start.max(now)),
            JobPhase::Running | JobPhase::Terminating => status.start_time,
            JobPhase::Held | JobPhase::Blocked | JobPhase::Finished => None,
        };
        let cells = [
            job.namespace.clone(),
            job.name.clone(),
            cell(Some(&status.queue)),
            cell(Some(&status.user)),
            format!("{:?}", status.phase),
            cell(status.position),
            cell(start.map(|start| relative(start, now))),
            cell(status.time_limit),
            cell(Some(&status.reason)),
        ];
        cells.into_iter().skip(skipped).collect()
    };
    terminal::table(&head[skipped..], jobs.iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn start_is_the_actual_or_the_expected_time() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let jobs = [
            (
                "a",
                json!({"phase": "Running", "user": "eve\u{1b}[2J", "startTime": at(10), "timeLimit": "1h"}),
            ),
            ("b", json!({"position": 1, "expectedStartTime": at(4000), "reason": "Resources"})),
            ("c", json!({"position": 2, "expectedStartTime": at(90)})),
        ]
        .map(|(name, status)| {
            serde_json::from_value(json!({"metadata": {"name": name}, "status": status})).unwrap()
        });
        let expected = [
            "NAME   QUEUE   USER      PHASE     POSITION   START       TIME LIMIT   REASON",
            "a      -       eve [2J   Running   -          1m30s ago   1h           -",
            "b      -       -         Waiting   1          in 1h5m     -            Resources",
            "c      -       -         Waiting   2          now         -            -",
        ];
        assert_eq!(table(&jobs, false, at(100)), expected);
    }
}
