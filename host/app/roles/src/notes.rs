//! The notes that a node writes to its data directory for `orlop doctor`.

use super::master::Master;
use super::settings::NodeSettings;
use super::{AddressChanged, Tasks, Transient};
use crate::directories::Layout;
use crate::flags::{AgentArgs, NodeArgs, ServerArgs};
use anyhow::{Context, Result};
use orlop_doctor::notes::{Member, Members, Note, Run, Service};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

/// How often the store's members are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Runs a master.
pub fn server(args: Box<ServerArgs>) -> Result<()> {
    let mut ports = vec![("--listen".to_owned(), args.listen.port())];
    ports.extend((!args.store.etcd.is_given()).then(|| ("--peer-port".to_owned(), args.peer_port)));
    let run =
        Run { api: Some(args.listen), store_port: Some(args.store.store_port), ports, ..Run::default() };
    restart_if_needed(noted(&args.node.clone(), run, || super::master::run(args)))
}

/// Runs a worker.
pub fn agent(args: Box<AgentArgs>) -> Result<()> {
    let run = Run { is_behind_nat: args.behind_nat, ..Run::default() };
    restart_if_needed(noted(&args.node, run, || super::agent::run(&args)))
}

/// Replaces the process by a new one with the same ID if that is the remedy, so no service manager is needed.
fn restart_if_needed(ended: Result<()>) -> Result<()> {
    let Some(reason) = ended.as_ref().err().filter(|it| it.is::<AddressChanged>() || it.is::<Transient>())
    else {
        return ended;
    };
    tracing::warn!("{reason}; restarting, containers keep running");
    // After an upgrade of the package, only the link still leads to this binary.
    let binary =
        std::env::current_exe().ok().filter(|path| path.exists()).unwrap_or_else(|| "/proc/self/exe".into());
    let mut args = std::env::args_os();
    let error = Command::new(binary).arg0(args.next().unwrap_or_default()).args(args).exec();
    Err(error).with_context(|| format!("{reason}, and the node cannot restart itself"))
}

fn noted(node: &NodeArgs, mut run: Run, role: impl FnOnce() -> Result<()>) -> Result<()> {
    // Only the process that owns the data directory writes notes. A second process gets its error from the role.
    let is_root = nix::unistd::geteuid().is_root();
    let layout = is_root.then(|| Layout::new(&node.directories.data_dir).ok()).flatten();
    let Some(layout) = layout.filter(|layout| layout.ensure_stopped().is_ok()) else { return role() };
    orlop_raft::make_room_to_start(&layout.store());

    run.ports.push(("--kubelet-port".to_owned(), node.kubelet_port));
    let programs = crate::requirements::programs(node.runtime.runtime.as_ref());
    run.programs =
        programs.into_iter().map(|(program, package)| (program.to_owned(), package.to_owned())).collect();
    run.address = Some(node.node_ip.unwrap_or_else(|| super::settings::detect(&layout).ip));
    run.service = Service::of(std::process::id());
    run.write(layout.data());
    let ended = crate::versions::claim(&layout).and_then(|()| role());
    if let Err(error) = &ended {
        (run.error, run.code) = (Some(format!("{error:#}")), Some(crate::codes::of(error)));
        run.write(layout.data());
    }
    ended
}

/// Keeps the node's warnings and the state of its Node in the note of this run.
pub(super) fn follow_node(node: &NodeSettings, tasks: &Tasks) {
    let data = node.layout.data().to_owned();
    let mut all = node.config.warnings.subscribe();
    let mut is_deleted = node.config.is_node_deleted.subscribe();
    all.mark_changed();

    tasks.spawn(async move {
        while tokio::select! { it = all.changed() => it, it = is_deleted.changed() => it }.is_ok() {
            let warnings = all.borrow().iter().cloned().collect();
            let is_node_deleted = *is_deleted.borrow();

            if let Some(run) = Run::read(&data) {
                Run { warnings, is_node_deleted, ..run }.write(&data);
            }
        }
    });
}

/// Keeps the note of the store's members up to date.
pub(super) fn start(master: &Master<'_>) {
    let Some(store) = master.backend.member().cloned() else { return };
    let data = master.node.layout.data().to_owned();
    master.tasks.spawn(async move {
        let mut written = None;
        loop {
            let (members, health) = tokio::join!(store.members(), store.health());
            let voters = members.into_iter().filter(|member| member.voter).map(|member| Member {
                lacks_room: health.get(&member.id).is_some_and(|health| health.lacks_room),
                name: member.name,
                address: member.address,
            });
            let now = Members { voters: voters.collect() };
            if written.as_ref() != Some(&now) {
                let data = data.clone();
                let write = tokio::task::spawn_blocking(move || now.write(&data).then_some(now));
                written = write.await.ok().flatten();
            }
            orlop_polling::tick(POLL_INTERVAL).await;
        }
    });
}
