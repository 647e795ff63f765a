//! Counts devices as resources of the batch queue.
//!
//! An allocated claim counts as what it holds, and any other as the most that it can get on its pod's nodes. That can be more
//! than the pod takes from the cluster. Such requests are therefore added to the capacity too, so that a planner's totals
//! never rule out a group that fits.

use super::supply::{Offers, Supply};
use super::{Claim, Devices};
use crate::action::Key;
use crate::pod::Uid;
use crate::table::{NodeTable, Slot};
use orlop_apimachinery::{NodeSelector, Object, Selector, raw};
use orlop_devices::api::{AllocationResult, ExactDeviceRequest, ResourceClaimSpec};
use orlop_devices::extended::IMPLICIT_PREFIX;
use orlop_devices::{Classes, MAX_RESULTS};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Devices are counted in thousandths.
pub(crate) const WHOLE: i64 = 1000;

/// Thousandths of devices, by DeviceClass.
pub(super) type ByClass = BTreeMap<String, i64>;
/// Thousandths of devices, by resource.
pub(crate) type ByResource = BTreeMap<String, i64>;

/// Tells a claim from a later one with the same name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClaimId {
    key: Key,
    uid: Arc<str>,
}

/// The devices of a pod.
#[derive(Default)]
pub(crate) struct DeviceRequests {
    pub(crate) own: ByResource,
    /// The claims that other pods can name too.
    pub(crate) shared: Vec<(ClaimId, ByResource)>,
}

/// What one claim of a pod counts as.
#[derive(Clone, Default)]
pub(super) struct Count {
    uid: Arc<str>,
    amounts: ByClass,
    is_shared: bool,
    /// Whether it depends on the nodes and the published devices, and may be too high.
    is_estimate: bool,
}

/// By claim. `None` stands for the pod's extended resources.
pub(super) type Counts = BTreeMap<Option<Key>, Count>;

/// The thousandths of one class that all queued pods count as.
#[derive(Clone, Copy, Default)]
struct Wanted {
    all: i64,
    /// Those that may not be needed.
    inexact: i64,
}

/// Finds `request` or `request/subrequest`.
pub(super) fn find_request<'a>(spec: &'a ResourceClaimSpec, name: &str) -> Option<&'a ExactDeviceRequest> {
    let (parent, own) = name.split_once('/').unwrap_or((name, ""));
    spec.devices.requests.iter().find(|it| it.name == parent)?.alternatives().find(|it| it.name == own)
}

/// Returns the classes of a claim whose spec cannot be decoded. It may have the most devices possible of each.
fn named_classes(spec: &[u8]) -> BTreeSet<&str> {
    let requests = raw::at(spec, &["devices", "requests"]).into_iter().flat_map(raw::items);
    let alternatives = requests.flat_map(|request| {
        let listed = raw::member(request, "firstAvailable").into_iter().flat_map(raw::items);
        listed.chain(raw::member(request, "exactly"))
    });
    alternatives.filter_map(|it| raw::string(raw::member(it, "deviceClassName")?)).collect()
}

/// Counts whole devices, with the largest alternative of each class.
fn whole_devices(spec: &ResourceClaimSpec, count: fn(&ExactDeviceRequest) -> usize) -> ByClass {
    let mut total = ByClass::new();
    for request in &spec.devices.requests {
        let mut most: BTreeMap<&str, usize> = BTreeMap::new();
        for alternative in request.alternatives().filter(|it| !it.admin_access) {
            let most = most.entry(&alternative.device_class_name).or_default();
            *most = count(alternative).min(MAX_RESULTS).max(*most);
        }
        for (class, count) in most {
            *total.entry(class.to_owned()).or_default() += count as i64 * WHOLE;
        }
    }
    total
}

/// Returns the largest offers of the nodes that a pod selects, or `None` if they make none.
fn largest_offer(offers: &Offers, pod: &Object, table: &NodeTable) -> Option<ByClass> {
    let field = |path| Some(pod.value_at(path)).filter(Value::is_object);
    let selector = field("spec.nodeSelector").map(|it| Selector::from_map(&it));
    let affinity = field("spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution")
        .and_then(|it| NodeSelector::from_value(&it).ok());
    let is_selected = |slot: &Slot| {
        let name = table.name(*slot).map_or("", |name| name);
        selector.as_ref().is_none_or(|it| it.matches_with(|key| table.label(*slot, key)))
            && affinity.as_ref().is_none_or(|it| it.matches(name, |key| table.label(*slot, key)))
    };

    let mut largest: Option<ByClass> = None;
    for (offer, _) in offers.iter().filter(|(_, nodes)| offers.len() == 1 || nodes.iter().any(is_selected)) {
        for (class, amount) in offer {
            let most = largest.get_or_insert_default().entry(class.clone()).or_default();
            *most = (*most).max(*amount);
        }
    }
    largest
}

#[derive(Default)]
pub(super) struct Accounts {
    pub(super) supply: Supply,
    wanted: BTreeMap<String, Wanted>,
    /// The pods that have an estimate.
    estimated: BTreeSet<Uid>,
    are_estimates_stale: bool,
}

impl Accounts {
    /// Adds a pod to the totals if `sign` is 1, and removes it if `sign` is -1.
    pub(super) fn add_pod(&mut self, uid: &str, counts: &Counts, sign: i64) {
        for count in counts.values() {
            for (class, amount) in &count.amounts {
                let total = self.wanted.entry(class.clone()).or_default();
                total.all += sign * amount;
                total.inexact += sign * amount * i64::from(count.is_shared || count.is_estimate);
            }
            if count.is_estimate {
                _ = if sign > 0 { self.estimated.insert(uid.into()) } else { self.estimated.remove(uid) };
            }
        }
    }

    /// Returns what a claim holds, unless it is not allocated. A share of an unknown device is estimated as all of it.
    fn held(&self, claim: &Claim) -> Option<Count> {
        let AllocationResult { devices, .. } = claim.allocation.as_deref()?;
        let spec = serde_json::from_slice(&claim.spec).ok()?;

        let mut count = Count { uid: claim.uid.clone(), ..Count::default() };
        for result in devices.results.iter().filter(|it| it.admin_access != Some(true)) {
            let class = &find_request(&spec, &result.request)?.device_class_name;
            let held = self.supply.held(result);
            count.is_estimate |= held.is_none();
            *count.amounts.entry(class.clone()).or_default() += held.unwrap_or(WHOLE);
        }
        Some(count)
    }

    /// Returns the most that a claim can get.
    fn most(&mut self, claim: &Claim, pod: &Object, classes: &mut Classes, table: &NodeTable) -> Count {
        let count =
            |amounts, is_estimate| Count { uid: claim.uid.clone(), amounts, is_estimate, is_shared: false };
        let Ok(spec) = serde_json::from_slice::<ResourceClaimSpec>(&claim.spec) else {
            let classes = named_classes(&claim.spec).into_iter();
            return count(
                classes.map(|class| (class.to_owned(), MAX_RESULTS as i64 * WHOLE)).collect(),
                true,
            );
        };

        let is_plain = |it: &ExactDeviceRequest| {
            it.exact_count().is_some()
                && it.capacity.requests.is_empty()
                && self.supply.published(&it.device_class_name).shareable == 0
        };
        if spec.devices.requests.iter().all(|request| request.exactly.as_ref().is_some_and(is_plain)) {
            return count(whole_devices(&spec, ExactDeviceRequest::max_count), false);
        }

        let amounts = match self.supply.offers(&claim.spec, &spec, classes, table) {
            // Without an offer, the pod cannot start before it is counted again.
            Some(offers) => largest_offer(offers, pod, table)
                .unwrap_or_else(|| whole_devices(&spec, |it| it.exact_count().unwrap_or(1))),
            None => whole_devices(&spec, ExactDeviceRequest::max_count),
        };
        count(amounts, true)
    }
}

impl Devices {
    /// Records a change of a ResourceSlice.
    pub(crate) fn set_slice(&mut self, name: &str, object: Option<&Object>) {
        self.accounts.supply.set_slice(name, object);
        self.accounts.are_estimates_stale = true;
    }

    /// Must be called when a node was added or deleted, or its labels have changed.
    pub(crate) fn nodes_changed(&mut self) {
        self.accounts.supply.forget_offers();
        self.accounts.are_estimates_stale = true;
    }

    /// Returns the pods that must be counted again before the next pass.
    pub(crate) fn take_stale(&mut self) -> Vec<Uid> {
        let is_stale = std::mem::take(&mut self.accounts.are_estimates_stale);
        if is_stale { self.accounts.estimated.iter().cloned().collect() } else { Vec::new() }
    }

    /// Returns the resources that the devices of a class count as.
    fn resources(&self, class: &str, is_known: impl Fn(&str) -> bool) -> impl Iterator<Item = String> {
        let (name, implicit) = (self.classes.resource_name(class), format!("{IMPLICIT_PREFIX}{class}"));
        (implicit != name && is_known(&implicit)).then_some(implicit).into_iter().chain([name])
    }

    /// Whether a DeviceClass provides a resource.
    pub(crate) fn provides(&self, resource: &str) -> bool {
        self.classes.backing(resource).is_some()
    }

    /// Counts a pod as queued, and returns its devices. `is_known` tells the resources that queues name.
    pub(crate) fn requests(
        &mut self,
        pod: &Object,
        is_placed: bool,
        table: &NodeTable,
        is_known: impl Fn(&str) -> bool,
    ) -> DeviceRequests {
        let mut requests = DeviceRequests::default();
        for (key, count) in self.count(pod, is_placed, table) {
            let mut shared = ByResource::new();
            let amounts = if count.is_shared { &mut shared } else { &mut requests.own };
            for (class, amount) in &count.amounts {
                for name in self.resources(class, &is_known) {
                    *amounts.entry(name).or_default() += amount;
                }
            }

            if let Some(key) = key.filter(|_| count.is_shared) {
                requests.shared.push((ClaimId { key, uid: count.uid }, shared));
            }
        }
        requests
    }

    /// Lets a running pod count as these devices if one of its claims was deleted or replaced before it was first counted.
    pub(crate) fn restore(&mut self, uid: &str, devices: &ByResource) {
        let Some(pod) = self.pods.get_mut(uid).filter(|pod| pod.counted.is_empty()) else { return };
        let is_lost = |key: &&Key| self.claims.get(*key).is_none_or(|claim| !claim.is_reserved_for(uid));
        let Some(key) = pod.claims.iter().map(|(key, _)| key).find(is_lost) else { return };

        let amounts =
            devices.iter().filter_map(|(name, it)| Some((self.classes.backing(name)?.to_owned(), *it)));
        let count = Count { amounts: amounts.collect(), is_estimate: true, ..Count::default() };
        pod.counted.insert(Some(key.clone()), count);
        self.accounts.add_pod(uid, &pod.counted, 1);
    }

    fn count(&mut self, object: &Object, is_placed: bool, table: &NodeTable) -> Counts {
        let Self { pods, claims, classes, accounts, .. } = self;
        let Some(pod) = pods.get_mut(object.uid()) else { return Counts::new() };
        accounts.supply.refresh(classes);

        // A running pod keeps its devices even if its user removes the finalizer and deletes or replaces the claim.
        let mut counts = if is_placed { pod.counted.clone() } else { Counts::new() };
        for (key, is_own) in &pod.claims {
            let Some(claim) = claims.get(key) else { continue };
            let key = Some(key.clone());
            let is_same = |before: &Count| before.uid == claim.uid || claim.is_reserved_for(object.uid());
            let count = match (accounts.held(claim), counts.get(&key)) {
                (Some(held), Some(before)) if is_same(before) && !held.is_estimate => held,
                (_, Some(_)) => continue,
                (held, None) => held.unwrap_or_else(|| accounts.most(claim, object, classes, table)),
            };
            counts.insert(key, Count { is_shared: !is_own, ..count });
        }

        if let Some((_, claim)) = &pod.extended {
            let mut count = Count::default();
            for backed in claim.resources.values() {
                let all: i64 = backed.requests.values().map(|count| i64::from(i32::MAX).min(*count)).sum();
                *count.amounts.entry(backed.class.clone()).or_default() += all * WHOLE;
            }
            counts.insert(None, count);
        }

        // Users can invent the names of classes.
        for count in counts.values_mut() {
            count.amounts.retain(|class, _| classes.names().any(|name| name == class));
        }
        // A class can arrive after its pods, so an empty count must not be kept.
        counts.retain(|_, count| !count.amounts.is_empty());

        accounts.add_pod(object.uid(), &std::mem::replace(&mut pod.counted, counts.clone()), -1);
        accounts.add_pod(object.uid(), &counts, 1);
        counts
    }

    /// Returns an upper bound for the whole devices that queued pods can have at one time, by resource.
    pub(crate) fn capacity(&mut self) -> BTreeMap<String, i64> {
        self.accounts.supply.refresh(&mut self.classes);

        let mut capacity = BTreeMap::new();
        for class in self.classes.names() {
            let published = self.accounts.supply.published(class);
            let wanted = self.accounts.wanted.get(class).copied().unwrap_or_default();
            let surplus = if published.shareable > 0 { wanted.all } else { wanted.inexact };
            let devices = published.all + (surplus + WHOLE - 1) / WHOLE;
            for name in self.resources(class, |_| true).filter(|_| devices > 0) {
                *capacity.entry(name).or_default() += devices;
            }
        }
        capacity
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_unreadable_claim_counts_with_the_most_devices_of_its_classes() {
        let mut devices = Devices::default();
        let class = json!({"metadata": {"name": "gpu"}, "spec": {"extendedResourceName": "x.io/gpu"}});
        devices.set_class("gpu", Some(&Object::from_value(&class).unwrap()));

        let request = json!({"exactly": {"deviceClassName": "gpu", "allocationMode": "Unknown"}});
        let claim = json!({"metadata": {"name": "c"}, "spec": {"devices": {"requests": [request]}}});
        devices.set_claim(("ns".into(), "c".into()), Some(&Object::from_value(&claim).unwrap()));

        let pod = json!({"metadata": {"namespace": "ns", "name": "p", "uid": "p"},
            "spec": {"resourceClaims": [{"name": "gpu", "resourceClaimName": "c"}]}});
        devices
            .complete(&Object::from_value(&pod).unwrap(), &mut crate::pod::PodFacts::from_value(pod.clone()));
        let requests =
            devices.requests(&Object::from_value(&pod).unwrap(), false, &NodeTable::new(), |_| false);
        assert_eq!(requests.shared[0].1, [("x.io/gpu".to_owned(), 32 * WHOLE)].into());
    }
}
