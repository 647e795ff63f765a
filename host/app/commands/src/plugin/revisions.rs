//! `orlop plugin history`, `promote` and `rollback`.

use super::connection::connect;
use super::{Output, PromoteArgs, RollbackArgs, ShowArgs, Verdict, list, show};
use anyhow::Result;
use orlop_plugin_admin::lookup::get;
use orlop_plugin_admin::{Session, cluster, promotion};
use orlop_plugin_api::{Plugin, PluginRevision};
use orlop_types::prelude::*;

pub(super) async fn history(ShowArgs { plugin: args, output }: ShowArgs) -> Result<Verdict> {
    let session = connect(&args.connection).await?;
    let plugin = get(&session, &args.name).await?;
    print_history(&session, &args.name, &plugin, output).await
}

pub(super) async fn print_history(
    session: &Session,
    name: &str,
    plugin: &Plugin,
    output: Output,
) -> Result<Verdict> {
    let active = plugin.status.active_revision.unwrap_or(0).cast_signed();
    let row = |revision @ PluginRevision { spec, status, .. }: &PluginRevision| {
        let created = revision.creation_timestamp().map(|time| time.to_string()).unwrap_or_default();
        [
            spec.revision.to_string(),
            if spec.revision == active { "*".to_owned() } else { String::new() },
            status.stage.as_ref().map(ToString::to_string).unwrap_or_default(),
            spec.digest.clone(),
            show::age(&created),
            status.message.clone(),
        ]
    };

    let (revisions, objects): (Vec<_>, Vec<_>) = cluster::revisions(session, name).await?.into_iter().unzip();
    let rows: Vec<[String; 6]> = revisions.iter().map(row).collect();
    output.print(&list::document(&objects), || {
        show::table(["REVISION", "ACTIVE", "STAGE", "DIGEST", "AGE", "MESSAGE"], &rows)
    })?;
    Ok(Verdict::Success)
}

pub(super) async fn promote(args: PromoteArgs) -> Result<Verdict> {
    promotion::promote(&connect(&args.connection).await?, &args.name, args.wait.timeout).await
}

pub(super) async fn rollback(args: RollbackArgs) -> Result<Verdict> {
    let session = connect(&args.connection).await?;
    if args.undo {
        cluster::undo_rollback(&session, &args.name, args.wait.timeout).await
    } else {
        cluster::rollback(&session, &args.name, args.to, args.wait.timeout).await
    }
}
