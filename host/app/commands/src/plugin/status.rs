//! `orlop plugin status`.

use super::connection::{Terminal, connect};
use super::list::without_module;
use super::{ShowArgs, Verdict, revisions, show};
use anyhow::Result;
use orlop_plugin_admin::skip_if_forbidden;
use orlop_plugin_admin::status::{self, Summary};
use serde_json::json;
use std::io::Write;

/// The result is negative if the plugin is not working as its object specifies.
pub(super) async fn status(ShowArgs { plugin: args, output }: ShowArgs) -> Result<Verdict> {
    let session = connect(&args.connection).await?;
    let Summary { plugin, object, is_healthy, lines } = status::summarize(&session, &args.name).await?;

    let summary = Vec::from_iter(lines.iter().map(|(label, text)| json!({"label": label, "text": text})));
    let report = json!({"healthy": is_healthy, "summary": summary, "plugin": without_module(&object)});
    output.print(&report, || {
        let mut out = std::io::stdout();
        for (label, text) in &lines {
            writeln!(out, "{label:12}{}", show::printable(text))?;
        }
        Ok(writeln!(out)?)
    })?;

    if output.is_text() {
        skip_if_forbidden(&Terminal, revisions::print_history(&session, &args.name, &plugin, output).await)?;
    }
    Ok(if is_healthy { Verdict::Success } else { Verdict::Failure })
}
