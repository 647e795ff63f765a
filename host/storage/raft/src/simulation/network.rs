//! Simulated TCP connections: data arrives in order, but may be delayed, stall in one direction, or be cut off.

use super::random::within;
use super::world::MACHINES;
use crate::transport::{Stream, Transport};
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;

/// One direction of a connection.
#[derive(Default)]
struct Pipe {
    from: usize,
    to: usize,
    /// Packets in flight, with the tick at which each arrives. An empty packet closes the stream.
    flying: VecDeque<(u64, Bytes)>,
    arrived: VecDeque<Bytes>,
    reader: Option<Waker>,
    is_reset: bool,
    /// The sender's machine has lost power and sends nothing more.
    is_mute: bool,
}

#[derive(Default)]
pub(super) struct Network {
    tick: u64,
    pipes: Vec<Arc<Mutex<Pipe>>>,
    listeners: [Option<mpsc::UnboundedSender<Stream>>; MACHINES],
    /// The tick until which traffic from one machine to another is blocked.
    pub(super) cut: [[u64; MACHINES]; MACHINES],
    /// The tick until which a machine's outgoing traffic is slow.
    pub(super) slow: [u64; MACHINES],
    pub(super) is_off: [bool; MACHINES],
}

impl Network {
    /// Delivers the packets that are due.
    pub(super) fn step(&mut self, tick: u64) {
        self.tick = tick;
        self.pipes.retain(|pipe| Arc::strong_count(pipe) > 1);
        for pipe in &self.pipes {
            let pipe = &mut *pipe.lock();
            let is_open = self.cut[pipe.from][pipe.to] <= tick;
            while let Some((_, bytes)) = pipe.flying.pop_front_if(|(due, _)| is_open && *due <= tick) {
                pipe.arrived.push_back(bytes);
                pipe.reader.take().into_iter().for_each(Waker::wake);
            }
        }
    }

    /// Resets a machine's connections. Packets in flight are lost.
    pub(super) fn reset(&mut self, machine: usize) {
        for mut pipe in
            self.pipes.iter().map(|pipe| pipe.lock()).filter(|pipe| [pipe.from, pipe.to].contains(&machine))
        {
            pipe.is_reset = true;
            pipe.reader.take().into_iter().for_each(Waker::wake);
        }
    }

    pub(super) fn power_off(&mut self, machine: usize) {
        self.is_off[machine] = true;
        for mut pipe in self.pipes.iter().map(|pipe| pipe.lock()).filter(|pipe| pipe.from == machine) {
            pipe.is_mute = true;
        }
    }

    /// Returns `None` if the machine does not respond.
    fn listener(&self, from: usize, to: usize) -> Option<io::Result<&mpsc::UnboundedSender<Stream>>> {
        let answers = !self.is_off[to] && self.cut[from][to].max(self.cut[to][from]) <= self.tick;
        let listener = self.listeners[to].as_ref().filter(|listener| !listener.is_closed());
        answers.then(|| listener.ok_or_else(|| ErrorKind::ConnectionRefused.into()))
    }
}

/// A machine's network interface. A machine's address is its number.
pub(super) struct Interface {
    network: Arc<Mutex<Network>>,
    machine: usize,
    calls: tokio::sync::Mutex<mpsc::UnboundedReceiver<Stream>>,
}

impl Interface {
    pub(super) fn new(network: &Arc<Mutex<Network>>, machine: usize) -> Self {
        let (listener, calls) = mpsc::unbounded_channel();
        let mut locked = network.lock();
        (locked.listeners[machine], locked.is_off[machine]) = (Some(listener), false);
        Self { network: network.clone(), machine, calls: calls.into() }
    }

    async fn reach(&self, to: usize) -> io::Result<mpsc::UnboundedSender<Stream>> {
        let answer = self.network.lock().listener(self.machine, to).map(|listener| listener.cloned());
        match answer {
            Some(answer) => answer,
            None => std::future::pending().await,
        }
    }
}

#[async_trait]
impl Transport for Interface {
    async fn connect(&self, address: &str) -> io::Result<Stream> {
        let (from, to) = (self.machine, address.parse().unwrap());
        let listener = self.reach(to).await?;
        let [there, back] = [(from, to), (to, from)]
            .map(|(from, to)| Arc::new(Mutex::new(Pipe { from, to, ..Pipe::default() })));
        self.network.lock().pipes.extend([there.clone(), back.clone()]);
        let network = self.network.clone();
        let _ =
            listener.send(Box::new(End { network: network.clone(), out: back.clone(), into: there.clone() }));
        Ok(Box::new(End { network, out: there, into: back }))
    }

    async fn accept(&self) -> io::Result<(SocketAddr, BoxFuture<'static, io::Result<Stream>>)> {
        let stream = self.calls.lock().await.recv().await.ok_or(ErrorKind::BrokenPipe)?;
        Ok((SocketAddr::from(([0; 4], 0)), Box::pin(async { Ok(stream) })))
    }

    async fn probe_port(&self, address: &str) -> io::Result<()> {
        self.reach(address.parse().unwrap()).await.map(drop)
    }
}

struct End {
    network: Arc<Mutex<Network>>,
    out: Arc<Mutex<Pipe>>,
    into: Arc<Mutex<Pipe>>,
}

impl End {
    fn send(&self, bytes: Bytes) {
        let (network, mut pipe) = (self.network.lock(), self.out.lock());
        let delay = if network.slow[pipe.from] > network.tick { within(1..30) } else { 1 };
        if !pipe.is_mute {
            pipe.flying.push_back((network.tick + delay, bytes));
        }
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.send(Bytes::new());
    }
}

impl AsyncRead for End {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let pipe = &mut *self.into.lock();
        if pipe.is_reset {
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        }
        let Some(bytes) = pipe.arrived.front_mut() else {
            pipe.reader = Some(cx.waker().clone());
            return Poll::Pending;
        };
        let part = bytes.split_to(bytes.len().min(buf.remaining()));
        buf.put_slice(&part);
        pipe.arrived.pop_front_if(|rest| rest.is_empty() && !part.is_empty());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for End {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if !buf.is_empty() {
            self.send(Bytes::copy_from_slice(buf));
        }
        Poll::Ready(Ok(buf.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(Bytes::new());
        Poll::Ready(Ok(()))
    }
}
