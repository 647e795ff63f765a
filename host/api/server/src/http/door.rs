//! How clients are seen off while the server still works, so that none of their requests is lost.

use crate::body::{self, ResponseBody};
use crate::core::Core;
use crate::server::ApiServer;
use futures::StreamExt;
use http::{HeaderValue, Response, Version, header};
use http_body_util::BodyStream;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The connections of one listener.
pub(super) struct Door {
    pub(super) connections: TaskTracker,
    /// Clients of HTTP/1 are told with each answer not to use its connection again: to close one that rests would cut off
    /// a request that is on its way.
    warned: CancellationToken,
    /// Connections end when their requests have, and watches at once.
    pub(super) closed: CancellationToken,
}

impl Door {
    /// One that closes with the server.
    pub(super) fn of(core: &Core) -> Arc<Self> {
        let (warned, closed) = (core.cancel.clone(), core.cancel.clone());
        Arc::new(Self { connections: core.tracker.clone(), warned, closed })
    }

    /// Gives an answer what the door has to say. One that is `endless` ends when the door closes, between two pieces.
    pub(super) fn pass(&self, response: &mut Response<ResponseBody>, version: Version, endless: bool) {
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

impl ApiServer {
    /// Serves HTTPS on `listener` until `closed`, and returns when all connections have ended. Cancel `warned` a moment
    /// earlier, and the server only afterwards.
    pub fn serve_until(
        &self,
        listener: TcpListener,
        tls: Arc<rustls::ServerConfig>,
        warned: CancellationToken,
        closed: CancellationToken,
    ) -> impl Future<Output = ()> + Send + 'static {
        let (core, door) =
            (self.core.clone(), Arc::new(Door { connections: TaskTracker::new(), warned, closed }));
        async move {
            super::serve_by(core, listener, tls, door.clone()).await;
            door.connections.close();
            door.connections.wait().await;
        }
    }
}
