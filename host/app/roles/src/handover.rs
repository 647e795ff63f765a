//! Shuts a master down without losing a request, by handing over its duties while all its components still work.
//!
//! 1. Leadership moves to another master, and this one leaves the endpoints of the `kubernetes` Service.
//! 2. New connections to the virtual IP are dropped, so their clients retry a second later.
//! 3. Existing connections close once their requests have finished.
//! 4. Another master takes over the virtual IP.

use super::store::StoreBackend;
use super::{Tasks, traffic};
use anyhow::Result;
use orlop_apiserver::ApiServer;
use orlop_raft::{RaftStore, Role};
use socket2::{SockFilter, SockRef, Socket};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::timeout;

/// How long to wait for the other masters to take over. Without a quorum they never do.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for handshakes to finish, for HTTP/1 clients to receive `Connection: close`, and for nodes to update the
/// Service's rules.
const DRAIN_DELAY: Duration = Duration::from_millis(500);

/// Serves the API, makes the node at `own` a candidate for the virtual IP `address`, and registers the handover with
/// `tasks`.
pub(super) fn serve(
    api: &Arc<ApiServer>,
    backend: &StoreBackend,
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    own: IpAddr,
    address: Option<Ipv4Addr>,
    tasks: &Tasks,
) -> Result<()> {
    // The port must stay open while this host has the virtual IP, because a closed port refuses connections.
    let port = SockRef::from(&listener).try_clone()?;
    let (warned, closed) = (tasks.cancel.child_token(), tasks.cancel.child_token());
    let serving = api.serve_until(listener, tls, warned.clone(), closed.clone());
    let serving = tasks.tracker.spawn(serving);
    let holding = Tasks { cancel: tasks.cancel.child_token(), ..Tasks::default() };
    if let Some(address) = address {
        traffic::hold(address.into(), own, backend.serving(tasks), &holding);
        holding.tracker.close();
        let held = holding.tracker.clone();
        tasks.track(async move { held.wait().await });
    }
    let (api, store) = (api.clone(), backend.member().cloned());
    tasks.before_shutdown(async move {
        if timeout(HANDOVER_TIMEOUT, step_down(&api, store.as_ref())).await != Ok(true) {
            return;
        }
        if let Some(Err(error)) = address.map(|address| drop_new_connections(&port, address)) {
            tracing::warn!(%error, "cannot pause new connections; they may be reset");
        }
        warned.cancel();
        tokio::time::sleep(DRAIN_DELAY).await;
        closed.cancel();
        let _ = serving.await;
        holding.end("the virtual IP").await;
        tracing::info!("the other masters have taken over");
    });
    Ok(())
}

/// Gives up leadership and leaves the Service's endpoints. Returns whether other masters are serving.
async fn step_down(api: &ApiServer, store: Option<&Arc<RaftStore>>) -> bool {
    if let Some(store) = store.filter(|store| store.status().borrow().role == Role::Leader) {
        let mut others = store.members().await;
        others.retain(|other| other.voter && !other.leader && other.lag.is_some());
        others.sort_by_key(|other| other.lag);
        for other in others {
            if store.move_leadership(other.id).await.is_ok() {
                break;
            }
        }
    }
    api.withdraw().await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot leave the endpoints of the `kubernetes` Service; this master stays listed for a few seconds");
        true
    })
}

/// Makes the kernel drop the SYN of each new connection to `address`.
fn drop_new_connections(port: &Socket, address: Ipv4Addr) -> std::io::Result<()> {
    use nix::libc::{
        BPF_ABS, BPF_ALU, BPF_AND, BPF_B, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W, SKF_NET_OFF,
    };
    const TCP_FLAGS: u32 = 13;
    const SYN: u32 = 0x02;
    const ACK: u32 = 0x10;
    const DESTINATION: u32 = (SKF_NET_OFF + 16).cast_unsigned();
    let step = |code: u32, skipped_unless, value| SockFilter::new(code as u16, 0, skipped_unless, value);
    port.attach_filter(&[
        step(BPF_LD | BPF_B | BPF_ABS, 0, TCP_FLAGS),
        step(BPF_ALU | BPF_AND, 0, SYN | ACK),
        step(BPF_JMP | BPF_JEQ, 3, SYN),
        step(BPF_LD | BPF_W | BPF_ABS, 0, DESTINATION),
        step(BPF_JMP | BPF_JEQ, 1, address.to_bits()),
        step(BPF_RET, 0, 0),
        step(BPF_RET, 0, u32::MAX),
    ])
}
