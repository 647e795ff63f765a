//! The plugin's logic, which can be tested natively.

use crate::node_resources_fit::args::Args;
use crate::node_resources_fit::fast_path::FastPath;
use crate::node_resources_fit::headroom::Headroom;
use crate::node_resources_fit::quotient::percent;
use crate::node_resources_fit::shape::{Shape, rounded};
use orlop_sdk::scheduler::lanes::full;
use orlop_sdk::scheduler::{
    Asked, BatchPlugin, Delta, Explanation, Mirror, Prepared, Reason, Synced, column, dictionary,
};
use orlop_sdk::serde_json::Value;
use std::collections::HashMap;

/// The number of insufficient resources that are reported for one node. A pod can name thousands.
const MAX_REPORTED_RESOURCES: usize = 32;

/// The requests of a pod class.
#[derive(Clone, Debug, Default)]
struct Request {
    cpu: i64,
    memory: i64,
    ephemeral: i64,
    extended: Vec<Extended>,
    nonzero_cpu: i64,
    nonzero_memory: i64,
}

/// A requested resource other than those that every node has.
#[derive(Clone, Debug)]
struct Extended {
    name: String,
    units: i64,
    /// Whether the filter checks it. Scoring always considers it.
    is_compared: bool,
    /// Whether a DeviceClass provides it on nodes that have none. DynamicResources checks those.
    is_backed: bool,
}

impl Request {
    fn read(pod: &Value, args: &Args) -> Self {
        let number = |path: &str| pod.pointer(path).and_then(Value::as_i64).unwrap_or(0);
        let mut request = Self {
            nonzero_cpu: number("/computed/nonZeroRequests/cpu"),
            nonzero_memory: number("/computed/nonZeroRequests/memory"),
            ..Self::default()
        };
        for (name, units) in
            pod.pointer("/computed/requests").and_then(Value::as_object).into_iter().flatten()
        {
            let units = units.as_i64().unwrap_or(0);
            match name.as_str() {
                "cpu" => request.cpu = units,
                "memory" => request.memory = units,
                "ephemeral-storage" => request.ephemeral = units,
                "pods" => {}
                _ if units == 0 => {}
                _ => {
                    let is_compared = !args.ignores(name);
                    let is_backed = pod["computed"]["extendedResourceClaim"]["resources"].get(name).is_some();
                    request.extended.push(Extended { name: name.clone(), units, is_compared, is_backed });
                }
            }
        }
        request
    }

    fn of(&self, resource: &str) -> i64 {
        self.extended.iter().find(|r| r.name == resource).map_or(0, |r| r.units)
    }
}

/// A resource that the filter checks: the pod's request, and the allocatable and requested columns.
struct Compared<'a> {
    name: &'a str,
    wanted: i64,
    /// The number of the `allocatable` column, or 0 if there is none.
    column: u32,
    /// See [`Extended::is_backed`].
    is_backed: bool,
    allocatable: &'a [i64],
    requested: &'a [i64],
}

impl Compared<'_> {
    fn at(&self, slot: usize) -> (i64, i64) {
        let cell = |column: &[i64]| column.get(slot).copied().unwrap_or(0);
        (cell(self.allocatable), cell(self.requested))
    }

    fn fits(&self, slot: usize) -> bool {
        let (allocatable, requested) = self.at(slot);
        self.wanted <= allocatable - requested || self.is_backed && allocatable == 0
    }

    /// Returns the nodes in a block of 64 that have too little free capacity.
    fn full(&self, block: usize) -> u64 {
        if self.is_backed {
            return (0..64).filter(|bit| !self.fits(block * 64 + bit)).fold(0, |word, bit| word | 1 << bit);
        } else if self.allocatable.is_empty() {
            // No node has ever advertised this resource.
            return u64::MAX;
        }
        let of = |column| <[i64]>::chunks(column, 64).nth(block).unwrap_or(&[]);
        full(self.wanted, of(self.allocatable), of(self.requested))
    }
}

/// A resource that is scored.
struct Scored<'a> {
    wanted: i64,
    weight: i64,
    allocatable: &'a [i64],
    requested: &'a [i64],
}

impl Scored<'_> {
    fn at(&self, slot: usize) -> (i64, i64) {
        let cell = |column: &[i64]| column.get(slot).copied().unwrap_or(0);
        (cell(self.allocatable), cell(self.requested))
    }
}

/// The plugin.
#[derive(Debug)]
pub struct NodeResourcesFit {
    args: Args,
    mirror: Mirror,
    headroom: Headroom,
    fast_path: FastPath,
    classes: HashMap<u32, Request>,
}

fn extended<'a>(mirror: &'a Mirror, name: &str) -> (&'a [i64], &'a [i64]) {
    match mirror.number(dictionary::EXTENDED, name) {
        Some(k) => {
            let first = column::EXTENDED + 2 * k;
            (mirror.s64(first), mirror.s64(first + 1))
        }
        None => (&[], &[]),
    }
}

impl Request {
    /// Returns the resources to check, in Kubernetes' order.
    fn compared<'a>(&'a self, mirror: &'a Mirror) -> Vec<Compared<'a>> {
        let mut all = Vec::with_capacity(3 + self.extended.len());
        for (name, wanted, allocatable, requested) in [
            ("cpu", self.cpu, column::ALLOCATABLE_CPU, column::REQUESTED_CPU),
            ("memory", self.memory, column::ALLOCATABLE_MEMORY, column::REQUESTED_MEMORY),
            ("ephemeral-storage", self.ephemeral, column::ALLOCATABLE_EPHEMERAL, column::REQUESTED_EPHEMERAL),
        ] {
            if wanted > 0 {
                let (column, allocatable, requested) =
                    (allocatable, mirror.s64(allocatable), mirror.s64(requested));
                all.push(Compared { name, wanted, column, is_backed: false, allocatable, requested });
            }
        }
        for Extended { name, units, is_backed, .. } in self.extended.iter().filter(|r| r.is_compared) {
            let (allocatable, requested) = extended(mirror, name);
            all.push(Compared {
                name,
                wanted: *units,
                column: 0,
                is_backed: *is_backed,
                allocatable,
                requested,
            });
        }
        all
    }
}

impl NodeResourcesFit {
    fn scored(&self, request: &Request) -> Vec<Scored<'_>> {
        let of = |name: &str, weight: i64| {
            let fixed = |wanted, allocatable, requested| {
                let (allocatable, requested) = (self.mirror.s64(allocatable), self.mirror.s64(requested));
                Some(Scored { wanted, weight, allocatable, requested })
            };
            match name {
                "cpu" => fixed(request.nonzero_cpu, column::ALLOCATABLE_CPU, column::NONZERO_CPU),
                "memory" => fixed(request.nonzero_memory, column::ALLOCATABLE_MEMORY, column::NONZERO_MEMORY),
                "ephemeral-storage" => {
                    fixed(request.ephemeral, column::ALLOCATABLE_EPHEMERAL, column::REQUESTED_EPHEMERAL)
                }
                // Extended resources that the pod does not request are ignored.
                _ if request.of(name) == 0 => None,
                _ => {
                    let (allocatable, requested) = extended(&self.mirror, name);
                    Some(Scored { wanted: request.of(name), weight, allocatable, requested })
                }
            }
        };
        self.args.scoring_strategy.resources.iter().filter_map(|r| of(&r.name, r.weight)).collect()
    }
}

/// Whether the node can take one more pod.
fn has_pod_capacity(allocatable: &[i64], requested: &[i64], slot: usize) -> bool {
    let cell = |column: &[i64]| column.get(slot).copied().unwrap_or(0);
    cell(requested) < cell(allocatable)
}

/// LeastAllocated of one resource.
fn least(wanted: i64, allocatable: i64, requested: i64) -> i64 {
    let requested = requested + wanted;
    if requested > allocatable { 0 } else { percent(allocatable - requested, allocatable) }
}

/// MostAllocated of one resource. An overcommitted resource counts as full.
fn most(wanted: i64, allocatable: i64, requested: i64) -> i64 {
    percent((requested + wanted).min(allocatable), allocatable)
}

/// RequestedToCapacityRatio, averaged over the resources with a nonzero score.
fn by_shape(shape: &Shape, scored: &[Scored<'_>], slot: usize) -> i64 {
    let (mut sum, mut weights) = (0, 0);
    for resource in scored {
        let (allocatable, requested) = resource.at(slot);
        if allocatable == 0 {
            continue;
        }
        let score = shape.score(requested + resource.wanted, allocatable);
        if score > 0 {
            sum += resource.weight * score;
            weights += resource.weight;
        }
    }
    rounded(sum, weights)
}

fn byte(score: i64) -> u8 {
    u8::try_from(score).unwrap_or(u8::MAX)
}

impl BatchPlugin for NodeResourcesFit {
    fn new(args: &[u8]) -> Result<Self, String> {
        Ok(Self {
            args: Args::parse(args)?,
            mirror: Mirror::default(),
            headroom: Headroom::default(),
            fast_path: FastPath::default(),
            classes: HashMap::new(),
        })
    }

    fn sync(&mut self, delta: Delta) -> Synced {
        if delta.full {
            self.headroom = Headroom::default();
            self.fast_path = FastPath::default();
        }
        let rows = self.mirror.apply(delta);
        self.headroom.touch(&self.mirror, &rows);
        if self.args.has_fast_path() {
            self.fast_path.follow(&self.mirror, &rows);
        }
        Synced::rows(self.mirror.checksum())
    }

    fn prepare(&mut self, class: u32, pod: &Value) -> Result<Prepared, String> {
        self.classes.insert(class, Request::read(pod, &self.args));
        Ok(Prepared::default())
    }

    fn release(&mut self, class: u32) {
        self.classes.remove(&class);
    }

    fn filter(&mut self, class: u32, rows: &[u32]) -> Vec<u64> {
        let Some(request) = self.classes.get(&class) else { return Vec::new() };
        let compared = request.compared(&self.mirror);
        let (most, taken) =
            (self.mirror.s64(column::ALLOCATABLE_PODS), self.mirror.s64(column::REQUESTED_PODS));
        if !rows.is_empty() {
            return Asked::new(rows, self.mirror.slots())
                .mask(|slot| has_pod_capacity(most, taken, slot) && compared.iter().all(|c| c.fits(slot)));
        }
        let mut mask = self.mirror.live().to_vec();
        self.headroom.settle(&self.mirror);
        let one_pod = Compared {
            name: "",
            wanted: 1,
            column: column::ALLOCATABLE_PODS,
            is_backed: false,
            allocatable: most,
            requested: taken,
        };
        for c in std::iter::once(&one_pod).chain(&compared) {
            for block in self.headroom.scarce(c.column, c.wanted) {
                if let Some(word) = mask.get_mut(block).filter(|word| **word != 0) {
                    *word &= !c.full(block);
                }
            }
        }
        mask
    }

    fn score(&mut self, class: u32, rows: &[u32]) -> Vec<u8> {
        let Some(request) = self.classes.get(&class) else { return Vec::new() };
        if rows.is_empty()
            && self.args.has_fast_path()
            && let Some(scores) = self.fast_path.scores(request.nonzero_cpu, request.nonzero_memory)
        {
            return scores;
        }
        let scored = self.scored(request);
        if let Some(shape) = self.args.shape() {
            return Asked::new(rows, self.mirror.slots()).map(|slot| byte(by_shape(shape, &scored, slot)));
        }
        let prefers_most = self.args.prefers_most();
        Asked::new(rows, self.mirror.slots()).map(|slot| {
            let (mut sum, mut weights) = (0, 0);
            for resource in &scored {
                let (allocatable, requested) = resource.at(slot);
                if allocatable == 0 {
                    continue;
                }
                let score = if prefers_most { most } else { least };
                sum += resource.weight * score(resource.wanted, allocatable, requested);
                weights += resource.weight;
            }
            byte(if weights == 0 { 0 } else { sum / weights })
        })
    }

    fn overlay(&mut self, class: u32, delta: Delta) -> Vec<u64> {
        let Some(request) = self.classes.get(&class) else { return Vec::new() };
        self.mirror.overlay(delta, |mirror, slot| {
            let (most, taken) = (mirror.s64(column::ALLOCATABLE_PODS), mirror.s64(column::REQUESTED_PODS));
            mirror.is_live(slot)
                && has_pod_capacity(most, taken, slot)
                && request.compared(mirror).iter().all(|c| c.fits(slot))
        })
    }

    fn explain(&mut self, class: u32, rows: &[u32]) -> Explanation {
        let mut explanation = Explanation::default();
        let Some(request) = self.classes.get(&class) else {
            rows.iter().for_each(|_| explanation.end_row());
            return explanation;
        };
        let compared = request.compared(&self.mirror);
        let (most, taken) =
            (self.mirror.s64(column::ALLOCATABLE_PODS), self.mirror.s64(column::REQUESTED_PODS));
        for slot in rows {
            let slot = *slot as usize;
            if !has_pod_capacity(most, taken, slot) {
                explanation.because(Reason::new("Too many pods"));
            }
            for c in compared.iter().filter(|c| !c.fits(slot)).take(MAX_REPORTED_RESOURCES) {
                // If the request exceeds the node's allocatable, preemption cannot help.
                let unresolvable = c.wanted > c.at(slot).0;
                explanation.because(Reason { text: format!("Insufficient {}", c.name), unresolvable });
            }
            explanation.end_row();
        }
        explanation
    }
}

#[cfg(test)]
mod tests;
