//! Recognizes requests for the dashboard and requests from browsers, and confines the responses to them.

use crate::body::ResponseBody;
use crate::filters::request_info::RequestInfo;
use crate::gzip;
use crate::pages::{Dashboard, DashboardRoute, browser, logins};
use crate::request::HttpRequest;
use http::Response;
use orlop_apimachinery::{Reason, Status, UserInfo};
use orlop_auth::authn::{Certificate, bearer};
use orlop_pki::ClientIdentity;
use std::sync::Arc;

const FOREIGN: &str = "a browser's client certificate is not accepted for cross-site requests";

/// How the dashboard and browsers affect one request.
pub(crate) struct DashboardFilter {
    pub(crate) route: DashboardRoute,
    /// Set if the path determines the user: the creator of a link, or the anonymous user for public files.
    pub(crate) user: Option<Arc<UserInfo>>,
    /// Replaces the client certificate. A browser that sends a token means to authenticate with the token.
    pub(crate) certificate: Option<Certificate>,
    is_browser: bool,
    is_compressed: bool,
}

impl DashboardFilter {
    /// Classifies a request. For a link, it replaces `info` with that of the request that the link stands for.
    ///
    /// # Errors
    /// The link is invalid, or another site's page uses a browser's client certificate.
    pub(crate) async fn begin(
        dashboard: &Dashboard,
        certificate: &Certificate,
        request: &HttpRequest,
        info: &mut RequestInfo,
    ) -> Result<Self, Status> {
        let (route, is_browser) =
            (DashboardRoute::of(dashboard, &request.path), browser::is_browser(&request.headers));
        let is_compressed = is_browser
            && !info.is_stream
            && route != DashboardRoute::Link
            && gzip::is_accepted(&request.headers);
        let mut filter = Self { route, user: None, certificate: None, is_browser, is_compressed };
        if route == DashboardRoute::Link {
            let (user, path) = logins::follow(dashboard, &request.path).await?;
            *info = RequestInfo::of_link(request, path);
            filter.user = Some(user);
        } else if route == DashboardRoute::Public {
            filter.user = Some(Arc::new(UserInfo::anonymous()));
        } else if is_browser && !matches!(certificate.shown, ClientIdentity::Nothing) {
            if bearer(&request.headers).is_some() {
                filter.certificate = Some(dashboard.authenticator.certificate(&[]));
            } else if browser::is_foreign(&request.headers) {
                return Err(Status::failure(Reason::Forbidden, FOREIGN));
            }
        }
        Ok(filter)
    }

    /// Adds the security headers for browsers, and compresses the response if the browser accepts that.
    pub(crate) async fn finish(&self, mut response: Response<ResponseBody>) -> Response<ResponseBody> {
        match self.route {
            DashboardRoute::Link => browser::confine_linked(response.headers_mut()),
            DashboardRoute::Api | DashboardRoute::Query if self.is_browser => {
                browser::confine(response.headers_mut())
            }
            DashboardRoute::Api | DashboardRoute::Query | DashboardRoute::Public => {}
        }
        if self.is_compressed { browser::compressed(response).await } else { response }
    }
}
