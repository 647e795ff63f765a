//! A connection to one member for one purpose. It is opened on first use and reopened after a failure.
//!
//! Many calls can be in flight at once. A cancelled call is not sent; if it was already sent, its response is dropped.

use super::{Dialer, PeerState, Stream, frames};
use crate::wire::{MAX_FRAME, PeerRequest, PeerResponse, Purpose, open_frame, put_frame};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Maximum number of calls queued for the connection.
const QUEUE: usize = 1024;
/// Maximum number of calls written at once.
const BATCH: usize = 64;
/// How often each side sends a keepalive.
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection that is silent for this long is considered dead.
pub(super) const SILENCE: Duration = Duration::from_secs(4);

/// Why a call got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallError {
    /// The member has not received the call and never will.
    NotSent,
    /// The member may have received the call.
    Lost,
}

type Reply = oneshot::Sender<Result<Bytes, CallError>>;

struct Call {
    record: Vec<u8>,
    reply: Reply,
}

impl Call {
    fn fail(self) {
        let _ = self.reply.send(Err(CallError::NotSent));
    }
}

/// A handle to the connection. Dropping it closes the connection.
pub(crate) struct Connection {
    calls: mpsc::Sender<Call>,
}

impl Connection {
    pub(crate) fn start(
        dialer: &Arc<Dialer>,
        place: &Arc<PeerState>,
        purpose: Purpose,
        tracker: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Self {
        let (calls, queue) = mpsc::channel(QUEUE);
        let (dialer, place, cancel) = (dialer.clone(), place.clone(), cancel.clone());
        tracker.spawn(async move {
            tokio::select! {
                () = cancel.cancelled() => {}
                () = run(&dialer, &place, purpose, queue) => {}
            }
        });
        Self { calls }
    }

    /// Sends a record and waits for the response. Cancel-safe.
    pub(crate) async fn call(&self, record: Vec<u8>) -> Result<Bytes, CallError> {
        let answer = self.begin(record).await?;
        answer.await.map_err(|_| CallError::Lost)?
    }

    /// Sends a record and returns without waiting for the response.
    pub(crate) async fn begin(
        &self,
        record: Vec<u8>,
    ) -> Result<oneshot::Receiver<Result<Bytes, CallError>>, CallError> {
        let (reply, answer) = oneshot::channel();
        self.calls.send(Call { record, reply }).await.map_err(|_| CallError::NotSent)?;
        Ok(answer)
    }
}

/// Makes one call on a new connection, and closes it. Returns `None` if there is no valid response.
pub(crate) async fn call_once(mut stream: Stream, request: &PeerRequest) -> Option<PeerResponse> {
    let mut out = BytesMut::new();
    put_frame(&mut out, 1, &request.encode());
    stream.write_all(&out).await.ok()?;
    stream.flush().await.ok()?;

    let frame = frames(stream, MAX_FRAME).next().await?.ok()?;
    let (_, record) = open_frame(&frame.freeze()).ok()?;
    PeerResponse::decode(&record).ok()
}

async fn run(dialer: &Dialer, place: &PeerState, purpose: Purpose, mut calls: mpsc::Receiver<Call>) {
    while let Some(call) = calls.recv().await {
        if place.is_backing_off() {
            call.fail();
            continue;
        }
        match dialer.dial(place, purpose).await {
            Ok(stream) => exchange(stream, call, &mut calls, place).await,
            Err(_) => {
                call.fail();
                while let Ok(call) = calls.try_recv() {
                    call.fail();
                }
            }
        }
    }
}

/// Runs until the connection breaks or is no longer needed. Pending callers notice because their reply channels are
/// dropped.
async fn exchange(stream: Stream, first: Call, calls: &mut mpsc::Receiver<Call>, place: &PeerState) {
    let (read, mut write) = tokio::io::split(stream);
    let mut answers = frames(read, MAX_FRAME);
    let waiting: Mutex<HashMap<u64, Reply>> = Mutex::default();
    let reading = async {
        while let Ok(Some(Ok(frame))) = tokio::time::timeout(SILENCE, answers.next()).await {
            place.seen();
            let Ok((number, record)) = open_frame(&frame.freeze()) else { return };
            let reply = waiting.lock().remove(&number);
            if let Some(reply) = reply {
                let _ = reply.send(Ok(record));
            }
        }
    };
    let writing = async {
        let mut number = 0;
        let mut batch = vec![first];
        let mut out = BytesMut::new();
        loop {
            for call in batch.drain(..).filter(|call| !call.reply.is_closed()) {
                number += 1;
                put_frame(&mut out, number, &call.record);
                waiting.lock().insert(number, call.reply);
            }
            if write.write_all(&out).await.is_err() || write.flush().await.is_err() {
                return;
            }
            // Do not keep the buffer that one large record needed.
            out = BytesMut::new();
            tokio::select! {
                received = calls.recv_many(&mut batch, BATCH) => {
                    if received == 0 {
                        return;
                    }
                }
                () = tokio::time::sleep(KEEPALIVE_INTERVAL) => put_frame(&mut out, 0, &[]),
            }
        }
    };
    tokio::select! {
        () = reading => {}
        () = writing => {}
    }
}
