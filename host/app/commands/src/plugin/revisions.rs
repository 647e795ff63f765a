//! `orlop plugin history`, `promote` and `rollback`.

use super::connection::connect;
use super::{Output, PromoteArgs, RollbackArgs, ShowArgs, Verdict, list, show};
use anyhow::Result;
use kube::core::DynamicObject;
use orlop_plugin_admin::api::{field, get, number};
use orlop_plugin_admin::{Session, cluster, promotion};

pub(super) async fn history(ShowArgs { plugin: args, output }: ShowArgs) -> Result<Verdict> {
    let session = connect(&args.connection).await?;
    let plugin = get(&session, &args.name).await?;
    print_history(&session, &args.name, &plugin, output).await
}

pub(super) async fn print_history(
    session: &Session,
    name: &str,
    plugin: &DynamicObject,
    output: Output,
) -> Result<Verdict> {
    let active = number(plugin, "/status/activeRevision");
    let row = |revision: &DynamicObject| {
        let number = number(revision, "/spec/revision");
        let created =
            revision.metadata.creation_timestamp.as_ref().map(|t| t.0.to_string()).unwrap_or_default();
        [
            number.to_string(),
            if number == active { "*".to_owned() } else { String::new() },
            field(revision, "/status/stage"),
            field(revision, "/spec/digest"),
            show::age(&created),
            field(revision, "/status/message"),
        ]
    };

    let revisions = cluster::revisions(session, name).await?;
    let rows: Vec<[String; 6]> = revisions.iter().map(row).collect();
    output.print(&list::document(revisions, "PluginRevision"), || {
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
