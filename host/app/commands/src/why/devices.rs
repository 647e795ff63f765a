//! The tables of a pod's claims and devices.

use crate::terminal::{Block, table};
use orlop_responses::devices::{Device, ExtendedResource, Holder, PodClaim, PodDevices, Requester};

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

pub(super) fn claims(pod: &PodDevices) -> Block {
    let row = |claim: &PodClaim| {
        let state = if claim.allocated { "allocated" } else { "pending" };
        vec![claim.name.clone(), cell(claim.classes.iter().cloned()), state.to_owned()]
    };
    table(&["CLAIM", "CLASSES", "STATE"], pod.claims.iter().map(row).collect())
}

fn holder(holder: &Holder) -> String {
    let namespace = &holder.namespace;
    let name = match holder.pods.as_slice() {
        [] => format!("claim {namespace}/{}", holder.claim),
        pods => cell(pods.iter().map(|pod| format!("{namespace}/{pod}"))),
    };

    match holder.share.as_ref().filter(|share| !share.is_empty()) {
        _ if holder.admin_access => format!("{name} (admin access)"),
        Some(share) => format!("{name} ({})", cell(share.iter().map(|(of, it)| format!("{of} {it}")))),
        None => name,
    }
}

pub(super) fn devices(pod: &PodDevices) -> Block {
    let row = |device: &Device| {
        let health = device.health.iter().map(|health| format!("health {health}"));
        let taints = device.taints.iter().map(|taint| format!("taint {taint}"));
        let consumed = device
            .capacity
            .iter()
            .filter_map(|(name, it)| Some(format!("{name} {} of {} allocated", it.consumed?, it.total)));
        vec![
            device.id(),
            device.state.to_string(),
            cell(device.holders.iter().map(holder)),
            cell(health.chain(device.notes.iter().cloned()).chain(taints).chain(consumed)),
        ]
    };

    let mut block = table(&["DEVICE", "STATE", "HELD BY", "NOTES"], pod.devices.iter().map(row).collect());
    if pod.more > 0 {
        block.push(format!("and {} more, which the dashboard's Devices page lists", pod.more));
    }
    block
}

pub(super) fn extended_resources(pod: &PodDevices) -> Block {
    let holder = |it: &Requester| format!("{}/{} ({})", it.namespace, it.pod, it.count);
    let row = |resource: &ExtendedResource| {
        vec![
            resource.name.clone(),
            resource.node.clone(),
            format!("{} of {}", resource.allocatable, resource.capacity),
            resource.free.map_or("<unknown>".to_owned(), |free| free.to_string()),
            cell(resource.holders.iter().map(holder)),
        ]
    };
    table(
        &["RESOURCE", "NODE", "HEALTHY", "FREE", "HELD BY"],
        pod.extended_resources.iter().map(row).collect(),
    )
}
