//! An index of the published devices and the claims that hold them, which decides whether another allocation fits.

use orlop_apimachinery::json::{flag, items, text};
use orlop_apimachinery::{Object, Quantity};
use orlop_cacher::cache::Entry;
use orlop_devices::api::ResourcePool;
use orlop_devices::{is_self_contained, pinned_node};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

type Name = Box<str>;

/// One result of an allocation.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Allocated {
    pub(super) driver: Name,
    pub(super) pool: Name,
    pub(super) device: Name,
    admin_access: bool,
    #[serde(rename = "shareID")]
    share_id: Option<Name>,
    consumed_capacity: BTreeMap<Name, Quantity>,
    /// The only node on which the allocation can be used.
    #[serde(skip)]
    node: Option<Name>,
}

/// The `status.allocation` of a claim.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Allocation {
    devices: AllocatedDevices,
    node_selector: Value,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AllocatedDevices {
    results: Vec<Allocated>,
}

impl Allocation {
    /// Holds the whole of each device that the JSON names.
    fn unreadable(json: &Value) -> Self {
        let results = items(&json["devices"]["results"]).map(|result| Allocated {
            driver: text(&result["driver"]).into(),
            pool: text(&result["pool"]).into(),
            device: text(&result["device"]).into(),
            admin_access: flag(&result["adminAccess"]),
            ..Allocated::default()
        });
        Self {
            devices: AllocatedDevices { results: results.collect() },
            node_selector: json["nodeSelector"].clone(),
        }
    }

    /// Returns the results that hold a device. Admin access holds none.
    pub(super) fn into_held(self) -> impl Iterator<Item = Allocated> {
        let node = pinned_node(&self.node_selector).map(Name::from);
        let held = self.devices.results.into_iter().filter(|result| !result.admin_access);
        held.map(move |result| Allocated { node: node.clone(), ..result })
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Slice {
    driver: Name,
    node_name: Name,
    pool: ResourcePool,
    devices: Vec<Device>,
    shared_counters: Vec<CounterSet>,
}

impl Slice {
    /// Has the devices that the JSON names. None of them can be allocated.
    fn unreadable(json: &Value) -> Self {
        let devices = items(&json["devices"]).map(|device| Device {
            name: text(&device["name"]).into(),
            is_unreadable: true,
            ..Device::default()
        });
        let pool = ResourcePool {
            name: text(&json["pool"]["name"]).to_owned(),
            generation: json["pool"]["generation"].as_i64().unwrap_or(i64::MAX),
            resource_slice_count: json["pool"]["resourceSliceCount"].as_i64().unwrap_or(1),
        };

        Self {
            driver: text(&json["driver"]).into(),
            node_name: text(&json["nodeName"]).into(),
            pool,
            devices: devices.collect(),
            shared_counters: Vec::new(),
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Device {
    name: Name,
    #[serde(skip)]
    is_unreadable: bool,
    allow_multiple_allocations: bool,
    capacity: BTreeMap<Name, Amount>,
    consumes_counters: Vec<CounterSet>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct CounterSet {
    #[serde(alias = "counterSet")]
    name: Name,
    counters: BTreeMap<Name, Amount>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Amount {
    value: Quantity,
}

/// Why a device cannot be allocated. It does not name the other claims, which may belong to other tenants.
#[derive(Debug, thiserror::Error)]
#[error("device {device} {shortage}; allocate another device, or wait until it is released")]
pub(super) struct Unavailable {
    device: String,
    shortage: Shortage,
}

#[derive(Debug, thiserror::Error)]
enum Shortage {
    #[error("is already allocated")]
    Device,
    #[error("is in a ResourceSlice that cannot be read")]
    Unreadable,
    #[error("does not have enough of the capacity {0:?} left")]
    Capacity(Name),
    #[error("needs more of the counter {counter:?} than the counter set {set:?} has left")]
    Counter { set: Name, counter: Name },
}

#[derive(Default)]
struct Pool {
    /// By generation and name. Their devices are sorted by name.
    slices: BTreeMap<(i64, Name), Slice>,
    /// The keys of the claims and what they hold, by device.
    holders: HashMap<Name, Vec<(Name, Allocated)>>,
}

/// Adds amounts. A negative one must not make room for others.
fn sum(amounts: impl Iterator<Item = Quantity>) -> Quantity {
    amounts.filter(|amount| amount.signum() > 0).fold(Quantity::default(), Quantity::add)
}

impl Pool {
    /// Returns the part that a result refers to. Any node can publish slices under this pool's name.
    fn view<'a>(&'a self, result: &'a Allocated) -> View<'a> {
        let publishers = [""].into_iter().chain(result.node.as_deref());
        let mut views = publishers.map(|publisher| View { pool: self, publisher: Some(publisher) });
        let separate = views.find(|view| view.device(&result.device).is_some() && view.is_independent());
        separate.unwrap_or(View { pool: self, publisher: None })
    }
}

/// The slices with one `spec.nodeName` and the holders of their devices, or the whole pool.
#[derive(Clone, Copy)]
struct View<'a> {
    pool: &'a Pool,
    publisher: Option<&'a str>,
}

impl<'a> View<'a> {
    /// Returns the slices, newest first.
    fn slices(self) -> impl Iterator<Item = &'a Slice> + Clone {
        let slices = self.pool.slices.values().rev();
        slices.filter(move |slice| self.publisher.is_none_or(|node| *slice.node_name == *node))
    }

    /// Whether the slices are a whole pool, or a part whose devices consume exactly its own counter sets.
    fn is_independent(self) -> bool {
        let defined = self.slices().flat_map(|slice| &slice.shared_counters);
        let consumed = self.slices().flat_map(|slice| &slice.devices).flat_map(|it| &it.consumes_counters);
        is_self_contained(self.slices().map(|slice| &slice.pool))
            || BTreeSet::from_iter(defined.map(|set| &set.name)) == consumed.map(|set| &set.name).collect()
    }

    /// Returns the newest definition of a device. Older generations count while the driver is replacing its slices.
    fn device(self, name: &str) -> Option<&'a Device> {
        self.slices().find_map(|slice| {
            slice.devices.get(slice.devices.binary_search_by(|device| (*device.name).cmp(name)).ok()?)
        })
    }

    /// Returns what claims other than `claim` hold of a device.
    fn held(&self, device: &str, claim: &str) -> impl Iterator<Item = &Allocated> + Clone {
        let holders = self.pool.holders.get(device).into_iter().flatten();
        let others = holders.filter(move |(holder, _)| **holder != *claim).map(|(_, held)| held);
        let node = self.publisher.filter(|node| !node.is_empty());
        others.filter(move |held| node.zip(held.node.as_deref()).is_none_or(|(ours, theirs)| ours == theirs))
    }

    /// Checks one device. `own` has all of the claim's results in this pool.
    fn check(&self, name: &str, claim: &str, own: &[&Allocated]) -> Result<(), Shortage> {
        let (device, others) = (self.device(name), self.held(name, claim));
        let is_idle = others.clone().next().is_none();
        let wanted = own.iter().copied().filter(|result| *result.device == *name);
        let all = others.chain(wanted.clone());
        // The capacity of an unpublished device is unknown, so a second claim cannot share it.
        let is_shared = device.map_or(is_idle, |device| device.allow_multiple_allocations)
            && all.clone().all(|result| result.share_id.is_some());
        if !is_shared && all.clone().count() > 1 {
            return Err(Shortage::Device);
        }
        let Some(device) = device else { return Ok(()) };
        if device.is_unreadable {
            return Err(Shortage::Unreadable);
        }
        for (name, capacity) in &device.capacity {
            let consumed = |result: &Allocated| result.consumed_capacity.get(name).copied();
            if !sum(wanted.clone().filter_map(consumed)).is_zero()
                && sum(all.clone().filter_map(consumed)) > capacity.value
            {
                return Err(Shortage::Capacity(name.clone()));
            }
        }
        // A shared device consumes its counters once.
        if is_idle && !device.consumes_counters.is_empty() {
            self.check_counters(device, claim, own)
        } else {
            Ok(())
        }
    }

    fn check_counters(&self, device: &Device, claim: &str, own: &[&Allocated]) -> Result<(), Shortage> {
        let held = self.pool.holders.keys().filter(|name| self.held(name, claim).next().is_some());
        let in_use: BTreeSet<_> = held.chain(own.iter().map(|result| &result.device)).collect();
        let consumed: Vec<_> = in_use
            .into_iter()
            .filter_map(|name| self.device(name))
            .flat_map(|it| &it.consumes_counters)
            .collect();
        for set in &device.consumes_counters {
            for counter in set.counters.keys() {
                let amount = |it: &CounterSet| {
                    it.counters.get(counter).filter(|_| it.name == set.name).map(|it| it.value)
                };
                let total = self.slices().flat_map(|slice| &slice.shared_counters).find_map(amount);
                if sum(consumed.iter().copied().filter_map(amount)) > total.unwrap_or_default() {
                    return Err(Shortage::Counter { set: set.name.clone(), counter: counter.clone() });
                }
            }
        }
        Ok(())
    }
}

/// All pools that have slices or allocated devices, by `driver/pool`.
#[derive(Default)]
pub(super) struct Pools(HashMap<String, Pool>);

impl Pools {
    fn of(&self, result: &Allocated) -> Option<&Pool> {
        self.0.get(&format!("{}/{}", result.driver, result.pool))
    }

    fn device<'a>(&'a self, result: &'a Allocated) -> Option<&'a Device> {
        self.of(result)?.view(result).device(&result.device)
    }

    fn entry(&mut self, driver: &str, pool: &str) -> &mut Pool {
        self.0.entry(format!("{driver}/{pool}")).or_default()
    }

    fn remove_from(&mut self, driver: &str, pool: &str, remove: impl FnOnce(&mut Pool)) {
        let Some((key, mut pool)) = self.0.remove_entry(&format!("{driver}/{pool}")) else { return };
        remove(&mut pool);
        if !pool.slices.is_empty() || !pool.holders.is_empty() {
            self.0.insert(key, pool);
        }
    }

    pub(super) fn claim_changed(&mut self, claim: &str, old: Option<&Arc<Entry>>, new: Option<&Arc<Entry>>) {
        let (old, new) = changed("status.allocation", old, new, Allocation::unreadable);
        for result in old.into_iter().flat_map(Allocation::into_held) {
            self.remove_from(&result.driver, &result.pool, |pool| {
                let mut holders = pool.holders.remove(&result.device).unwrap_or_default();
                holders.retain(|(holder, _)| **holder != *claim);
                pool.holders.extend((!holders.is_empty()).then_some((result.device, holders)));
            });
        }
        for result in new.into_iter().flat_map(Allocation::into_held) {
            let holders = self.entry(&result.driver, &result.pool).holders.entry(result.device.clone());
            holders.or_insert_with(|| Vec::with_capacity(1)).push((claim.into(), result));
        }
    }

    pub(super) fn slice_changed(&mut self, name: &str, old: Option<&Arc<Entry>>, new: Option<&Arc<Entry>>) {
        let (old, new) = changed("spec", old, new, Slice::unreadable);
        if let Some(old) = old {
            self.remove_from(&old.driver, &old.pool.name, |pool| {
                pool.slices.remove(&(old.pool.generation, name.into()));
            });
        }
        if let Some(mut new) = new {
            new.devices.sort_by(|a, b| a.name.cmp(&b.name));
            // Only the capacity of a shared device is consumed.
            new.devices
                .iter_mut()
                .filter(|it| !it.allow_multiple_allocations)
                .for_each(|it| it.capacity.clear());
            self.entry(&new.driver, &new.pool.name).slices.insert((new.pool.generation, name.into()), new);
        }
    }

    /// Whether each of the devices is in a slice.
    pub(super) fn publishes(&self, results: &[Allocated]) -> bool {
        results.iter().all(|result| self.device(result).is_some())
    }

    /// Returns the names of the counter sets that a device consumes from.
    pub(super) fn counter_sets<'a>(&'a self, result: &'a Allocated) -> impl Iterator<Item = &'a str> {
        self.device(result).into_iter().flat_map(|device| &device.consumes_counters).map(|set| &*set.name)
    }

    /// Checks that `claim` can hold `results` in addition to what the other claims hold.
    pub(super) fn check(&self, claim: &str, results: &[Allocated]) -> Result<(), Unavailable> {
        let unknown = Pool::default();
        results.iter().try_for_each(|result @ Allocated { driver, pool, device, .. }| {
            let own: Vec<_> = results.iter().filter(|it| it.driver == *driver && it.pool == *pool).collect();
            let checked = self.of(result).unwrap_or(&unknown).view(result).check(device, claim, &own);
            checked.map_err(|shortage| Unavailable { device: format!("{driver}/{pool}/{device}"), shortage })
        })
    }
}

/// Returns the old and the new value of a field, or neither if it is unchanged.
fn changed<T: serde::de::DeserializeOwned>(
    path: &str,
    old: Option<&Arc<Entry>>,
    new: Option<&Arc<Entry>>,
    unreadable: fn(&Value) -> T,
) -> (Option<T>, Option<T>) {
    let [old, new] = [old, new].map(|entry| entry.map(|entry| entry.object()));
    if old.and_then(|object| object.written(path)) == new.and_then(|object| object.written(path)) {
        return (None, None);
    }

    let parse = |object: &Object| {
        let parsed = serde_json::from_slice(&object.written(path)?).unwrap_or_else(|error| {
            let namespace = object.namespace();
            tracing::error!(namespace, name = object.name(), %error, "cannot read the devices of an object");
            unreadable(path.split('.').fold(&object.to_value(), |value, field| &value[field]))
        });
        Some(parsed)
    };
    (old.and_then(|object| parse(object)), new.and_then(|object| parse(object)))
}
