//! `orlop queue list`

use super::{Scope, cell, task_text};
use crate::output::Format;
use crate::terminal::{self, Block};
use crate::{Effect, Output};
use anyhow::{Context, Result};
use jiff::Timestamp;
use orlop_batch::JobPhase;
use orlop_dashboard::queues::{Job, hours, relative};
use orlop_queue_admin::list::{self, JobList, Options};
use orlop_queue_admin::reference::Reference;
use serde::Serialize;

/// The default number of finished jobs in the table.
const RECENT: usize = 10;

#[derive(clap::Args, Debug)]
pub(crate) struct ListArgs {
    /// List the tasks of this array instead, or with JOB_TASK one of them
    #[arg(value_name = "JOB", conflicts_with_all = ["all_namespaces", "queue", "user", "finished"])]
    array: Option<Reference>,
    /// List the jobs of all namespaces
    #[arg(long, short = 'A', conflicts_with = "namespace")]
    all_namespaces: bool,
    /// List only the jobs of this queue and its descendants
    #[arg(long, value_name = "NAME")]
    queue: Option<String>,
    /// List only the jobs of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// How many of the latest finished jobs to list, or `all` [default: 10, or all with `-o json`]
    #[arg(long, value_name = "COUNT", value_parser = count)]
    finished: Option<usize>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Serialize)]
struct Listing<'a> {
    jobs: &'a [Job],
}

fn count(text: &str) -> Result<usize> {
    match text {
        "all" => Ok(usize::MAX),
        number => number.parse().context("pass a number or `all`"),
    }
}

pub(super) async fn run(args: &ListArgs) -> Result<()> {
    let (client, namespace) = args.scope.connect(Effect::Read).await?;
    if let Some(array) = &args.array {
        let tasks = list::tasks(&client, &namespace, array).await?;
        let report = serde_json::json!({"tasks": tasks});
        return args.output.print(&report, || terminal::print(&terminal::join(&[task_text::table(&tasks)])));
    }

    let limit = args.finished.unwrap_or(if args.output.is_text() { RECENT } else { usize::MAX });
    let options = Options {
        namespace: if args.all_namespaces { "" } else { &namespace },
        queue: args.queue.as_deref(),
        user: args.user.as_deref(),
        max_finished: limit,
    };
    let JobList { jobs, active, finished, is_queue_unknown } = list::jobs(&client, options).await?;

    match args.output.format {
        Format::Json => terminal::print(&terminal::json(&Listing { jobs: &jobs })?),
        Format::Yaml => terminal::print(&terminal::yaml(&Listing { jobs: &jobs })?),
        Format::Text if jobs.is_empty() => {
            let place =
                if args.all_namespaces { String::new() } else { format!(" in namespace {namespace}") };
            match args.queue.as_deref().filter(|_| is_queue_unknown) {
                Some(name) => eprintln!("No jobs found{place}, and there is no queue {name:?}."),
                None => eprintln!("No jobs found{place}."),
            }
            Ok(())
        }
        Format::Text => {
            let now = Timestamp::now();
            terminal::print(&terminal::join(&[
                table(&jobs[..active], args.all_namespaces, now),
                finished_table(&jobs[active..], args.all_namespaces, now),
            ]))?;

            if finished > limit {
                eprintln!(
                    "Showing the latest {limit} of {finished} finished jobs. `--finished all` lists them all."
                );
            }
            Ok(())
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

fn finished_table(jobs: &[Job], with_namespace: bool, now: Timestamp) -> Block {
    let head = [
        "NAMESPACE",
        "NAME",
        "QUEUE",
        "USER",
        "OUTCOME",
        "EXIT CODE",
        "ENDED",
        "RUN TIME",
        "HOURS",
        "REASON",
    ];
    let skipped = usize::from(!with_namespace);
    let row = |job: &Job| {
        let status = &job.status;
        let cells = [
            job.namespace.clone(),
            job.name.clone(),
            cell(Some(&status.queue)),
            cell(Some(&status.user)),
            status.outcome.map_or("Finished".to_owned(), |outcome| format!("{outcome:?}")),
            cell(status.exit_code),
            cell(status.end_time.map(|end| relative(end.min(now), now))),
            cell(job.run_time()),
            cell(Some(hours(job, ","))),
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
    fn a_finished_job_shows_its_result() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let status = json!({
            "phase": "Finished", "outcome": "Failed", "exitCode": 3, "startTime": at(0), "endTime": at(5400),
            "hours": {"cpu": 3, "pods": 1.5},
        });
        let job = serde_json::from_value(json!({"metadata": {"name": "a"}, "status": status})).unwrap();

        let expected = [
            "NAME   QUEUE   USER   OUTCOME   EXIT CODE   ENDED    RUN TIME   HOURS      REASON",
            "a      -       -      Failed    3           1m ago   1h30m      cpu=3.00   -",
        ];
        assert_eq!(finished_table(&[job], false, at(5460)), expected);
    }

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
