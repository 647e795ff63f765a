//! The input rule `adapterMetrics`: queries `custom.metrics.k8s.io` and `external.metrics.k8s.io` for an autoscaler.
//!
//! The paths and parameters are those of the clients in `k8s.io/metrics`.

use crate::api_service::Registration;
use crate::cache::Caches;
use crate::live::{message, no_matches, within_timeout};
use crate::paths;
use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::names::path_segment;
use orlop_apimachinery::selector::SelectorError;
use orlop_apimachinery::{ErrorChain, Gvr, Object, Quantity, Selector};
use orlop_client::ResourceRef;
use orlop_types::autoscaling::v2::CrossVersionObjectReference;
use orlop_types::resources::API_SERVICES;
use orlop_types::{Decode, DecodeError, nullable, string_enum};
use serde::Deserialize;
use serde_json::{Value, json};

const CUSTOM: &str = "custom.metrics.k8s.io";
/// The versions of [`CUSTOM`] that can be read; the last one is preferred among equals.
const CUSTOM_VERSIONS: [&str; 2] = ["v1beta1", "v1beta2"];
const EXTERNAL: &str = "external.metrics.k8s.io/v1beta1";
/// Metrics of one object that are queried at the same time.
const MAX_CONCURRENT: usize = 16;

/// A metric could not be read. The autoscaler plugin receives the text and reports it in its conditions.
#[derive(Debug, thiserror::Error)]
enum MetricError {
    #[error("the scale target has no selector")]
    NoSelector,
    #[error(transparent)]
    Selector(SelectorError),
    #[error("a name may not be empty")]
    EmptyName,
    #[error("invalid name {name:?}: {reason}")]
    InvalidName { name: String, reason: String },
    #[error("no custom metrics API ({CUSTOM}) registered")]
    NoCustomApi,
    /// The message of the API server or the adapter, passed on unchanged.
    #[error("{0}")]
    Api(String),
    #[error("invalid response from the adapter")]
    Response(#[source] serde_json::Error),
    #[error("invalid metric")]
    Spec(#[source] serde_json::Error),
    #[error(transparent)]
    Registration(#[from] DecodeError),
}

/// An autoscaler's MetricSpec, without its target.
#[derive(Default, Deserialize)]
#[serde(default)]
struct MetricSpec {
    #[serde(rename = "type")]
    source_type: Option<SourceType>,
    #[serde(deserialize_with = "nullable")]
    pods: Source,
    #[serde(deserialize_with = "nullable")]
    object: Source,
    #[serde(deserialize_with = "nullable")]
    external: Source,
}

string_enum! {
    /// The types of metrics that adapters serve.
    enum SourceType {
        Pods,
        Object,
        External,
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Source {
    metric: Identifier,
    #[serde(deserialize_with = "nullable")]
    described_object: CrossVersionObjectReference,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Identifier {
    name: String,
    selector: Value,
}

/// The fields that MetricValueList and ExternalMetricValueList have in common.
#[derive(Deserialize)]
struct ValueList {
    items: Option<Vec<MetricValue>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MetricValue {
    described_object: Option<DescribedObject>,
    value: Quantity,
}

#[derive(Deserialize)]
struct DescribedObject {
    name: Option<String>,
}

/// One entry for each MetricSpec in the list at `path` of `object`. `pods` is the label selector of the scale target.
pub(crate) async fn metrics(caches: &Caches, object: Option<&Object>, path: &str, pods: &str) -> Vec<Value> {
    let Some(object) = object else { return Vec::new() };
    let Some(Value::Array(specs)) = paths::field(object, path) else { return Vec::new() };
    let adapters = Adapters { caches, namespace: object.namespace(), pods };
    let mut entries = Vec::with_capacity(specs.len());
    for batch in specs.chunks(MAX_CONCURRENT) {
        let mut queries = Vec::new();
        for spec in batch {
            queries.push(adapters.entry(spec));
        }
        entries.extend(futures::future::join_all(queries).await);
    }
    entries
}

/// Every query stays within the namespace of the autoscaler.
struct Adapters<'a> {
    caches: &'a Caches,
    namespace: &'a str,
    pods: &'a str,
}

impl Adapters<'_> {
    async fn entry(&self, spec: &Value) -> Value {
        let items = match MetricSpec::deserialize(spec) {
            Ok(spec) => match spec.source_type {
                Some(SourceType::Pods) => self.of_pods(&spec.pods).await,
                Some(SourceType::Object) => self.of_object(&spec.object).await,
                Some(SourceType::External) => self.external(&spec.external).await,
                Some(SourceType::Other(_)) | None => return json!({}),
            },
            Err(error) => Err(MetricError::Spec(error)),
        };

        items.map_or_else(
            |error| json!({"error": ErrorChain(&error).to_string()}),
            |items| json!({"items": items}),
        )
    }

    async fn of_pods(&self, source: &Source) -> Result<Vec<Value>, MetricError> {
        if self.pods.is_empty() {
            return Err(MetricError::NoSelector);
        }
        let (metric, selector) = identifier(source)?;
        let gvr = self.custom("pods")?;
        let at = ResourceRef::new(&gvr, self.namespace, "*").subresource(metric);
        self.query(at, &[("labelSelector", self.pods), ("metricLabelSelector", &selector)]).await
    }

    async fn of_object(&self, source: &Source) -> Result<Vec<Value>, MetricError> {
        let (metric, selector) = identifier(source)?;
        let CrossVersionObjectReference { api_version, kind, name } = &source.described_object;
        let api_version = api_version.as_deref().unwrap_or_default();

        let parameters = [("metricLabelSelector", selector.as_str())];
        if kind == "Namespace" && split_api_version(api_version).0.is_empty() {
            let gvr = self.custom("metrics")?;
            return self.query(ResourceRef::new(&gvr, self.namespace, metric), &parameters).await;
        }

        let resource = self.caches.served().by_kind(api_version, kind).map(|r| r.gvr.group_resource());
        let gvr =
            self.custom(&resource.ok_or_else(|| MetricError::Api(no_matches(api_version, kind).message))?)?;
        let at = ResourceRef::new(&gvr, self.namespace, segment(name)?).subresource(metric);
        self.query(at, &parameters).await
    }

    async fn external(&self, source: &Source) -> Result<Vec<Value>, MetricError> {
        let (metric, selector) = identifier(source)?;
        // The metric stands in the place of a resource, which client-go sends in lower case.
        let gvr = Gvr::from_api_version(EXTERNAL, &metric.to_lowercase());
        self.query(ResourceRef::new(&gvr, self.namespace, ""), &[("labelSelector", &selector)]).await
    }

    /// A resource of the custom metrics API, in the available version with the highest priority.
    fn custom(&self, resource: &str) -> Result<Gvr, MetricError> {
        let services = self.caches.existing(&API_SERVICES);
        let mut ranked = Vec::new();
        for version in CUSTOM_VERSIONS {
            let service = services.as_ref().and_then(|it| it.cache.get("", &format!("{version}.{CUSTOM}")));
            let service = service.as_deref().map(Registration::decode).transpose()?;
            ranked.extend(service.filter(Registration::is_aggregated).map(|it| (it.rank(), version)));
        }

        let (_, version) =
            ranked.into_iter().max_by_key(|(rank, _)| *rank).ok_or(MetricError::NoCustomApi)?;
        Ok(Gvr::from_api_version(&format!("{CUSTOM}/{version}"), resource))
    }

    async fn query(
        &self,
        at: ResourceRef<'_>,
        parameters: &[(&str, &str)],
    ) -> Result<Vec<Value>, MetricError> {
        let body = within_timeout(self.caches.client.query(at, parameters))
            .await
            .map_err(|e| MetricError::Api(message(e)))?;
        let list: ValueList = serde_json::from_slice(&body).map_err(MetricError::Response)?;
        let item = |item: MetricValue| {
            let name = item.described_object.and_then(|object| object.name).unwrap_or_default();
            json!({"name": name, "value": item.value.to_string()})
        };
        Ok(list.items.into_iter().flatten().map(item).collect())
    }
}

/// The name of a source's metric, and its selector as a query parameter.
fn identifier(source: &Source) -> Result<(&str, String), MetricError> {
    let selector = Selector::from_label_selector(&source.metric.selector).map_err(MetricError::Selector)?;
    Ok((segment(&source.metric.name)?, selector.to_string()))
}

/// Rejects a name that would lead to another path.
fn segment(name: &str) -> Result<&str, MetricError> {
    match path_segment(name).first() {
        _ if name.is_empty() => Err(MetricError::EmptyName),
        Some(error) => Err(MetricError::InvalidName { name: name.to_owned(), reason: error.clone() }),
        None => Ok(name),
    }
}
