//! `orlop plugin list`.

use super::connection::connect;
use super::{ClusterFlags, Verdict, show};
use anyhow::Result;
use kube::core::DynamicObject;
use orlop_plugin_admin::api::{field, is_built_in};
use orlop_plugin_admin::last_applied::LAST_APPLIED;
use orlop_plugin_admin::{cluster, replacement, stranded};
use orlop_plugin_set::object::{MODULE, PLUGINS};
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
    let mut plugins = cluster::list(&connect(&args.connection).await?).await?;
    plugins.retain(|plugin| !(args.custom && is_built_in(plugin)));

    let mut out = std::io::stdout();
    match args.output {
        Format::Table => {
            let rows: Vec<_> = plugins.iter().map(row).collect();
            show::table(["NAME", "KIND", "STATE", "FAILURES", "MESSAGE"], &rows)?;
        }
        Format::Json => writeln!(out, "{:#}", document(plugins, "Plugin"))?,
        Format::Yaml => write!(out, "{}", orlop_yaml::to_string(&document(plugins, "Plugin")))?,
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
    let mut message = match replacement::describe(plugin) {
        Some(replaces) => format!("{replaces}; {}", status("message")),
        None => status("message"),
    };
    if let Some(finalizers) = stranded::describe(plugin) {
        message = format!("{message}; {finalizers}");
    }
    [name(plugin), kind, status("state"), status("failures"), message]
}

/// Returns the objects as `kubectl get` prints them, without the megabytes of their modules.
pub(super) fn document(objects: Vec<DynamicObject>, kind: &str) -> Value {
    let items = objects.into_iter().map(|object| without_module(object, kind));
    json!({ "apiVersion": "v1", "kind": "List", "items": Vec::from_iter(items) })
}

pub(super) fn without_module(mut object: DynamicObject, kind: &str) -> DynamicObject {
    object.types = Some(kube::core::TypeMeta { api_version: PLUGINS.api_version(), kind: kind.to_owned() });
    object.metadata.managed_fields = None;
    if let Some(annotations) = &mut object.metadata.annotations {
        annotations.retain(|key, _| key != MODULE && key != LAST_APPLIED);
    }
    if let Some(inline) = object.data.pointer_mut("/spec/source/inline") {
        *inline = "".into();
    }
    object
}
