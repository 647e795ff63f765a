//! Counts devices as resources of the batch queue.
//!
//! A pod counts as a ResourceQuota counts its claims: with the most devices that they can get, and with a whole device for a
//! share of one. That can be more than the pod takes from the cluster. Such requests are therefore added to the capacity
//! too, so that a planner's totals never rule out a group that fits.

use super::Devices;
use orlop_apimachinery::{Object, raw};
use orlop_devices::MAX_RESULTS;
use orlop_devices::api::{ResourceClaimSpec, ResourceSliceSpec};
use orlop_devices::extended::IMPLICIT_PREFIX;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// A number of devices.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Count {
    all: i64,
    /// Among published devices, those that can be shared. Among requested ones, those that may not be needed.
    inexact: i64,
}

/// By class.
pub(super) type Wanted = BTreeMap<String, Count>;

fn add(totals: &mut Wanted, class: &str, count: Count, sign: i64) {
    let total = totals.entry(class.to_owned()).or_default();
    total.all += sign * count.all;
    total.inexact += sign * count.inexact;
    if *total == Count::default() {
        totals.remove(class);
    }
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

#[derive(Default)]
pub(super) struct Accounts {
    /// The `spec` of each ResourceSlice, and what it adds to `published`.
    slices: HashMap<String, (Box<[u8]>, Wanted)>,
    /// The slices that have yet to be counted. A cluster without queues never does that.
    uncounted: BTreeSet<String>,
    published: Wanted,
    /// By all queued pods.
    wanted: Wanted,
}

impl Accounts {
    pub(super) fn classes_changed(&mut self) {
        self.published.clear();
        self.slices.values_mut().for_each(|(_, counted)| counted.clear());
        self.uncounted = self.slices.keys().cloned().collect();
    }

    pub(super) fn add_wanted(&mut self, wanted: &Wanted, sign: i64) {
        wanted.iter().for_each(|(class, count)| add(&mut self.wanted, class, *count, sign));
    }
}

impl Devices {
    /// Records a change of a ResourceSlice.
    pub(crate) fn set_slice(&mut self, name: &str, object: Option<&Object>) {
        let Accounts { slices, uncounted, published, .. } = &mut self.accounts;
        for (class, count) in slices.remove(name).into_iter().flat_map(|(_, counted)| counted) {
            add(published, &class, count, -1);
        }
        uncounted.remove(name);
        if let Some(spec) = object.and_then(|object| object.part("spec")) {
            slices.insert(name.to_owned(), ((*spec).into(), Wanted::new()));
            uncounted.insert(name.to_owned());
        }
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

    /// Counts a pod as queued, and returns its devices by resource. `is_known` tells the resources that queues name.
    pub(crate) fn requests(
        &mut self,
        uid: &str,
        is_placed: bool,
        is_known: impl Fn(&str) -> bool,
    ) -> BTreeMap<String, i64> {
        let mut requests = BTreeMap::new();
        let Some(pod) = self.pods.get_mut(uid) else { return requests };
        let mut wanted = Wanted::new();
        for backed in pod.extended.iter().flat_map(|(_, claim)| claim.resources.values()) {
            let all = backed.requests.values().map(|count| i64::from(i32::MAX).min(*count)).sum();
            add(&mut wanted, &backed.class, Count { all, inexact: 0 }, 1);
        }
        for (claim, is_own) in
            pod.claims.iter().filter_map(|(key, is_own)| Some((self.claims.get(key)?, *is_own)))
        {
            let Ok(spec) = serde_json::from_slice::<ResourceClaimSpec>(&claim.spec) else {
                let all = MAX_RESULTS as i64;
                for class in named_classes(&claim.spec) {
                    add(&mut wanted, class, Count { all, inexact: all }, 1);
                }
                continue;
            };
            for request in &spec.devices.requests {
                let is_exact =
                    is_own && request.exactly.as_ref().is_some_and(|it| it.exact_count().is_some());
                let mut most: BTreeMap<&str, i64> = BTreeMap::new();
                for alternative in request.alternatives().filter(|it| !it.admin_access) {
                    let most = most.entry(&alternative.device_class_name).or_default();
                    *most = i64::try_from(alternative.max_count()).unwrap_or(0).max(*most);
                }
                for (class, all) in most {
                    add(&mut wanted, class, Count { all, inexact: if is_exact { 0 } else { all } }, 1);
                }
            }
        }
        // A running pod keeps its devices even if its user removes the finalizer and deletes or replaces the claim.
        if is_placed && !pod.counted.is_empty() {
            wanted.clone_from(&pod.counted);
        }
        // Users can invent the names of classes.
        wanted.retain(|class, _| self.classes.names().any(|name| name == class));
        self.accounts.add_wanted(&std::mem::replace(&mut pod.counted, wanted.clone()), -1);
        self.accounts.add_wanted(&wanted, 1);
        for (class, count) in wanted {
            self.resources(&class, &is_known)
                .for_each(|name| *requests.entry(name).or_default() += count.all);
        }
        requests
    }

    /// Returns an upper bound for the devices that queued pods can have at one time, by resource.
    pub(crate) fn capacity(&mut self) -> BTreeMap<String, i64> {
        let Accounts { slices, uncounted, published, .. } = &mut self.accounts;
        for name in std::mem::take(uncounted) {
            let Some((spec, counted)) = slices.get_mut(&name) else { continue };
            let spec: ResourceSliceSpec = match serde_json::from_slice(spec) {
                Ok(spec) => spec,
                Err(error) => {
                    tracing::warn!(name, %error, "cannot read a ResourceSlice; its devices cannot be allocated");
                    continue;
                }
            };
            for device in &spec.devices {
                let one = Count { all: 1, inexact: device.allow_multiple_allocations.into() };
                for class in self.classes.of_device(&spec.driver, device) {
                    add(counted, &class, one, 1);
                    add(published, &class, one, 1);
                }
            }
        }
        let mut capacity = BTreeMap::new();
        for class in self.classes.names() {
            let [published, wanted] = [&self.accounts.published, &self.accounts.wanted]
                .map(|it| it.get(class).copied().unwrap_or_default());
            let devices = published.all + if published.inexact > 0 { wanted.all } else { wanted.inexact };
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

        let mut pod = json!({"metadata": {"namespace": "ns", "name": "p", "uid": "p"},
            "computed": {"resourceClaims": [{"name": "c"}]}});
        devices.complete(&Object::from_value(&pod).unwrap(), &mut pod);
        assert_eq!(devices.requests("p", false, |_| false), [("x.io/gpu".to_owned(), 32)].into());
    }
}
