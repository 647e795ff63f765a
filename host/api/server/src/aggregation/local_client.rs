//! Gives in-process components access to aggregated APIs. They connect to this server's own port as its front proxy, so
//! their requests are authorized and proxied like any other.

use crate::aggregation::Aggregation;
use http::{HeaderName, HeaderValue};
use orlop_apimachinery::{Gvk, Gvr, Status, UserInfo};
use orlop_client::ApiResource;
use orlop_client::https::{HttpsClient, HttpsConfig, ServerAddress};
use serde::Deserialize;
use std::cmp::Reverse;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Returns the discovered resources of aggregated API servers, with the preferred version of each group first.
pub(crate) fn resources(aggregation: &Aggregation) -> Vec<ApiResource> {
    let mut remotes = aggregation.remotes().to_vec();
    remotes.sort_by_key(|remote| Reverse(remote.priority.1));
    let mut all = Vec::new();
    for remote in remotes {
        let (version, discovered) =
            (format!("{}/{}", remote.group, remote.version), remote.discovered().resources);
        all.extend(discovered.iter().filter_map(|discovered| discovered.as_array()).flatten().filter_map(
            |one| {
                Some(ApiResource {
                    gvr: Gvr::from_api_version(&version, one["resource"].as_str()?),
                    gvk: Gvk::from_api_version(&version, one["responseKind"]["kind"].as_str()?),
                    namespaced: one["scope"] == "Namespaced",
                    verbs: Vec::deserialize(&one["verbs"]).ok()?,
                    preferred: false,
                    aggregated: true,
                })
            },
        ));
    }
    all
}

/// Returns a client that acts as `user`.
pub(crate) fn client(aggregation: &Aggregation, user: &UserInfo) -> Result<HttpsClient, Status> {
    let broken = |why: &dyn ToString| Status::internal(why.to_string());
    let own = aggregation.listening.get().ok_or_else(|| broken(&"the API server is not listening yet"))?;
    let ip = match own.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    // The peer is this same process.
    let tls = aggregation.known.front_proxy.trusting_anyone().map_err(|e| broken(&e))?;
    let mut config = HttpsConfig::new(vec![ServerAddress::new(ip, own.port())], tls, "orlop");
    (config.tracker, config.cancel) = (aggregation.tasks.tracker.clone(), aggregation.tasks.cancel.clone());
    // Callers have other work to do, and have their own backoff.
    config.retry_timeout = std::time::Duration::from_secs(1);
    let names = &aggregation.request_header;
    let groups = user.groups.iter().map(|group| (names.group_headers.first(), group));
    for (name, value) in groups.chain([(names.username_headers.first(), &user.name)]) {
        let Some(name) = name.and_then(|name| HeaderName::try_from(name).ok()) else { continue };
        config.headers.append(name, HeaderValue::try_from(value).map_err(|e| broken(&e))?);
    }
    HttpsClient::new(config).map_err(|e| broken(&e))
}
