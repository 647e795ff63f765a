//! `orlop volume`, and the checks of this node's volumes in other commands.

use super::Directories;
use anyhow::Result;
use clap::Subcommand;
use orlop_apimachinery::ErrorChain;
use orlop_doctor::Report;
use orlop_node::{InUseError, VolumesInUse};
use orlop_roles::directories::Layout;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

/// How long a command waits for volumes whose file system hangs.
const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Subcommand, Debug)]
pub(crate) enum VolumeCommand {
    /// Use the copy that is at a volume's path, when the volume has two. The other copy, which has the pods' latest
    /// writes, is not deleted
    Accept {
        /// Path of the volume, as `orlop doctor` shows it
        path: PathBuf,
        #[command(flatten)]
        directories: Directories,
    },
}

pub(crate) fn run(command: &VolumeCommand) -> Result<()> {
    let VolumeCommand::Accept { path, directories } = command;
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

    match with_records(&layout, VolumesInUse::conflicts) {
        Ok(conflicts) => {
            for conflict in conflicts {
                orlop_doctor::volumes::add_local(&conflict.cause, &conflict.remedy, report);
            }
        }
        Err(error) => report.not_examined.push(format!("the volumes in use: {}", ErrorChain(&error))),
    }
}
