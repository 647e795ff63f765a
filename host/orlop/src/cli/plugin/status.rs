//! `orlop plugin status`: a one-screen summary of a plugin.

use super::api::{field, get, items, plugins};
use super::{NameArgs, Verdict, cluster, format_error, permissions};
use anyhow::Result;
use orlop_apimachinery::selector::format_label_selector;
use serde_json::Value;
use std::io::Write;

/// The result is negative if the plugin is not working as its object specifies.
pub(super) async fn status(args: NameArgs) -> Result<Verdict> {
    let (plugins, name) = (plugins(&args.connection).await?, &args.name);
    let plugin = get(&plugins, name).await?;
    let status_field = |path: &str| field(&plugin, &format!("/status/{path}"));
    let mut is_healthy = matches!(&*status_field("state"), "Active" | "Shadow" | "Canary");
    let mut lines = vec![
        ("plugin", status_field("plugin")),
        ("kind", status_field("kind")),
        ("state", status_field("state")),
        ("stage", status_field("stage")),
        ("message", status_field("message")),
        ("failures", status_field("failures")),
    ];
    if let Some(profiles) = plugin.data["status"]["profiles"].as_array() {
        let names: Vec<&str> = profiles.iter().filter_map(Value::as_str).collect();
        is_healthy &= !names.is_empty();
        lines.push((
            "profiles",
            if names.is_empty() {
                format!("none; run `orlop plugin enable {name}`")
            } else {
                names.join(", ")
            },
        ));
    }
    for endpoint in plugin.data["spec"]["endpoints"].as_array().into_iter().flatten() {
        let secret =
            endpoint["secretName"].as_str().map(|name| format!(" with the Secret kube-system/{name}"));
        let url = endpoint["url"].as_str().unwrap_or_default();
        lines.push(("endpoint", format!("{url}{}", secret.unwrap_or_default())));
    }
    for (label, selector) in [("namespaces", "namespaceSelector"), ("objects", "objectSelector")] {
        lines.extend(
            plugin.data["spec"].get(selector).map(|selector| (label, format_label_selector(selector))),
        );
    }
    if let shadow @ Value::Object(_) = &plugin.data["status"]["shadow"] {
        let [revision, differences, compared, failures] =
            ["revision", "differences", "compared", "failures"].map(|f| &shadow[f]);
        lines.push((
            "shadow",
            format!("revision {revision}: {differences} of {compared} decisions differ, {failures} failures"),
        ));
        for example in items(&plugin, "/status/shadow/examples") {
            let [key, active, candidate] =
                ["key", "active", "candidate"].map(|f| example[f].as_str().unwrap_or_default());
            lines.push(("", format!("{key}: {active} -> {candidate}")));
        }
    }
    if let canary @ Value::Object(_) = &plugin.data["status"]["canary"] {
        let [revision, percent, requests, failures] =
            ["revision", "percent", "requests", "failures"].map(|f| &canary[f]);
        lines.push((
            "canary",
            format!("revision {revision} at {percent} %: {requests} decisions, {failures} failures"),
        ));
    }
    match permissions::missing(plugins.into_client(), name, &plugin).await {
        Ok(missing) if missing.is_empty() => {}
        Ok(missing) => {
            is_healthy = false;
            lines.extend(missing.iter().map(|rule| ("may not", permissions::format_rule(rule))));
            lines.push((
                "",
                format!("`orlop plugin grant {name}` grants these permissions in all namespaces"),
            ));
        }
        Err(error) => lines.push(("permissions", format_error(&error))),
    }
    let mut out = std::io::stdout();
    for (label, text) in lines.iter().filter(|(_, text)| !text.is_empty()) {
        writeln!(out, "{label:12}{text}")?;
    }
    writeln!(out)?;
    cluster::history(args).await?;
    Ok(if is_healthy { Verdict::Success } else { Verdict::Failure })
}
