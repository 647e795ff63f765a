//! `orlop plugin delete`.

use super::connection::connect;
use super::finalizers::{FinalizerAction, summarize};
use super::{NameArgs, Verdict};
use anyhow::Result;
use orlop_plugin_admin::delete::{self, Outcome};
use orlop_plugin_admin::finalizers::Holder;

#[derive(clap::Args, Debug)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    pub(super) plugin: NameArgs,
    /// What to do if objects have the plugin's finalizers: `remove` them without the plugin's cleanup, or `keep` them
    /// [default: list the objects, and delete nothing]
    #[arg(long, value_name = "ACTION")]
    finalizers: Option<FinalizerAction>,
}

pub(super) async fn delete(args: DeleteArgs) -> Result<Verdict> {
    let NameArgs { name, connection } = args.plugin;
    let session = connect(&connection).await?;

    match delete::delete(&session, &name, args.finalizers.map(Into::into)).await? {
        Outcome::Deleted => Ok(Verdict::Success),
        Outcome::Blocked(holders) => {
            explain(&name, &holders);
            Ok(Verdict::Failure)
        }
    }
}

fn explain(name: &str, holders: &[Holder]) {
    eprintln!("error: plugin.orlop.dev/{name} was not deleted, because these objects have its finalizers:");
    eprintln!("{}", summarize(holders));

    eprintln!("Delete them first, so that the plugin cleans up, or pass one of these flags:");
    eprintln!("  --finalizers=remove  releases them without the plugin's cleanup");
    eprintln!("  --finalizers=keep    blocks their deletion until the plugin is installed again");
}
