//! `orlop plugin logs` and `record`.

use super::connection::{Terminal, open};
use super::{LogsArgs, RecordArgs, Verdict};
use crate::terminal::printable;
use anyhow::{Result, bail};
use futures::StreamExt;
use orlop_plugin_admin::Session;
use orlop_plugin_admin::skip_if_forbidden;
use orlop_plugin_admin::streams::{self, RecordOptions, Recorded};
use std::io::Write;
use std::pin::pin;

pub(super) async fn logs(args: LogsArgs) -> Result<Verdict> {
    let session = open(&args.connection).await?;
    skip_if_forbidden(&Terminal, print_events(&session, &args.name).await)?;

    let mut lines = pin!(streams::log_lines(&session, &args.name, args.tail, args.follow).await?);
    while let Some(line) = lines.next().await {
        writeln!(std::io::stdout(), "{}", printable(&line?))?;
    }
    Ok(Verdict::Success)
}

async fn print_events(session: &Session, name: &str) -> Result<()> {
    for event in streams::events(session, name).await? {
        println!(
            "{} EVENT {} {}: {}",
            event.last_timestamp.map(|time| time.0.to_string()).unwrap_or_default(),
            event.type_.unwrap_or_default(),
            event.reason.unwrap_or_default(),
            printable(&event.message.unwrap_or_default())
        );
    }
    Ok(())
}

pub(super) async fn record(args: RecordArgs) -> Result<Verdict> {
    let session = open(&args.connection).await?;
    let options =
        RecordOptions { name: &args.name, output: &args.output, seconds: args.seconds, calls: args.calls };
    let started = || eprintln!("recording {} for {} s or {} calls …", args.name, args.seconds, args.calls);
    let Recorded { calls, instances, dropped } = streams::record(&session, options, started).await?;

    println!("{}: {calls} calls of {instances} instances", args.output.display());
    if dropped > 0 {
        println!("note: {dropped} calls were dropped because they arrived faster than they could be sent");
    }
    if calls == 0 {
        bail!(
            "the plugin was not called during the recording; check that it is enabled and that the cluster has work for it"
        );
    }
    Ok(Verdict::Success)
}
