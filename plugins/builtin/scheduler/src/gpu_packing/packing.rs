//! The plugin's hooks.

use crate::gpu_packing::capacity::Capacity;
use crate::gpu_packing::claims::{Claims, score_device};
use crate::gpu_packing::cost::{Demand, slack};
use crate::gpu_packing::ledger::{Ledger, Reservation};
use crate::gpu_packing::request::{self, Request};
use orlop_claims::PodClaims;
use orlop_sdk::controller::Meta;
use orlop_sdk::scheduler::gpu::DEVICE_LABEL;
use orlop_sdk::scheduler::{
    Asked, BatchPlugin, Decision, Delta, Explanation, Mirror, ObjectChange, OfferedDevice, Placement,
    Prepared, Reason, Stale, Synced, Verdict, Write, column, each_bit,
};
use orlop_sdk::serde::Deserialize;
use orlop_sdk::serde_json::{Value, json};
use std::collections::HashMap;

#[cfg(test)]
mod tests;

/// The weight of a node's slack beside fragmentation. It is so small that it only decides between near-equal nodes.
const SLACK_WEIGHT: f32 = 1.0 / 40_000.0;
/// The raw score of a node on which the pod does not fit.
const UNFIT: i64 = -(1 << 50);

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(crate = "orlop_sdk::serde")]
enum Strategy {
    /// Prefers the node on which the pod strands the least GPU capacity.
    #[default]
    LeastFragmentation,
    /// Prefers the node that has the least left.
    BestFit,
}

#[derive(Debug, Default, Deserialize)]
#[serde(crate = "orlop_sdk::serde", deny_unknown_fields, default)]
struct Args {
    strategy: Strategy,
}

/// What is cached about a slot.
#[derive(Debug, Default)]
struct Row {
    capacity: Capacity,
    /// The milli-CPU that the node offers, if it has GPUs.
    cpu: i64,
    /// [`Demand::stranded`] of `capacity`, once it was needed.
    stranded: Option<f32>,
}

/// The plugin.
#[derive(Default)]
pub struct GpuPacking {
    strategy: Strategy,
    mirror: Mirror,
    ledger: Ledger,
    claims: Claims,
    rows: Vec<Row>,
    classes: HashMap<u32, Request>,
    /// The device of each pod between `reserve` and the end of its binding.
    chosen: HashMap<u64, u16>,
    demand: Demand,
    /// The number of GPU pods that may come or leave before `demand` is computed again. Doing that for every pod would
    /// make the host score every node again.
    changes_left: u32,
    /// The GPUs and the milli-CPU of all nodes that have GPUs.
    totals: (i64, i64),
    scratch: Capacity,
}

impl GpuPacking {
    fn update_row(&mut self, slot: usize) {
        let capacity = self.ledger.capacity(&self.mirror, slot, None);
        let cpu = self.mirror.s64(column::ALLOCATABLE_CPU).get(slot).filter(|_| capacity.gpus > 0);
        let new = Row { capacity, cpu: cpu.copied().unwrap_or(0), stranded: None };
        let Some(row) = self.rows.get_mut(slot) else { return };
        self.totals.0 += i64::from(new.capacity.gpus) - i64::from(row.capacity.gpus);
        self.totals.1 = self.totals.1.wrapping_add(new.cpu).wrapping_sub(row.cpu);
        *row = new;
    }

    /// Returns the filter of a class. DynamicResources judges the nodes whose GPUs come from a DRA driver.
    fn fits(&self, class: u32) -> impl Fn(&Capacity) -> bool + use<> {
        let request = self.classes.get(&class).copied().unwrap_or_default();
        let is_backed = request.fraction == 0 && self.claims.backs_gpus(class);
        move |node| node.fits(&request) || is_backed && node.gpus == 0
    }

    /// Learns the demand from the placed pods, and returns whether it changed.
    fn update_demand(&mut self) -> bool {
        self.changes_left = self.ledger.counts().values().sum::<u32>() / 4 + 1;
        let demand = Demand::of(self.ledger.counts());
        if demand == self.demand {
            return false;
        }
        self.demand = demand;
        self.rows.iter_mut().for_each(|row| row.stranded = None);
        true
    }

    #[expect(clippy::cast_precision_loss, reason = "costs are estimates")]
    fn cpu_per_gpu(&self) -> f32 {
        (self.totals.1.max(1000) as f32 / 1000.0) / self.totals.0.max(1) as f32
    }

    /// Returns the lowest cost of a node with the request added, and the device for its fraction.
    fn cheapest(
        &self,
        node: &Capacity,
        request: &Request,
        after: &mut Capacity,
    ) -> Option<(f32, Option<u16>)> {
        let mut cost = |device| {
            node.with(request, device, after);
            let slack = slack(after, self.cpu_per_gpu());
            match self.strategy {
                Strategy::LeastFragmentation => (self.demand.stranded(after) + slack * SLACK_WEIGHT, device),
                Strategy::BestFit => (slack, device),
            }
        };
        match (request.fraction, self.strategy) {
            (0, _) => node.fits(request).then(|| cost(None)),
            (fraction, Strategy::BestFit) => node.tightest(fraction).map(|device| cost(Some(device))),
            (fraction, Strategy::LeastFragmentation) => {
                node.devices_for(fraction).map(|device| cost(Some(device))).min_by(|a, b| a.0.total_cmp(&b.0))
            }
        }
    }

    #[expect(
        clippy::cast_possible_truncation,
        reason = "a cost is at most 65,535 GPUs, and the cast saturates"
    )]
    fn raw_score(&mut self, slot: usize, request: &Request, after: &mut Capacity) -> i64 {
        let Some(row) = self.rows.get(slot) else { return UNFIT };
        let node = &row.capacity;
        if node.gpus == 0 {
            // Nothing can be stranded here, and other plugins choose among such nodes.
            return if request.milli_gpu() == 0 { 0 } else { UNFIT };
        }
        if node.cpu < request.cpu || node.memory < request.memory {
            return UNFIT;
        }
        let Some((cost, _)) = self.cheapest(node, request, after) else { return UNFIT };
        let before = match self.strategy {
            Strategy::LeastFragmentation => row.stranded.unwrap_or_else(|| self.demand.stranded(node)),
            Strategy::BestFit => 0.0,
        };
        if let Some(row) = self.rows.get_mut(slot) {
            row.stranded = Some(before);
        }
        // Subtracting 1 makes a pod without GPUs prefer a node without GPUs if all else is equal.
        (f64::from(before - cost) * 1000.0) as i64 - 1
    }
}

impl BatchPlugin for GpuPacking {
    fn new(args: &[u8]) -> Result<Self, String> {
        let Args { strategy } = orlop_sdk::parse_config(args)?;
        Ok(Self { strategy, ..Self::default() })
    }

    fn sync(&mut self, mut delta: Delta) -> Synced {
        let totals = self.totals;
        if delta.full {
            (self.rows, self.totals, self.changes_left) = (Vec::new(), (0, 0), 0);
        }
        self.claims.tracker.sync(&delta);
        self.ledger.take_pods(&mut delta);
        let replaced = self.mirror.exchange(delta);
        self.rows.resize_with(self.mirror.slots(), Row::default);
        for (position, slot) in replaced.rows.iter().map(|slot| *slot as usize).enumerate() {
            if let Some(old) = replaced.list(column::PODS, position) {
                let changes = self.ledger.replace(slot, old, self.mirror.list(column::PODS, slot));
                self.changes_left = self.changes_left.saturating_sub(changes);
            }
            self.update_row(slot);
        }
        let learned =
            self.strategy == Strategy::LeastFragmentation && self.changes_left == 0 && self.update_demand();
        let stale = if learned || totals != self.totals { Stale::Everything } else { Stale::Nothing };
        Synced { checksum: self.mirror.checksum(), stale }
    }

    fn prepare(&mut self, class: u32, pod: &Value) -> Result<Prepared, String> {
        let request = match Request::of(pod) {
            Ok(request) => request,
            Err(message) => return Ok(Prepared::reject(Reason::unresolvable(message))),
        };
        self.classes.insert(class, request);
        self.claims.classes.extend(PodClaims::of(pod).map(|claims| (class, claims)));
        Ok(Prepared {
            reads_objects: self.claims.classes.contains_key(&class),
            skip_filter: request.milli_gpu() == 0,
            skip_placing: request.fraction == 0,
            ..Prepared::default()
        })
    }

    fn release(&mut self, class: u32) {
        self.classes.remove(&class);
        self.claims.classes.remove(&class);
    }

    fn objects(&mut self, full: bool, changes: Vec<ObjectChange>) -> Stale {
        self.claims.tracker.objects(full, changes);
        Stale::Nothing
    }

    fn score_devices(&mut self, _pod: &Value, _slot: u32, devices: &[OfferedDevice]) -> Vec<u8> {
        devices.iter().map(score_device).collect()
    }

    fn filter(&mut self, class: u32, rows: &[u32]) -> Vec<u64> {
        let fits = self.fits(class);
        Asked::new(rows, self.mirror.slots())
            .mask(|slot| self.rows.get(slot).is_some_and(|row| fits(&row.capacity)))
    }

    fn score_raw(&mut self, class: u32, rows: &[u32]) -> Vec<i64> {
        let request = self.classes.get(&class).copied().unwrap_or_default();
        let mut after = std::mem::take(&mut self.scratch);
        let mut of_claims = self.claims.scores(class, &self.mirror, rows).into_iter();
        let scores = Asked::new(rows, self.mirror.slots()).map(|slot| {
            of_claims.next().flatten().unwrap_or_else(|| self.raw_score(slot, &request, &mut after))
        });
        self.scratch = after;
        scores
    }

    /// Only the best nodes score 100, however small their lead is. The others are scaled to the range 0 to 99.
    fn normalize(&mut self, _class: u32, feasible: &[u64], raw: &[i64]) -> Vec<u8> {
        let (mut worst, mut best) = (i64::MAX, i64::MIN);
        each_bit(feasible, |slot| {
            if let Some(score) = raw.get(slot).filter(|score| **score > UNFIT) {
                (worst, best) = (worst.min(*score), best.max(*score));
            }
        });
        let mut scores = vec![0; raw.len()];
        each_bit(feasible, |slot| {
            if let (Some(score), Some(raw)) =
                (scores.get_mut(slot), raw.get(slot).filter(|raw| **raw > UNFIT))
            {
                let scaled = if *raw == best { 100 } else { (raw - worst) * 100 / (best - worst) };
                *score = u8::try_from(scaled).unwrap_or(0);
            }
        });
        scores
    }

    fn explain(&mut self, class: u32, rows: &[u32]) -> Explanation {
        let request = self.classes.get(&class).copied().unwrap_or_default();
        let mut explanation = Explanation::default();
        for slot in rows {
            explanation.because(match self.rows.get(*slot as usize).map_or(0, |row| row.capacity.gpus) {
                0 => Reason::unresolvable("node(s) had no GPUs"),
                gpus if gpus < request.gpus => Reason::unresolvable("node(s) had too few GPUs"),
                _ if request.fraction > 0 => Reason::new("node(s) had no GPU with enough free capacity"),
                _ => Reason::new("node(s) had too few idle GPUs"),
            });
            explanation.end_row();
        }
        explanation
    }

    fn overlay(&mut self, class: u32, mut delta: Delta) -> Vec<u64> {
        let fits = self.fits(class);
        self.claims.tracker.sync(&delta);
        self.ledger.take_pods(&mut delta);
        self.mirror.overlay(delta, |mirror, slot| fits(&self.ledger.capacity(mirror, slot, None)))
    }

    fn reserve(&mut self, placement: Placement) -> Result<(), String> {
        let (request, slot) = (Request::of(&placement.fields)?, placement.slot as usize);
        let (fraction, labelled) = (request.fraction, request::device(&placement.fields));
        if fraction == 0 {
            return Ok(());
        }
        // The mirror already includes the pod.
        let own = Some((fraction, labelled));
        self.ledger.expire(slot, self.mirror.list(column::PODS, slot), own);
        let node = self.ledger.capacity(&self.mirror, slot, own);
        let alone = Request { fraction, ..Request::default() };
        let device = self.cheapest(&node, &alone, &mut Capacity::default()).and_then(|(_, device)| device);
        let device = device.ok_or("the node has no GPU with enough free capacity")?;
        self.ledger.reserve(slot, Reservation { pod: placement.pod, fraction, labelled, device });
        self.chosen.insert(placement.pod, device);
        self.update_row(slot);
        Ok(())
    }

    fn unreserve(&mut self, placement: Placement) -> Vec<Decision> {
        self.chosen.remove(&placement.pod);
        self.ledger.unreserve(placement.slot as usize, placement.pod);
        self.update_row(placement.slot as usize);
        Vec::new()
    }

    fn pre_bind(&mut self, placement: Placement) -> (Verdict, Vec<Write>) {
        let Some(device) = self.chosen.get(&placement.pod) else {
            let needs_device = Request::of(&placement.fields).is_ok_and(|request| request.fraction > 0);
            let verdict = if needs_device {
                Verdict::reject("the pod's GPU is no longer reserved")
            } else {
                Verdict::Allow
            };
            return (verdict, Vec::new());
        };
        let Placement { namespace, name, uid, .. } = placement;
        let patch = json!({ "metadata": { "labels": { DEVICE_LABEL: device.to_string() } } });
        (
            Verdict::Allow,
            vec![Write::patch("v1", "pods", &Meta { name, namespace, uid, ..Meta::default() }, patch)],
        )
    }

    fn post_bind(&mut self, placement: Placement) {
        self.chosen.remove(&placement.pod);
    }
}
