//! Rates the free resources of a node.
//!
//! Rating a placement by the fragmentation that it adds, against the popular kinds of pods, is Fragmentation Gradient
//! Descent (Weng et al., USENIX ATC 2023). The paper asks whether one pod of a kind could use a GPU. This measure also
//! asks how much would stay unused if the node were filled with that kind, and the kinds are those of the placed pods.
#![expect(clippy::cast_precision_loss, reason = "costs are estimates")]

use crate::gpu_packing::capacity::Capacity;
use crate::gpu_packing::request::{Request, WHOLE};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The number of kinds of pods that are considered. The time to rate a node is proportional to it.
const MAX_KINDS: usize = 48;

/// A kind of pod, in the form that is fastest to evaluate.
#[derive(Clone, Debug, PartialEq)]
struct Kind {
    /// The reciprocals of its requests.
    per_cpu: f32,
    per_memory: f32,
    /// Its share of the GPU pods.
    weight: f32,
}

/// The kinds of pods that request the same amount of GPU.
#[derive(Clone, Debug, PartialEq)]
struct Size {
    gpus: u16,
    fraction: u16,
    kinds: Vec<Kind>,
}

/// The mix of pods that is expected to arrive.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Demand {
    sizes: Vec<Size>,
}

impl Demand {
    /// Takes the most frequent kinds from the number of GPU pods with each request.
    pub(crate) fn of(counts: &BTreeMap<Request, u32>) -> Self {
        let mut popular: Vec<(&Request, &u32)> = counts.iter().collect();
        popular.sort_by_key(|(_, count)| Reverse(**count));
        popular.truncate(MAX_KINDS);
        popular.sort_unstable();
        let total: u32 = popular.iter().map(|(_, count)| **count).sum();
        let kind = |(request, count): &(&Request, &u32)| Kind {
            per_cpu: reciprocal(request.cpu),
            per_memory: reciprocal(request.memory),
            weight: **count as f32 / total as f32,
        };
        let sizes = popular.chunk_by(|a, b| a.0.milli_gpu() == b.0.milli_gpu()).filter_map(|kinds| {
            let (first, _) = kinds.first()?;
            Some(Size { gpus: first.gpus, fraction: first.fraction, kinds: kinds.iter().map(kind).collect() })
        });
        Self { sizes: sizes.collect() }
    }

    /// Returns the free GPU capacity of a node, in thousandths, that arriving pods are expected to leave unused.
    pub(crate) fn stranded(&self, node: &Capacity) -> f32 {
        let free = node.milli_gpu();
        if free == 0 || self.sizes.is_empty() {
            return 0.0;
        }
        // The margin keeps rounding from turning an exact fit into a miss.
        let (cpu, memory) = (node.cpu.max(1) as f32 * 1.000_01, node.memory.max(1) as f32 * 1.000_01);
        let mut used = 0.0;
        for size in &self.sizes {
            let (slots, usable) = size.slots(node);
            if slots == 0 {
                continue;
            }
            let (slots, usable) = (slots as f32, usable as f32);
            let each = f32::from(size.gpus) * f32::from(WHOLE) + f32::from(size.fraction);
            for kind in &size.kinds {
                let pods = (cpu * kind.per_cpu).min(memory * kind.per_memory);
                if pods >= 1.0 {
                    // Three estimates: the GPUs that such a pod could use, the part of them for which there is CPU and
                    // memory, and the part that whole pods would fill.
                    used += kind.weight * (usable + usable.min(pods * each) + slots.min(pods.floor()) * each);
                }
            }
        }
        free as f32 - used / 3.0
    }
}

/// A pod that does not request a resource is never limited by it, even on a node that has none left.
fn reciprocal(request: i64) -> f32 {
    if request > 0 { 1.0 / request as f32 } else { 1e9 }
}

impl Size {
    /// Returns how many such pods the GPUs can hold, and the free thousandths on the GPUs that they can use.
    fn slots(&self, node: &Capacity) -> (u32, u32) {
        let idle = u32::from(node.idle);
        let whole = idle * u32::from(WHOLE);
        let Some(per_gpu) = WHOLE.checked_div(self.fraction) else {
            return (idle / u32::from(self.gpus.max(1)), whole);
        };
        let shared = node.shared.iter().filter(|gpu| gpu.free >= self.fraction);
        shared.fold((idle * u32::from(per_gpu), whole), |(slots, usable), gpu| {
            (slots + u32::from(gpu.free / self.fraction), usable + u32::from(gpu.free))
        })
    }
}

/// Returns the free GPUs and CPUs of a node as one number, in thousandths of a GPU. `cpu_per_gpu` is the number of CPUs
/// for each GPU in the cluster, which makes both count equally.
pub(crate) fn slack(node: &Capacity, cpu_per_gpu: f32) -> f32 {
    node.milli_gpu() as f32 + node.cpu.max(0) as f32 / cpu_per_gpu
}
