//! `orlop plugin list`.

use super::api::{field, is_built_in, plugins};
use super::{Connection, Verdict, show};
use anyhow::{Context, Result};
use kube::api::ListParams;
use kube::core::DynamicObject;
use orlop_plugin_manager::object::{MODULE, PLUGINS};
use serde_json::{Value, json};
use std::io::Write;

#[derive(clap::Args, Debug)]
pub(crate) struct ListArgs {
    /// Output format; `json` and `yaml` print a list of the Plugin objects, without their embedded modules
    #[arg(long, short, value_name = "FORMAT", default_value = "table")]
    output: Format,
    /// Leave out the built-in plugins
    #[arg(long)]
    custom: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Format {
    Table,
    Json,
    Yaml,
    Name,
}

pub(super) async fn list(args: ListArgs) -> Result<Verdict> {
    let listed = plugins(&args.connection).await?.list(&ListParams::default()).await;
    let mut plugins = listed.context("cannot list the cluster's plugins")?.items;
    plugins.retain(|plugin| !(args.custom && is_built_in(plugin)));
    plugins.sort_by_cached_key(|plugin| (is_built_in(plugin), name(plugin)));
    let mut out = std::io::stdout();
    match args.output {
        Format::Table => {
            let rows: Vec<_> = plugins.iter().map(row).collect();
            show::table(["NAME", "KIND", "STATE", "FAILURES", "MESSAGE"], &rows)?;
        }
        Format::Json => writeln!(out, "{:#}", document(plugins))?,
        Format::Yaml => write!(out, "{}", orlop_yaml::to_string(&document(plugins)))?,
        Format::Name => plugins.iter().try_for_each(|plugin| writeln!(out, "{}", name(plugin)))?,
    }
    Ok(Verdict::Success)
}

fn name(plugin: &DynamicObject) -> String {
    plugin.metadata.name.clone().unwrap_or_default()
}

fn row(plugin: &DynamicObject) -> [String; 5] {
    let status = |name: &str| field(plugin, &format!("/status/{name}"));
    let kind =
        Some(status("kind")).filter(|kind| !kind.is_empty()).unwrap_or_else(|| field(plugin, "/spec/kind"));
    [name(plugin), kind, status("state"), status("failures"), status("message")]
}

/// Returns the objects as `kubectl get` prints them, without the megabytes of their modules.
fn document(mut plugins: Vec<DynamicObject>) -> Value {
    for plugin in &mut plugins {
        plugin.types =
            Some(kube::core::TypeMeta { api_version: PLUGINS.api_version(), kind: "Plugin".to_owned() });
        plugin.metadata.managed_fields = None;
        if let Some(annotations) = &mut plugin.metadata.annotations {
            annotations
                .retain(|key, _| key != MODULE && key != "kubectl.kubernetes.io/last-applied-configuration");
        }
        if let Some(inline) = plugin.data.pointer_mut("/spec/source/inline") {
            *inline = "".into();
        }
    }
    json!({ "apiVersion": "v1", "kind": "List", "items": plugins })
}
