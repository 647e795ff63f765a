//! Chooses the backend and endpoint for a request: weights, canaries, cookie affinity and hashing.

use crate::backends::Backend;
use crate::pattern::Pattern;
use crate::pool::Endpoint;
use crate::table::{Action, pattern_start};
use crate::template::{Context, cookie};
use http::{HeaderMap, HeaderName, HeaderValue};
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// A hash that is the same on every node and in every release, because clients keep it in cookies.
pub(crate) fn stable_hash(text: &str) -> u64 {
    Sha256::digest(text).iter().take(8).fold(0, |hash, byte| (hash << 8) | u64::from(*byte))
}

/// A cookie that names the endpoint of a client.
pub(crate) struct Affinity {
    pub(crate) name: String,
    /// `None` for the path of the rule.
    pub(crate) path: Option<String>,
    /// Such as `; Max-Age=60`.
    pub(crate) attributes: String,
    /// In seconds from now.
    pub(crate) expires: Option<u32>,
    /// `None` to follow the scheme of the request.
    pub(crate) is_secure: Option<bool>,
}

impl Affinity {
    pub(crate) fn endpoint_id(&self, headers: &HeaderMap) -> Option<u64> {
        u64::from_str_radix(cookie(headers, &self.name)?, 16).ok()
    }

    /// The value of `Set-Cookie`.
    pub(crate) fn cookie(&self, endpoint: &Endpoint, rule_path: &str, is_https: bool) -> Option<HeaderValue> {
        let is_literal =
            rule_path.starts_with('/') && pattern_start(rule_path).is_none() && !rule_path.contains(';');
        let path = self.path.as_deref().unwrap_or(if is_literal { rule_path } else { "/" });
        let mut cookie =
            format!("{}={:016x}; Path={path}{}; HttpOnly", self.name, endpoint.id, self.attributes);
        if let Some(seconds) = self.expires {
            let at =
                jiff::Timestamp::now().checked_add(jiff::SignedDuration::from_secs(seconds.into())).ok()?;
            cookie.push_str("; Expires=");
            cookie
                .push_str(&jiff::fmt::rfc2822::DateTimePrinter::new().timestamp_to_rfc9110_string(&at).ok()?);
        }
        if self.is_secure.unwrap_or(is_https) {
            cookie.push_str("; Secure");
        }
        cookie.parse().ok()
    }
}

/// Selects the requests that go to the backend of a canary Ingress.
pub(crate) struct Canary {
    pub(crate) header: Option<HeaderName>,
    pub(crate) header_value: Option<String>,
    pub(crate) header_pattern: Option<Arc<Pattern>>,
    pub(crate) cookie: Option<String>,
    pub(crate) weight: u32,
    /// At least 1.
    pub(crate) total: u32,
}

impl Canary {
    fn matches_request(&self, headers: &HeaderMap) -> bool {
        let forced = |value: &[u8]| match value {
            b"always" => Some(true),
            b"never" => Some(false),
            _ => None,
        };
        let by_header = || {
            let value = headers.get(self.header.as_ref()?)?.as_bytes();
            match (&self.header_value, &self.header_pattern) {
                (Some(wanted), _) => (wanted.as_bytes() == value).then_some(true),
                (None, Some(pattern)) => pattern.matches(value).filter(|matches| *matches),
                (None, None) => forced(value),
            }
        };
        by_header()
            .or_else(|| forced(cookie(headers, self.cookie.as_ref()?)?.as_bytes()))
            .unwrap_or_else(|| rand::random_range(0..self.total) < self.weight)
    }
}

/// Picks one of a route's own backends at random by weight.
pub(crate) fn weighted(action: &Action) -> Option<&Backend> {
    if let [(1.., only)] = &action.backends[..] {
        return only.as_deref();
    }
    rand::seq::IndexedRandom::choose_weighted(&action.backends[..], &mut rand::rng(), |(weight, _)| *weight)
        .ok()?
        .1
        .as_deref()
}

/// The backend for a request, and the endpoint to try first. `pinned` is the endpoint ID in its affinity cookie.
pub(crate) fn choose<'a>(
    action: &'a Action,
    context: &Context<'_>,
    pinned: Option<u64>,
) -> Option<(&'a Backend, Option<Arc<Endpoint>>)> {
    let (own, canary) = (weighted(action), action.canary.get());
    if let Some(id) = pinned {
        for backend in own.into_iter().chain(canary.map(|(_, backend)| backend.as_ref())) {
            if let Some(endpoint) =
                backend.endpoints.load().iter().find(|it| it.id == id && !it.failed_recently())
            {
                return Some((backend, Some(endpoint.clone())));
            }
        }
    }
    let canary = canary.filter(|(rules, backend)| {
        !backend.endpoints.load().is_empty() && rules.matches_request(&context.request.headers)
    });
    let backend = canary.map(|(_, backend)| backend.as_ref()).or(own)?;
    // Rendezvous hashing: when an endpoint comes or goes, the keys of the others stay where they are.
    let hashed = action.policy.hash_by.as_ref().and_then(|key| {
        let (key, endpoints) = (stable_hash(&key.expand(context)), backend.endpoints.load());
        let score = |endpoint: &&Arc<Endpoint>| (endpoint.id ^ key).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        endpoints.iter().filter(|endpoint| !endpoint.failed_recently()).max_by_key(score).cloned()
    });
    Some((backend, hashed))
}
