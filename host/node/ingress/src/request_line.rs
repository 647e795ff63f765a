//! Request targets with bytes that hyper rejects, but that clients send and servers accept: `"`, `<`, `>`, a backtick,
//! and queries that are not UTF-8.
//!
//! [`Escaping`] replaces each such byte in the request lines of HTTP/1 with a private-use character before hyper reads it.
//! An HTTP/1 backend receives the [`restored`] bytes; everywhere else they are [`percent_encoded`].

use std::borrow::Cow;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The byte `b` is replaced with the character `PLACEHOLDERS + b`.
const PLACEHOLDERS: u32 = 0xf700;
/// How much of a header line is examined. The headers that delimit a message are shorter.
const MAX_LINE: usize = 64;
/// Up to this size, it is cheaper to join buffers and call `send` than to call `writev`.
const SMALL_WRITE: usize = 1024;

const fn is_replaced(byte: u8, in_query: bool) -> bool {
    matches!(byte, b'"' | b'<' | b'>' | b'`') || in_query && !byte.is_ascii()
}

/// Each character of a request target, with the byte that it stands for if it is a placeholder.
fn characters(target: &str) -> impl Iterator<Item = (char, Option<u8>)> {
    let mut in_query = false;
    target.chars().map(move |c| {
        in_query |= c == '?';
        let byte = u32::from(c).checked_sub(PLACEHOLDERS).and_then(|byte| u8::try_from(byte).ok());
        (c, byte.filter(|byte| is_replaced(*byte, in_query)))
    })
}

fn has_placeholder(target: &str) -> bool {
    !target.is_ascii() && characters(target).any(|(_, byte)| byte.is_some())
}

/// A request target with `%XX` for each placeholder.
pub(crate) fn percent_encoded(target: &str) -> Cow<'_, str> {
    if !has_placeholder(target) {
        return target.into();
    }
    let mut encoded = String::new();
    for (c, byte) in characters(target) {
        match byte {
            Some(byte) => encoded.push_str(percent_encoding::percent_encode_byte(byte)),
            None => encoded.push(c),
        }
    }
    encoded.into()
}

/// A request target as the client sent it.
pub(crate) fn restored(target: &str) -> Cow<'_, [u8]> {
    if !has_placeholder(target) {
        return target.as_bytes().into();
    }
    let mut bytes = Vec::new();
    for (c, byte) in characters(target) {
        match byte {
            Some(byte) => bytes.push(byte),
            None => bytes.extend(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes.into()
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Method,
    Path,
    Query,
    Version,
    Header,
    /// The remaining bytes of a body.
    Body(u64),
    ChunkSize,
    /// The remaining bytes of a chunk, with its CRLF.
    Chunk(u64),
    Trailer,
    /// Nothing more is changed on this connection.
    Off,
}

/// Finds the request lines of a connection. Any unusual framing turns it off, so it never changes a body.
#[derive(Default)]
struct Scanner {
    state: State,
    line: Vec<u8>,
    /// What follows the headers that were read so far.
    body: Option<State>,
}

impl Scanner {
    /// Returns the bytes for hyper, or `None` if they are `input`.
    fn scan(&mut self, input: &[u8]) -> Option<Vec<u8>> {
        let (mut output, mut copied, mut at) = (Vec::new(), 0, 0);
        while let rest @ [byte, ..] = &input[at..] {
            at += match self.state {
                State::Off => break,
                State::Method | State::Path | State::Query => {
                    if self.state != State::Method && is_replaced(*byte, self.state == State::Query) {
                        output.extend(&input[copied..at]);
                        let placeholder = char::from_u32(PLACEHOLDERS + u32::from(*byte)).unwrap_or_default();
                        output.extend(placeholder.encode_utf8(&mut [0; 4]).as_bytes());
                        copied = at + 1;
                    }
                    self.state = match (self.state, *byte) {
                        (State::Method, b' ') => State::Path,
                        (State::Path, b'?') => State::Query,
                        (State::Path | State::Query, b' ') => State::Version,
                        (State::Path | State::Query, b'\n') => State::Off,
                        (same, _) => same,
                    };
                    1
                }
                State::Body(remaining) | State::Chunk(remaining) => {
                    let count = remaining.min(rest.len() as u64);
                    self.state = match (self.state, remaining - count) {
                        (State::Body(_), 0) => State::Method,
                        (State::Body(_), more) => State::Body(more),
                        (_, 0) => State::ChunkSize,
                        (_, more) => State::Chunk(more),
                    };
                    count as usize
                }
                State::Version | State::Header | State::ChunkSize | State::Trailer => {
                    let end = rest.iter().position(|byte| *byte == b'\n');
                    let length = end.unwrap_or(rest.len());
                    self.line.extend(&rest[..length.min(MAX_LINE - self.line.len())]);
                    if end.is_some() {
                        self.state = self.end_line().unwrap_or(State::Off);
                        self.line.clear();
                    }
                    length + usize::from(end.is_some())
                }
            };
        }
        (copied > 0).then(|| [&output[..], &input[copied..]].concat())
    }

    /// The state after a complete line; `None` if the framing is in doubt.
    fn end_line(&mut self) -> Option<State> {
        let number = |digits: &[u8], radix| u64::from_str_radix(str::from_utf8(digits).ok()?, radix).ok();
        self.line.make_ascii_lowercase();
        let (line, is_whole) = (self.line.trim_ascii_end(), self.line.len() < MAX_LINE);
        match self.state {
            State::Version => line.starts_with(b"http/1.").then_some(State::Header),
            State::Header if line.is_empty() => Some(self.body.take().unwrap_or(State::Method)),
            State::Header => {
                let body = if let Some(value) = line.strip_prefix(b"content-length:") {
                    State::Body(number(value.trim_ascii(), 10)?)
                } else if let Some(value) = line.strip_prefix(b"transfer-encoding:") {
                    (value.trim_ascii() == b"chunked").then_some(State::ChunkSize)?
                } else {
                    return (!line.starts_with(b"upgrade:")).then_some(State::Header);
                };
                (self.body.replace(body).is_none() && is_whole).then_some(State::Header)
            }
            State::ChunkSize if is_whole => match number(line, 16)? {
                0 => Some(State::Trailer),
                size => Some(State::Chunk(size.checked_add(2)?)),
            },
            State::Trailer => line.is_empty().then_some(State::Method),
            _ => None,
        }
    }
}

/// A client's connection, with placeholders in its request lines.
pub(crate) struct Escaping<S> {
    stream: S,
    scanner: Scanner,
    /// Bytes that have been scanned but not yet read.
    pending: bytes::Bytes,
}

impl<S> Escaping<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, scanner: Scanner::default(), pending: bytes::Bytes::new() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Escaping<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.pending.is_empty() {
            let start = buf.filled().len();
            ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
            let Some(changed) = self.scanner.scan(&buf.filled()[start..]) else { return Poll::Ready(Ok(())) };
            buf.set_filled(start);
            self.pending = changed.into();
        }
        let count = self.pending.len().min(buf.remaining());
        buf.put_slice(&self.pending.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Escaping<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if bufs.iter().map(|buf| buf.len()).sum::<usize>() > SMALL_WRITE {
            return Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        }
        let mut joined = io::Cursor::new([0; SMALL_WRITE]);
        let length = io::Write::write_vectored(&mut joined, bufs)?;
        Pin::new(&mut self.stream).poll_write(cx, &joined.get_ref()[..length])
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn scan(input: &[u8], step: usize) -> Vec<u8> {
        let mut scanner = Scanner::default();
        input.chunks(step).flat_map(|part| scanner.scan(part).unwrap_or_else(|| part.to_vec())).collect()
    }

    #[test]
    fn other_protocols_and_unusual_framing_are_left_alone() {
        for start in [
            "PRI * HTTP/2.0\r\n\r\n",
            "GET / HTTP/1.1\r\nUpgrade: x\r\n\r\n",
            "POST / HTTP/1.1\r\nContent-Length: 0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
            "POST / HTTP/1.1\r\nTransfer-Encoding: gzip, chunked\r\n\r\n",
            &format!("POST / HTTP/1.1\r\nContent-Length: {:0>80}\r\n\r\n", 99),
        ] {
            let input = format!("{start}GET /?\" HTTP/1.1\r\n\r\n");
            assert_eq!(scan(input.as_bytes(), 7), input.as_bytes());
        }
    }

    proptest! {
        #[test]
        fn only_request_targets_change(
            bodies in prop::collection::vec(("(GET /\"|\r\n|0|[ \"<a]){1,9}", any::<bool>()), 1..4),
            step in 1..200usize,
        ) {
            let stream = |target: &str| {
                let request = |(body, is_chunked): &(String, bool)| match (body.len(), is_chunked) {
                    (n, true) => format!("PUT {target} HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n{n:x}\r\n{body}\r\n0\r\n\r\n"),
                    (n, false) => format!("PUT {target} HTTP/1.1\r\nA: \"b\"\r\nContent-Length: {n}\r\n\r\n{body}"),
                };
                bodies.iter().map(request).collect::<String>().into_bytes()
            };
            prop_assert_eq!(scan(&stream("/<?\""), step), stream("/\u{f73c}?\u{f722}"));
        }

        #[test]
        fn every_query_is_restored(query in prop::collection::vec(prop_oneof![0x21..=0x22u8, 0x24..=0x7eu8, 0x80..=0xffu8], 0..30)) {
            let line = [&b"GET /`?"[..], &query].concat();
            let escaped = String::from_utf8(scan(&line, 3)).unwrap();
            let uri: http::Uri = escaped[4..].parse().unwrap();
            prop_assert_eq!(restored(&uri.to_string()).into_owned(), &line[4..]);
            prop_assert!(percent_encoded(&escaped).is_ascii());
        }

        #[test]
        fn scanning_does_not_depend_on_packet_boundaries(
            input in "(GET / HTTP/1.1\n|content-length:|transfer-encoding:chunked|[0-9f \n\"?é]){0,30}",
            step in 1..9usize,
        ) {
            prop_assert_eq!(scan(input.as_bytes(), step), scan(input.as_bytes(), 10_000));
        }
    }
}
