//! The devices of DRA drivers, with their holders and states.

use crate::cluster::{Cluster, device_id};
use crate::pod;
use crate::problem::{Kind, Problem};
use orlop_apimachinery::Quantity;
use orlop_apimachinery::toleration::Taint;
use orlop_devices::api::DeviceClass;
use orlop_devices::{Classes, Located};
use orlop_responses::devices::{Capacity, Device, DeviceState, Holder};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

fn named(driver: &str, pool: &str, name: &str) -> Device {
    Device { driver: driver.to_owned(), pool: pool.to_owned(), name: name.to_owned(), ..Device::default() }
}

/// Removes and returns what belongs to another node's device with the same ID.
fn split_off_namesake(row: &mut Device, located: Located<'_>) -> Option<Device> {
    let is_elsewhere = |holder: &mut Holder| {
        let claim = format!("{}/{}", holder.namespace, holder.claim);
        !holder.admin_access && located.holds().iter().all(|hold| *hold.claim != claim)
    };
    let holders: Vec<_> = row.holders.extract_if(.., is_elsewhere).collect();
    if holders.is_empty() {
        return None;
    }

    let blank = named(&row.driver, &row.pool, &row.name);
    if row.holders.is_empty() {
        return Some(Device { holders, ..std::mem::replace(row, blank) });
    }
    Some(Device { holders, state: row.state.clone(), ..blank })
}

/// Adds what its ResourceSlice says, after the holders.
fn describe(row: &mut Device, cluster: &Cluster<'_>, located: Located<'_>, is_overlapped: bool) {
    let (snapshot, device) = (cluster.snapshot, located.device);
    row.node = located.node_name().map(str::to_owned);
    for (name, capacity) in &device.capacity {
        let shares = located.holds().iter().filter_map(|hold| match &hold.share {
            Some(share) => share.get(name).copied(),
            None => Some(capacity.value),
        });
        let is_known = device.allow_multiple_allocations && snapshot.claims.is_complete();
        let consumed = is_known.then(|| shares.reduce(Quantity::add).unwrap_or_default());
        row.capacity.insert(name.clone(), Capacity { total: capacity.value, consumed });
    }
    let taints = || device.taints.iter().map(Taint::from_value);
    row.taints.extend(taints().map(|Taint { key, value, effect }| match value {
        "" => format!("{key}:{effect}"),
        _ => format!("{key}={value}:{effect}"),
    }));
    row.notes.extend(located.pool.problem().map(|problem| format!("its pool cannot be used: {problem}")));
    row.notes.extend(is_overlapped.then(|| "an overlapping partition is allocated".to_owned()));
    let node = located.node_name().filter(|_| snapshot.nodes.is_complete());
    if node.is_some_and(|name| cluster.nodes.get(name).is_none_or(|node| !node.is_ready)) {
        row.notes.push("its node is not ready".to_owned());
    }
    row.state = match &row.state {
        held @ (DeviceState::Allocated | DeviceState::Shared) => held.clone(),
        _ if !row.notes.is_empty() => DeviceState::Unavailable,
        _ if taints().any(|taint| matches!(taint.effect, "NoSchedule" | "NoExecute")) => DeviceState::Tainted,
        _ if snapshot.claims.is_complete() => DeviceState::Free,
        _ => DeviceState::Unknown,
    };
}

pub(crate) fn list(cluster: &Cluster<'_>, classes: &mut Classes) -> Vec<Device> {
    let (mut held, overlapped, mut all) = (held(cluster), overlapped(cluster), Vec::new());
    for located in cluster.inventory.pools().flat_map(|(_, pool)| pool.devices()) {
        let (id, Located { slice, device, .. }) = (located.id(), located);
        let mut row =
            held.remove(&id).unwrap_or_else(|| named(&slice.driver, &slice.pool.name, &device.name));
        if let Some(namesake) = split_off_namesake(&mut row, located) {
            held.insert(id.clone(), namesake);
        }
        row.classes = classes.of_device(&slice.driver, device);
        describe(&mut row, cluster, located, overlapped.contains(&id));
        all.push(row);
    }
    all.extend(held.into_values());
    all.sort_by(|a, b| (&a.driver, &a.pool).cmp(&(&b.driver, &b.pool)));
    all
}

/// Returns what claims and pods say about devices, by ID.
fn held(cluster: &Cluster<'_>) -> BTreeMap<String, Device> {
    let mut held = BTreeMap::new();
    for claim in cluster.claims.values() {
        let pods = claim.parsed.status.reserved_for.iter().filter(|it| it.resource == "pods");
        for result in claim.results() {
            let (id, admin_access) = (device_id(result), result.admin_access == Some(true));
            let is_missing = cluster.missing.contains(&id);
            let device =
                held.entry(id).or_insert_with(|| named(&result.driver, &result.pool, &result.device));
            device.state = match result.share_id {
                _ if is_missing => DeviceState::Missing,
                _ if admin_access => device.state.clone(),
                Some(_) => DeviceState::Shared,
                None => DeviceState::Allocated,
            };
            device.holders.push(Holder {
                namespace: claim.object.namespace().to_owned(),
                claim: claim.object.name().to_owned(),
                pods: pods.clone().map(|pod| pod.name.clone()).collect(),
                share: result.share_id.as_ref().map(|_| result.consumed_capacity.clone()),
                admin_access,
            });
        }
    }
    for (id, entry) in cluster.pods.iter().flat_map(|it| pod::health(cluster, it)) {
        if let Some(device) = held.get_mut(&id).filter(|it| it.health.as_deref() != Some("Unhealthy")) {
            device.health = Some(entry.health.clone().unwrap_or_default());
            device.notes.extend(entry.message.clone().filter(|_| pod::is_unhealthy(entry)));
        }
    }
    held
}

/// Returns the IDs of idle partitions that the allocator would not even give to a claim that accepts any device.
fn overlapped(cluster: &Cluster<'_>) -> HashSet<String> {
    let mut classes = Classes::default();
    classes.set("any", Some(DeviceClass::default()));
    let request = json!({"deviceClassName": "any", "tolerations": [{"operator": "Exists"}]});
    let spec = json!({"devices": {"requests": [{"name": "any", "exactly": request}]}});
    let Ok(any) = classes.resolve(&spec.to_string()) else { return HashSet::new() };
    let mut offers: HashMap<&str, HashSet<String>> = HashMap::new();
    let mut overlapped = HashSet::new();
    let pools = cluster.inventory.pools().filter(|(_, it)| it.problem().is_none() && !it.holds().is_empty());
    let devices = pools.flat_map(|(_, pool)| pool.devices());
    for located in devices.filter(|it| it.holds().is_empty() && !it.device.consumes_counters.is_empty()) {
        let mut nodes = located.node_name().into_iter().chain(cluster.nodes.keys().copied()).chain([""]);
        let Some(node) = nodes.find(|name| cluster.on_node(name, |node| located.is_on(node))) else {
            continue;
        };
        let offered = offers.entry(node).or_insert_with(|| {
            let candidates = cluster.allocator(node).candidates(&[&any], &mut { u64::MAX });
            candidates.iter().map(|candidate| candidate.located.id()).collect()
        });
        overlapped.extend(Some(located.id()).filter(|id| !offered.contains(id)));
    }
    overlapped
}

/// Reports the pools that cannot be used, or that have lost allocated devices, and the objects that cannot be read.
pub(crate) fn problems(cluster: &Cluster<'_>, devices: &[Device]) -> Vec<Problem> {
    let mut missing: HashMap<(&str, &str), BTreeSet<&str>> = HashMap::new();
    for device in devices.iter().filter(|device| device.state == DeviceState::Missing) {
        missing.entry((&device.driver, &device.pool)).or_default().insert(&device.name);
    }
    let problems = cluster.inventory.pools().filter_map(|(id, pool)| {
        let names =
            missing.get(&(&*id.driver, &*id.pool)).map(|it| Vec::from_iter(it.iter().copied()).join(", "));
        let diagnosis = match pool.problem() {
            Some(problem) => (Kind::Pool, format!("none of its devices can be allocated: {problem}")),
            // A node deletes the ResourceSlices of a driver that has stopped.
            None if pool.devices().next().is_none() => (
                Kind::DriverDown,
                format!("its driver publishes no devices, but claims still hold {}", names?),
            ),
            None => (Kind::Missing, format!("claims hold devices that are no longer published: {}", names?)),
        };
        Some(Problem::new(format!("device pool {id}"), diagnosis))
    });

    // Each part of a pool that spans nodes can have the same problem.
    let mut problems: Vec<_> = problems.collect();
    problems.dedup_by(|a, b| a.subject == b.subject && a.cause == b.cause);

    let claims = cluster.claims.iter().filter_map(|(key, claim)| {
        Some((format!("ResourceClaim {key}"), claim.parsed.error.as_ref()?.to_string()))
    });
    for (subject, error) in claims.chain(cluster.unreadable.iter().cloned()) {
        problems.push(Problem::new(subject, (Kind::Unreadable, format!("it cannot be read: {error}"))));
    }
    problems
}
