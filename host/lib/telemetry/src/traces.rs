//! Spans of requests and pods, exported to an OTLP collector.
//!
//! Before [`start`], a [`Span`] holds `None` and allocates, formats and times nothing. No caller ever waits for the
//! collector.
//!
//! A pod's trace ID is the pod's UID, and the sampling decision is derived from the UID too. Masters and nodes can
//! therefore add spans to the same trace without coordination.

mod export;
mod otlp;

pub use export::{Endpoint, EndpointError, Settings, StartError};

use otlp::KeyValue;
use std::fmt::Display;
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// The capacity of the export queue. Spans that do not fit are dropped.
const QUEUE_CAPACITY: usize = 8_192;
/// The maximum number of characters in a value, which may come from a client.
const MAX_VALUE: usize = 512;

struct Tracer {
    finished: mpsc::Sender<Box<otlp::Span>>,
    requests: f64,
    pods: f64,
}

static TRACER: OnceLock<Tracer> = OnceLock::new();

tokio::task_local! {
    static CURRENT: Option<Context>;
}

/// Enables tracing for the process and returns a future that exports spans until `cancel`.
///
/// # Errors
/// If the headers are invalid or tracing is already enabled.
pub fn start(settings: Settings, cancel: CancellationToken) -> Result<impl Future<Output = ()>, StartError> {
    let (finished, waiting) = mpsc::channel(QUEUE_CAPACITY);
    let tracer = Tracer { finished, requests: settings.requests, pods: settings.pods };
    let exporter = export::Exporter::new(settings)?;
    TRACER.set(tracer).map_err(|_| StartError::AlreadyStarted)?;
    Ok(exporter.run(waiting, cancel))
}

/// Returns whether tracing is enabled.
#[must_use]
pub fn is_enabled() -> bool {
    TRACER.get().is_some()
}

/// The trace ID and span ID of a sampled span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Context {
    trace: u128,
    span: u64,
}

fn hex(text: &str, digits: usize) -> Option<u128> {
    let is_plain = text.len() == digits && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    is_plain.then(|| u128::from_str_radix(text, 16).ok())?
}

impl Context {
    /// Parses a W3C Trace Context `traceparent` header. Also returns its sampled flag.
    fn parse(header: &str) -> Option<(Self, bool)> {
        let mut parts = header.split('-');
        let mut next = |digits| hex(parts.next()?, digits);
        let (version, trace, span, flags) = (next(2)?, next(32)?, u64::try_from(next(16)?).ok()?, next(2)?);
        // Later versions may append fields.
        let is_valid = version != 0xff && trace != 0 && span != 0 && (version > 0 || parts.next().is_none());
        is_valid.then_some((Self { trace, span }, flags & 1 == 1))
    }

    /// Returns the `traceparent` header that propagates this context to another server.
    #[must_use]
    pub fn traceparent(self) -> String {
        format!("00-{:032x}-{:016x}-01", self.trace, self.span)
    }

    /// Returns the root span of a pod's lifecycle, if the pod is sampled.
    #[must_use]
    pub fn of_pod(uid: &str) -> Option<Self> {
        Self::of_uid(uid, TRACER.get()?.pods)
    }

    fn of_uid(uid: &str, share: f64) -> Option<Self> {
        let trace = hex(&uid.replace('-', ""), 32)?;
        // The last bits of a UID are all random.
        let draw = f64::from(trace as u32) / (f64::from(u32::MAX) + 1.0);
        (draw < share).then_some(Self { trace, span: (trace >> 64) as u64 | 1 })
    }

    /// Returns the current span of this task.
    #[must_use]
    pub fn current() -> Option<Self> {
        TRACER.get()?;
        CURRENT.try_with(|current| *current).ok()?
    }
}

/// Makes `span` the parent of each [`Span::child`] that `work` starts.
pub fn within<F: Future>(span: Option<Context>, work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(span, work)
}

fn nanos() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos() as u64)
}

/// A timed operation. The span ends when it is dropped.
#[derive(Debug, Default)]
#[must_use]
pub struct Span(Option<(Context, Box<otlp::Span>)>);

impl Span {
    fn begin(own: Context, parent: Option<u64>, name: &str, kind: i32) -> Self {
        let span = otlp::Span {
            trace_id: own.trace.to_be_bytes().into(),
            span_id: own.span.to_be_bytes().into(),
            parent_span_id: parent.map(|id| id.to_be_bytes().into()).unwrap_or_default(),
            name: name.to_owned(),
            kind,
            start_time_unix_nano: nanos(),
            ..otlp::Span::default()
        };
        Self(Some((own, Box::new(span))))
    }

    fn new_id() -> u64 {
        rand::random_range(1..=u64::MAX)
    }

    /// Starts the span of an incoming request. A valid `traceparent` header decides whether it is sampled.
    pub fn request<'h>(traceparent: impl FnOnce() -> Option<&'h str>) -> Self {
        let Some(tracer) = TRACER.get() else { return Self(None) };
        let (trace, parent) = match traceparent().and_then(Context::parse) {
            Some((parent, true)) => (parent.trace, Some(parent.span)),
            None if rand::random::<f64>() < tracer.requests => (rand::random_range(1..=u128::MAX), None),
            _ => return Self(None),
        };
        Self::begin(Context { trace, span: Self::new_id() }, parent, "", otlp::SERVER)
    }

    /// Starts the root span with the IDs in `own`.
    pub fn root(own: Context, name: &str) -> Self {
        Self::begin(own, None, name, otlp::INTERNAL)
    }

    /// Starts a child of `parent`. Without a parent, nothing is recorded.
    pub fn under(parent: Option<Context>, name: &str) -> Self {
        let Some(parent) = parent else { return Self(None) };
        Self::begin(Context { span: Self::new_id(), ..parent }, Some(parent.span), name, otlp::INTERNAL)
    }

    /// Starts a child of this task's current span; see [`within`].
    pub fn child(name: &str) -> Self {
        Self::under(Context::current(), name)
    }

    /// Returns the span's context, or `None` if the span is not sampled.
    #[must_use]
    pub fn context(&self) -> Option<Context> {
        self.0.as_ref().map(|(own, _)| *own)
    }

    fn change(&mut self, change: impl FnOnce(&mut otlp::Span)) {
        if let Some((_, span)) = &mut self.0 {
            change(span);
        }
    }

    /// Renames the span.
    pub fn rename(&mut self, name: impl Display) {
        self.change(|span| span.name = bounded(name));
    }

    /// Adds an attribute, unless the value is empty.
    pub fn set(&mut self, key: &str, value: impl Display) {
        self.change(|span| {
            let value = Some(bounded(value)).filter(|value| !value.is_empty());
            span.attributes.extend(value.map(|value| KeyValue::text(key, value)));
        });
    }

    /// Adds an integer attribute.
    pub fn set_number(&mut self, key: &str, value: i64) {
        self.change(|span| span.attributes.push(KeyValue::number(key, value)));
    }

    /// Adds a link to a span of another trace.
    pub fn link(&mut self, other: Option<Context>) {
        let link = |to: Context| otlp::Link {
            trace_id: to.trace.to_be_bytes().into(),
            span_id: to.span.to_be_bytes().into(),
        };
        self.change(|span| span.links.extend(other.map(link)));
    }

    /// Sets the span's status to error.
    pub fn fail(&mut self, why: impl Display) {
        self.change(|span| span.status = Some(otlp::Status { message: bounded(why), code: otlp::ERROR }));
    }

    /// Drops the span without exporting it.
    pub fn discard(&mut self) {
        self.0 = None;
    }
}

fn bounded(value: impl Display) -> String {
    value.to_string().chars().take(MAX_VALUE).collect()
}

impl Drop for Span {
    fn drop(&mut self) {
        let (Some((_, mut span)), Some(tracer)) = (self.0.take(), TRACER.get()) else { return };
        span.end_time_unix_nano = nanos().max(span.start_time_unix_nano);
        if tracer.finished.try_send(span).is_err() {
            export::count("dropped", 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn traceparent_is_parsed_according_to_the_standard() {
        let (trace, span) = ("4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7");
        let parse =
            |text: String| Context::parse(&text).map(|(context, records)| (context.traceparent(), records));
        let same = format!("00-{trace}-{span}-01");
        assert_eq!(parse(same.clone()), Some((same.clone(), true)));
        assert_eq!(parse(format!("00-{trace}-{span}-02")), Some((same.clone(), false)));
        assert_eq!(parse(format!("01-{trace}-{span}-01-more")), Some((same.clone(), true)));
        for bad in [
            format!("{same}-more"),
            same.to_uppercase(),
            format!("ff-{trace}-{span}-01"),
            format!("00-{:032}-{span}-01", 0),
            format!("00-{trace}-{:016}-01", 0),
            format!("00-{trace}-+0f067aa0ba902b7-01"),
            format!("00-{trace}-{span}"),
        ] {
            assert_eq!(parse(bad.clone()), None, "{bad}");
        }
    }

    #[test]
    fn the_uid_decides_whether_a_pod_is_sampled() {
        let uid = "4bf92f35-77b3-4da6-a3ce-929d40000000";
        assert_eq!(Context::of_uid(uid, 0.26).unwrap().trace, 0x4bf9_2f35_77b3_4da6_a3ce_929d_4000_0000);
        assert_eq!(Context::of_uid(uid, 0.25), None);
        assert!(Context::of_uid(&"f".repeat(32), 1.0).is_some());
    }

    #[test]
    fn nothing_is_evaluated_while_tracing_is_disabled() {
        struct Never;
        impl Display for Never {
            fn fmt(&self, _: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                unreachable!("it was formatted")
            }
        }
        let mut span = Span::request(|| unreachable!("the header was read"));
        span.set("key", Never);
        span.fail(Never);
        assert_eq!(
            (span.context(), Span::child("part").context(), Context::of_pod(&"1".repeat(32))),
            (None, None, None)
        );
    }

    proptest! {
        #[test]
        fn parsing_any_header_does_not_panic(text in "[0-9a-fF+ü-]{0,70}|0[01]-[0-9a-f]{32}-[0-9a-f]{16}-..(-.*)?") {
            if let Some((context, _)) = Context::parse(&text) {
                prop_assert_eq!(&context.traceparent()[2..53], &text[2..53]);
            }
        }
    }
}
