//! Computes the quota usage of one object.

use super::scopes::Facts;
use super::{Amounts, amounts, pods};
use crate::at;
use crate::json::{items, number, text};
use orlop_apimachinery::Gvr;
use orlop_apimachinery::quantity::{Format, Quantity};
use orlop_apimachinery::resources::is_native;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const CLASS: &str = ".storageclass.storage.k8s.io/";
const DEVICES: &str = ".deviceclass.resource.k8s.io/devices";
/// Every DeviceClass backs the extended resource with this prefix and its name.
pub(super) const IMPLICIT_PREFIX: &str = "deviceclass.resource.kubernetes.io/";
/// The maximum number of devices in one claim. A request for all devices is charged this number.
const MAX_DEVICES: i64 = 32;
const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
/// Core resources that quotas also count under their plain name, without `count/`.
const ALIASED: [&str; 4] = ["configmaps", "replicationcontrollers", "resourcequotas", "secrets"];

/// The quota usage of one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Footprint {
    pub(super) group: String,
    pub(super) resource: String,
    pub(super) amounts: Amounts,
    /// The part of `amounts` that is already charged to another object.
    covered: Amounts,
    /// The properties that scopes match. Only pods and PersistentVolumeClaims have them.
    pub(super) facts: Option<Facts>,
    /// The resources that a pod's containers omit, each with the names of those containers.
    pub(super) unspecified: Vec<(&'static str, BTreeSet<String>)>,
}

impl Footprint {
    /// The footprint of an object of this resource.
    #[must_use]
    pub fn of(gvr: &Gvr, object: &Value, now: jiff::Timestamp) -> Self {
        let one = || Quantity::new(1, Format::DecimalSi);
        let dot = if gvr.group.is_empty() { "" } else { "." };
        let mut all = Amounts::from([(format!("count/{}{dot}{}", gvr.resource, gvr.group), one())]);
        let mut out = Self {
            group: gvr.group.to_string(),
            resource: gvr.resource.to_string(),
            amounts: Amounts::new(),
            covered: Amounts::new(),
            facts: None,
            unspecified: Vec::new(),
        };
        match &*gvr.resource {
            _ if is_resource_claim(gvr) => all.extend(devices(object)),
            _ if !gvr.group.is_empty() => {}
            "pods" => {
                all.extend(pods::usage(object, now));
                out.facts = Some(Facts::of_pod(object));
                out.unspecified = pods::unspecified(object);
            }
            "services" => all.extend(service(object)),
            "persistentvolumeclaims" => {
                all.extend(claim(object));
                out.facts = Some(Facts::of_claim(object));
            }
            name if ALIASED.contains(&name) => {
                all.insert(name.to_owned(), one());
            }
            _ => {}
        }
        out.amounts = all;
        out
    }

    /// Also charges a claim's devices to the extended resources of their classes. `explicit` returns the
    /// `extendedResourceName` of a class.
    pub fn add_extended_resources(&mut self, explicit: impl Fn(&str) -> Option<String>) {
        for (name, count) in self.amounts.clone() {
            let Some(class) = name.strip_suffix(DEVICES) else { continue };
            for resource in explicit(class).into_iter().chain([format!("{IMPLICIT_PREFIX}{class}")]) {
                let sum = self.amounts.entry(format!("requests.{resource}")).or_default();
                *sum = sum.add(count);
            }
        }
    }

    /// Leaves out what `other` is charged for. One of the two is a pod, and the other its claim for extended resources.
    pub fn discount(&mut self, other: &Self) {
        for (name, amount) in other.uncovered() {
            let Some(own) = self.amounts.get(&name) else { continue };
            let covered = self.covered.entry(name).or_default();
            *covered = covered.add(amount).min(*own);
        }
    }

    fn uncovered(&self) -> Amounts {
        let mut amounts = self.amounts.clone();
        for (name, covered) in &self.covered {
            amounts.entry(name.clone()).and_modify(|amount| *amount = amount.sub(*covered));
        }
        amounts
    }

    /// Returns the amounts for a quota. A quota with scopes counts no claims, so it counts pods in full.
    pub(super) fn charged_to(&self, quota: &Value) -> Amounts {
        if !self.covered.is_empty() && super::scopes::match_all(quota, None) {
            self.uncovered()
        } else {
            self.amounts.clone()
        }
    }

    /// Returns whether an object's usage depends on its content, and not only on its existence.
    #[must_use]
    pub fn varies(gvr: &Gvr) -> bool {
        is_resource_claim(gvr)
            || (gvr.group.is_empty()
                && matches!(&*gvr.resource, "pods" | "services" | "persistentvolumeclaims"))
    }
}

fn is_resource_claim(gvr: &Gvr) -> bool {
    gvr.group == "resource.k8s.io" && gvr.resource == "resourceclaims"
}

/// Returns the devices that a ResourceClaim may get, by class. Among alternatives, each class counts with its largest
/// request.
fn devices(claim: &Value) -> Amounts {
    let mut total = Amounts::new();
    for request in items(claim, &["spec", "devices", "requests"]) {
        let mut largest = BTreeMap::new();
        for option in items(request, &["firstAvailable"]).iter().chain(request.get("exactly")) {
            let is_all = text(option, &["allocationMode"]) == "All";
            let count = if is_all { MAX_DEVICES } else { number(option, &["count"]) };
            let maximum = largest.entry(text(option, &["deviceClassName"])).or_default();
            *maximum = count.max(*maximum);
        }
        for (class, count) in largest {
            let sum = total.entry(format!("{class}{DEVICES}")).or_default();
            *sum = sum.add(Quantity::new(count, Format::DecimalSi));
        }
    }
    total
}

fn whole(count: usize) -> Quantity {
    Quantity::new(i64::try_from(count).unwrap_or(i64::MAX), Format::DecimalSi)
}

fn service(service: &Value) -> Amounts {
    let ports = items(service, &["spec", "ports"]);
    let has_number = |port: &&Value| port.get("nodePort").and_then(Value::as_i64).unwrap_or(0) != 0;
    let allocates = at(service, &["spec", "allocateLoadBalancerNodePorts"]) != Some(&Value::Bool(false));
    let (balancers, node_ports) = match text(service, &["spec", "type"]) {
        "NodePort" => (0, ports.len()),
        "LoadBalancer" if allocates => (1, ports.len()),
        "LoadBalancer" => (1, ports.iter().filter(has_number).count()),
        _ => (0, 0),
    };
    let counts = [("services", 1), ("services.loadbalancers", balancers), ("services.nodeports", node_ports)];
    counts.into_iter().map(|(name, count)| (name.to_owned(), whole(count))).collect()
}

fn claim(claim: &Value) -> Amounts {
    let storage = |list: Option<&Value>| amounts(list).remove("storage");
    let requested = storage(at(claim, &["spec", "resources", "requests"]));
    // While a volume is being expanded, the larger of the two sizes counts.
    let size = requested
        .map(|asked| asked.max(storage(at(claim, &["status", "allocatedResources"])).unwrap_or(asked)));
    let size =
        size.map(|size| if size.is_integer() { size } else { Quantity::new(size.value(), size.format()) });
    let class = match at(claim, &["metadata", "annotations", CLASS_ANNOTATION]).and_then(Value::as_str) {
        Some(class) => class,
        None => text(claim, &["spec", "storageClassName"]),
    };
    let mut out = Amounts::new();
    for (name, amount) in [("persistentvolumeclaims", Some(whole(1))), ("requests.storage", size)] {
        let Some(amount) = amount else { continue };
        out.insert(name.to_owned(), amount);
        if !class.is_empty() {
            out.insert(format!("{class}{CLASS}{name}"), amount);
        }
    }
    out
}

/// Returns the group and resource of the objects that count towards a quota name, or `None` for an unknown name.
pub(super) fn counted(name: &str) -> Option<(&str, &str)> {
    let of_core = |resource| Some(("", resource));
    if let Some(counted) = name.strip_prefix("count/") {
        let (resource, group) = counted.split_once('.').unwrap_or((counted, ""));
        return Some((group, resource));
    }
    if name.ends_with(DEVICES) {
        return Some(("resource.k8s.io", "resourceclaims"));
    }
    let claims = ["persistentvolumeclaims", "requests.storage"];
    if claims.contains(&name) || name.split_once(CLASS).is_some_and(|(_, rest)| claims.contains(&rest)) {
        return of_core("persistentvolumeclaims");
    }
    if let Some(alias) = ALIASED.into_iter().find(|alias| *alias == name) {
        return of_core(alias);
    }
    match name {
        "services" | "services.loadbalancers" | "services.nodeports" => of_core("services"),
        _ if super::is_standard(name) => of_core("pods"),
        _ if is_extended_request(name) => of_core("pods"),
        _ => None,
    }
}

/// Returns whether a quota name limits an extended resource. ResourceClaims count towards it, in addition to pods.
pub(super) fn is_extended_request(name: &str) -> bool {
    name.strip_prefix("requests.").is_some_and(|name| !is_native(name) || name.starts_with(IMPLICIT_PREFIX))
}
