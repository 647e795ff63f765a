//! Shows a request to each plugin in the API version that its rules name, and converts its changes back.
//!
//! Conversion may call a CRD's webhook, so it happens between the visits to a worker. Neighbours in the chain that need
//! the same version share a visit.

use super::PluginAdmission;
use super::chain::{Chain, Link};
use super::failure::{self, Cause};
use super::violations::Ruling;
use super::worker::Purpose;
use orlop_apimachinery::{Gvr, Object, Status};
use orlop_client::admission::{AdmissionRequest, CustomConversion, Verdict};
use orlop_plugin::manifest::admission::Phase;
use serde_json::Value;
use std::sync::{Arc, OnceLock};

/// A request is not available in the version that a plugin needs. The client can send that version itself.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConversionError {
    #[error("the plugin needs {resource} in version {version}, which is not served; change its rules")]
    NotServed { resource: String, version: String },
    #[error("the plugin needs {resource} in version {version}; send the object in that version")]
    Unsupported { resource: String, version: String },
    #[error("cannot convert the object to version {version}: {message}")]
    Failed { version: String, message: String },
}

impl ConversionError {
    /// A CamelCase word for audit annotations.
    pub(super) const REASON: &str = "ConversionFailed";

    pub(super) fn unsupported(gvr: &Gvr, version: &str) -> Self {
        Self::Unsupported { resource: gvr.group_resource(), version: version.to_owned() }
    }
}

/// Converts the objects of requests.
#[derive(Default)]
pub(super) struct Converter {
    /// Not set for an API server in another process, which converts before it calls.
    pub(super) custom: OnceLock<Arc<dyn CustomConversion>>,
}

impl Converter {
    /// Returns the request as if the client had sent it in `version`.
    pub(super) async fn request(
        &self,
        request: &AdmissionRequest,
        version: &str,
    ) -> Result<AdmissionRequest, ConversionError> {
        let mut converted = request.clone();
        converted.gvr.version = version.to_owned().into();
        if request.gvk.api_version() == request.gvr.api_version() {
            converted.gvk.version = version.to_owned().into();
        }

        converted.object = self.object(&request.gvr, version, converted.object.take()).await?;

        let old = request.old_object.as_ref().map(|old| old.to_value());
        if let Some(old) = self.object(&request.gvr, version, old).await? {
            let old = Object::from_value(&old).map_err(|error| failed(version, error.to_string()))?;
            converted.old_object = Some(Arc::new(old));
        }
        Ok(converted)
    }

    /// Converts an object of the resource `from`.
    pub(super) async fn object(
        &self,
        from: &Gvr,
        version: &str,
        object: Option<Value>,
    ) -> Result<Option<Value>, ConversionError> {
        // A subresource can have a type of its own, such as Scale.
        let is_convertible = |object: &Value| object["apiVersion"] == from.api_version();
        let mut object = match object {
            Some(object) if from.version != version && is_convertible(&object) => object,
            other => return Ok(other),
        };

        let Some(source) = orlop_registry::find(&from.group, &from.version, &from.resource) else {
            let custom = self.custom.get().ok_or_else(|| ConversionError::unsupported(from, version))?;
            let converted = custom.convert(from, version, object).await;
            return converted.map(Some).map_err(|status| failed(version, status.message));
        };

        let target = orlop_registry::find(&from.group, version, &from.resource).ok_or_else(|| {
            ConversionError::NotServed { resource: from.group_resource(), version: version.to_owned() }
        })?;
        source.strategy.to_storage(&mut object);
        target.strategy.from_storage(&mut object);
        object["apiVersion"] = target.gvr.api_version().into();
        Ok(Some(object))
    }
}

fn failed(version: &str, message: String) -> ConversionError {
    ConversionError::Failed { version: version.to_owned(), message }
}

/// Returns the version that a revision needs, or `None` if it accepts that of the request.
pub(super) fn needed<'l>(link: &'l Link, request: &AdmissionRequest) -> Option<&'l str> {
    let AdmissionRequest { operation, gvr, subresource, .. } = request;
    link.manifest()?.other_version(operation.as_str(), gvr, subresource)
}

/// Like [`needed`], for the revision that decides the request.
fn needed_to_decide<'l>(link: &'l Link, request: &AdmissionRequest) -> Option<&'l str> {
    let canary = link.trial.as_ref().filter(|trial| trial.decides(request));
    needed(canary.map_or(link, |trial| &trial.link), request)
}

/// Whether any plugin needs the request in another version.
pub(super) fn differ(chain: &Chain, request: &AdmissionRequest) -> bool {
    chain.links().iter().any(|link| needed_to_decide(link, request).is_some())
}

impl PluginAdmission {
    /// Takes a request through the chain, in the version that each plugin needs.
    pub(super) async fn run_converted(
        &self,
        phase: Phase,
        mut purpose: Purpose,
        chain: &Chain,
        request: &mut AdmissionRequest,
    ) -> Ruling {
        let mut links = chain.links().to_vec();
        links.retain(|link| link.handles(request.operation, &request.gvr, &request.subresource));

        let mut ruling = Ruling::default();
        let mut rest = links.as_slice();
        while let Some(first) = rest.first().filter(|_| ruling.verdict.denied.is_none()) {
            let version = needed_to_decide(first, request);
            let count = rest.iter().take_while(|link| needed_to_decide(link, request) == version).count();
            let (neighbours, later) = rest.split_at(count);
            rest = later;

            let shown =
                self.context.converter.request(request, version.unwrap_or(&request.gvr.version)).await;
            match shown {
                Ok(shown) => {
                    let part = Arc::new(chain.only(neighbours.to_vec()));
                    ruling.merge(self.run_part_as(phase, purpose, part, shown, request).await);
                }
                Err(error) => {
                    self.fail_unconverted(phase, neighbours, request, &error, &mut ruling.verdict).await
                }
            }

            if purpose == Purpose::Decision && ruling.is_denied_by_policy() {
                purpose = Purpose::Explanation;
            }
        }
        ruling
    }

    /// Lets plugins decide about `shown`, and applies their changes to `request`.
    async fn run_part_as(
        &self,
        phase: Phase,
        purpose: Purpose,
        part: Arc<Chain>,
        shown: AdmissionRequest,
        request: &mut AdmissionRequest,
    ) -> Ruling {
        let (mut decided, mut rulings) = self.run_unconverted(phase, purpose, part, vec![shown]).await;
        let mut ruling = rulings.pop().unwrap_or_else(super::undecided);
        let verdict = &mut ruling.verdict;
        let Some(shown) = decided.pop().filter(|_| verdict.changed && verdict.denied.is_none()) else {
            return ruling;
        };

        match self.context.converter.object(&shown.gvr, &request.gvr.version, shown.object).await {
            Ok(object) => request.object = object,
            Err(error) => {
                let message = format!("an admission plugin has changed the object: {error}");
                verdict.denied = Some(Box::new(Status::internal(message)));
            }
        }
        ruling
    }

    /// Applies the failure policies of the plugins that would have received the request.
    async fn fail_unconverted(
        &self,
        phase: Phase,
        links: &[Arc<Link>],
        request: &AdmissionRequest,
        error: &ConversionError,
        verdict: &mut Verdict,
    ) {
        for link in links.iter().filter(|link| link.wants(phase, request)) {
            if verdict.denied.is_none() && self.selects_namespace(&link.selection, request).await {
                failure::apply(link, request, verdict, Cause::Plugin, ConversionError::REASON, error);
            }
        }
    }
}
