//! Random faults and operations in a cluster of three masters and a worker, while clients use it.
//!
//! `ORLOP_CLUSTER_SEEDS=FROM..TO` selects the seeds, excluding TO. A seed determines the schedule, but not the nodes'
//! timing.

mod clients;
mod events;
mod properties;
mod schedule;
mod tightening;
mod workload;

use super::disk::Disk;
use anyhow::{Context, Result};
use clients::Clients;
use orlop_tests::Machines;
use std::ops::Range;

/// This seed has all operations, a master's full disk and a deleted Node.
const MAIN_TIER_SEEDS: Range<u64> = 38..39;
const MASTERS: u8 = 3;
const NODES: u8 = 4;
/// A node accepts pods again as soon as its disk has room.
const SHORT_PRESSURE: &str = "--eviction-pressure-transition-period=2s";

struct Cluster {
    // Dropped in this order.
    clients: Clients,
    machines: Machines,
    disks: Vec<Disk>,
}

impl Cluster {
    fn start() -> Result<Self> {
        let mut machines = Machines::new(MASTERS, NODES - MASTERS)?;
        let disks = (0..NODES).map(|at| Disk::mount(&machines.data(at), 1024)).collect::<Result<_>>()?;
        machines.node_args = vec![SHORT_PRESSURE.to_owned()];

        machines.start_all()?;
        let database = workload::install(&machines)?;
        Ok(Self { clients: Clients::start(&machines, database)?, machines, disks })
    }

    fn run(&mut self, seed: u64) -> Result<()> {
        for step in schedule::of(seed) {
            println!("seed {seed}: {step:?}");
            self.perform(step).with_context(|| format!("during {step:?}"))?;
        }

        properties::converges(&self.machines)?;
        let acknowledged = self.clients.stop()?;
        properties::nothing_is_lost(&self.machines, &acknowledged)
    }
}

#[test]
fn a_cluster_loses_nothing_and_converges() -> Result<()> {
    for seed in orlop_tests::seeds("ORLOP_CLUSTER_SEEDS", MAIN_TIER_SEEDS)? {
        let mut cluster = Cluster::start()?;
        cluster.run(seed).with_context(|| {
            format!("ORLOP_CLUSTER_SEEDS={seed}..{}\n{}", seed + 1, properties::diagnosis(&cluster.machines))
        })?;
    }
    Ok(())
}
