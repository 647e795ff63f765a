//! The network thread, which handles one job at a time and repairs the network between jobs.

use crate::peer::{Peer, Reachability};
use crate::routing::Mode;
use crate::wireguard::{self, WireGuardStatus};
use crate::worker::Worker;
use crate::{Attachment, Config, HostPort, Ipv4Net, NetworkError, fib, io, links, rules, vxlan};
use futures::StreamExt;
use futures::channel::mpsc::UnboundedReceiver;
use orlop_apimachinery::ErrorChain;
use orlop_netfilter::NetfilterError;
use rtnetlink::packet_core::NetlinkMessage;
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::sys::SocketAddr;
use rtnetlink::{Handle, MulticastGroup};
use std::collections::HashSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use tokio::sync::{mpsc, oneshot, watch};

pub(crate) type Reply<T> = oneshot::Sender<Result<T, NetworkError>>;

#[derive(Debug)]
pub(crate) enum Job {
    Attach { pod: String, netns: PathBuf, reply: Reply<Attachment> },
    Detach { pod: String, reply: Reply<()> },
    HostPorts { pod: String, ports: Vec<HostPort>, reply: Reply<()> },
    Retain { pods: HashSet<String>, reply: Reply<Vec<String>> },
    Attached { reply: Reply<Vec<(String, IpAddr)>> },
    PodCidr { cidr: Ipv4Net, reply: Reply<()> },
    ClusterCidrs { cidrs: Vec<Ipv4Net>, reply: Reply<()> },
    Reachability { own: Reachability, reply: Reply<()> },
    Peers { changes: Vec<(String, Option<Peer>)>, complete: bool, reply: Reply<()> },
}

/// The state that the thread shares with the handles.
#[derive(Default)]
pub(crate) struct Published {
    pub(crate) pod_cidr: watch::Sender<Option<Ipv4Net>>,
    pub(crate) wireguard: watch::Sender<WireGuardStatus>,
}

fn in_runtime<T>(
    state: &Path,
    work: impl Future<Output = Result<T, NetworkError>>,
) -> Result<T, NetworkError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(io(state))?;
    runtime.block_on(work)
}

fn connect() -> Result<(impl Future<Output = ()>, Handle), NetworkError> {
    let (connection, handle, _) = rtnetlink::new_connection().map_err(io(Path::new("netlink socket")))?;
    Ok((connection, handle))
}

/// Netlink messages with their senders.
type Messages = UnboundedReceiver<(NetlinkMessage<RouteNetlinkMessage>, SocketAddr)>;

/// The kernel's notifications about routes and neighbors.
struct Notifications {
    connection: Pin<Box<dyn Future<Output = ()>>>,
    messages: Option<Messages>,
}

impl Notifications {
    /// Subscribes to notifications, unless the mode has no route for each node.
    fn listen(mode: Mode) -> Result<Self, NetworkError> {
        if matches!(mode, Mode::None | Mode::WireGuard) {
            return Ok(Self { connection: Box::pin(std::future::pending()), messages: None });
        }
        let groups = [MulticastGroup::Ipv4Route, MulticastGroup::Ipv6Route, MulticastGroup::Neigh];
        let (connection, _, messages) =
            rtnetlink::new_multicast_connection(&groups).map_err(io(Path::new("netlink socket")))?;
        Ok(Self { connection: Box::pin(connection), messages: Some(messages) })
    }
}

/// Removes everything that a network with this configuration created.
pub(crate) fn clean_up(config: &Config) -> Result<(), NetworkError> {
    in_runtime(&config.state, async {
        let (connection, handle) = connect()?;
        let work = async {
            let rules = rules::remove().await;
            vxlan::remove(&handle, &config.vxlan).await?;
            wireguard::remove(&handle, &config.wireguard_device).await?;
            fib::remove_routes(&handle).await?;
            links::remove_bridge(&handle, &config.bridge).await?;
            match std::fs::remove_dir_all(&config.state) {
                Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(io(&config.state)(e)),
                _ => {}
            }
            match rules {
                // Without iptables, no rules can have been created.
                Err(NetfilterError::Missing { .. }) => Ok(()),
                other => Ok(other?),
            }
        };
        tokio::select! {
            done = work => done,
            () = connection => Err(NetworkError::Closed),
        }
    })
}

/// The main loop of the thread.
pub(crate) fn serve(
    config: &Config,
    work: mpsc::Receiver<Job>,
    known: &Published,
    ready: oneshot::Sender<Result<(), NetworkError>>,
) {
    let served = in_runtime(&config.state, async {
        let (connection, handle) = connect()?;
        let Notifications { connection: telling, messages } = Notifications::listen(config.mode)?;
        tokio::select! {
            () = run(config, &handle, work, messages, known, ready) => Ok(()),
            () = connection => Err(NetworkError::Closed),
            () = telling => Err(NetworkError::Closed),
        }
    });
    if let Err(error) = served {
        tracing::error!(error = %ErrorChain(&error), "the pod network thread has stopped");
    }
}

/// Creates the worker, if the node has a podCIDR.
async fn open(
    config: &Config,
    handle: &Handle,
    known: &Published,
    cidr: Option<Ipv4Net>,
) -> Result<Option<Worker>, NetworkError> {
    match cidr {
        Some(cidr) => {
            Ok(Some(Worker::open(config.clone(), cidr, handle.clone(), known.wireguard.clone()).await?))
        }
        None => Ok(None),
    }
}

/// Responds to a job while there is no podCIDR, and therefore no pod.
fn reject_without_cidr(job: Job) {
    match job {
        Job::Attach { reply, .. } => drop(reply.send(Err(NetworkError::NoPodCidr))),
        Job::HostPorts { pod, reply, .. } => drop(reply.send(Err(NetworkError::NotAttached { pod }))),
        Job::Detach { reply, .. } => drop(reply.send(Ok(()))),
        Job::Retain { reply, .. } => drop(reply.send(Ok(Vec::new()))),
        Job::Attached { reply } => drop(reply.send(Ok(Vec::new()))),
        Job::PodCidr { reply, .. }
        | Job::ClusterCidrs { reply, .. }
        | Job::Reachability { reply, .. }
        | Job::Peers { reply, .. } => drop(reply.send(Err(NetworkError::NoPodCidr))),
    }
}

async fn run(
    config: &Config,
    handle: &Handle,
    mut work: mpsc::Receiver<Job>,
    mut messages: Option<Messages>,
    known: &Published,
    ready: oneshot::Sender<Result<(), NetworkError>>,
) {
    let mut worker = match open(config, handle, known, config.pod_cidr).await {
        Ok(worker) => worker,
        Err(error) => return drop(ready.send(Err(error))),
    };
    known.pod_cidr.send_replace(worker.as_ref().map(Worker::pod_cidr));
    let _ = ready.send(Ok(()));
    let mut own_ports = config.own_ports.clone();
    loop {
        let busy = worker.as_ref().is_some_and(Worker::has_work);
        let next_check = worker.as_ref().map(Worker::next_check);
        let told = async {
            match &mut messages {
                Some(messages) => messages.next().await,
                None => std::future::pending().await,
            }
        };
        let rest = async {
            match next_check {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            // Pods that wait for their network have the highest priority, and routes to other nodes the lowest.
            biased;
            job = work.recv() => match (job, &mut worker) {
                (None, _) => return,
                (Some(Job::PodCidr { cidr, reply }), there) => {
                    let done = match there {
                        Some(worker) => worker.move_to(cidr).await,
                        None => open(config, handle, known, Some(cidr)).await.map(|worker| *there = worker),
                    };
                    known.pod_cidr.send_replace(there.as_ref().map(Worker::pod_cidr));
                    let _ = reply.send(done);
                }
                (Some(job), Some(worker)) => worker.run(job).await,
                (Some(job), None) => reject_without_cidr(job),
            },
            Ok(()) = own_ports.changed() => {
                if let Some(worker) = &mut worker {
                    worker.update_rules().await;
                }
            }
            Some((message, _)) = told => {
                if let Some(worker) = &mut worker {
                    worker.note(&message);
                }
            }
            () = rest => {
                if let Some(worker) = &mut worker {
                    worker.repair().await;
                }
            }
            () = std::future::ready(()), if busy => {
                if let Some(worker) = &mut worker {
                    worker.step().await;
                }
            }
        }
    }
}
