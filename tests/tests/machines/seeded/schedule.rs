//! What a seed does to the cluster.

use super::tightening::Layer;
use super::{MASTERS, NODES};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

const RANDOM_STEPS: usize = 3;
/// These happen to the database's node in every schedule.
const DATABASE_FAULTS: [Fault; 3] = [Fault::Remount, Fault::PlannedRemount, Fault::FullDisk];

/// Something that happens to one node, and lasts for one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Its process stops cleanly, and its pods keep running.
    Stop,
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
    /// As `Stop`, while its volumes are copied to a new disk. The administrator must then choose a copy.
    Remount,
    /// The same after `orlop stop`, which leaves nothing to choose.
    PlannedRemount,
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

pub(super) struct Schedule {
    /// The node of the database.
    pub(super) database: u8,
    pub(super) steps: Vec<Step>,
}

pub(super) fn of(seed: u64) -> Schedule {
    use Fault::*;
    let faults = [Stop, Kill, PowerLoss, Partition, FullDisk, SlowDisk, Drain, DeleteNode, Rejoin];
    let operations = [Operation::ReloadPlugin, Operation::EditPolicy, Operation::Backup];

    let mut rng = StdRng::seed_from_u64(seed);
    let database = rng.random_range(0..NODES);
    let mut events = Vec::from(DATABASE_FAULTS.map(|fault| (database, fault)));
    for _ in 0..RANDOM_STEPS {
        let node = rng.random_range(0..NODES);
        events.extend(faults.choose(&mut rng).map(|fault| (node, *fault)));
    }
    events.shuffle(&mut rng);

    let step = |((node, fault), number)| {
        Some(Step { node, fault, operation: *operations.choose(&mut rng)?, number })
    };
    let mut steps: Vec<Step> = events.into_iter().zip(1..).filter_map(step).collect();

    // In every schedule, a master misses a stricter Plugin and a stricter PluginPolicy.
    let mut layers = [Layer::Plugin, Layer::PluginPolicy];
    layers.shuffle(&mut rng);
    for (fault, layer) in [Partition, Pause].into_iter().zip(layers) {
        let node = rng.random_range(0..MASTERS);
        steps.push(Step { node, fault, operation: Operation::Tighten(layer), number: steps.len() + 1 });
    }
    Schedule { database, steps }
}
