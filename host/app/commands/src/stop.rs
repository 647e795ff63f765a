//! `orlop stop`: stops a node with its pods, and leaves it as a reboot does.

mod process;

use super::{Directories, block_on, reset};
use anyhow::{Context, Result, ensure};
use orlop_container::cri::PodSandboxFilter;
use orlop_roles::directories::Layout;
use orlop_roles::driver::Driver;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Containers keep running when only Orlop's process or service is stopped. After this command, no \
     container runs and no volume is mounted. Start the node as usual; its pods start again as after a reboot."
)]
pub(crate) struct StopArgs {
    #[command(flatten)]
    directories: Directories,
    #[command(flatten)]
    termination: Termination,
}

/// How a command ends running containers.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct Termination {
    /// Kill the containers at once, without their preStop hooks, stop signals and grace periods
    #[arg(long)]
    kill: bool,
}

/// Safe to run again, also after an interruption.
///
/// # Errors
/// If the directory is not that of a node, or a process or a mount remains.
pub(crate) fn run(args: &StopArgs) -> Result<()> {
    let layout = Layout::existing(&args.directories.data_dir)?;
    let data = layout.data().display();
    ensure!(reset::has_node_files(&layout), "{data} is not the data directory of a node; check --data-dir");

    block_on(process::stop(&layout, args.termination))?;
    stop_containers(&layout, args.termination)?;
    block_on(stop_remote_sandboxes(&layout)).context("cannot stop the pods' sandboxes")?;

    layout.ensure_stopped().context("the node was started again")?;
    release_volumes(&layout)?;
    orlop_container::release_pods(&layout.containers(), &layout.run())
        .context("cannot stop every container")?;
    orlop_node::unmount_pod_volumes(&layout.node()).context("cannot unmount the volumes of pods")?;
    orlop_roles::directories::remove_file(&layout.dns_standby())?;

    println!("the node has stopped: no container is running, and no volume is mounted");
    Ok(())
}

/// Lets the containers of a node whose process is not running exit within their grace periods.
pub(super) fn stop_containers(layout: &Layout, termination: Termination) -> Result<()> {
    // A frozen process handles no signal, and with cgroup v1 cannot even be killed.
    orlop_node::thaw_containers(&layout.node());

    // The embedded runtime keeps this directory from its first pod until a reboot.
    let may_run = |driver: &Driver| driver.is_remote() || layout.run().join("sandboxes").exists();
    let Some(driver) = Driver::remembered(layout).filter(|driver| !termination.kill && may_run(driver))
    else {
        return Ok(());
    };

    let stopped = block_on(async {
        let runtime = driver.open_offline(layout).await?;
        let pods = orlop_roles::last_known_pods(layout);
        Ok(orlop_node::stop_containers(&layout.node(), &pods, &*runtime, &|step| eprintln!("{step}")).await?)
    });
    stopped.with_context(|| {
        if driver.is_remote() {
            format!(
                "cannot stop the pods (delete {} if their runtime has been uninstalled)",
                layout.driver().display()
            )
        } else {
            "cannot stop the pods (--kill ends them without their grace periods)".to_owned()
        }
    })
}

/// Kills what is left in the embedded runtime, and records that no pod uses a local volume, which may then be moved.
pub(super) fn release_volumes(layout: &Layout) -> Result<()> {
    orlop_container::kill_pods(&layout.containers(), &layout.run()).context("cannot stop every container")?;
    super::volume::release_all(layout);
    Ok(())
}

async fn stop_remote_sandboxes(layout: &Layout) -> Result<()> {
    let Some(driver @ Driver::Remote(_)) = Driver::remembered(layout) else { return Ok(()) };
    let runtime = driver.open_offline(layout).await?;

    for some in runtime.list_pod_sandbox(PodSandboxFilter::default()).await?.chunks(8) {
        futures::future::try_join_all(some.iter().map(|sandbox| runtime.stop_pod_sandbox(&sandbox.id)))
            .await?;
    }
    Ok(())
}
