//! What the server tells of itself, under upstream's names: `/metrics`, `/metrics/history`, and the spans of requests and pods.

mod requests;

pub(crate) use requests::{Measured, certificate_end, seated};

use crate::fairness::Fairness;
use http::Method;
use orlop_admission::query::Query;
use orlop_apimachinery::Status;
use orlop_cacher::cache::WatchCache;
use orlop_cacher::status;
use orlop_rest::builtin::census;
use orlop_telemetry::history::{self, MetricsHistory};
use orlop_telemetry::metrics::{Server, Snapshot};
use parking_lot::Mutex;
use std::fmt::{Display, Write};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

/// Renders metrics of another part of the process.
type Source = Box<dyn Fn() -> String + Send + Sync>;

/// What belongs to one server, and not to its process.
#[derive(Default)]
pub(crate) struct Metrics {
    pub(crate) reading: AtomicI64,
    pub(crate) mutating: AtomicI64,
    pub(crate) rejected: AtomicU64,
    pub(crate) watch_events: AtomicU64,
    sources: Mutex<Vec<Source>>,
}

/// One of the requests in flight.
pub(crate) struct InFlight<'a>(&'a AtomicI64);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Metrics {
    /// Counts a request as in flight until the guard is dropped.
    pub(crate) fn enter(&self, method: &Method) -> InFlight<'_> {
        let is_reading = matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
        let count = if is_reading { &self.reading } else { &self.mutating };
        count.fetch_add(1, Ordering::Relaxed);
        InFlight(count)
    }

    /// Adds what `source` renders to every answer.
    pub(crate) fn join(&self, source: Source) {
        self.sources.lock().push(source);
    }
}

/// Writes samples, each with its labels. These are names of the API, which need no escapes.
fn family<V: Display>(
    out: &mut String,
    name: &str,
    help: &str,
    samples: impl IntoIterator<Item = (String, V)>,
) {
    let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
    let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
    for (labels, value) in samples {
        let _ = if labels.is_empty() {
            writeln!(out, "{name} {value}")
        } else {
            writeln!(out, "{name}{{{labels}}} {value}")
        };
    }
}

/// Prometheus' text format.
pub(crate) fn render(own: &Metrics, cache: &WatchCache, fairness: &Fairness) -> String {
    let cachers = cache.cachers();
    let mut text = Snapshot::take().text(Server::Api);
    let out = &mut text;
    let in_flight = [("readOnly", &own.reading), ("mutating", &own.mutating)]
        .map(|(kind, count)| (format!("request_kind=\"{kind}\""), count.load(Ordering::Relaxed)));
    family(out, "apiserver_current_inflight_requests", "Requests that are worked on.", in_flight);
    for (name, help, value) in [
        (
            "apiserver_dropped_requests_total",
            "Requests that found no seat.",
            own.rejected.load(Ordering::Relaxed),
        ),
        (
            "apiserver_watch_events_total",
            "Events that watches were sent.",
            own.watch_events.load(Ordering::Relaxed),
        ),
        ("orlop_apiserver_cache_revision", "The newest revision that readers see.", cache.revision()),
    ] {
        family(out, name, help, [(String::new(), value)]);
    }
    let objects = cachers.iter().map(|c| (format!("resource=\"{}\"", c.row().gvr.group_resource()), c.len()));
    family(out, "apiserver_storage_objects", "Objects that are stored.", objects);
    let watches = cachers.iter().map(|cacher| {
        let gvr = &cacher.row().gvr;
        let labels = format!(
            "component=\"apiserver\",group=\"{}\",resource=\"{}\",verb=\"WATCH\"",
            gvr.group, gvr.resource
        );
        (labels, cacher.watches())
    });
    family(out, "apiserver_longrunning_requests", "Watches that are open.", watches);
    let services =
        cachers.iter().filter(|cacher| cacher.row().storage().is_some() && cacher.row().kind == "APIService");
    let services = services
        .filter(|cacher| cacher.row().custom.is_none())
        .flat_map(|cacher| cacher.all())
        .map(|entry| {
            let is_available = census::condition(entry.object(), "Available").is_some_and(census::is_true);
            (format!("name={:?}", entry.object().name()), u8::from(!is_available))
        });
    family(out, "aggregator_unavailable_apiservice", "1 for an APIService that does not answer.", services);
    let levels = fairness.seats();
    for (at, (name, help)) in [
        ("apiserver_flowcontrol_nominal_limit_seats", "Seats that are a priority level's own."),
        ("apiserver_flowcontrol_current_limit_seats", "Seats that it has, with those lent and borrowed."),
        ("apiserver_flowcontrol_current_executing_seats", "Seats that are taken."),
        ("apiserver_flowcontrol_current_inqueue_seats", "Seats that are waited for."),
    ]
    .into_iter()
    .enumerate()
    {
        let seats = levels
            .iter()
            .filter_map(|(level, seats)| Some((format!("priority_level={level:?}"), seats.get(at)?)));
        family(out, name, help, seats);
    }
    own.sources.lock().iter().for_each(|source| out.push_str(&source()));
    text
}

/// The figures that the query asks for by `range` and `name`.
pub(crate) async fn history(query: &Query) -> Result<MetricsHistory, Status> {
    let text = Some(query.get("range")).filter(|text| !text.is_empty()).unwrap_or("1h");
    let range = range(text)
        .ok_or_else(|| Status::bad_request(format!("range {text:?} is no time such as 90m, 24h or 30d")))?;
    let read = tokio::task::spawn_blocking(move || history::read(range)).await.ok().flatten();
    let mut figures = read
        .ok_or_else(status::no_such_path)?
        .map_err(|e| Status::internal(format!("the history cannot be read: {e}")))?;
    let names: Vec<&str> = query.get("name").split(',').filter(|name| !name.is_empty()).collect();
    let known: Vec<&str> = figures.series.iter().map(|series| series.name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        return Err(Status::bad_request(format!(
            "no figure is called {name:?}; there are {}",
            known.join(", ")
        )));
    }
    figures.series.retain(|series| names.is_empty() || names.contains(&series.name));
    Ok(figures)
}

fn range(text: &str) -> Option<Duration> {
    let range = match text.strip_suffix('d') {
        Some(days) => Duration::from_hours(24 * u64::from(days.parse::<u32>().ok()?)),
        None => Duration::from_nanos(orlop_cel::parse_duration(text)?.try_into().ok()?),
    };
    (!range.is_zero()).then_some(range)
}
