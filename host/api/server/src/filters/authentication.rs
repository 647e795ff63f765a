//! Identifies the user of a request by a dashboard session or by the regular authenticators.

use crate::body::{self, ResponseBody};
use crate::pages::{Dashboard, logins};
use crate::pipeline::Pipeline;
use futures::StreamExt;
use http::HeaderMap;
use http_body_util::BodyStream;
use orlop_apimachinery::{Status, UserInfo};
use orlop_auth::authn::{Authenticator, Certificate, bearer};
use orlop_pki::ClientIdentity;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a watch relies on a check of its credentials.
const RECHECK_AFTER: Duration = Duration::from_secs(3);

/// Returns the user, or `None` if the credentials are invalid.
pub(crate) async fn authenticate(
    authenticator: &Authenticator,
    dashboard: &Dashboard,
    certificate: &Certificate,
    headers: &HeaderMap,
    path: &str,
) -> Result<Option<Arc<UserInfo>>, Status> {
    let token = dashboard.pages.get().and_then(|_| bearer(headers));
    match token.as_deref().and_then(|token| token.strip_prefix(logins::SESSION)) {
        Some(session) => logins::user(dashboard, session).await,
        None => Ok(authenticator.authenticate(certificate, headers, path).await),
    }
}

/// The credentials of a watch, which can expire or be deleted while it runs.
pub(crate) struct WatchCredentials {
    certificate: Arc<Certificate>,
    headers: HeaderMap,
}

impl WatchCredentials {
    pub(crate) fn of(certificate: &Arc<Certificate>, headers: &HeaderMap) -> Option<Self> {
        let headers = match (bearer(headers), &certificate.shown) {
            (Some(_), _) => headers.clone(),
            (None, ClientIdentity::User { .. }) => HeaderMap::new(),
            (None, _) => return None,
        };
        Some(Self { certificate: certificate.clone(), headers })
    }

    /// Ends the watch before its next event once the credentials are invalid. An idle watch costs nothing.
    pub(crate) fn guard(self, pipeline: Arc<Pipeline>, events: ResponseBody) -> ResponseBody {
        let credentials = Arc::new(self);
        let mut checked = Instant::now();

        body::frames(BodyStream::new(events).take_while(move |_| {
            let check = (checked.elapsed() >= RECHECK_AFTER).then(|| {
                checked = Instant::now();
                Box::pin(credentials.clone().are_valid(pipeline.clone()))
            });
            async move {
                match check {
                    Some(are_valid) => are_valid.await,
                    None => true,
                }
            }
        }))
    }

    async fn are_valid(self: Arc<Self>, pipeline: Arc<Pipeline>) -> bool {
        let user =
            authenticate(&pipeline.authenticator, &pipeline.dashboard, &self.certificate, &self.headers, "");
        matches!(user.await, Ok(Some(_)))
    }
}
