//! The test network: each member is reached through a proxy that can delay traffic, and cut the link from any other member.

use super::authority::{CALLERS, caller};
use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Pairs of members (caller, callee) whose link is cut.
type Cut = HashSet<(usize, usize)>;

#[derive(Clone)]
pub(crate) struct Links {
    cut: watch::Sender<Cut>,
    /// The delay in each direction.
    delay: Duration,
    tracker: TaskTracker,
    cancel: CancellationToken,
}

impl Links {
    pub(crate) fn new(delay: Duration, tracker: TaskTracker, cancel: CancellationToken) -> Self {
        Self { cut: watch::Sender::new(Cut::new()), delay, tracker, cancel }
    }

    /// Partitions the network so that members only reach those in the same part.
    pub(crate) fn split(&self, parts: &[&[usize]]) {
        let part = |member| parts.iter().position(|part| part.contains(&member));
        let pairs = (0..CALLERS).flat_map(|a| (0..CALLERS).map(move |b| (a, b)));
        self.cut.send_replace(pairs.filter(|(a, b)| part(*a) != part(*b)).collect());
    }

    pub(crate) fn heal(&self) {
        self.cut.send_replace(Cut::new());
    }

    /// A proxy in front of the member `number`, which listens at `to`.
    pub(crate) async fn proxy(&self, number: usize, to: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (cut, tracker, cancel) = (self.cut.subscribe(), self.tracker.clone(), self.cancel.clone());
        let delay = self.delay;
        self.tracker.spawn(async move {
            loop {
                let accepted = tokio::select! {
                    () = cancel.cancelled() => return,
                    accepted = listener.accept() => accepted,
                };
                let (cut, cancel) = (cut.clone(), cancel.clone());
                let stream = accepted.unwrap().0;
                tracker.spawn(async move {
                    tokio::select! {
                        () = cancel.cancelled() => {}
                        () = relay(stream, number, to, delay, cut) => {}
                    }
                });
            }
        });
        address
    }
}

/// Copies one direction of a connection. Bytes are delayed without limiting the throughput.
async fn copy_later(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, delay: Duration) {
    let (sender, mut in_flight) = mpsc::channel(1024);
    let reading = async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            let _ = sender.send((Instant::now() + delay, buffer[..count].to_vec())).await;
        }
    };
    let writing = async move {
        while let Some((due, bytes)) = in_flight.recv().await {
            tokio::time::sleep_until(due).await;
            let _ = to.write_all(&bytes).await;
        }
    };
    tokio::join!(reading, writing);
}

/// Copies both directions until one side closes the connection.
async fn copy_both(a: &mut TcpStream, b: &mut TcpStream, delay: Duration) {
    if delay.is_zero() {
        let _ = tokio::io::copy_bidirectional(a, b).await;
        return;
    }
    let ((from_a, to_a), (from_b, to_b)) = (a.split(), b.split());
    tokio::select! {
        () = copy_later(from_a, to_b, delay) => {}
        () = copy_later(from_b, to_a, delay) => {}
    }
}

async fn relay(
    mut from: TcpStream,
    number: usize,
    to: SocketAddr,
    delay: Duration,
    mut cut: watch::Receiver<Cut>,
) {
    // The requested server name is in the unencrypted TLS ClientHello.
    let mut hello = [0; 4096];
    let who = loop {
        let Ok(n) = from.peek(&mut hello).await else { return };
        let says = |name: String| hello[..n].windows(name.len()).any(|part| part == name.as_bytes());
        match (0..CALLERS).find(|c| says(caller(*c))) {
            Some(who) => break who,
            None if n == 0 => return,
            None => tokio::time::sleep(Duration::from_millis(1)).await,
        }
    };
    let pair = (who, number);
    let is_cut = |cut: &Cut| cut.contains(&pair);
    if !is_cut(&cut.borrow()) {
        let Ok(mut to) = TcpStream::connect(to).await else { return };
        let _ = (from.set_nodelay(true), to.set_nodelay(true));
        tokio::select! {
            () = copy_both(&mut from, &mut to, delay) => {}
            _ = cut.wait_for(is_cut) => {}
        }
    }
    // Like an unplugged cable: the caller receives nothing, not even a reset, until the link is restored.
    if is_cut(&cut.borrow()) {
        let _ = cut.wait_for(|cut| !is_cut(cut)).await;
    }
}
