//! `orlop plugin finalizers`, and what other commands accept and print about finalizers.

use super::connection::connect;
use super::{NameArgs, Verdict, WaitArgs, show};
use anyhow::Result;
use orlop_plugin_admin::stranded;
use orlop_plugin_set::object::FinalizerPolicy;
use std::fmt;

/// The number of objects that a message lists.
const MAX_LISTED: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum FinalizerAction {
    Remove,
    Keep,
}

impl From<FinalizerAction> for FinalizerPolicy {
    fn from(action: FinalizerAction) -> Self {
        match action {
            FinalizerAction::Remove => Self::Remove,
            FinalizerAction::Keep => Self::Keep,
        }
    }
}

#[derive(clap::Args, Debug)]
#[command(group(clap::ArgGroup::new("action").args(["remove", "keep"]).required(true).multiple(true)))]
pub(crate) struct FinalizersArgs {
    #[command(flatten)]
    pub(super) plugin: NameArgs,
    /// Remove this finalizer without the plugin's cleanup
    #[arg(long, value_name = "FINALIZER")]
    remove: Vec<String>,
    /// Leave this finalizer to another controller
    #[arg(long, value_name = "FINALIZER")]
    keep: Vec<String>,
    #[command(flatten)]
    wait: WaitArgs,
}

pub(super) async fn decide(args: FinalizersArgs) -> Result<Verdict> {
    let session = connect(&args.plugin.connection).await?;
    stranded::decide(&session, &args.plugin.name, args.remove, args.keep, args.wait.timeout).await
}

/// Lists the first objects on indented lines, and counts the others.
pub(crate) fn summarize(objects: &[impl fmt::Display]) -> String {
    let listed =
        objects.iter().take(MAX_LISTED).map(|object| format!("  {}", show::printable(&object.to_string())));
    let others = (objects.len() > MAX_LISTED).then(|| format!("  and {} more", objects.len() - MAX_LISTED));
    listed.chain(others).collect::<Vec<_>>().join("\n")
}
