//! `orlop queue shell`

mod session;

use super::{Scope, report};
use anyhow::Result;
use nix::sys::signal::Signal;
use orlop_queue_admin::shell;
use orlop_submit::JobOptions;
use tokio::signal::unix::{SignalKind, signal};

#[derive(clap::Args, Debug)]
#[command(args_override_self = true)]
pub(crate) struct ShellArgs {
    /// Command to run [default: bash, or sh if the image has no bash]
    #[arg(trailing_var_arg = true)]
    command: Vec<String>,
    #[command(flatten)]
    options: JobOptions,
    #[command(flatten)]
    scope: Scope,
}

pub(super) async fn run(args: &ShellArgs) -> Result<()> {
    let has_command = !args.command.is_empty();
    let submitter = args.scope.submitter().await?;
    let mut plan = shell::plan(&submitter, &args.options, has_command).await?;

    // The handlers are installed before the Job is created, so that it is always deleted.
    let mut hangup = signal(SignalKind::hangup())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let interrupted = async {
        tokio::select! {
            _ = hangup.recv() => Signal::SIGHUP,
            _ = interrupt.recv() => Signal::SIGINT,
            _ = terminate.recv() => Signal::SIGTERM,
        }
    };

    shell::create(&submitter, &mut plan, has_command).await?;
    report(&format!("Submitted {}. Press Ctrl-C to stop waiting.", plan.name));

    let session = async |pod: &str| session::run(&submitter, pod, &args.command).await;
    let result = shell::run(&submitter, &plan.name, session, interrupted).await;

    // `main` cannot print an error to a terminal that has been closed.
    std::process::exit(result.inspect_err(|error| report(&format!("error: {error:#}"))).unwrap_or(1))
}
