//! The endpoints of a cloud plugin, which it selects by URL.

use crate::client::{EndpointClient, Outgoing};
use crate::endpoint;
use crate::error::GatewayError;
use crate::message::{Request, Response};
use crate::redaction::{Redactor, replace};
use std::sync::Arc;

/// The placeholder in a request body for the join token of a new machine.
pub const JOIN_TOKEN: &str = "{{token}}";

/// The endpoints of one revision of a cloud plugin.
#[derive(Default)]
pub struct CloudEndpoints(pub(crate) Vec<Arc<EndpointClient>>);

/// The operation that a cloud plugin's request belongs to.
#[derive(Clone, Copy)]
pub struct CloudOperation<'a> {
    /// Replaces [`JOIN_TOKEN`].
    pub join_token: Option<&'a str>,
    /// Whether this master still leads.
    pub is_leader: &'a (dyn Fn() -> bool + Sync),
}

impl CloudEndpoints {
    /// Returns the URLs in the form that the plugin receives.
    pub fn urls(&self) -> Vec<&str> {
        self.0.iter().map(|client| client.base.as_str().trim_end_matches('/')).collect()
    }

    /// Returns the `secretName` of each endpoint.
    pub fn secret_names(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|client| client.endpoint.secret_name.clone())
    }

    /// Sends a request to the endpoint with the longest matching URL. Cancel-safe.
    ///
    /// # Errors
    /// If the request is not allowed, or gets no usable response.
    pub async fn send(
        &self,
        mut request: Request,
        operation: CloudOperation<'_>,
    ) -> Result<Response, GatewayError> {
        let url = endpoint::parse(&request.url).map_err(GatewayError::Url)?;
        let matching = self.0.iter().filter(|client| endpoint::covers(&client.base, &url));
        let client = matching.max_by_key(|client| client.base.path().len()).ok_or_else(|| {
            GatewayError::NotAllowed {
                origin: url.origin().ascii_serialization(),
                path: url.path().to_owned(),
            }
        })?;

        let mut redactor = Redactor::default();
        if let Some(token) =
            operation.join_token.filter(|_| request.body.len() <= client.limits.request_bytes)
        {
            request.body = replace(request.body, JOIN_TOKEN, token);
            redactor.add(token);
        }

        let request = request.validate(client)?;
        let outgoing = Outgoing { redactor, is_leader: operation.is_leader, ..Outgoing::new(request, "") };
        client.send(outgoing).await.map(Response::redacted)
    }
}
