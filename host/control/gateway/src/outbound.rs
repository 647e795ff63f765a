//! Answers the `https` and `image` queries of controllers and admission plugins.

use crate::client::Outgoing;
use crate::endpoint::SideEffectClass;
use crate::error::GatewayError;
use crate::gateway::Gateway;
use crate::images::{ImageError, LookUp, LookUpFailure};
use crate::message::{Request, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::ErrorChain;
use orlop_container::image::reference::ImageName;
use orlop_queries::{DeclaredQueries, Https, Image, Origin, Outbound, Outcome, PullSecrets, SideEffects};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

struct Revision {
    gateway: Arc<Gateway>,
    plugin: String,
    declared: DeclaredQueries,
}

impl Gateway {
    /// Returns the network access of a revision: the endpoints that it declares, while they are granted.
    pub fn outbound(self: &Arc<Self>, plugin: &str, declared: &DeclaredQueries) -> Arc<dyn Outbound> {
        Arc::new(Revision { gateway: self.clone(), plugin: plugin.to_owned(), declared: declared.clone() })
    }
}

#[async_trait::async_trait]
impl Outbound for Revision {
    async fn https(&self, query: &Https, origin: Origin<'_>) -> Outcome {
        match self.send(query, origin).await {
            Ok(response) => Outcome::Result(to_json(response)),
            Err(error) => Outcome::Error(format!("endpoint {:.63}: {}", query.endpoint, ErrorChain(&error))),
        }
    }

    async fn image(&self, query: &Image, origin: Origin<'_>) -> Outcome {
        image_outcome(query, self.look_up(query, origin, None).await)
    }

    async fn pod_image(&self, query: &Image, origin: Origin<'_>, secrets: &PullSecrets) -> Outcome {
        image_outcome(query, self.look_up(query, origin, Some(secrets)).await)
    }
}

impl Revision {
    async fn send(&self, query: &Https, origin: Origin<'_>) -> Result<Response, GatewayError> {
        if !self.declared.endpoints.contains(&query.endpoint) {
            return Err(GatewayError::NotDeclared("endpoints"));
        }
        let client = self.gateway.client(&self.plugin, &query.endpoint)?;

        let request = Request {
            method: query.method.clone(),
            url: absolute(client.base.as_str(), &query.url),
            headers: query.headers.clone().into_iter().collect(),
            body: STANDARD.decode(&query.body).map_err(|_| GatewayError::BodyEncoding)?,
        };
        let request = request.validate(&client)?;

        let is_safe =
            request.method().is_safe() || client.endpoint.side_effects == Some(SideEffectClass::None);
        if origin.side_effects == SideEffects::Forbidden && !is_safe {
            return Err(GatewayError::SideEffects(request.method().clone()));
        }

        let incoming = client.send(Outgoing::new(request, origin.namespace)).await?;
        Response::unchanged(incoming, &client.endpoint)
    }

    async fn look_up(
        &self,
        query: &Image,
        origin: Origin<'_>,
        pull_secrets: Option<&PullSecrets>,
    ) -> Result<Value, LookUpFailure> {
        if !self.declared.images {
            return Err(GatewayError::NotDeclared("images").into());
        }
        let image = ImageName::parse(&query.reference).map_err(|_| ImageError::Reference)?;

        let matching =
            self.gateway.registries(&self.plugin).into_iter().filter(|registry| registry.serves(&image));
        let registry = matching.max_by_key(|registry| registry.prefix().len()).ok_or_else(|| {
            GatewayError::RegistryNotGranted { plugin: self.plugin.clone(), registry: image.domain.clone() }
        })?;

        let namespace = origin.namespace;
        registry.look_up(&LookUp { image: &image, pems: &query.public_keys, namespace, pull_secrets }).await
    }
}

fn image_outcome(query: &Image, result: Result<Value, LookUpFailure>) -> Outcome {
    match result {
        Ok(result) => Outcome::Result(result),
        Err(failure) => {
            let message = format!("image {:.500}: {failure}", query.reference);
            if failure.error.is_outage() { Outcome::Error(message) } else { Outcome::Refused(message) }
        }
    }
}

/// Appends a relative URL to the endpoint's. Unlike in RFC 3986, a leading slash keeps the endpoint's path.
fn absolute(base: &str, url: &str) -> String {
    if url.split_once("://").is_some_and(|(scheme, _)| !scheme.contains(['/', '?'])) {
        url.to_owned()
    } else if url.is_empty() || url.starts_with('?') {
        format!("{base}{url}")
    } else {
        format!("{}/{}", base.trim_end_matches('/'), url.trim_start_matches('/'))
    }
}

fn to_json(response: Response) -> Value {
    let mut headers = BTreeMap::<String, String>::new();
    for (name, value) in response.headers {
        headers.entry(name).and_modify(|values| values.extend([", ", &value])).or_insert(value);
    }
    json!({ "status": response.status, "headers": headers, "body": STANDARD.encode(response.body) })
}
