//! `orlop reset`: removes a stopped node's kernel state, containers and pulled images.

use super::Directories;
use super::stop::{Termination, release_volumes, stop_containers};
use anyhow::{Context, Result, ensure};
use orlop_container::RemoteRuntime;
use orlop_container::cgroups::Cgroups;
use orlop_machines::print_line;
use orlop_network::Network;
use orlop_network_policy::PolicyController;
use orlop_roles::directories::Layout;
use orlop_roles::driver::{self, Driver};

#[derive(clap::Args, Debug)]
pub(crate) struct ResetArgs {
    #[command(flatten)]
    directories: Directories,
    /// Keep pulled images too; imported images are always kept
    #[arg(long)]
    keep_images: bool,
    #[command(flatten)]
    termination: Termination,
}

/// Removes containers, pulled images, logs, mounts, network devices, iptables rules and cgroups. Keeps objects and keys.
/// Attempts every step before it reports an error, and is safe to run again.
///
/// # Errors
/// If the node is still running, or something cannot be removed.
pub(crate) fn run(args: &ResetArgs) -> Result<()> {
    if !args.directories.data_dir.exists() {
        return Ok(());
    }
    let layout = Layout::existing(&args.directories.data_dir)?;
    layout.ensure_stopped()?;

    orlop_roles::identity::record_if_missing(&layout);
    clean(&layout, args.keep_images, args.termination)
}

/// Stops the containers of a node whose process is not running, and cleans up after it.
pub(super) fn clean(layout: &Layout, keep_images: bool, termination: Termination) -> Result<()> {
    ensure_data_directory(layout)?;

    stop_containers(layout, termination)?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if let Some(Driver::Remote(socket)) = Driver::remembered(layout) {
        // Fail early: pods that keep running would lose their volumes and their network.
        let removed = runtime.block_on(async {
            RemoteRuntime::open(driver::remote(&socket, layout)).await?.cleanup_all().await
        });
        removed.with_context(|| {
            format!(
                "cannot remove the pods (delete {} if their runtime has been uninstalled)",
                layout.driver().display()
            )
        })?;
    }
    let cni = runtime.block_on(driver::cleanup_cni(layout));
    let released = release_volumes(layout);
    let containers = remove_containers(layout, keep_images).context("cannot remove every container");
    let rules =
        runtime.block_on(orlop_proxy::Proxy::cleanup()).context("cannot remove the rules of Services");
    let policies =
        runtime.block_on(PolicyController::cleanup()).context("cannot remove the rules of network policies");
    let network =
        runtime.block_on(Network::cleanup_all(layout.network(None))).context("cannot remove the pod network");
    let cgroups = remove_cgroups(layout).context("cannot remove the cgroups of pods");
    // The node's directory stays if this fails: nothing else records which files are its own.
    let volumes = orlop_node::remove_pod_files(&layout.node())
        .context("cannot remove the logs and volumes of pods")
        .and_then(|()| {
            orlop_container::unmount::clear(&layout.node()).context("cannot remove the node's directory")
        });
    containers.and(released).and(cni).and(rules).and(policies).and(network).and(volumes).and(cgroups)
}

fn remove_containers(layout: &Layout, keep_images: bool) -> Result<()> {
    if keep_images {
        return Ok(orlop_container::cleanup_pods(&layout.containers(), &layout.run())?);
    }

    if orlop_container::cleanup_except_imported(&layout.containers(), &layout.run())? > 0 {
        print_line!("imported images were kept; `orlop image remove` deletes them");
    }
    Ok(orlop_container::tree::remove(&layout.image_pulls())?)
}

/// Whether a node has used the directory.
pub(super) fn has_node_files(layout: &Layout) -> bool {
    let own_files = [
        "last-run.json",
        "cluster.json",
        "rejoin.json",
        "pki/ca.crt",
        "containers/sandboxes",
        "containers/images/layers",
        "node/pods",
    ];
    own_files.iter().any(|name| layout.data().join(name).exists())
}

/// Fails if the directories to be removed may belong to other software, as `/var/lib/containers` does to Podman.
fn ensure_data_directory(layout: &Layout) -> Result<()> {
    if has_node_files(layout) {
        return Ok(());
    }

    for directory in [layout.containers(), layout.node(), layout.network_state(), layout.cni()] {
        // An empty one may be the mount point of a disk.
        let mut entries = std::fs::read_dir(&directory).into_iter().flatten().flatten();
        ensure!(
            entries.all(|entry| entry.file_name() == "lost+found"),
            "{} is not the data directory of a node, so {} is not removed; check --data-dir",
            layout.data().display(),
            directory.display()
        );
    }
    Ok(())
}

/// Removes the cgroups of all pods, including those that the runtime has not started yet: a pod's log directory is
/// created before its cgroup.
fn remove_cgroups(layout: &Layout) -> Result<()> {
    let cgroups = Cgroups::detect()?;
    for logs in std::fs::read_dir(layout.node().join("logs")).into_iter().flatten().flatten() {
        let name = logs.file_name();
        let Some((_, uid)) = name.to_str().and_then(|name| name.rsplit_once('_')) else { continue };
        for class in ["", "/burstable", "/besteffort"] {
            cgroups.remove(&format!("/kubepods{class}/pod{uid}"))?;
        }
    }
    // The parent cgroups stay if another node on this host has pods in them.
    cgroups.prune("/kubepods");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directories_of_other_software_are_not_removed() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::existing(dir.path()).unwrap();
        ensure_data_directory(&layout).unwrap();

        std::fs::create_dir_all(layout.containers().join("storage")).unwrap();
        assert!(ensure_data_directory(&layout).is_err());

        std::fs::write(layout.cluster(), "").unwrap();
        ensure_data_directory(&layout).unwrap();
    }
}
