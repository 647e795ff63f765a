//! Shows what a decision has done apart from its result: its HTTPS requests and its metric samples.

use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_plugin::{Manifest, Sample};
use orlop_queries::Https;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// A part of the output for a request.
#[derive(Default, Serialize)]
pub(super) struct Effects {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sent: Vec<SentRequest>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    metrics: Vec<MetricSample>,
}

impl Effects {
    pub(super) fn new(manifest: &Manifest, sent: &[Https], samples: &[Sample]) -> Self {
        Self {
            sent: sent.iter().map(SentRequest::new).collect(),
            metrics: samples.iter().filter_map(|sample| MetricSample::new(manifest, sample)).collect(),
        }
    }
}

#[derive(Serialize)]
struct SentRequest {
    endpoint: String,
    method: String,
    url: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    json: Option<Value>,
    /// A body that is not JSON.
    #[serde(skip_serializing_if = "String::is_empty")]
    body: String,
}

impl SentRequest {
    fn new(query: &Https) -> Self {
        let body = BASE64_STANDARD.decode(&query.body).unwrap_or_default();
        let json = serde_json::from_slice::<Value>(&body).ok();

        Self {
            endpoint: query.endpoint.clone(),
            method: query.method.clone(),
            url: query.url.clone(),
            headers: query.headers.iter().map(|(name, value)| (name.to_lowercase(), value.clone())).collect(),
            body: if json.is_some() { String::new() } else { String::from_utf8_lossy(&body).into_owned() },
            json,
        }
    }
}

#[derive(Serialize)]
struct MetricSample {
    name: String,
    value: Value,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<String, String>,
}

impl MetricSample {
    fn new(manifest: &Manifest, sample: &Sample) -> Option<Self> {
        let metric = manifest.metrics.get(sample.metric)?;
        let labels = metric.labels.iter().cloned().zip(sample.labels.clone()).collect();

        // Authors write `1`, which does not equal `1.0`.
        let value = sample.value.to_string().parse::<i64>().map_or_else(|_| sample.value.into(), Value::from);
        Some(Self { name: metric.name.clone(), value, labels })
    }
}
