//! `orlop plugin list`.

use super::connection::connect;
use super::{ClusterFlags, Verdict, show};
use anyhow::Result;
use orlop_apimachinery::Object;
use orlop_plugin_admin::last_applied::LAST_APPLIED;
use orlop_plugin_admin::{cluster, lookup, replacement, status, stranded};
use orlop_plugin_api::Plugin;
use orlop_plugin_api::annotations::MODULE;
use orlop_types::prelude::*;
use serde_json::{Value, json};
use std::io::Write;
use std::sync::Arc;

#[derive(clap::Args, Debug)]
pub(crate) struct ListArgs {
    /// Output format; `json` and `yaml` print a list of the Plugin objects, without their embedded modules
    #[arg(long, short, value_name = "FORMAT", default_value = "table")]
    output: Format,
    /// Leave out the built-in plugins
    #[arg(long)]
    custom: bool,
    #[command(flatten)]
    connection: ClusterFlags,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Format {
    Table,
    Json,
    Yaml,
    Name,
}

pub(super) async fn list(args: ListArgs) -> Result<Verdict> {
    let all = lookup::list(&connect(&args.connection).await?).await?;
    let shown = all.into_iter().filter(|(plugin, _)| !(args.custom && lookup::is_built_in(plugin)));
    let (plugins, objects): (Vec<_>, Vec<_>) = shown.unzip();

    let mut out = std::io::stdout();
    match args.output {
        Format::Table => {
            let rows: Vec<_> = plugins.iter().map(row).collect();
            show::table(["NAME", "KIND", "STATE", "FAILURES", "MESSAGE"], &rows)?;
        }
        Format::Json => writeln!(out, "{:#}", document(&objects))?,
        Format::Yaml => write!(out, "{}", orlop_yaml::to_string(&document(&objects)))?,
        Format::Name => plugins.iter().try_for_each(|plugin| writeln!(out, "{}", plugin.name()))?,
    }
    Ok(Verdict::Success)
}

fn row(plugin: &Plugin) -> [String; 5] {
    let kind = if plugin.status.kind.is_empty() { &plugin.spec.kind } else { &plugin.status.kind };
    let mut message = match replacement::describe(plugin) {
        Some(replaces) => format!("{replaces}; {}", plugin.status.message),
        None => plugin.status.message.clone(),
    };
    if let Some(finalizers) = stranded::describe(plugin) {
        message = format!("{message}; {finalizers}");
    }
    [
        plugin.name().to_owned(),
        kind.clone(),
        cluster::state_name(plugin).to_owned(),
        status::failures(plugin),
        message,
    ]
}

/// Returns the objects as `kubectl get` prints them, without the megabytes of their modules.
pub(super) fn document(objects: &[Arc<Object>]) -> Value {
    let items = objects.iter().map(|object| without_module(object));
    json!({ "apiVersion": "v1", "kind": "List", "items": Vec::from_iter(items) })
}

/// It edits JSON, so that the fields of a newer release are printed too.
pub(super) fn without_module(object: &Object) -> Value {
    let mut object = object.to_unmanaged_value();
    if let Some(Value::Object(annotations)) = object.pointer_mut("/metadata/annotations") {
        annotations.retain(|key, _| key != MODULE && key != LAST_APPLIED);
    }
    if let Some(inline) = object.pointer_mut("/spec/source/inline") {
        *inline = "".into();
    }
    object
}
