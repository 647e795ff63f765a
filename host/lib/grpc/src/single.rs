//! A single-method service for Go clients that send the socket path as `:authority`, which `h2` rejects.
//!
//! With only one method, the request headers carry no information. Each header block is therefore replaced with a valid
//! one without being parsed.

use crate::server::{Call, Handler, Reply, accept, connection};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy};
use tokio::net::UnixListener;
use tonic::Status;

const PREFACE: u64 = 24;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
/// `:method POST`, `:scheme http` and `:path /`, as indexes into the HPACK static table.
const BLOCK: [u8; 3] = [0x83, 0x86, 0x84];

/// Like [`crate::serve`], but [`Call::method`] is empty.
pub async fn serve_single(
    listener: UnixListener,
    handler: impl Fn(Call) -> Result<Reply, Status> + Send + Sync + 'static,
) {
    let handler: Handler = Arc::new(handler);
    accept(listener, |stream| {
        let ((from, back), (sound, to)) = (stream.into_split(), tokio::io::duplex(16 << 10));
        let served = connection(tokio::io::join(sound, back), handler.clone());
        async move {
            tokio::select! {
                () = served => {}
                _ = replace_headers(from, to) => {}
            }
        }
    })
    .await;
}

/// Returns an error when either side closes or fails. Never buffers a whole frame.
pub(crate) async fn replace_headers(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    copy(&mut (&mut from).take(PREFACE), &mut to).await?;
    loop {
        let mut head = [0; 9];
        from.read_exact(&mut head).await?;
        let [a, b, c, kind, flags, stream @ ..] = head;
        let mut payload = (&mut from).take(u32::from_be_bytes([0, a, b, c]).into());
        if !matches!(kind, HEADERS | CONTINUATION) {
            to.write_all(&head).await?;
            copy(&mut payload, &mut to).await?;
            continue;
        }
        copy(&mut payload, &mut tokio::io::sink()).await?;
        if kind == HEADERS {
            to.write_all(
                &[&[0, 0, 3, HEADERS, flags & END_STREAM | END_HEADERS][..], &stream, &BLOCK].concat(),
            )
            .await?;
        }
    }
}
