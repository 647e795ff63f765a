//! Accepts HTTPS connections and passes their requests to the [`Pipeline`]. On shutdown it drains the connections, so
//! that no request is lost.

use crate::body::{self, ResponseBody};
use crate::metrics;
use crate::pipeline::Pipeline;
use futures::StreamExt;
use futures::future::BoxFuture;
use http::{HeaderValue, Response, Version, header};
use http_body_util::BodyStream;
use hyper::service::service_fn;
use orlop_admission::tasks::Tasks;
use orlop_auth::authn::Certificate;
use orlop_serving::{Limits, Peer};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a connection stays open without an authenticated request.
const UNAUTHENTICATED_TIMEOUT: Duration = Duration::from_secs(20);

/// How long an HTTP/1 connection may wait for the complete headers of its next request; upstream's idle timeout.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// The connections of one listener.
pub(crate) struct Listener {
    pub(crate) connections: TaskTracker,
    /// Once cancelled, each HTTP/1 response asks the client not to reuse the connection. Closing an idle connection
    /// instead could cut off a request that is in transit.
    pub(crate) warned: CancellationToken,
    /// Once cancelled, connections close when their requests finish, and watches end immediately.
    pub(crate) closed: CancellationToken,
}

/// The other end of a connection.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) certificate: Arc<Certificate>,
    pub(crate) connection: Arc<Peer>,
    /// When the client certificate expires, in seconds since the Unix epoch.
    pub(crate) certificate_expiry: Option<i64>,
    pub(crate) listener: Arc<Listener>,
}

impl Listener {
    /// Creates a listener that closes when the server stops.
    pub(crate) fn new(tasks: &Tasks) -> Arc<Self> {
        let (warned, closed) = (tasks.cancel.clone(), tasks.cancel.clone());
        Arc::new(Self { connections: tasks.tracker.clone(), warned, closed })
    }

    /// Serves connections until the listener is closed.
    ///
    /// The future is boxed, or the pipeline would be compiled in the caller's crate, at its optimization level.
    pub(crate) fn serve(
        self: Arc<Self>,
        pipeline: Arc<Pipeline>,
        socket: TcpListener,
        tls: Arc<rustls::ServerConfig>,
    ) -> BoxFuture<'static, ()> {
        if let Ok(address) = socket.local_addr() {
            pipeline.aggregation.listening.get_or_init(|| address);
        }
        let (tasks, cancel) = (self.connections.clone(), self.closed.clone());
        let service = move |peer: &Arc<Peer>| {
            let client = Client {
                certificate: Arc::new(pipeline.authenticator.certificate(&peer.certificates)),
                connection: peer.clone(),
                certificate_expiry: metrics::certificate_end(&peer.certificates),
                listener: self.clone(),
            };
            peer.allow_while(client.certificate.shown.guard());
            let pipeline = pipeline.clone();
            // Boxed, because an HTTP/2 stream keeps this future's memory until its body ends, and watches last long.
            service_fn(move |request| Box::pin(pipeline.clone().serve(client.clone(), request)))
        };
        let limits = Limits {
            authentication_timeout: Some(UNAUTHENTICATED_TIMEOUT),
            idle: IDLE_TIMEOUT,
            ..Limits::default()
        };
        Box::pin(orlop_serving::serve(socket, tls, limits, tasks, cancel, service))
    }

    /// Applies the listener's shutdown state to a response. An `endless` response ends between two chunks when the
    /// listener closes.
    pub(crate) fn finish_response(
        &self,
        response: &mut Response<ResponseBody>,
        version: Version,
        endless: bool,
    ) {
        let is_upgrade = response.status().is_informational();
        if version < Version::HTTP_2 && !is_upgrade && self.warned.is_cancelled() {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        if endless && response.status().is_success() {
            let frames = BodyStream::new(std::mem::take(response.body_mut()));
            *response.body_mut() = body::frames(frames.take_until(self.closed.clone().cancelled_owned()));
        }
    }
}
