//! Identifies the user of a request by a dashboard session or by the regular authenticators.

use crate::pages::{Dashboard, logins};
use crate::request::HttpRequest;
use orlop_apimachinery::{Status, UserInfo};
use orlop_auth::authn::{Authenticator, Certificate, bearer};
use std::sync::Arc;

/// Returns the user, or `None` if the credentials are invalid.
pub(crate) async fn authenticate(
    authenticator: &Authenticator,
    dashboard: &Dashboard,
    certificate: &Certificate,
    request: &HttpRequest,
) -> Result<Option<Arc<UserInfo>>, Status> {
    let token = dashboard.pages.get().and_then(|_| bearer(&request.headers));
    match token.as_deref().and_then(|token| token.strip_prefix(logins::SESSION)) {
        Some(session) => logins::user(dashboard, session).await,
        None => Ok(authenticator.authenticate(certificate, &request.headers, &request.path).await),
    }
}
