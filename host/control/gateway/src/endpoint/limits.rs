//! The limits of an endpoint, and their defaults.

use super::EndpointError;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The limits that the operator has set. Each master applies them separately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Limits {
    /// How long a request may take, and how long it may wait for its turn before that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<u32>,
    /// The sustained rate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_per_minute: Option<u32>,
    /// The number of requests in progress. One namespace can use half of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// The size of a request body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_bytes: Option<u32>,
    /// The size of a response body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_bytes: Option<u32>,
    /// How long a registry's digests and valid signatures are cached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache_seconds: Option<u32>,
}

/// [`Limits`] with the defaults applied.
#[derive(Clone, Copy)]
pub(crate) struct EffectiveLimits {
    pub(crate) timeout: Duration,
    /// The average time between two requests.
    pub(crate) interval: Duration,
    pub(crate) concurrency: usize,
    pub(crate) request_bytes: usize,
    pub(crate) response_bytes: usize,
    pub(crate) cache_ttl: Duration,
}

impl EffectiveLimits {
    pub(crate) const NAMED: Self = Self {
        timeout: Duration::from_secs(10),
        interval: Duration::from_millis(20),
        concurrency: 16,
        request_bytes: 1 << 20,
        response_bytes: 4 << 20,
        cache_ttl: Duration::from_secs(30),
    };

    pub(super) const CLOUD: Self = Self {
        timeout: Duration::from_secs(30),
        interval: Duration::ZERO,
        concurrency: 64,
        response_bytes: 8 << 20,
        ..Self::NAMED
    };
}

impl Limits {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn check(&self) -> Result<(), EndpointError> {
        let check = |field, value: Option<u32>, max| match value {
            Some(value) if !(1..=max).contains(&value) => Err(EndpointError::Limit { field, max }),
            _ => Ok(()),
        };

        check("timeoutSeconds", self.timeout_seconds, 60)?;
        check("requestsPerMinute", self.requests_per_minute, 600_000)?;
        check("concurrency", self.concurrency, 128)?;
        check("requestBytes", self.request_bytes, 8 << 20)?;
        check("responseBytes", self.response_bytes, 8 << 20)?;
        check("cacheSeconds", self.cache_seconds, 3600)
    }

    pub(super) fn or(&self, defaults: EffectiveLimits) -> EffectiveLimits {
        let seconds = |value: u32| Duration::from_secs(value.into());
        let count = |value: u32| value as usize;

        EffectiveLimits {
            timeout: self.timeout_seconds.map_or(defaults.timeout, seconds),
            interval: self.requests_per_minute.map_or(defaults.interval, |rate| seconds(60) / rate.max(1)),
            concurrency: self.concurrency.map_or(defaults.concurrency, count),
            request_bytes: self.request_bytes.map_or(defaults.request_bytes, count),
            response_bytes: self.response_bytes.map_or(defaults.response_bytes, count),
            cache_ttl: self.cache_seconds.map_or(defaults.cache_ttl, seconds),
        }
    }
}
