//! Carries out the steps of a schedule.

use super::schedule::{Fault, Operation, Step};
use super::tightening::Layer;
use super::{Cluster, MASTERS, workload};
use crate::machines::disk::Disk;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use orlop_tests::{Running, eventually};
use std::time::{Duration, Instant};

/// How long a fault lasts at least, so that the other nodes notice it.
const NOTICE_TIME: Duration = Duration::from_secs(3);

impl Cluster {
    pub(super) fn perform(&mut self, step: Step) -> Result<()> {
        let healthy: Vec<u8> = (0..MASTERS).filter(|master| *master != step.node).collect();
        let via = healthy[step.number % healthy.len()];

        if let Operation::Tighten(layer) = step.operation {
            self.clients.try_pods(Some((step.node, layer)));
        }

        let stall = self.inject(step, via)?;
        std::thread::sleep(NOTICE_TIME);
        self.accepts_writes(&healthy)?;

        let tightened = self.operate(step, via)?;
        drop(stall);
        self.heal(step, via)?;

        // The next fault may take another master, so this one must be back.
        self.accepts_writes(&Vec::from_iter(0..MASTERS))?;

        if let Some((revision, layer)) = tightened {
            self.nothing_is_stored_since(revision, layer, via)?;
            self.clients.try_pods(None);
        }
        Ok(())
    }

    fn accepts_writes(&self, masters: &[u8]) -> Result<()> {
        let now = Instant::now();
        eventually(&format!("the masters {masters:?} to accept writes"), || {
            Ok(masters.iter().all(|master| self.clients.has_written_since(*master, now)).then_some(()))
        })
    }

    fn inject(&mut self, Step { node, fault, .. }: Step, via: u8) -> Result<Option<Running>> {
        let (disk, name) = (&self.disks[usize::from(node)], self.machines.name(node).to_owned());
        match fault {
            Fault::Stop => self.machines.terminate(node)?,
            Fault::Remount => {
                self.accepts_rows()?;
                self.machines.terminate(node)?;
                self.remount()?;
                // These rows are only in the hidden directory.
                self.accepts_rows()?;
            }
            Fault::PlannedRemount => {
                self.accepts_rows()?;
                self.succeed(node, &["stop"])?;
                // This only collects the exit status.
                self.machines.kill(node)?;
                self.remount()?;
            }
            Fault::Kill => self.machines.kill(node)?,
            Fault::PowerLoss => {
                self.machines.kill(node)?;
                self.succeed(node, &["reset", "--keep-images", "--kill"])?;
            }
            Fault::Partition => self.machines.lan().plug(node, false)?,
            Fault::Pause => self.signal(node, Signal::SIGSTOP)?,
            Fault::FullDisk => self.disks_of(node).try_for_each(Disk::fill)?,
            Fault::SlowDisk => return disk.slow_down().map(Some),
            Fault::Drain => {
                self.kubectl(via, &["drain", &name, "--delete-emptydir-data", "--timeout=60s"])?
            }
            Fault::DeleteNode => self.kubectl(via, &["delete", "node", &name, "--ignore-not-found"])?,
            Fault::Rejoin => {
                self.machines.kill(node)?;
                if node < MASTERS {
                    self.succeed(via, &["master", "remove", &name])?;
                }
                self.kubectl(via, &["delete", "node", &name, "--ignore-not-found"])?;
            }
        }
        Ok(None)
    }

    fn heal(&mut self, Step { node, fault, .. }: Step, via: u8) -> Result<()> {
        let name = self.machines.name(node).to_owned();
        match fault {
            Fault::Stop | Fault::Kill | Fault::PowerLoss => self.machines.restart(&[node])?,
            Fault::Remount | Fault::PlannedRemount => {
                self.machines.restart(&[node])?;
                if fault == Fault::Remount {
                    self.choose_the_pods_copy(via)?;
                }
                self.accepts_rows()?;
            }
            Fault::Partition => self.machines.lan().plug(node, true)?,
            Fault::Pause => self.signal(node, Signal::SIGCONT)?,
            Fault::FullDisk => self.disks_of(node).try_for_each(Disk::free)?,
            Fault::SlowDisk => {}
            Fault::Drain => self.kubectl(via, &["uncordon", &name])?,
            Fault::DeleteNode => {
                eventually("the doctor to report the deleted Node", || {
                    let is_reported = self.machines.orlop(node, &["doctor"])?.stdout.contains("node-deleted");
                    let found = self.machines.try_kubectl(via, &["get", "node", &name])?;
                    ensure!(!found.success, "the deleted Node has come back: {}", found.stdout);
                    Ok(is_reported.then_some(()))
                })?;

                self.machines.kill(node)?;
                self.machines.restart(&[node])?;
            }
            Fault::Rejoin => {
                let role = if node < MASTERS { &["--master"][..] } else { &[] };
                let token = self.succeed(via, &[&["token", "create"], role].concat())?;
                self.succeed(
                    node,
                    &["rejoin", "--server", &self.machines.url(via), "--token", token.trim()],
                )?;
                self.machines.restart(&[node])?;
            }
        }
        self.machines.wait_for(via, &["node", &name], "{.metadata.name}", &name)
    }

    /// Returns the disks that hold a node's data directory and its volumes.
    fn disks_of(&self, node: u8) -> impl Iterator<Item = &Disk> {
        let volumes = self.volume_disks.last().filter(|_| node == self.database);
        std::iter::once(&self.disks[usize::from(node)]).chain(volumes)
    }

    fn signal(&self, node: u8, signal: Signal) -> Result<()> {
        let pid = self.machines.pid(node).context("the node is not running")?;
        Ok(kill(Pid::from_raw(pid.try_into()?), signal)?)
    }

    /// An operation is repeated, as by its user, if it meets a change of the leader. If it tightens a layer, this returns
    /// the store's revision at which that was reported.
    fn operate(&self, Step { operation, number, .. }: Step, via: u8) -> Result<Option<(u64, Layer)>> {
        let result = match operation {
            Operation::Tighten(layer) => return Ok(Some((self.tighten(layer, via)?, layer))),
            Operation::ReloadPlugin => retry(|| workload::apply_policy(&self.machines, via, number)),
            Operation::EditPolicy => {
                let policy = format!(
                    "{{apiVersion: orlop.dev/v1, kind: PluginPolicy, metadata: {{name: default}}, \
                     spec: {{limits: {{deadlineMilliseconds: {}}}}}}}",
                    9000 + number
                );
                retry(|| self.machines.apply(via, &format!("---\n{policy}")))
            }
            Operation::Backup => retry(|| {
                // The database's node may be the one with the fault, which must not affect the objects.
                let location = self.machines.dir().join("backups").to_string_lossy().into_owned();
                let out = self
                    .machines
                    .orlop(via, &["backup", "create", &location, "--unencrypted", "--keep=2"])?;
                ensure!(
                    out.stdout.contains(" objects, ") && out.stdout.contains("volume default/data-db-0"),
                    "{out:?}"
                );
                Ok(())
            }),
        };
        result.map(|()| None)
    }

    pub(super) fn kubectl(&self, via: u8, args: &[&str]) -> Result<()> {
        retry(|| self.machines.kubectl(via, args).map(drop))
    }

    pub(super) fn succeed(&self, node: u8, args: &[&str]) -> Result<String> {
        retry(|| {
            let out = self.machines.orlop(node, args)?;
            ensure!(out.success, "orlop {}: {out:?}", args[0]);
            Ok(out.stdout)
        })
    }
}

pub(super) fn retry<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let mut last = None;
    let result =
        eventually("a command to succeed", || Ok(attempt().map_err(|error| last = Some(error)).ok()));
    result.map_err(|error| last.unwrap_or(error))
}
