//! Random faults and operations in a cluster of three masters and a worker, while clients use it.
//!
//! `ORLOP_CLUSTER_SEEDS=FROM..TO` selects the seeds, excluding TO. A seed determines the schedule, but not the nodes'
//! timing.

mod clients;
mod events;
mod properties;
mod remount;
mod schedule;
mod tightening;
mod workload;

use super::disk::Disk;
use anyhow::{Context, Result};
use clients::Clients;
use orlop_tests::Machines;
use schedule::{Fault, Operation, Schedule};
use std::ops::Range;

const MAIN_TIER_SEEDS: Range<u64> = 57..58;
const MASTERS: u8 = 3;
const NODES: u8 = 4;
/// A node accepts pods again as soon as its disk has room.
const SHORT_PRESSURE: &str = "--eviction-pressure-transition-period=2s";

struct Cluster {
    // Dropped in this order.
    clients: Clients,
    machines: Machines,
    disks: Vec<Disk>,
    /// The disks to which the volumes were moved. The last one is in use.
    volume_disks: Vec<Disk>,
    /// The node of the database.
    database: u8,
}

impl Cluster {
    fn start(database: u8) -> Result<Self> {
        let mut machines = Machines::new(MASTERS, NODES - MASTERS)?;
        let disks = (0..NODES).map(|at| Disk::mount(&machines.data(at), 1024)).collect::<Result<_>>()?;
        machines.node_args = vec![SHORT_PRESSURE.to_owned()];

        machines.start_all()?;
        let service = workload::install(&machines, database)?;
        let clients = Clients::start(&machines, service)?;
        Ok(Self { clients, machines, disks, volume_disks: Vec::new(), database })
    }

    fn run(&mut self, seed: u64, schedule: Schedule) -> Result<()> {
        for step in schedule.steps {
            println!("seed {seed}: {step:?}");
            self.perform(step).with_context(|| format!("during {step:?}"))?;
        }

        properties::converges(&self.machines)?;
        let acknowledged = self.clients.stop()?;
        properties::nothing_is_lost(&self.machines, &acknowledged)
    }
}

#[test]
fn the_main_tier_has_the_important_steps() {
    let is_suitable = |seed: &u64| {
        let Schedule { database, steps } = schedule::of(*seed);
        let has_operation = |operation| steps.iter().any(|step| step.operation == operation);
        let has_fault = |fault| steps.iter().any(|step| step.fault == fault && step.node == database);

        let operations = [Operation::ReloadPlugin, Operation::EditPolicy, Operation::Backup];
        let faults = [Fault::Stop, Fault::Remount, Fault::PlannedRemount, Fault::FullDisk];
        let deletes_node = steps.iter().any(|step| step.fault == Fault::DeleteNode);
        database < MASTERS
            && deletes_node
            && operations.into_iter().all(has_operation)
            && faults.into_iter().all(has_fault)
    };
    assert!(
        MAIN_TIER_SEEDS.clone().any(|seed| is_suitable(&seed)),
        "use the seed {:?}",
        (0..1000).find(is_suitable)
    );
}

#[test]
fn a_cluster_loses_nothing_and_converges() -> Result<()> {
    for seed in orlop_tests::seeds("ORLOP_CLUSTER_SEEDS", MAIN_TIER_SEEDS)? {
        let schedule = schedule::of(seed);
        let mut cluster = Cluster::start(schedule.database)?;
        cluster.run(seed, schedule).with_context(|| {
            format!("ORLOP_CLUSTER_SEEDS={seed}..{}\n{}", seed + 1, properties::diagnosis(&cluster.machines))
        })?;
    }
    Ok(())
}
