//! Gives the registry client the network access of one plugin.
//!
//! Every request passes the endpoint's limits and its rules for the Secret. Token services and redirects must be on the
//! registry's own host or on one of the endpoint's `allowedHosts`.

use super::ImageError;
use crate::client::{EndpointClient, Identity, Incoming, Outgoing};
use crate::redaction::Redactor;
use crate::{address, endpoint};
use async_trait::async_trait;
use http::header::AUTHORIZATION;
use orlop_container::cri::AuthConfig;
use orlop_container::image::client::{HttpRequest, RegistryError, Transport};
use orlop_container::image::reference::ImageName;
use reqwest::{Response, ResponseBuilderExt, Url};
use std::sync::Arc;

pub(super) struct GrantedTransport {
    pub(super) client: Arc<EndpointClient>,
    /// The namespace that is charged for the requests.
    pub(super) namespace: String,
    /// The image under the name of the host that is asked for it.
    pub(super) image: ImageName,
    /// The pod's credentials that the registry client has, if any.
    pub(super) pod_auth: Option<AuthConfig>,
}

impl GrantedTransport {
    fn identity(&self, request: &HttpRequest) -> Identity {
        // Only a request for a token has a body.
        let is_authenticated = request.headers.contains_key(AUTHORIZATION) || request.body.is_some();
        match self.pod_auth {
            Some(_) if is_authenticated => Identity::Pod,
            None if request.needs_login => Identity::Endpoint,
            _ => Identity::Anonymous,
        }
    }

    fn redactor(&self) -> Redactor {
        let mut redactor = Redactor::default();
        if let Some(auth) = &self.pod_auth {
            for secret in [&auth.password, &auth.identity_token, &auth.registry_token] {
                redactor.add(secret);
            }
        }
        redactor
    }
}

#[async_trait]
impl Transport for GrantedTransport {
    async fn send(&self, request: HttpRequest) -> Result<Response, RegistryError> {
        let identity = self.identity(&request);
        let HttpRequest { method, url, headers, body, .. } = request;
        let mut request = reqwest::Request::new(method, url.clone());
        *request.headers_mut() = headers;
        *request.body_mut() = body.map(Into::into);

        let outgoing = Outgoing {
            identity,
            image: Some(&self.image),
            redactor: self.redactor(),
            ..Outgoing::new(request, &self.namespace)
        };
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
