//! The subset of SPDY/3.1 that Kubernetes streaming uses: the client opens streams, both sides send data, and either
//! side half-closes or resets a stream.
//!
//! There is no SPDY flow control, as in the implementation that Kubernetes clients use: TCP provides the backpressure.
//! Data frames are delivered in chunks, so a frame's length never determines memory use.
#![forbid(unsafe_code)]

mod frame;
mod headers;
pub mod testing;
#[cfg(test)]
mod tests;

pub use frame::{Reset, data, end, reset};
pub use headers::Headers;

use bytes::Bytes;
use frame::{FIN, HEAD, Head, Kind};
use std::collections::{HashSet, VecDeque};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;

/// The maximum size of a control frame in bytes. Kubernetes clients send a few hundred.
const MAX_CONTROL: u32 = 64 * 1024;
/// The maximum number of streams of one connection that the client has not closed.
const MAX_STREAMS: usize = 1024;
/// The maximum size of a delivered chunk of data in bytes.
const CHUNK_SIZE: usize = 32 * 1024;

/// A fatal connection error.
#[derive(Debug, thiserror::Error)]
pub enum SpdyError {
    /// The transport failed, or ended inside a frame.
    #[error("cannot read a frame")]
    Read(#[source] std::io::Error),
    /// A control frame of another version.
    #[error("unsupported SPDY version {0}; version 3 is required")]
    Version(u16),
    /// A control frame exceeds the size limit.
    #[error("a control frame of {0} bytes is too long")]
    TooLong(u32),
    /// A control frame whose payload is too short for its type.
    #[error("a control frame is truncated")]
    Short,
    /// A header block that cannot be read.
    #[error("a header block is {0}")]
    Headers(&'static str),
}

/// An action of the peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The peer opened a stream, and the stream has been acknowledged.
    Open { id: u32, headers: Headers },
    /// The peer accepted a stream that this side opened. Data sent on it earlier may be lost.
    Accepted { id: u32 },
    /// The peer sent data, delivered in chunks of at most 32 KiB.
    Data { id: u32, bytes: Bytes },
    /// The peer half-closed the stream.
    End { id: u32 },
    /// The peer aborted the stream in both directions.
    Reset { id: u32 },
}

/// The unread remainder of the current data frame.
#[derive(Debug)]
struct PartialFrame {
    id: u32,
    left: usize,
    fin: bool,
}

/// Reads the peer's frames and answers those that need no decision by the caller. Items sent to `out` are written to
/// the peer unchanged and in order.
#[derive(Debug)]
pub struct Connection<R> {
    reader: R,
    out: mpsc::Sender<Bytes>,
    inflate: headers::Reader,
    deflate: headers::Writer,
    /// Streams that the client has opened and not closed.
    open: HashSet<u32>,
    /// The ID of the most recently opened stream.
    last: u32,
    rest: Option<PartialFrame>,
    ready: VecDeque<Event>,
}

impl<R: AsyncRead + Unpin> Connection<R> {
    /// # Errors
    /// [`SpdyError::Headers`] if zlib rejects the dictionary.
    pub fn new(reader: R, out: mpsc::Sender<Bytes>) -> Result<Self, SpdyError> {
        Ok(Self {
            reader,
            out,
            inflate: headers::Reader::new(),
            deflate: headers::Writer::new()?,
            open: HashSet::new(),
            last: 0,
            rest: None,
            ready: VecDeque::new(),
        })
    }

    /// Opens a stream as a client and returns its ID.
    ///
    /// # Errors
    /// [`SpdyError::Headers`]
    pub async fn open(&mut self, headers: &[(&str, &str)]) -> Result<u32, SpdyError> {
        let id = (self.last + 1) | 1;
        self.last = id;
        self.open.insert(id);
        let block = self.deflate.write(&Headers::of(headers))?;
        self.send(frame::control(Kind::SynStream, 0, &[&id.to_be_bytes(), &[0; 6], &block])).await;
        Ok(id)
    }

    /// Returns the sender for outgoing frames.
    pub const fn out(&self) -> &mpsc::Sender<Bytes> {
        &self.out
    }

    /// Returns the next event, or `None` once the peer has disconnected. Not cancel-safe.
    ///
    /// # Errors
    /// See [`SpdyError`]. A `GOAWAY` frame has been sent to the peer.
    pub async fn next(&mut self) -> Result<Option<Event>, SpdyError> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Ok(Some(event));
            }
            match self.step().await {
                Ok(true) => {}
                Ok(false) => return Ok(None),
                Err(error) => {
                    self.send(frame::go_away(self.last, true)).await;
                    return Err(error);
                }
            }
        }
    }

    /// Sends `GOAWAY` and closes the connection.
    pub async fn close(mut self) {
        self.send(frame::go_away(self.last, false)).await;
    }

    async fn send(&mut self, frame: Bytes) {
        // A disconnected client is detected when reading.
        let _ = self.out.send(frame).await;
    }

    /// Reads a frame or a chunk of one. Returns `false` once the client has disconnected.
    async fn step(&mut self) -> Result<bool, SpdyError> {
        if let Some(rest) = self.rest.take() {
            return self.chunk(rest).await;
        }
        let mut head = [0; HEAD];
        // End of input between two frames is a clean close.
        let [first, others @ ..] = &mut head;
        if self.reader.read(std::slice::from_mut(first)).await.map_err(SpdyError::Read)? == 0 {
            return Ok(false);
        }
        self.reader.read_exact(others).await.map_err(SpdyError::Read)?;
        match Head::parse(head) {
            Head::Version(version) => Err(SpdyError::Version(version)),
            Head::Data { id, fin, length } => {
                let left = usize::try_from(length).unwrap_or(usize::MAX);
                self.rest = Some(PartialFrame { id, left, fin });
                Ok(true)
            }
            Head::Control { length, .. } if length > MAX_CONTROL => Err(SpdyError::TooLong(length)),
            Head::Control { kind, flags, length } => {
                let mut payload = vec![0; usize::try_from(length).unwrap_or_default()];
                self.reader.read_exact(&mut payload).await.map_err(SpdyError::Read)?;
                match kind {
                    Some(kind) => self.control(kind, flags, &payload).await,
                    None => Ok(true),
                }
            }
        }
    }

    async fn chunk(&mut self, mut rest: PartialFrame) -> Result<bool, SpdyError> {
        if rest.left > 0 {
            let mut chunk = vec![0; rest.left.min(CHUNK_SIZE)];
            let n = self.reader.read(&mut chunk).await.map_err(SpdyError::Read)?;
            if n == 0 {
                return Err(SpdyError::Read(std::io::ErrorKind::UnexpectedEof.into()));
            }
            chunk.truncate(n);
            rest.left = rest.left.saturating_sub(n);
            // Data for a refused or closed stream may still be in flight. Skip it.
            if self.open.contains(&rest.id) {
                self.ready.push_back(Event::Data { id: rest.id, bytes: chunk.into() });
            }
        }
        if rest.left > 0 {
            self.rest = Some(rest);
        } else if rest.fin && self.open.remove(&rest.id) {
            self.ready.push_back(Event::End { id: rest.id });
        }
        Ok(true)
    }

    async fn control(&mut self, kind: Kind, flags: u8, payload: &[u8]) -> Result<bool, SpdyError> {
        match kind {
            Kind::SynStream => {
                let (id, rest) = frame::stream_id(payload).ok_or(SpdyError::Short)?;
                // Skip the associated stream ID, the priority and the slot, which are unused.
                let block = rest.get(6..).ok_or(SpdyError::Short)?;
                // The header block of a refused stream must also be read, to keep the zlib state in sync.
                let headers = self.inflate.read(block)?;
                self.open_stream(id, headers, flags & FIN != 0).await?;
            }
            Kind::Headers => {
                let (id, block) = frame::stream_id(payload).ok_or(SpdyError::Short)?;
                self.inflate.read(block)?;
                if flags & FIN != 0 && self.open.remove(&id) {
                    self.ready.push_back(Event::End { id });
                }
            }
            Kind::RstStream => {
                let (id, _) = frame::stream_id(payload).ok_or(SpdyError::Short)?;
                self.open.remove(&id);
                if id <= self.last {
                    self.ready.push_back(Event::Reset { id });
                }
            }
            Kind::Ping => {
                let id = payload.first_chunk::<4>().ok_or(SpdyError::Short)?;
                // Clients use odd ping IDs. An even ID would be the reply to a server's ping.
                if id[3] % 2 == 1 {
                    self.send(frame::control(Kind::Ping, 0, &[id])).await;
                }
            }
            // After `GOAWAY` the client opens no more streams, but open streams continue.
            Kind::GoAway | Kind::Settings | Kind::WindowUpdate => {}
            Kind::SynReply => {
                let (id, block) = frame::stream_id(payload).ok_or(SpdyError::Short)?;
                self.inflate.read(block)?;
                if self.open.contains(&id) {
                    self.ready.push_back(Event::Accepted { id });
                }
            }
        }
        Ok(true)
    }

    async fn open_stream(&mut self, id: u32, headers: Headers, fin: bool) -> Result<(), SpdyError> {
        // Client stream IDs must be odd and increasing.
        if id.is_multiple_of(2) || id <= self.last {
            self.send(reset(id, Reset::ProtocolError)).await;
            return Ok(());
        }
        self.last = id;
        if self.open.len() >= MAX_STREAMS {
            self.send(reset(id, Reset::RefusedStream)).await;
            return Ok(());
        }
        let block = self.deflate.write(&Headers::default())?;
        self.send(frame::control(Kind::SynReply, 0, &[&id.to_be_bytes(), &block])).await;
        self.ready.push_back(Event::Open { id, headers });
        if fin {
            self.ready.push_back(Event::End { id });
        } else {
            self.open.insert(id);
        }
        Ok(())
    }
}
