//! The tables of a pod's claims and devices.

use crate::cli::terminal::{Block, table};
use orlop_apimachinery::json::pointer::{flag, items, number, text};
use serde_json::Value;

/// The maximum number of entries in a cell.
const MAX_ENTRIES: usize = 4;

fn cell(entries: impl Iterator<Item = String>) -> String {
    let entries: Vec<String> = entries.collect();
    match entries.split_at_checked(MAX_ENTRIES) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ if entries.is_empty() => "-".to_owned(),
        _ => entries.join(", "),
    }
}

fn strings<'v>(value: &'v Value, pointer: &str) -> impl Iterator<Item = String> + use<'v> {
    items(value, pointer).filter_map(Value::as_str).map(str::to_owned)
}

pub(super) fn claims(why: &Value) -> Block {
    let row = |claim: &Value| {
        let state = if flag(claim, "/allocated") { "allocated" } else { "pending" };
        vec![text(claim, "/name").to_owned(), cell(strings(claim, "/classes")), state.to_owned()]
    };
    table(&["CLAIM", "CLASSES", "STATE"], items(why, "/devices/claims").map(row).collect())
}

fn holder(holder: &Value) -> String {
    let namespace = text(holder, "/namespace");
    let name = match text(holder, "/pods/0") {
        "" => format!("claim {namespace}/{}", text(holder, "/claim")),
        _ => cell(strings(holder, "/pods").map(|pod| format!("{namespace}/{pod}"))),
    };
    match holder["share"].as_object().filter(|share| !share.is_empty()) {
        _ if flag(holder, "/adminAccess") => format!("{name} (admin access)"),
        Some(share) => {
            format!("{name} ({})", cell(share.iter().map(|(of, it)| format!("{of} {}", text(it, "")))))
        }
        None => name,
    }
}

pub(super) fn devices(why: &Value) -> Block {
    let row = |device: &Value| {
        let health = device["health"].as_str().map(|health| format!("health {health}"));
        let taints = strings(device, "/taints").map(|taint| format!("taint {taint}"));
        let consumed = device["capacity"].as_object().into_iter().flatten().filter_map(|(name, it)| {
            Some(format!("{name} {} of {} allocated", it["consumed"].as_str()?, text(it, "/total")))
        });
        vec![
            ["/driver", "/pool", "/name"].map(|at| text(device, at)).join("/"),
            text(device, "/state").to_owned(),
            cell(items(device, "/holders").map(holder)),
            cell(health.into_iter().chain(strings(device, "/notes")).chain(taints).chain(consumed)),
        ]
    };
    let mut block =
        table(&["DEVICE", "STATE", "HELD BY", "NOTES"], items(why, "/devices/devices").map(row).collect());
    if let more @ 1.. = number(why, "/devices/more") {
        block.push(format!("and {more} more, which the dashboard's Devices page lists"));
    }
    block
}

pub(super) fn extended_resources(why: &Value) -> Block {
    let holder = |it: &Value| format!("{}/{} ({})", text(it, "/namespace"), text(it, "/pod"), it["count"]);
    let row = |resource: &Value| {
        vec![
            text(resource, "/name").to_owned(),
            text(resource, "/node").to_owned(),
            format!("{} of {}", resource["allocatable"], resource["capacity"]),
            resource["free"].as_i64().map_or("<unknown>".to_owned(), |free| free.to_string()),
            cell(items(resource, "/holders").map(holder)),
        ]
    };
    table(
        &["RESOURCE", "NODE", "HEALTHY", "FREE", "HELD BY"],
        items(why, "/devices/extendedResources").map(row).collect(),
    )
}
