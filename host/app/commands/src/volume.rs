//! `orlop volume`, and the checks of this node's volumes in other commands.

mod kept;

use super::{ApiAccess, Directories, Effect, terminal};
use anyhow::{Result, ensure};
use clap::Subcommand;
use orlop_apimachinery::ErrorChain;
use orlop_backup::{Destination, Placed, Placer, VolumeError};
use orlop_client::HttpsClient;
use orlop_doctor::{Report, Severity};
use orlop_machines::print_line;
use orlop_node::{InUseError, VolumesInUse};
use orlop_roles::directories::Layout;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

/// How long a command waits for volumes whose file system hangs.
const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Subcommand, Debug)]
pub(crate) enum VolumeCommand {
    /// List the deleted volumes that the nodes still have, or bring some back for their PVCs
    Undelete(kept::UndeleteArgs),
    /// Let a PVC start empty, although a node has data for it that the cluster has lost track of. The node treats that
    /// data as a deleted volume
    Discard(kept::DiscardArgs),
    /// Move volumes that no pod uses to another node
    Move(MoveArgs),
    /// Use the copy that is at a volume's path, when the volume has two. The other copy, which has the pods' latest
    /// writes, is not deleted
    Accept {
        /// Path of the volume, as `orlop doctor` shows it
        path: PathBuf,
        #[command(flatten)]
        directories: Directories,
    },
}

#[derive(clap::Args, Debug)]
pub(crate) struct MoveArgs {
    /// PVCs to move
    #[arg(value_name = "NAMESPACE/NAME", required = true)]
    claims: Vec<String>,
    /// Node that receives them
    #[arg(long, value_name = "NAME")]
    node: String,
    /// Also move a volume if that node has files at its path. The node keeps those files in a directory beside it
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    api: ApiAccess,
}

pub(crate) fn run(command: &VolumeCommand) -> Result<()> {
    match command {
        VolumeCommand::Undelete(args) => kept::undelete(args),
        VolumeCommand::Discard(args) => kept::discard(args),
        VolumeCommand::Move(args) => relocate(args),
        VolumeCommand::Accept { path, directories } => accept(path, directories),
    }
}

/// The results of a command for several volumes, each of which succeeds or fails alone.
#[derive(Default)]
struct Outcomes {
    total: usize,
    failed: usize,
}

impl Outcomes {
    fn add(&mut self, claim: &str, result: Result<(), VolumeError>) {
        self.total += 1;
        if let Err(error) = result {
            self.failed += 1;
            eprintln!("{}", terminal::printable(&format!("volume {claim}: {}", ErrorChain(&error))));
        }
    }

    fn finish(self, done: &str) -> Result<()> {
        ensure!(self.failed == 0, "{} of {} volumes were not {done}", self.failed, self.total);
        Ok(())
    }
}

/// Prints a line such as `volume shop/data: restored on worker-1`.
pub(crate) fn print_placed(claim: &str, verb: &str, placed: &Placed) {
    let notes: String = placed.notes.iter().map(|note| format!("; {note}")).collect();
    print_line!("{}", terminal::printable(&format!("volume {claim}: {verb} {}{notes}", placed.node)));
}

/// Reads the cluster's nodes, and warns of those that may not understand the command.
pub(crate) async fn placer(client: &HttpsClient) -> Result<Placer<'_>> {
    let placer = Placer::new(client).await?;

    for node in placer.nodes_of_other_releases() {
        eprintln!(
            "warning: node {node} runs another release than this command; upgrade it if the command fails there"
        );
    }
    Ok(placer)
}

fn relocate(args: &MoveArgs) -> Result<()> {
    args.api.run(Effect::Change, async |client| {
        let mut placer = placer(&client).await?;
        placer.check_node(&args.node)?;

        // A misspelt name must not leave a pod's volumes on two nodes.
        let mut destinations = Vec::new();
        for claim in &args.claims {
            let destination = Destination::find(&client, claim).await;
            let destination =
                destination.map_err(|error| anyhow::Error::new(error).context(format!("volume {claim}")))?;
            ensure!(
                !destination.is_missing(),
                "there is no PVC {claim:?} with a volume; give it as NAMESPACE/NAME"
            );
            destinations.push((claim, destination));
        }

        let mut outcomes = Outcomes::default();
        for (claim, destination) in destinations {
            let moved = placer.relocate(destination, &args.node, args.replace).await;
            outcomes.add(claim, moved.map(|placed| print_placed(claim, "is on", &placed)));
        }
        outcomes.finish("moved")
    })
}

fn accept(path: &Path, directories: &Directories) -> Result<()> {
    let volumes = Layout::existing(&directories.data_dir)?.volumes_in_use();
    let others = volumes.accept(&std::path::absolute(path)?)?;

    println!("containers can start on {} again", path.display());
    for location in others {
        println!("the other copy stays at {location}");
    }
    Ok(())
}

/// Runs `work` on the node's records, and gives up after [`TIMEOUT`].
fn with_records<T: Send + 'static>(
    layout: &Layout,
    work: fn(&VolumesInUse) -> Result<T, InUseError>,
) -> Result<T, InUseError> {
    let volumes = layout.volumes_in_use();
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || sender.send(work(&volumes)).is_ok());

    receiver.recv_timeout(TIMEOUT).unwrap_or(Err(InUseError::Unresponsive))
}

/// Records that the node's containers have ended. After a failure, a volume stays recorded as in use, which is safe.
pub(crate) fn release_all(layout: &Layout) {
    match with_records(layout, VolumesInUse::release_all) {
        Ok(conflicts) => {
            for conflict in conflicts {
                eprintln!("warning: {}", InUseError::Replaced(conflict));
            }
        }
        Err(error) => eprintln!("warning: a volume is still recorded as in use: {}", ErrorChain(&error)),
    }
}

/// Adds the replaced volumes of the node in `data_dir`, which need not be running.
pub(crate) fn examine(data_dir: &Path, report: &mut Report) {
    let Ok(layout) = Layout::existing(data_dir) else { return };

    // A node that refuses its data directory writes nothing there, so it seems to have been stopped.
    if layout.ensure_stopped().is_ok()
        && let Err(error) = Layout::ensure_mounted(data_dir)
    {
        report.findings.retain(|finding| finding.code != "node-stopped");
        report.add(
            Severity::Error,
            "data-disk",
            "this machine",
            &format!("{error:#}"),
            "fix that, and start the node",
        );
        report.findings.rotate_right(1);
    }

    match with_records(&layout, VolumesInUse::conflicts) {
        Ok(conflicts) => {
            for conflict in conflicts {
                orlop_doctor::volumes::add_local(&conflict.cause, &conflict.remedy, report);
            }
        }
        Err(error) => report.not_examined.push(format!("the volumes in use: {}", ErrorChain(&error))),
    }
}
