//! The metrics and trace of one HTTPS request, including the time that it waits for a seat, webhooks and the store.

use crate::fairness::Rejection;
use crate::path::Route;
use crate::request::HttpRequest;
use http::{HeaderValue, Method, StatusCode, header};
use orlop_admission::metrics::{exclude_from_latency, with_excluded_time};
use orlop_cacher::cache::WatchCache;
use orlop_registry::Row;
use orlop_rest::metrics::BUCKETS;
use orlop_telemetry::metrics::{Histogram, HistogramVec, IntCounterVec, counters, histogram, histograms};
use orlop_telemetry::traces::{self, Span};
use rustls::pki_types::CertificateDer;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

const TRACEPARENT: &str = "traceparent";

struct Metrics {
    count: IntCounterVec,
    terminated: IntCounterVec,
    took: HistogramVec,
    own: HistogramVec,
    expiry: Histogram,
    dispatched: IntCounterVec,
    rejected: IntCounterVec,
    waited: HistogramVec,
}

static METRICS: LazyLock<Metrics> = LazyLock::new(|| {
    let all =
        ["code", "dry_run", "component", "group", "resource", "scope", "subresource", "verb", "version"];
    let [_, timed @ ..] = &all;
    let [_, own @ ..] = timed;
    let days =
        [0.0, 1.0 / 48.0, 1.0 / 24.0, 1.0 / 12.0, 0.25, 0.5, 1.0, 2.0, 4.0, 7.0, 30.0, 90.0, 180.0, 360.0];

    Metrics {
        count: counters("apiserver_request_total", "Number of completed requests.", &all),
        terminated: counters(
            "apiserver_request_terminations_total",
            "Number of requests that the server terminated in self-defense.",
            &all,
        ),
        took: histograms(
            "apiserver_request_duration_seconds",
            "Request latency in seconds.",
            timed,
            &BUCKETS,
        ),
        own: histograms(
            "apiserver_request_sli_duration_seconds",
            "Request latency in seconds, excluding flow control queues and webhooks.",
            own,
            &BUCKETS,
        ),
        expiry: histogram(
            "apiserver_client_certificate_expiration_seconds",
            "Remaining lifetime of the client certificates of requests, in seconds.",
            &days.map(|days: f64| (days * 86_400.0).round()),
        ),
        dispatched: counters(
            "apiserver_flowcontrol_dispatched_requests_total",
            "Number of requests dispatched by flow control.",
            &["flow_schema", "priority_level"],
        ),
        rejected: counters(
            "apiserver_flowcontrol_rejected_requests_total",
            "Number of requests rejected by flow control.",
            &["flow_schema", "priority_level", "reason"],
        ),
        waited: histograms(
            "apiserver_flowcontrol_request_wait_duration_seconds",
            "Time that requests waited in flow control queues, in seconds.",
            &["execute", "flow_schema", "priority_level"],
            &[0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0],
        ),
    }
});

/// A request in progress.
pub(crate) struct Measured {
    began: Instant,
    verb: &'static str,
    scope: &'static str,
    subresource: &'static str,
    is_dry: bool,
    /// Set only for served resources, so that unknown names cannot create unbounded series.
    row: Option<Row>,
    excused: Duration,
    span: Span,
}

impl Measured {
    /// Starts measuring. `verb` is the authorization verb. The span is propagated to proxied servers.
    pub(crate) fn begin(
        cache: &WatchCache,
        request: &mut HttpRequest,
        route: &Route,
        verb: &str,
        began: Instant,
    ) -> Self {
        let path = match route {
            Route::Resource(path) => Some(path),
            Route::Other => None,
        };
        let row = path.and_then(|path| cache.resources.find(&path.group, &path.version, &path.resource));
        let subresource = row.as_ref().zip(path).and_then(|(row, path)| row.subresource(&path.subresource));
        let subresource = subresource.map_or("", |subresource| subresource.name);
        let is_apply =
            || request.header(header::CONTENT_TYPE).is_some_and(|kind| kind.contains("apply-patch"));
        let label = match (verb, &request.method) {
            _ if matches!(subresource, "exec" | "attach" | "portforward" | "proxy" | "log") => "CONNECT",
            ("list", _) => "LIST",
            ("watch", _) => "WATCH",
            (_, &Method::GET | &Method::HEAD) => "GET",
            (_, &Method::POST) => "POST",
            (_, &Method::PUT) => "PUT",
            (_, &Method::PATCH) if is_apply() => "APPLY",
            (_, &Method::PATCH) => "PATCH",
            (_, &Method::DELETE) => "DELETE",
            _ => "other",
        };
        let scope = match path {
            None => "",
            Some(path) if !path.name.is_empty() || verb == "create" => "resource",
            Some(path) if !path.namespace.is_empty() => "namespace",
            Some(_) => "cluster",
        };
        let mut span = Span::request(|| request.headers.get(TRACEPARENT)?.to_str().ok());
        if let Some(own) = span.context() {
            let resource = row.as_ref().map(|row| row.gvr.group_resource()).unwrap_or_default();
            span.rename(format!("{label} {resource}/{subresource}").trim_end_matches([' ', '/']));
            span.set("http.request.method", &request.method);
            // The deeper segments of non-resource paths may be secret, such as a dashboard link.
            let depth = if path.is_some() { usize::MAX } else { 3 };
            span.set("url.path", request.path.split('/').take(depth).collect::<Vec<_>>().join("/"));
            span.set("user_agent.original", request.header(header::USER_AGENT).unwrap_or_default());
            request.peer.inspect(|peer| span.set("client.address", peer));
            request.headers.extend(
                HeaderValue::try_from(own.traceparent())
                    .map(|own| (header::HeaderName::from_static(TRACEPARENT), own)),
            );
        }
        let is_dry = !request.query.get("dryRun").is_empty();
        Self { began, verb: label, scope, subresource, is_dry, row, excused: Duration::ZERO, span }
    }

    /// Runs the request's work within its measurement.
    pub(crate) async fn around<T>(&mut self, work: std::pin::Pin<&mut impl Future<Output = T>>) -> T {
        let done;
        (done, self.excused) = traces::within(self.span.context(), with_excluded_time(work)).await;
        done
    }

    /// Ends the measurement. `certificate` is the expiry of the client certificate, in Unix seconds.
    pub(crate) fn end(mut self, code: StatusCode, id: &str, certificate: Option<i64>) {
        let took = self.began.elapsed();
        let gvr = self.row.as_ref().map(|row| &row.gvr);
        let [group, resource, version] =
            gvr.map_or([""; 3], |gvr| [&*gvr.group, &*gvr.resource, &*gvr.version]);
        let dry = if self.is_dry { "All" } else { "" };
        let all = [
            code.as_str(),
            dry,
            "apiserver",
            group,
            resource,
            self.scope,
            self.subresource,
            self.verb,
            version,
        ];
        METRICS.count.with_label_values(&all).inc();
        // A 429 can also come from a PodDisruptionBudget or from a proxied backend.
        if matches!(code.as_u16(), 429 | 504) && !matches!(self.subresource, "eviction" | "proxy") {
            METRICS.terminated.with_label_values(&all).inc();
        }
        if !matches!(self.verb, "WATCH" | "CONNECT") {
            let [_, timed @ ..] = &all;
            let [_, own @ ..] = timed;
            METRICS.took.with_label_values(timed).observe(took.as_secs_f64());
            METRICS.own.with_label_values(own).observe(took.saturating_sub(self.excused).as_secs_f64());
        }
        if let Some(end) = certificate {
            METRICS.expiry.observe((end - jiff::Timestamp::now().as_second()) as f64);
        }
        self.span.set("audit-id", id);
        self.span.set_number("http.response.status_code", code.as_u16().into());
        match code.as_u16() {
            // Unauthorized clients must not be able to flood the trace collector.
            401 | 403 => self.span.discard(),
            500.. => self.span.fail(code),
            _ => {}
        }
    }
}

/// Returns the expiry of the first certificate in a client's chain.
pub(crate) fn certificate_end(shown: &[CertificateDer<'_>]) -> Option<i64> {
    let (_, certificate) = x509_parser::parse_x509_certificate(shown.first()?).ok()?;
    Some(certificate.validity().not_after.timestamp())
}

/// Records that a request, waiting since `began`, got a seat or was rejected.
pub(crate) fn seated(schema: &str, level: &str, refused: Option<&Rejection>, began: Instant) {
    exclude_from_latency(began);
    let reason = refused.map(|refused| match refused {
        Rejection::ConcurrencyLimit => "concurrency-limit",
        Rejection::QueueFull => "queue-full",
        Rejection::TimeOut => "time-out",
    });
    match reason {
        Some(reason) => METRICS.rejected.with_label_values(&[schema, level, reason]).inc(),
        None => METRICS.dispatched.with_label_values(&[schema, level]).inc(),
    }
    let executes = if reason.is_none() { "true" } else { "false" };
    METRICS.waited.with_label_values(&[executes, schema, level]).observe(began.elapsed().as_secs_f64());
}
