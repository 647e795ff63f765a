//! What a seed does to the cluster.

use super::tightening::Layer;
use super::{MASTERS, NODES};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

const STEPS: usize = 6;

/// Something that happens to one node, and lasts for one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Kill,
    /// Its containers die too.
    PowerLoss,
    Partition,
    /// Its process is stopped, and later continues where it was.
    Pause,
    FullDisk,
    SlowDisk,
    Drain,
    /// Its Node is deleted while it runs, and it is restarted afterwards.
    DeleteNode,
    /// It leaves the cluster, and joins again with `orlop rejoin`.
    Rejoin,
}

/// Something that an administrator does during a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    ReloadPlugin,
    EditPolicy,
    Backup,
    Tighten(Layer),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) node: u8,
    pub(super) fault: Fault,
    pub(super) operation: Operation,
    /// Makes each revision and policy differ from the earlier ones.
    pub(super) number: usize,
}

pub(super) fn of(seed: u64) -> Vec<Step> {
    use Fault::*;
    let faults = [Kill, PowerLoss, Partition, FullDisk, SlowDisk, Drain, DeleteNode, Rejoin];
    let operations = [Operation::ReloadPlugin, Operation::EditPolicy, Operation::Backup];

    let mut rng = StdRng::seed_from_u64(seed);
    let mut step = |number| {
        let node = rng.random_range(0..NODES);
        Some(Step {
            node,
            fault: *faults.choose(&mut rng)?,
            operation: *operations.choose(&mut rng)?,
            number,
        })
    };
    let mut steps: Vec<Step> = (1..=STEPS).filter_map(&mut step).collect();

    // In every schedule, a master misses a stricter Plugin and a stricter PluginPolicy.
    let mut layers = [Layer::Plugin, Layer::PluginPolicy];
    layers.shuffle(&mut rng);
    for (fault, layer) in [Partition, Pause].into_iter().zip(layers) {
        let node = rng.random_range(0..MASTERS);
        steps.push(Step { node, fault, operation: Operation::Tighten(layer), number: steps.len() + 1 });
    }
    steps
}
