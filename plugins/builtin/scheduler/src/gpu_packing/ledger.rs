//! The placed pods, and the devices that their fractions are on.
//!
//! A pod's device is in its label, so a new instance of the plugin knows it. Between `reserve` and the moment when the
//! label appears in the mirror, a [`Reservation`] stands in for the label.

use crate::gpu_packing::capacity::Capacity;
use crate::gpu_packing::request::{self, Request};
use orlop_sdk::scheduler::{Delta, Mirror, Node, column, dictionary};
use orlop_sdk::serde_json::{self, Value};
use std::collections::BTreeMap;

/// A fraction, and the device in the pod's label.
type Share = (u16, Option<u16>);

/// An entry of the dictionary of placed pods.
#[derive(Clone, Copy, Debug, Default)]
struct PlacedPod {
    request: Request,
    device: Option<u16>,
}

/// A device that was chosen for a pod whose label does not name it yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reservation {
    /// The pod's number in the placing hooks.
    pub(crate) pod: u64,
    pub(crate) fraction: u16,
    /// The device in the pod's label, left by an earlier attempt or set by its owner.
    pub(crate) labelled: Option<u16>,
    pub(crate) device: u16,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pods: Vec<PlacedPod>,
    /// By slot, oldest first.
    reservations: BTreeMap<usize, Vec<Reservation>>,
    /// The number of placed GPU pods with each request.
    counts: BTreeMap<Request, u32>,
}

impl Ledger {
    /// Returns the number of placed GPU pods with each request.
    pub(crate) const fn counts(&self) -> &BTreeMap<Request, u32> {
        &self.counts
    }

    /// Decodes the new placed pods of a delta and removes them from it, so that the mirror does not keep their labels.
    pub(crate) fn take_pods(&mut self, delta: &mut Delta) {
        if delta.full {
            self.pods.clear();
            self.counts.clear();
        }
        for new in delta.take_dictionary(dictionary::PODS) {
            self.pods.truncate(new.first as usize);
            self.pods.extend(new.entries.iter().map(|entry| {
                #[expect(clippy::expect_used, reason = "after the trap, the host isolates the pod")]
                let pod: Value = serde_json::from_str(entry).expect("a placed pod is not valid JSON");
                let request = Request::of(&pod).unwrap_or_else(|_| Request::of_resources(&pod));
                PlacedPod { request, device: request::device(&pod) }
            }));
        }
    }

    /// Records that the pods in a slot changed, and returns how many GPU pods came or left. Both lists are ascending.
    ///
    /// A pod that only got its device label is not counted. Otherwise placements would depend on how soon labels appear.
    pub(crate) fn replace(&mut self, slot: usize, old: &[u64], new: &[u64]) -> u32 {
        let mut changes: BTreeMap<Request, i32> = BTreeMap::new();
        for pod in difference(old, new).filter_map(|entry| gpu_pod(&self.pods, entry)) {
            *changes.entry(pod.request).or_default() -= 1;
            match self.counts.get_mut(&pod.request) {
                Some(count) if *count > 1 => *count -= 1,
                _ => _ = self.counts.remove(&pod.request),
            }
        }
        for pod in difference(new, old).filter_map(|entry| gpu_pod(&self.pods, entry)) {
            *changes.entry(pod.request).or_default() += 1;
            *self.counts.entry(pod.request).or_default() += 1;
            let is_fulfilled =
                |r: &Reservation| (r.fraction, Some(r.device)) == (pod.request.fraction, pod.device);
            // After a full sync every pod is new, so a label that matches proves nothing.
            if !old.is_empty()
                && let Some(reservations) = self.reservations.get_mut(&slot)
                && let Some(at) = reservations.iter().position(is_fulfilled)
            {
                reservations.remove(at);
            }
        }
        self.expire(slot, new, None);
        changes.values().map(|change| change.unsigned_abs()).sum()
    }

    /// Drops the oldest reservations for which the slot has no pod. `except` is a pod that has no reservation yet.
    pub(crate) fn expire(&mut self, slot: usize, entries: &[u64], except: Option<Share>) {
        let Some(mut reservations) = self.reservations.remove(&slot) else { return };
        let mut shares = self.shares(entries, except);
        reservations.reverse();
        reservations.retain(|r| take(&mut shares, (r.fraction, r.labelled)));
        reservations.reverse();
        if !reservations.is_empty() {
            self.reservations.insert(slot, reservations);
        }
    }

    /// Accounts a pod to a device until its label says so.
    pub(crate) fn reserve(&mut self, slot: usize, reservation: Reservation) {
        if reservation.labelled != Some(reservation.device) {
            self.reservations.entry(slot).or_default().push(reservation);
        }
    }

    /// Undoes [`Self::reserve`].
    pub(crate) fn unreserve(&mut self, slot: usize, pod: u64) {
        if let Some(reservations) = self.reservations.get_mut(&slot) {
            reservations.retain(|r| r.pod != pod);
        }
    }

    fn shares(&self, entries: &[u64], except: Option<Share>) -> Vec<Share> {
        let pods = entries.iter().filter_map(|entry| gpu_pod(&self.pods, *entry));
        let mut shares: Vec<Share> =
            pods.map(|pod| (pod.request.fraction, pod.device)).filter(|s| s.0 > 0).collect();
        if let Some(except) = except {
            take(&mut shares, except);
        }
        shares
    }

    /// Returns the free resources of a node, without counting the fraction `except`.
    pub(crate) fn capacity(&self, mirror: &Mirror, slot: usize, except: Option<Share>) -> Capacity {
        let node = Node::new(mirror, slot);
        let gpus = node.gpus();
        let count = |units: i64| u16::try_from(units.max(0)).unwrap_or(u16::MAX);
        let mut capacity = Capacity {
            cpu: node.s64(column::ALLOCATABLE_CPU).saturating_sub(node.s64(column::REQUESTED_CPU)),
            memory: node.s64(column::ALLOCATABLE_MEMORY).saturating_sub(node.s64(column::REQUESTED_MEMORY)),
            gpus: count(gpus.allocatable),
            idle: count(gpus.free()),
            shared: Vec::new(),
        };
        if capacity.gpus == 0 {
            return capacity;
        }
        let mut shares = self.shares(node.list(column::PODS), except);
        for reservation in self.reservations.get(&slot).into_iter().flatten() {
            if take(&mut shares, (reservation.fraction, reservation.labelled)) {
                capacity.share(reservation.device, reservation.fraction);
            }
        }
        // Pods with a device first. The others were bound by someone else or are hypothetical, and need space anyway.
        let known = |device: Option<u16>| device.filter(|device| *device < count(gpus.allocatable));
        shares.sort_unstable_by_key(|(fraction, device)| {
            (known(*device).is_none(), std::cmp::Reverse(*fraction))
        });
        for (fraction, device) in shares {
            let emptiest = || capacity.shared.iter().max_by_key(|gpu| gpu.free).map(|gpu| gpu.device);
            if let Some(device) = known(device).or_else(|| capacity.tightest(fraction)).or_else(emptiest) {
                capacity.share(device, fraction);
            }
        }
        capacity.shared.sort_unstable_by_key(|gpu| (gpu.free, gpu.device));
        capacity
    }
}

fn gpu_pod(pods: &[PlacedPod], entry: u64) -> Option<PlacedPod> {
    pods.get(usize::try_from(entry).ok()?).copied().filter(|pod| pod.request.milli_gpu() > 0)
}

/// Removes one occurrence of a share, and returns whether there was one.
fn take(shares: &mut Vec<Share>, share: Share) -> bool {
    shares.iter().position(|other| *other == share).map(|at| shares.swap_remove(at)).is_some()
}

/// Returns the items of the multiset `a` that are not in `b`. Both are ascending.
fn difference<'a>(a: &'a [u64], b: &'a [u64]) -> impl Iterator<Item = u64> + 'a {
    let mut others = b.iter().peekable();
    a.iter().copied().filter(move |item| {
        while others.next_if(|other| *other < item).is_some() {}
        others.next_if(|other| *other == item).is_none()
    })
}
