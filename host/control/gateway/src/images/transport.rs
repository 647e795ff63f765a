//! Gives the registry client the network access of one plugin.
//!
//! Every request passes the endpoint's limits and its rules for the Secret. Token services and redirects must be on the
//! registry's own host or on one of the endpoint's `allowedHosts`.

use super::ImageError;
use crate::client::{EndpointClient, Incoming, Outgoing};
use crate::{address, endpoint};
use async_trait::async_trait;
use orlop_container::image::client::{HttpRequest, RegistryError, Transport};
use reqwest::{Response, ResponseBuilderExt, Url};
use std::sync::Arc;

pub(super) struct GrantedTransport {
    pub(super) client: Arc<EndpointClient>,
    /// The namespace that is charged for the requests.
    pub(super) namespace: String,
}

#[async_trait]
impl Transport for GrantedTransport {
    async fn send(&self, request: HttpRequest) -> Result<Response, RegistryError> {
        let HttpRequest { method, url, headers, body, needs_login } = request;
        let mut request = reqwest::Request::new(method, url.clone());
        *request.headers_mut() = headers;
        *request.body_mut() = body.map(Into::into);

        let outgoing = Outgoing { uses_secret: needs_login, ..Outgoing::new(request, &self.namespace) };
        let Incoming { status, headers, body, .. } =
            self.client.send(outgoing).await.map_err(ImageError::from)?;

        let response = http::Response::builder().status(status).url(url).body(body);
        let mut response = response.map_err(|_| ImageError::Invalid("response"))?;
        *response.headers_mut() = headers;
        Ok(response.into())
    }

    fn check_referral(&self, url: &Url) -> Result<(), RegistryError> {
        if endpoint::parse(url.as_str()).is_err() || url.scheme() != "https" || !address::is_grantable(url) {
            return Err(ImageError::Invalid("HTTPS URL").into());
        }

        let is_listed =
            self.client.endpoint.allowed_hosts.iter().any(|pattern| endpoint::host_matches(pattern, url));
        if url.origin() != self.client.base.origin() && !is_listed {
            return Err(ImageError::HostNotAllowed(url.authority().to_owned()).into());
        }
        Ok(())
    }
}
