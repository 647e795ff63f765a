//! Snapshot transfer between members. A snapshot is streamed in chunks, with only one chunk in memory.

use super::connection::KEEPALIVE_INTERVAL;
use super::{DialError, Dialer, PeerState, frames};
use crate::blocking::Blocking;
use crate::record::Progress;
use crate::replica::Replica;
use crate::snapshot::SnapshotError;
use crate::state::meta_of;
use crate::types::{MemberId, TypeConfig};
use crate::wire::{MAX_FRAME, PeerRequest, PeerResponse, Purpose, open_frame, put_frame};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use openraft::{Snapshot, Vote};
use orlop_store::codec::DecodeError;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};

/// How long the other side may take for one chunk.
const STALL: Duration = Duration::from_secs(20);

/// A snapshot transfer failed. It is retried.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("the connection broke")]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error("the other member does not speak the protocol")]
    Garbage(#[from] DecodeError),
    #[error("the other member stalled during the transfer")]
    Stalled,
    #[error("there is not enough disk space for the snapshot")]
    NoSpace,
    #[error("raft has stopped")]
    Stopped,
}

async fn send(write: &mut (impl AsyncWrite + Unpin), ask: &PeerRequest) -> Result<(), TransferError> {
    let mut out = BytesMut::new();
    put_frame(&mut out, 1, &ask.encode());
    match tokio::time::timeout(STALL, write.write_all(&out)).await {
        Ok(written) => Ok(written?),
        Err(_) => Err(TransferError::Stalled),
    }
}

/// Sends a snapshot and waits until it is installed. Returns the receiver's vote.
pub(crate) async fn send_snapshot(
    dialer: &Dialer,
    place: &PeerState,
    vote: Vote<MemberId>,
    snapshot: Snapshot<TypeConfig>,
    blocking: &Blocking,
) -> Result<Vote<MemberId>, TransferError> {
    let Snapshot { meta, mut snapshot } = snapshot;
    let stream = dialer.dial(place, Purpose::Snapshot).await?;
    tracing::info!(member = place.member, "sending a snapshot to a member that is too far behind");
    let (read, mut write) = tokio::io::split(stream);
    let progress = Progress { applied: meta.last_log_id, membership: meta.last_membership };
    send(&mut write, &PeerRequest::Snapshot { vote, progress }).await?;
    loop {
        let part;
        (snapshot, part) = blocking.with(snapshot, |snapshot| snapshot.next_part()).await?;
        let Some(part) = part? else { break };
        place.seen();
        send(&mut write, &PeerRequest::Part(part)).await?;
    }
    drop(snapshot);
    send(&mut write, &PeerRequest::Part(Bytes::new())).await?;
    write.flush().await?;
    let mut answers = frames(read, MAX_FRAME);
    loop {
        let frame = match tokio::time::timeout(STALL, answers.next()).await {
            Ok(Some(frame)) => frame?,
            _ => return Err(TransferError::Stalled),
        };
        place.seen();
        let (number, record) = open_frame(&frame.freeze())?;
        if number != 0 {
            let PeerResponse::Installed(vote) = PeerResponse::decode(&record)? else {
                return Err(TransferError::Stalled);
            };
            return Ok(vote);
        }
    }
}

/// Receives one snapshot and installs it.
pub(super) async fn receive_snapshot(
    replica: &Replica,
    calls: &mut FramedRead<impl AsyncRead + Unpin, LengthDelimitedCodec>,
    write: &mut (impl AsyncWrite + Unpin),
) -> Result<(), TransferError> {
    let PeerRequest::Snapshot { vote, progress } = next(calls).await? else {
        return Err(TransferError::Stalled);
    };
    let mut data = replica.raft.begin_receiving_snapshot().await.map_err(|_| TransferError::Stopped)?;
    let blocking = &replica.peers.blocking;
    loop {
        let PeerRequest::Part(part) = next(calls).await? else { return Err(TransferError::Stalled) };
        if part.is_empty() {
            break;
        }
        let written;
        (data, written) = blocking.with(data, move |data| data.write_part(&part)).await?;
        written?;
    }
    let (data, size) = keep_alive(write, std::pin::pin!(blocking.run(|| data.check()))).await???;
    if !replica.published.space.fits(size) {
        return Err(TransferError::NoSpace);
    }
    let snapshot = Snapshot { meta: meta_of(&progress), snapshot: Box::new(data) };
    let installing = std::pin::pin!(replica.raft.install_full_snapshot(vote, snapshot));
    let installed = keep_alive(write, installing).await?.map_err(|_| TransferError::Stopped)?;
    let mut out = BytesMut::new();
    put_frame(&mut out, 1, &PeerResponse::Installed(installed.vote).encode());
    write.write_all(&out).await?;
    Ok(write.flush().await?)
}

async fn next(
    calls: &mut FramedRead<impl AsyncRead + Unpin, LengthDelimitedCodec>,
) -> Result<PeerRequest, TransferError> {
    match tokio::time::timeout(STALL, calls.next()).await {
        Ok(Some(frame)) => Ok(PeerRequest::decode(&open_frame(&frame?.freeze())?.1)?),
        _ => Err(TransferError::Stalled),
    }
}

/// Sends keepalives to the other side during long-running work.
async fn keep_alive<T>(
    write: &mut (impl AsyncWrite + Unpin),
    mut work: impl Future<Output = T> + Unpin,
) -> std::io::Result<T> {
    loop {
        tokio::select! {
            done = &mut work => return Ok(done),
            () = tokio::time::sleep(KEEPALIVE_INTERVAL) => {
                let mut out = BytesMut::new();
                put_frame(&mut out, 0, &[]);
                write.write_all(&out).await?;
                write.flush().await?;
            }
        }
    }
}
