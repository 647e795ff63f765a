//! The settings that an Ingress's annotations apply to all of its rules.

use crate::access::Access;
use crate::backends::Protocol;
use crate::balance::Affinity;
use crate::cors::Cors;
use crate::pattern::Rewrite;
use crate::template::Template;
use http::{HeaderValue, StatusCode};
use std::time::Duration;

/// Where an ACME server fetches HTTP-01 challenges, before the host has a certificate.
pub(crate) const ACME_CHALLENGE: &str = "/.well-known/acme-challenge/";

#[derive(Default)]
pub(crate) struct Policy {
    pub(crate) access: Access,
    pub(crate) cors: Option<Cors>,
    /// Every request is answered with this redirect.
    pub(crate) redirect: Option<(StatusCode, Template)>,
    pub(crate) rewrite: Option<Rewrite>,
    /// `None` to follow the `appProtocol` of the Service.
    pub(crate) protocol: Option<Protocol>,
    pub(crate) affinity: Option<Affinity>,
    pub(crate) hash_by: Option<Template>,
    pub(crate) max_body_bytes: Option<u64>,
    pub(crate) connect_timeout: Option<Duration>,
    /// The timeout between two chunks of the request body.
    pub(crate) send_timeout: Option<Duration>,
    /// The timeout between two chunks of the response body.
    pub(crate) read_timeout: Option<Duration>,
    pub(crate) forwarded_prefix: Option<HeaderValue>,
    pub(crate) adds_request_id: bool,
}
