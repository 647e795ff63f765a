//! How a master stops without losing a request: while all its parts still work, it hands over what clients depend on.
//!
//! 1. Another master leads the store, and this one is no endpoint of the Service `kubernetes` any more.
//! 2. New connections to the virtual address get no answer, so that their clients try again by themselves a second later.
//! 3. The connections that there are end when their requests have.
//! 4. Another master takes the virtual address.

use super::store::Keeper;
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

/// How long the other masters may take for their part; without a majority they never do it.
const OTHERS: Duration = Duration::from_secs(3);
/// For handshakes to end, clients of HTTP/1 to hear that they are to go, and nodes to change the rules of the Service.
const NOTICE: Duration = Duration::from_millis(500);

/// Serves the API and has the node at `own` stand for the virtual `address`, and leaves with `tasks` what to do before they end.
pub(super) fn serve(
    api: &Arc<ApiServer>,
    keeper: &Keeper,
    (listener, tls): (TcpListener, Arc<rustls::ServerConfig>),
    (own, address): (IpAddr, Option<Ipv4Addr>),
    tasks: &Tasks,
) -> Result<()> {
    // The port must stay open for as long as the address is here: a closed one refuses.
    let port = SockRef::from(&listener).try_clone()?;
    let (warned, closed) = (tasks.cancel.child_token(), tasks.cancel.child_token());
    let serving = api.serve_until(listener, tls, warned.clone(), closed.clone());
    let serving = tasks.tracker.spawn(serving);
    let holding = Tasks { cancel: tasks.cancel.child_token(), ..Tasks::default() };
    if let Some(address) = address {
        traffic::hold(address.into(), own, keeper.serving(tasks), &holding);
        holding.tracker.close();
        let held = holding.tracker.clone();
        tasks.tracker.spawn(async move { held.wait().await });
    }
    let (api, store) = (api.clone(), keeper.member().cloned());
    tasks.before_end(async move {
        if timeout(OTHERS, step_back(&api, store.as_ref())).await != Ok(true) {
            return;
        }
        if let Some(Err(error)) = address.map(|address| turn_deaf(&port, address)) {
            tracing::warn!(%error, "connections that begin now may be cut off");
        }
        warned.cancel();
        tokio::time::sleep(NOTICE).await;
        closed.cancel();
        let _ = serving.await;
        holding.end("the virtual address").await;
        tracing::info!("the other masters have taken over");
    });
    Ok(())
}

/// Returns whether there are other masters to serve.
async fn step_back(api: &ApiServer, store: Option<&Arc<RaftStore>>) -> bool {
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
        tracing::warn!(%error, "this master stays among the endpoints of the Service `kubernetes` for some seconds");
        true
    })
}

/// Has the kernel drop the first packet of each new connection to `address`.
fn turn_deaf(port: &Socket, address: Ipv4Addr) -> std::io::Result<()> {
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
