//! `orlop queue explain`

use super::{Scope, task_text};
use crate::terminal::{self, Block, printable};
use crate::{Effect, Output};
use anyhow::Result;
use jiff::Timestamp;
use orlop_dashboard::queues::{Advice, Job, advise, moment};
use orlop_queue_admin::explain::{self, Explanation};
use orlop_queue_admin::reference::Reference;
use orlop_queue_admin::tasks::State;
use serde_json::json;

#[derive(clap::Args, Debug)]
pub(crate) struct ExplainArgs {
    /// Name of the QueuedJob or of its owner, KIND/NAME such as `job/train`, or JOB_TASK for a task of an array
    #[arg(value_name = "JOB")]
    job: Reference,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    scope: Scope,
}

pub(super) async fn run(args: &ExplainArgs) -> Result<()> {
    let (client, namespace) = args.scope.connect(Effect::Read).await?;
    let Explanation { job, task, tasks, tree, directories } =
        explain::read(&client, &namespace, &args.job).await?;
    let now = Timestamp::now();
    let advice = advise(&job, &tree, now);

    let Advice { summary, details, hints } = &advice;
    let queues: Vec<_> = tree.ancestry(&job.status.queue).collect();
    let report = json!({
        "job": job, "summary": summary, "details": details, "hints": hints, "queues": queues, "tasks": tasks,
        "directories": directories,
    });

    let sees = directories.map(|directories| match &directories[..] {
        [] => "only its image".to_owned(),
        shared => format!("{} and its image", shared.join(", ")),
    });

    // Only its job explains why a task waits.
    let text = match tasks.first().filter(|_| task.is_some()) {
        Some(task) if task.state != State::Waiting => {
            let sees = sees.map(|sees| printable(&format!("{:<12}{sees}", "Sees:")));
            terminal::join(&[task_text::describe(task, &namespace).into_iter().chain(sees).collect()])
        }
        _ => render(&job, &advice, sees, task_text::summary(&tasks), now),
    };
    args.output.print(&report, || terminal::print(&text))
}

fn render(job: &Job, advice: &Advice, sees: Option<String>, tasks: Block, now: Timestamp) -> String {
    let status = &job.status;
    let lines = |texts: &[String]| texts.iter().map(|text| printable(text)).collect::<Block>();
    let title = format!("QueuedJob {}/{}: {:?}", job.namespace, job.name, status.phase);
    let was_placed = status.running_pods > 0 || status.outcome.is_some();
    let facts = [
        ("Owner:", job.owner()),
        ("User:", status.user.clone()),
        ("Submitted:", status.submit_time.map(|time| moment(time, now)).unwrap_or_default()),
        ("Nodes:", if was_placed { status.nodes.join(", ") } else { String::new() }),
        ("Sees:", sees.unwrap_or_default()),
    ];
    let facts = facts.iter().filter(|(_, value)| !value.is_empty());
    terminal::join(&[
        lines(&[title, advice.summary.clone()]),
        facts.map(|(name, value)| printable(&format!("{name:<12}{value}"))).collect(),
        tasks,
        lines(&advice.details),
        lines(&advice.hints),
    ])
}
