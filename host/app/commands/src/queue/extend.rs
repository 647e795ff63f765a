//! `orlop queue extend`

use super::Scope;
use crate::Effect;
use crate::terminal::{self, printable};
use anyhow::Result;
use orlop_queue_admin::extend::{self, Extension};
use orlop_queue_admin::reference::Reference;

#[derive(clap::Args, Debug)]
#[command(after_help = "Requires permission to patch the QueuedJob and to update its BatchQueue.")]
pub(crate) struct ExtendArgs {
    /// Name of the QueuedJob or of its owner, or KIND/NAME such as `job/train`
    #[arg(value_name = "JOB")]
    job: Reference,
    /// New time limit, counted from the job's start, such as `36h`; or the time to add, such as `+2h`
    #[arg(value_name = "DURATION")]
    extension: Extension,
    #[command(flatten)]
    scope: Scope,
}

pub(super) async fn run(args: &ExtendArgs) -> Result<()> {
    let (client, namespace) = args.scope.connect(Effect::Change).await?;
    let (job, outcome) = extend::apply(&client, &namespace, &args.job, args.extension).await?;
    terminal::print(&(printable(&format!("queuedjob/{} {outcome}", job.name)) + "\n"))
}
