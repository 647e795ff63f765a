//! Decodes a watch response, which has one JSON event per line.
//!
//! Buffering is bounded by the longest line ([`MAX_LINE`]), and an event keeps only its own object alive.

use super::exchange::Streamed;
use super::objects::{ManagedFields, error_status, object, read};
use crate::api::{ApiError, WatchEvent, WatchStream};
use crate::delta::ObjectDelta;
use futures::StreamExt;
use futures::stream;
use orlop_apimachinery::{ErrorChain, Object, raw};
use serde::Deserialize;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum line length. Servers store no object of even half that size.
pub const MAX_LINE: usize = 16 << 20;
/// The buffer capacity that is retained for lines that span chunks.
const RETAINED_CAPACITY: usize = 64 << 10;

/// Splits a watch response into events. Accepts chunks of any size.
#[derive(Debug, Default)]
pub struct WatchDecoder {
    /// The start of an incomplete line.
    begun: Vec<u8>,
    /// The last version of each object by UID, if the watch accepts deltas.
    bases: Option<Bases>,
    pub(super) managed_fields: ManagedFields,
}

type Bases = HashMap<Box<str>, Arc<Object>>;

struct Line<'a> {
    kind: String,
    object: &'a str,
}

impl<'a> Line<'a> {
    fn read(text: &'a [u8]) -> serde_json::Result<Self> {
        let mut kind = None;
        let mut object = None;
        raw::Reader::document(text, |key, reader| {
            match key {
                "type" => kind = Some(reader.parse()?),
                "object" => object = Some(reader.text()?),
                _ => {}
            }
            Ok(())
        })?;

        let missing = <serde_json::Error as serde::de::Error>::missing_field;
        Ok(Self {
            kind: kind.ok_or_else(|| missing("type"))?,
            object: object.ok_or_else(|| missing("object"))?,
        })
    }
}

#[derive(Deserialize)]
struct Bookmark {
    metadata: BookmarkMeta,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct BookmarkMeta {
    resource_version: String,
    annotations: Option<BTreeMap<String, String>>,
}

fn broken(why: impl std::fmt::Display) -> ApiError {
    ApiError::Transport { message: format!("invalid watch stream: {why}") }
}

impl WatchDecoder {
    /// Returns a decoder that also accepts [deltas](crate::delta), for a watch that starts with these objects.
    #[must_use]
    pub fn with_deltas(known: &[Arc<Object>]) -> Self {
        let bases = known.iter().map(|object| ((*object.meta().uid).into(), object.clone())).collect();
        Self { bases: Some(bases), ..Self::default() }
    }

    /// Appends the events that `piece` completes to `events`.
    ///
    /// # Errors
    /// Returns the error with which the server ended the watch, or [`ApiError::Transport`] for an invalid stream. The
    /// decoder must not be used afterwards. The events before the error are in `events`.
    pub fn feed(&mut self, mut piece: &[u8], events: &mut VecDeque<WatchEvent>) -> Result<(), ApiError> {
        while let Some(end) = memchr::memchr(b'\n', piece) {
            let (line, rest) = piece.split_at(end);
            piece = rest.get(1..).unwrap_or_default();
            if self.begun.is_empty() {
                events.extend(event(line, self.bases.as_mut(), self.managed_fields)?);
                continue;
            }
            self.extend(line)?;
            let event = event(&self.begun, self.bases.as_mut(), self.managed_fields);
            self.begun.clear();
            self.begun.shrink_to(RETAINED_CAPACITY);
            events.extend(event?);
        }
        self.extend(piece)
    }

    fn extend(&mut self, piece: &[u8]) -> Result<(), ApiError> {
        if self.begun.len() + piece.len() > MAX_LINE {
            return Err(broken(format_args!("an event is longer than {MAX_LINE} bytes")));
        }
        self.begun.extend_from_slice(piece);
        Ok(())
    }

    /// Whether the stream may end here.
    #[must_use]
    pub fn is_between_events(&self) -> bool {
        self.begun.iter().all(u8::is_ascii_whitespace)
    }
}

/// Returns the object that a `DELTA` event describes.
fn apply_delta(text: &[u8], bases: Option<&Bases>) -> Result<Arc<Object>, ApiError> {
    let delta: ObjectDelta = serde_json::from_slice(text).map_err(|e| broken(ErrorChain(&e)))?;
    let new = bases.and_then(|bases| object(&delta.apply(bases.get(&delta.uid)?)?).ok());
    new.map(Arc::new)
        .ok_or_else(|| error_status(409, None, b"a delta does not apply to the cached object").into())
}

/// Decodes one line. Returns `None` for an empty line or an unknown event type.
fn event(
    line: &[u8],
    bases: Option<&mut Bases>,
    managed: ManagedFields,
) -> Result<Option<WatchEvent>, ApiError> {
    if line.iter().all(u8::is_ascii_whitespace) {
        return Ok(None);
    }
    let line = Line::read(line).map_err(|e| broken(ErrorChain(&e)))?;
    let text = line.object.as_bytes();
    let object = || read(text, None, managed).map(Arc::new).map_err(|e| broken(ErrorChain(&e)));
    let event = match line.kind.as_str() {
        "ADDED" => WatchEvent::Added(object()?),
        "MODIFIED" => WatchEvent::Modified(object()?),
        "DELTA" => WatchEvent::Modified(apply_delta(text, bases.as_deref())?),
        "DELETED" => WatchEvent::Deleted(object()?),
        "BOOKMARK" => {
            let Bookmark { metadata } = serde_json::from_slice(text).map_err(|e| broken(ErrorChain(&e)))?;
            let ends = metadata
                .annotations
                .is_some_and(|all| all.get("k8s.io/initial-events-end").is_some_and(|value| value == "true"));
            WatchEvent::Bookmark {
                resource_version: metadata.resource_version.parse().map_err(|e| broken(ErrorChain(&e)))?,
                initial_events_end: ends,
            }
        }
        "ERROR" => {
            #[derive(Deserialize)]
            struct Code {
                #[serde(default)]
                code: u16,
            }
            let code = serde_json::from_slice::<Code>(text).map_or(0, |status| status.code);
            return Err(error_status(if code == 0 { 500 } else { code }, None, text).into());
        }
        _ => return Ok(None),
    };
    match (bases, &event) {
        (Some(bases), WatchEvent::Added(object) | WatchEvent::Modified(object)) => {
            bases.insert((*object.meta().uid).into(), object.clone());
        }
        (Some(bases), WatchEvent::Deleted(object)) => drop(bases.remove(&*object.meta().uid)),
        _ => {}
    }
    Ok(Some(event))
}

/// Streams the events of a response. The stream ends when the server ends it, when the client fails over to another
/// server, or after `lifetime`.
pub(super) fn events(opened: Streamed, decoder: WatchDecoder, lifetime: Duration) -> WatchStream {
    struct Watch {
        opened: Streamed,
        decoder: WatchDecoder,
        events: VecDeque<WatchEvent>,
        /// Whether the stream has ended. Only `events` and this error remain.
        ended: bool,
        error: Option<ApiError>,
        until: Instant,
    }
    let watch = Watch {
        opened,
        decoder,
        events: VecDeque::new(),
        ended: false,
        error: None,
        until: Instant::now() + lifetime,
    };
    let next = |watch: Option<Watch>| async move {
        let mut watch = watch?;
        loop {
            if let Some(event) = watch.events.pop_front() {
                return Some((Ok(event), Some(watch)));
            }
            if watch.ended {
                return watch.error.take().map(|error| (Err(error), None));
            }
            let Streamed { body, left } = &mut watch.opened;
            let frame = tokio::select! {
                frame = body.next() => frame,
                () = left.cancelled() => return None,
                () = tokio::time::sleep_until(watch.until) => return None,
            };
            watch.error = match frame {
                Some(Ok(data)) => watch.decoder.feed(&data, &mut watch.events).err(),
                Some(Err(error)) => Some(broken(ErrorChain(&error))),
                None => {
                    watch.ended = true;
                    let whole = watch.decoder.is_between_events();
                    (!whole).then(|| broken("it ended in the middle of an event"))
                }
            };
            watch.ended |= watch.error.is_some();
        }
    };
    stream::unfold(Some(watch), next).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::Reason;
    use proptest::prelude::*;

    const LINES: &str = concat!(
        r#"{"type":"ADDED","object":{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a","resourceVersion":"5"}}}"#,
        "\n\r\n",
        r#"{"type":"MODIFIED","object":{"kind":"Pod","apiVersion":"v1","metadata":{"name":"\u00e4\n","resourceVersion":"6"}}}"#,
        "\n",
        r#"{"type":"NEW","object":{}}"#,
        "\n",
        r#"{"type":"BOOKMARK","object":{"metadata":{"resourceVersion":"8","annotations":{"k8s.io/initial-events-end":"true"}}}}"#,
        "\n",
        r#"{"type":"DELETED","object":{"metadata":{"name":"a","resourceVersion":"9"}}}"#,
        "\n",
    );

    fn decode<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> (Vec<String>, Option<ApiError>) {
        let (mut decoder, mut events) = (WatchDecoder::default(), VecDeque::new());
        let mut error = None;
        for piece in pieces {
            error = decoder.feed(piece, &mut events).err();
            if error.is_some() {
                break;
            }
        }
        assert!(decoder.begun.len() <= MAX_LINE);
        (events.iter().map(|event| format!("{event:?}")).collect(), error)
    }

    #[test]
    fn kubernetes_events_are_decoded() {
        let (events, error) = decode([LINES.as_bytes()].into_iter());
        assert!(error.is_none());
        let kinds: Vec<&str> = events.iter().map(|e| e.split(['(', ' ']).next().unwrap()).collect();
        assert_eq!(kinds, ["Added", "Modified", "Bookmark", "Deleted"]);
        assert!(events[2].contains("resource_version: 8, initial_events_end: true"), "{}", events[2]);
    }

    #[test]
    fn error_events_end_a_watch() {
        for reason in ["Expired", "Gone"] {
            let status = format!(r#"{{"kind":"Status","status":"Failure","reason":"{reason}","code":410}}"#);
            let line = format!("{{\"type\":\"ERROR\",\"object\":{status}}}\n");
            let (events, error) = decode([LINES.as_bytes(), line.as_bytes()].into_iter());
            assert_eq!(events.len(), 4);
            assert!(error.unwrap().is(Reason::Expired));
        }
    }

    #[test]
    fn overlong_lines_are_rejected() {
        let piece = vec![b' '; 1 << 20];
        let (_, error) = decode(std::iter::repeat_n(piece.as_slice(), 20));
        assert!(error.unwrap().to_string().contains("longer than"));
    }

    proptest! {
        #[test]
        fn chunk_boundaries_do_not_matter(
            mut cuts in proptest::collection::vec(0..LINES.len(), 0..12),
            damage in proptest::option::of((0..LINES.len(), any::<u8>())),
        ) {
            let mut text = LINES.as_bytes().to_vec();
            if let Some((at, byte)) = damage {
                text[at] = byte;
            }
            cuts.extend([0, text.len()]);
            cuts.sort_unstable();
            let whole = decode([text.as_slice()].into_iter());
            let pieces = decode(cuts.windows(2).map(|cut| &text[cut[0]..cut[1]]));
            prop_assert_eq!(whole.0, pieces.0);
            prop_assert_eq!(whole.1.is_some(), pieces.1.is_some());
        }
    }
}
