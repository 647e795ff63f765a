//! Decodes a response (RFC 9112), without doing I/O.

use super::Error;
use crate::forward::headers::tokens;
use bytes::{Buf, Bytes, BytesMut};
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use httparse::{Header, ParserConfig, Status};
use hyper::body::Frame;
use hyper::ext::ReasonPhrase;
use orlop_serving::MAX_HEADER_FIELDS;
use std::mem::MaybeUninit;

/// The maximum size of a status line with its headers, and of the trailers.
pub(super) const MAX_SECTION_BYTES: usize = 408 << 10;
/// The maximum size of the line before a chunk, with its extensions.
const MAX_CHUNK_LINE_BYTES: usize = 16 << 10;
/// hyper reuses the header map of a response for the next request, to which the proxy adds headers.
const MIN_HEADER_CAPACITY: usize = 24;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    /// No body is being read.
    #[default]
    Complete,
    /// The remaining bytes of a body, at least one.
    Length(u64),
    UntilClose,
    ChunkSize,
    /// The remaining bytes of a chunk, at least one.
    Chunk(u64),
    /// The line break after a chunk.
    ChunkEnd,
    Trailers,
}

pub(super) enum Decoded {
    Frame(Frame<Bytes>),
    End,
    NeedsInput,
}

#[derive(Default)]
pub(super) struct Decoder {
    state: State,
    /// How much of the input is known not to contain the end of the current section or line. Without it, a backend that
    /// sends single bytes would cause quadratic work.
    searched: usize,
}

impl Decoder {
    /// Takes the head of the final response from `input`, if it is complete. Also returns whether it allows another
    /// request on the connection.
    pub(super) fn head(
        &mut self,
        input: &mut BytesMut,
        method: &Method,
    ) -> Result<Option<(Response<()>, bool)>, Error> {
        loop {
            while let [b'\n', ..] | [b'\r', b'\n', ..] = input[..] {
                input.advance(1);
            }
            if let [] | [b'\r'] = input[..] {
                return Ok(None);
            }
            // A server of another protocol may never send an empty line.
            if input.iter().zip(b"HTTP/1.").any(|(byte, expected)| byte != expected) {
                return Err(Error::Malformed("status line"));
            }
            let Some(section) = self.section(input)? else { return Ok(None) };
            let (mut response, is_http10) = parse_head(&section)?;
            let status = response.status();
            let is_upgrade = status == StatusCode::SWITCHING_PROTOCOLS;
            if status.is_informational() && !is_upgrade {
                continue;
            }
            let has_no_body = is_upgrade || matches!(status.as_u16(), 204 | 304) || method == Method::HEAD;
            self.state =
                if has_no_body { State::Complete } else { framing(response.headers_mut(), is_http10)? };
            let has = |option: &[u8]| {
                tokens(response.headers(), &CONNECTION).any(|token| token.eq_ignore_ascii_case(option))
            };
            let keeps_alive = !is_upgrade
                && self.state != State::UntilClose
                && !has(b"close")
                && (!is_http10 || has(b"keep-alive"));
            return Ok(Some((response, keeps_alive)));
        }
    }

    /// Takes the lines up to and including the first empty one.
    fn section(&mut self, input: &mut BytesMut) -> Result<Option<Bytes>, Error> {
        let window = &input[..input.len().min(MAX_SECTION_BYTES)];
        let end = memchr::memchr_iter(b'\n', &window[self.searched..])
            .map(|at| self.searched + at)
            .find(|at| matches!(window[..*at], [] | [b'\r'] | [.., b'\n'] | [.., b'\n', b'\r']));
        self.searched = if end.is_some() { 0 } else { window.len() };
        match end {
            Some(end) => Ok(Some(input.split_to(end + 1).freeze())),
            None if window.len() == MAX_SECTION_BYTES => Err(Error::TooLarge),
            None => Ok(None),
        }
    }

    /// Takes the line before a chunk, and returns the chunk's size.
    fn chunk_size(&mut self, input: &mut BytesMut) -> Result<Option<u64>, Error> {
        let window = &input[..input.len().min(MAX_CHUNK_LINE_BYTES)];
        let end = memchr::memchr(b'\n', &window[self.searched..]).map(|at| self.searched + at);
        self.searched = if end.is_some() { 0 } else { window.len() };
        match end.map(|end| httparse::parse_chunk_size(&window[..=end])) {
            None if window.len() < MAX_CHUNK_LINE_BYTES => Ok(None),
            Some(Ok(Status::Complete((length, size)))) if window[0].is_ascii_hexdigit() => {
                input.advance(length);
                Ok(Some(size))
            }
            _ => Err(Error::Malformed("chunk size")),
        }
    }

    /// Takes the next frame of the body from `input`.
    pub(super) fn frame(&mut self, input: &mut BytesMut) -> Result<Decoded, Error> {
        let data = |data: BytesMut| Ok(Decoded::Frame(Frame::data(data.freeze())));
        loop {
            self.state = match self.state {
                State::Complete => return Ok(Decoded::End),
                _ if input.is_empty() => return Ok(Decoded::NeedsInput),
                State::UntilClose => return data(input.split()),
                State::Length(remaining) | State::Chunk(remaining) => {
                    let count = usize::try_from(remaining).map_or(input.len(), |all| all.min(input.len()));
                    self.state = match (self.state, remaining - count as u64) {
                        (State::Length(_), 0) => State::Complete,
                        (State::Length(_), more) => State::Length(more),
                        (_, 0) => State::ChunkEnd,
                        (_, more) => State::Chunk(more),
                    };
                    return data(input.split_to(count));
                }
                State::ChunkSize => match self.chunk_size(input)? {
                    None => return Ok(Decoded::NeedsInput),
                    Some(0) => State::Trailers,
                    Some(size) => State::Chunk(size),
                },
                State::ChunkEnd => match input[..] {
                    [b'\r'] => return Ok(Decoded::NeedsInput),
                    [b'\r', b'\n', ..] => {
                        input.advance(2);
                        State::ChunkSize
                    }
                    _ => return Err(Error::Malformed("end of a chunk")),
                },
                State::Trailers => {
                    let Some(section) = self.section(input)? else { return Ok(Decoded::NeedsInput) };
                    let trailers = parse_trailers(&section)?;
                    self.state = State::Complete;
                    return Ok(
                        trailers.map_or(Decoded::End, |trailers| Decoded::Frame(Frame::trailers(trailers)))
                    );
                }
            };
        }
    }

    /// Handles the end of the connection while a body needs input.
    pub(super) fn end_of_input(&mut self) -> Result<(), Error> {
        if self.state != State::UntilClose {
            return Err(Error::Incomplete);
        }
        self.state = State::Complete;
        Ok(())
    }

    pub(super) fn is_complete(&self) -> bool {
        self.state == State::Complete
    }

    /// The number of bytes left in the body, if it is known.
    pub(super) const fn remaining(&self) -> Option<u64> {
        match self.state {
            State::Complete => Some(0),
            State::Length(remaining) => Some(remaining),
            _ => None,
        }
    }
}

/// Returns the response, and whether its version is HTTP/1.0.
fn parse_head(section: &Bytes) -> Result<(Response<()>, bool), Error> {
    let mut fields = [const { MaybeUninit::uninit() }; MAX_HEADER_FIELDS];
    let mut parsed = httparse::Response::new(&mut []);
    match ParserConfig::default().parse_response_with_uninit_headers(&mut parsed, section, &mut fields) {
        Ok(Status::Complete(_)) => {}
        Err(httparse::Error::TooManyHeaders) => return Err(Error::TooLarge),
        _ => return Err(Error::Malformed("status line or header")),
    }
    let status =
        parsed.code.and_then(|code| StatusCode::from_u16(code).ok()).ok_or(Error::Malformed("status"))?;
    let mut response = Response::new(());
    *response.status_mut() = status;
    *response.headers_mut() = header_map(section, parsed.headers)?;
    if parsed.reason != status.canonical_reason()
        && let Some(Ok(reason)) = parsed.reason.map(|reason| ReasonPhrase::try_from(reason.as_bytes()))
    {
        response.extensions_mut().insert(reason);
    }
    Ok((response, parsed.version == Some(0)))
}

fn parse_trailers(section: &Bytes) -> Result<Option<HeaderMap>, Error> {
    let count = memchr::memchr_iter(b'\n', section).count() - 1;
    if count == 0 {
        return Ok(None);
    }
    match httparse::parse_headers(section, &mut vec![httparse::EMPTY_HEADER; count.min(MAX_HEADER_FIELDS)]) {
        Ok(Status::Complete((_, fields))) => header_map(section, fields).map(Some),
        Err(httparse::Error::TooManyHeaders) => Err(Error::TooLarge),
        _ => Err(Error::Malformed("trailer")),
    }
}

/// The values share the memory of `section`, which `fields` point into.
fn header_map(section: &Bytes, fields: &[Header<'_>]) -> Result<HeaderMap, Error> {
    let mut map = HeaderMap::with_capacity(fields.len().max(MIN_HEADER_CAPACITY));
    for field in fields {
        let name =
            HeaderName::from_bytes(field.name.as_bytes()).map_err(|_| Error::Malformed("field name"))?;
        let value = HeaderValue::from_maybe_shared(section.slice_ref(field.value));
        map.append(name, value.map_err(|_| Error::Malformed("field value"))?);
    }
    Ok(map)
}

/// Determines how a body ends (RFC 9112, 6.3). A repeated `Content-Length` is reduced to one.
fn framing(headers: &mut HeaderMap, is_http10: bool) -> Result<State, Error> {
    if let Some(coding) = tokens(headers, &TRANSFER_ENCODING).last() {
        return match coding.eq_ignore_ascii_case(b"chunked") {
            _ if is_http10 => Err(Error::Malformed("Transfer-Encoding for HTTP/1.0")),
            true => Ok(State::ChunkSize),
            false => Ok(State::UntilClose),
        };
    }
    let (mut agreed, mut is_repeated) = (None, false);
    for digits in tokens(headers, &CONTENT_LENGTH) {
        let length = str::from_utf8(digits).ok().filter(|text| !text.starts_with('+'));
        // hyper, which sends the body on, reserves the largest values.
        let length = length.and_then(|text| text.parse::<u64>().ok()).filter(|length| *length < u64::MAX / 2);
        if length.is_none() || agreed.is_some_and(|first| Some(first) != length) {
            return Err(Error::Malformed("Content-Length"));
        }
        (is_repeated, agreed) = (agreed.is_some(), length);
    }
    let Some(length) = agreed else { return Ok(State::UntilClose) };
    if is_repeated {
        headers.insert(CONTENT_LENGTH, length.into());
    }
    Ok(if length == 0 { State::Complete } else { State::Length(length) })
}
