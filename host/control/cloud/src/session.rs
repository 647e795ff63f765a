//! Passes the requests of one operation to the gateway, and limits their number and total time.

use orlop_apimachinery::ErrorChain;
use orlop_gateway::{CloudEndpoints, CloudOperation, GatewayError};
use orlop_plugin::cloud::{Https, Request, Response};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

const MAX_REQUESTS: u32 = 1000;
const OPERATION_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns whether this master is still the leader.
pub(crate) type IsLeader = Arc<dyn Fn() -> bool + Send + Sync>;

#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error(transparent)]
    Gateway(#[from] GatewayError),
    #[error("the operation exceeded its limit of {MAX_REQUESTS} requests or {OPERATION_TIMEOUT:?}")]
    OperationLimit,
    #[error("the operation was cancelled")]
    Cancelled,
}

/// The network access of one operation, which must run on a thread that may block.
pub(crate) struct Session {
    endpoints: Arc<CloudEndpoints>,
    leads: IsLeader,
    runtime: Handle,
    token: Option<String>,
    cancel: CancellationToken,
    until: Instant,
    sent: u32,
}

impl Https for Session {
    fn send(&mut self, request: Request) -> Result<Response, String> {
        self.try_send(request).map_err(|error| ErrorChain(&error).to_string())
    }
}

impl Session {
    pub(crate) fn new(
        endpoints: Arc<CloudEndpoints>,
        leads: IsLeader,
        token: Option<String>,
        cancel: CancellationToken,
    ) -> Self {
        let until = Instant::now() + OPERATION_TIMEOUT;
        Self { endpoints, leads, runtime: Handle::current(), token, cancel, until, sent: 0 }
    }

    fn try_send(
        &mut self,
        Request { method, url, headers, body }: Request,
    ) -> Result<Response, SessionError> {
        self.sent = self.sent.saturating_add(1);
        if self.sent > MAX_REQUESTS || Instant::now() >= self.until {
            return Err(SessionError::OperationLimit);
        }

        let request = orlop_gateway::Request { method, url, headers, body };
        let operation = CloudOperation { join_token: self.token.as_deref(), is_leader: &*self.leads };
        let exchange = async { timeout_at(self.until, self.endpoints.send(request, operation)).await };

        let response = match self.runtime.block_on(self.cancel.run_until_cancelled(exchange)) {
            Some(Ok(result)) => result?,
            Some(Err(_)) => return Err(SessionError::OperationLimit),
            None => return Err(SessionError::Cancelled),
        };
        Ok(Response { status: response.status, headers: response.headers, body: response.body })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_operation_has_limited_requests_and_time() {
        let new = || Session::new(Arc::default(), Arc::new(|| true), None, CancellationToken::new());
        for (mut session, expected) in [
            (new(), "invalid request"),
            (Session { sent: MAX_REQUESTS, ..new() }, "exceeded its limit"),
            (Session { until: Instant::now(), ..new() }, "exceeded its limit"),
        ] {
            let request =
                Request { method: "GET".into(), url: String::new(), headers: Vec::new(), body: Vec::new() };
            let message =
                tokio::task::spawn_blocking(move || session.send(request)).await.unwrap().unwrap_err();
            assert!(message.contains(expected), "{message}");
        }
    }
}
