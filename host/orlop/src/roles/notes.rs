//! What a node writes down for `orlop doctor`.

use super::master::Master;
use crate::cli::{AgentArgs, NodeArgs, ServerArgs};
use crate::folders::Layout;
use anyhow::Result;
use orlop_doctor::notes::{Member, Members, Note, Run};
use orlop_machines::version;
use std::net::SocketAddr;
use std::time::Duration;

/// How often the members are looked at.
const LOOK: Duration = Duration::from_secs(2);

/// Runs a master.
pub(crate) fn server(args: Box<ServerArgs>) -> Result<()> {
    let mut ports = vec![("--listen".to_owned(), args.listen.port())];
    ports.extend((!args.store.etcd.is_given()).then(|| ("--peer-port".to_owned(), args.peer_port)));
    noted(&args.node.clone(), Some(args.listen), ports, || super::master::run(args))
}

/// Runs a worker.
pub(crate) fn agent(args: &AgentArgs) -> Result<()> {
    noted(&args.node, None, Vec::new(), || super::agent::run(args))
}

fn noted(
    node: &NodeArgs,
    api: Option<SocketAddr>,
    mut ports: Vec<(String, u16)>,
    role: impl FnOnce() -> Result<()>,
) -> Result<()> {
    // The notes are those of whoever has the folder; the role tells a second process what is wrong.
    let is_root = nix::unistd::geteuid().is_root();
    let layout = is_root.then(|| Layout::new(&node.folders.data_dir).ok()).flatten();
    let Some(layout) = layout.filter(|layout| layout.ensure_stopped().is_ok()) else { return role() };
    ports.push(("--kubelet-port".to_owned(), node.kubelet_port));
    let programs = crate::requirements::programs(node.runtime.runtime.as_ref());
    let programs =
        programs.into_iter().map(|(program, package)| (program.to_owned(), package.to_owned())).collect();
    let address = Some(node.node_ip.unwrap_or_else(crate::address::detect));
    let mut run = Run { api, address, ports, programs, error: None };
    run.write(layout.data());
    let ended = version::claim_folder(layout.data()).and_then(|()| role());
    if let Err(error) = &ended {
        run.error = Some(format!("{error:#}"));
        run.write(layout.data());
    }
    ended
}

/// Keeps the note of the store's members up to date.
pub(super) fn of_master(master: &Master<'_>) {
    let Some(store) = master.keeper.member().cloned() else { return };
    let data = master.node.layout.data().to_owned();
    master.tasks.tracker.spawn(master.tasks.cancel.clone().run_until_cancelled_owned(async move {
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
            tokio::time::sleep(LOOK).await;
        }
    }));
}
