//! The server's telemetry, under upstream's names: `/metrics`, `/metrics/history`, and the spans of requests and pods.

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
use orlop_telemetry::metrics::{Exposition, Server, Snapshot};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

/// Renders the metrics of another component of the process.
type Source = Box<dyn Fn() -> String + Send + Sync>;

/// The metrics of one server, as opposed to those of the whole process.
#[derive(Default)]
pub(crate) struct Metrics {
    pub(crate) reading: AtomicI64,
    pub(crate) mutating: AtomicI64,
    pub(crate) rejected: AtomicU64,
    pub(crate) watch_events: AtomicU64,
    sources: Mutex<Vec<Source>>,
}

/// A guard that counts one request as in flight.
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

    /// Adds the output of `source` to every scrape.
    pub(crate) fn join(&self, source: Source) {
        self.sources.lock().push(source);
    }
}

/// Renders all metrics in the Prometheus text format.
pub(crate) fn render(own: &Metrics, cache: &WatchCache, fairness: &Fairness) -> String {
    let mut out = Exposition::default();
    add_requests(&mut out, own);
    add_cache(&mut out, cache);
    add_flow_control(&mut out, fairness);
    let mut text = Snapshot::take().text(Server::Api);
    out.append_to(&mut text);
    own.sources.lock().iter().for_each(|source| text.push_str(&source()));
    text
}

fn add_requests(out: &mut Exposition, own: &Metrics) {
    for (kind, count) in [("readOnly", &own.reading), ("mutating", &own.mutating)] {
        let count = count.load(Ordering::Relaxed);
        out.gauge(
            "apiserver_current_inflight_requests",
            "Requests in flight.",
            &[("request_kind", kind)],
            count,
        );
    }
    let rejected = own.rejected.load(Ordering::Relaxed);
    out.counter("apiserver_dropped_requests_total", "Requests rejected by flow control.", &[], rejected);
    let events = own.watch_events.load(Ordering::Relaxed);
    out.counter("apiserver_watch_events_total", "Events sent to watchers.", &[], events);
}

fn add_cache(out: &mut Exposition, cache: &WatchCache) {
    out.gauge(
        "orlop_apiserver_cache_revision",
        "The latest revision visible to readers.",
        &[],
        cache.revision(),
    );
    for cacher in cache.cachers() {
        let row = cacher.row();
        let resource = row.gvr.group_resource();
        out.gauge("apiserver_storage_objects", "Stored objects.", &[("resource", &resource)], cacher.len());
        let labels = [
            ("component", "apiserver"),
            ("group", &*row.gvr.group),
            ("resource", &*row.gvr.resource),
            ("verb", "WATCH"),
        ];
        out.gauge("apiserver_longrunning_requests", "Open watches.", &labels, cacher.watches());
        if row.storage().is_none() || row.kind != "APIService" || row.custom.is_some() {
            continue;
        }
        for entry in cacher.all() {
            let is_available = census::condition(entry.object(), "Available").is_some_and(census::is_true);
            let labels = [("name", entry.object().name())];
            out.gauge(
                "aggregator_unavailable_apiservice",
                "1 if an APIService is unavailable.",
                &labels,
                !is_available,
            );
        }
    }
}

fn add_flow_control(out: &mut Exposition, fairness: &Fairness) {
    // In the order in which `Fairness::seats` returns the values.
    const METRICS: [(&str, &str); 4] = [
        ("apiserver_flowcontrol_nominal_limit_seats", "Nominal seats of a priority level."),
        (
            "apiserver_flowcontrol_current_limit_seats",
            "Seats of a priority level after lending and borrowing.",
        ),
        ("apiserver_flowcontrol_current_executing_seats", "Seats occupied by executing requests."),
        ("apiserver_flowcontrol_current_inqueue_seats", "Seats that queued requests are waiting for."),
    ];
    for (level, seats) in fairness.seats() {
        for ((name, help), value) in METRICS.into_iter().zip(seats) {
            out.gauge(name, help, &[("priority_level", &level)], value);
        }
    }
}

/// Returns the metrics history that the `range` and `name` parameters select.
pub(crate) async fn history(query: &Query) -> Result<MetricsHistory, Status> {
    let text = Some(query.get("range")).filter(|text| !text.is_empty()).unwrap_or("1h");
    let range = range(text).ok_or_else(|| {
        Status::bad_request(format!("invalid range {text:?}: expected a duration such as 90m, 24h or 30d"))
    })?;
    let read = tokio::task::spawn_blocking(move || history::read(range)).await.ok().flatten();
    let mut figures = read
        .ok_or_else(status::no_such_path)?
        .map_err(|e| Status::internal(format!("failed to read the metrics history: {e}")))?;
    let names: Vec<&str> = query.get("name").split(',').filter(|name| !name.is_empty()).collect();
    let known: Vec<&str> = figures.series.iter().map(|series| series.name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        return Err(Status::bad_request(format!(
            "unknown metric {name:?}; available metrics: {}",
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
