//! Replaces the `:authority` of requests, because many clients send the socket's path in it, which `h2` rejects.
//!
//! Only its literal value is changed. The new value is no longer than the old one, so the server's HPACK table
//! (RFC 7541) keeps every entry that the client can refer to, at the same index.

use std::io;
use std::ops::Range;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy};

const PREFACE: u64 = 24;
/// The server rejects larger frames.
const MAX_FRAME: usize = 16 << 10;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// The index of `:authority` in the static table.
const AUTHORITY: usize = 1;
/// `:authority` as a string literal, without and with Huffman coding.
const NAMES: [&[u8]; 2] = [b"\x0a:authority", b"\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f"];
const VALUE: [u8; 2] = [1, b'x'];

/// Copies a client's frames. Returns an error when either side closes or fails.
pub(crate) async fn replace(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    copy(&mut (&mut from).take(PREFACE), &mut to).await?;
    loop {
        let mut head = [0; 9];
        from.read_exact(&mut head).await?;
        let [a, b, c, kind, flags, ..] = head;
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        if length > MAX_FRAME {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut payload = vec![0; length];
        from.read_exact(&mut payload).await?;
        if kind == HEADERS
            && let Some(value) = find(&payload, flags)
        {
            payload.splice(value, VALUE);
            head[..3].copy_from_slice(&(payload.len() as u64).to_be_bytes()[5..]);
        }
        to.write_all(&head).await?;
        to.write_all(&payload).await?;
    }
}

/// Returns the position of a non-empty literal value of `:authority` in a HEADERS frame.
pub(crate) fn find(payload: &[u8], flags: u8) -> Option<Range<usize>> {
    let at = &mut (usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0));
    loop {
        let (bits, is_literal) = match payload.get(*at)? {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = integer(payload, at, bits)?;
        if is_literal {
            let is_authority =
                index == AUTHORITY || (index == 0 && NAMES.contains(&&payload[string(payload, at)?]));
            let value = string(payload, at)?;
            if is_authority {
                return (value.len() >= VALUE.len()).then_some(value);
            }
        }
    }
}

fn integer(bytes: &[u8], at: &mut usize, prefix_bits: u32) -> Option<usize> {
    let mut next = || bytes.get(*at).inspect(|_| *at += 1).map(|byte| usize::from(*byte));
    let full = (1 << prefix_bits) - 1;
    let mut value = next()? & full;
    if value < full {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = next()?;
        value += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Returns the position of a string, including its length.
fn string(bytes: &[u8], at: &mut usize) -> Option<Range<usize>> {
    let start = *at;
    let length = integer(bytes, at, 7)?;
    *at += length;
    (*at <= bytes.len()).then_some(start..*at)
}
