//! What a seed does to the cluster.

use super::NODES;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

const STEPS: usize = 6;

/// Something that happens to one node, and lasts for one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Kill,
    /// Its containers die too.
    PowerLoss,
    Partition,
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
    (1..=STEPS).filter_map(&mut step).collect()
}
