//! Reports hosts that an Ingress shares with another namespace.
//!
//! Kubernetes gives a host no owner, so the rules of all namespaces are merged. Both sides get an Event.

use super::age;
use crate::report::Findings;
use crate::table::{Port, Route};

pub(super) fn report(port: &Port, findings: &mut Findings) {
    for (host, routes) in port.routes.iter().filter(|(host, _)| !host.is_empty()) {
        let wildcards = || {
            let broader = port.routes.of(&host).filter(|(labels, _)| *labels > 0).map(|(_, route)| route);
            broader.filter(|route| !routes.as_ptr_range().contains(&std::ptr::from_ref(*route)))
        };
        for (position, route) in routes.iter().enumerate() {
            // If both are HTTPRoutes, their listener has allowed the sharing.
            let is_foreign = |other: &&Route| {
                other.source.namespace() != route.source.namespace()
                    && (other.when.listener.is_none() || route.when.listener.is_none())
            };
            let mut outranked = routes[position + 1..].iter().chain(wildcards()).filter(is_foreign);
            let older = || {
                let oldest = routes.iter().filter(is_foreign).min_by_key(|other| age(&other.source));
                oldest.filter(|other| age(&other.source) < age(&route.source))
            };
            let (own, path) = (&route.action.counts.route, format!("{host}{:/<1}", route.when.path));
            if let Some(loser) = outranked.find(|other| other.when.covers(&route.when.path)) {
                let theirs = &loser.action.counts.route;
                findings.warn(&route.source, "HostShared", format!("{path} takes requests from {theirs}"));
                findings.warn(&loser.source, "HostShared", format!("requests for {path} go to {own}"));
            } else if let Some(first) = older() {
                let theirs = &first.action.counts.route;
                findings.warn(
                    &route.source,
                    "HostShared",
                    format!("{path} is on a host of the older {theirs}"),
                );
                findings.warn(&first.source, "HostShared", format!("requests for {path} go to {own}"));
            }
        }
    }
}
