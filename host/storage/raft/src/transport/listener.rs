//! The listener for connections from other members.

use super::connection::SILENCE;
use super::snapshots::receive_snapshot;
use super::{CONNECT, DialError, Stream, Transport, frames, read_first, write_first};
use crate::elections::Caller;
use crate::replica::Replica;
use crate::state::chain;
use crate::types::MemberId;
use crate::wire::{
    Hello, MAX_FRAME, PeerRequest, PeerResponse, Purpose, Refusal, StoreFailure, Welcome, open_frame,
    put_frame,
};
use bytes::BytesMut;
use futures::StreamExt;
use futures::future::BoxFuture;
use orlop_store::StoreError;
use orlop_store::codec::DecodeError;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Maximum number of concurrent connections. Each member uses four.
const CONNECTIONS: usize = 256;
/// Maximum number of responses waiting to be written.
const MAX_QUEUED_RESPONSES: usize = 64;
/// Delay after `accept` fails.
const PAUSE: Duration = Duration::from_millis(100);
/// How long to suppress repeated log messages about the same error from the same address.
const LOG_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum number of rejected addresses to remember.
const MAX_REJECTED: usize = 256;

/// Accepts connections until `cancel` fires.
pub(crate) async fn listen(
    transport: Arc<dyn Transport>,
    replica: Arc<Replica>,
    tracker: TaskTracker,
    cancel: CancellationToken,
) {
    let headroom = Arc::new(Semaphore::new(CONNECTIONS));
    let rejected = Arc::new(RejectedPeers::default());
    loop {
        let accepted = tokio::select! {
            () = cancel.cancelled() => return,
            accepted = transport.accept() => accepted,
        };
        let Ok((from, handshake)) = accepted else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        let Ok(permit) = headroom.clone().try_acquire_owned() else { continue };
        let (replica, rejected) = (replica.clone(), rejected.clone());
        let (tracker_for_calls, cancel) = (tracker.clone(), cancel.clone());
        tracker.spawn(async move {
            let _permit = permit;
            let served = async {
                let greeting = tokio::time::timeout(CONNECT, greet(handshake, &replica));
                match greeting.await.unwrap_or(Err(DialError::Timeout)) {
                    Ok((stream, hello)) => {
                        let _caller = Caller::new(&replica, hello.from);
                        serve(stream, &hello, &replica, &tracker_for_calls).await;
                    }
                    Err(error) => rejected.note(from, &error),
                }
            };
            tokio::select! {
                () = cancel.cancelled() => {}
                () = served => {}
            }
        });
    }
}

/// Remembers rejected connections, so that each is logged only once.
#[derive(Default)]
struct RejectedPeers(Mutex<HashMap<(IpAddr, String), Instant>>);

impl RejectedPeers {
    fn note(&self, from: SocketAddr, error: &DialError) {
        // This was only a check whether the port is open.
        if matches!(error, DialError::Io(error) if error.kind() == ErrorKind::UnexpectedEof) {
            return;
        }
        // The caller is searching for the members. If it needs the one that it asked for, it logs the failure itself.
        if matches!(error, DialError::Refused(Refusal::Member { .. })) {
            return;
        }
        let error = chain(error);
        let mut known = self.0.lock();
        known.retain(|_, at| at.elapsed() < LOG_INTERVAL);
        let headroom = known.len() < MAX_REJECTED;
        if headroom && known.insert((from.ip(), error.clone()), Instant::now()).is_none() {
            tracing::warn!(%from, %error, "refused a connection on the peer port");
        }
    }
}

async fn greet(
    handshake: BoxFuture<'static, std::io::Result<Stream>>,
    replica: &Replica,
) -> Result<(Stream, Hello), DialError> {
    let mut stream = handshake.await?;
    let refusal = match Hello::decode(&read_first(&mut stream).await?) {
        Ok(hello) => match replica.admit(&hello) {
            Ok(()) => {
                write_first(&mut stream, &Welcome(Ok(())).encode()).await?;
                return Ok((stream, hello));
            }
            Err(refusal) => refusal,
        },
        Err(DecodeError::Version { found }) => {
            let ours = Refusal::Version { version: Hello::VERSION };
            write_first(&mut stream, &Welcome(Err(ours)).encode()).await?;
            return Err(DialError::Refused(Refusal::Version { version: found }));
        }
        Err(error) => return Err(error.into()),
    };
    write_first(&mut stream, &Welcome(Err(refusal.clone())).encode()).await?;
    stream.shutdown().await?;
    Err(DialError::Refused(refusal))
}

/// Returns how many calls on one connection are handled concurrently.
fn width(purpose: Purpose) -> usize {
    match purpose {
        // These must be handled in order.
        Purpose::Log | Purpose::Snapshot => 1,
        Purpose::Control => 16,
        Purpose::Requests => 1024,
    }
}

async fn serve(stream: Stream, hello: &Hello, replica: &Arc<Replica>, tracker: &TaskTracker) {
    let (read, mut write) = tokio::io::split(stream);
    let mut calls = frames(read, MAX_FRAME);
    if hello.purpose == Purpose::Snapshot {
        if let Err(error) = receive_snapshot(replica, &mut calls, &mut write).await {
            tracing::warn!(member = hello.from, error = %chain(&error), "could not receive a snapshot");
        }
        return;
    }
    let headroom = Arc::new(Semaphore::new(width(hello.purpose)));
    let (answers, mut outgoing) = mpsc::channel::<(u64, Vec<u8>)>(MAX_QUEUED_RESPONSES);
    let reading = async {
        // The peer sends keepalives, so silence means that the connection is dead.
        while let Ok(Some(Ok(frame))) = tokio::time::timeout(SILENCE, calls.next()).await {
            let Ok((number, record)) = open_frame(&frame.freeze()) else { break };
            if number == 0 {
                let _ = answers.send((0, Vec::new())).await;
                continue;
            }
            let ask = match PeerRequest::decode(&record) {
                Ok(ask) => ask,
                Err(error) => {
                    tracing::warn!(member = hello.from, %error, "the member sent an invalid request");
                    break;
                }
            };
            let Ok(permit) = headroom.clone().acquire_owned().await else { break };
            let (replica, answers, from) = (replica.clone(), answers.clone(), hello.from);
            let is_write = matches!(ask, PeerRequest::Write { .. });
            let mut handled = Box::pin(async move {
                let answer = answer(&replica, from, ask, &answers).await;
                if let Some(answer) = answer {
                    let _ = answers.send((number, answer)).await;
                }
                drop(permit);
            });
            // Tasks start in any order, but a write may be conditional on the previous one. The first poll queues it.
            if !is_write || futures::poll!(&mut handled).is_pending() {
                tracker.spawn(handled);
            }
        }
    };
    let writing = async {
        let mut batch = Vec::new();
        while outgoing.recv_many(&mut batch, MAX_QUEUED_RESPONSES).await > 0 {
            let mut out = BytesMut::new();
            for (number, record) in batch.drain(..) {
                put_frame(&mut out, number, &record);
            }
            if write.write_all(&out).await.is_err() || write.flush().await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = reading => {}
        () = writing => {}
    }
}

/// Returns `None` if the connection closed meanwhile.
async fn answer(
    replica: &Arc<Replica>,
    from: MemberId,
    ask: PeerRequest,
    answers: &mpsc::Sender<(u64, Vec<u8>)>,
) -> Option<Vec<u8>> {
    let answer = tokio::select! {
        () = answers.closed() => return None,
        answer = replica.answer(from, ask) => answer.encode(),
    };
    if answer.len() <= MAX_FRAME - 16 {
        return Some(answer);
    }
    // The response is too large to send, although the request was executed.
    Some(PeerResponse::Refused(StoreFailure::new(&StoreError::Unavailable)).encode())
}
