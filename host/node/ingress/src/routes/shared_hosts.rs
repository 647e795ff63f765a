//! Reports hosts that an Ingress shares with another namespace.
//!
//! Kubernetes gives a host no owner, so the rules of all namespaces are merged. Both sides get an Event.

use super::age;
use crate::report::Findings;
use crate::table::{Port, Route};
use std::collections::HashMap;

/// How many rules are compared with those of one namespace, on one port. Its further rules are reported only as being on
/// another namespace's host, which needs no comparison.
const MAX_COMPARISONS: usize = 1 << 20;

pub(super) fn report(port: &Port, findings: &mut Findings) {
    // The order decides where a namespace's budget runs out, so it must be the same for each table.
    let mut hosts: Vec<_> = port.routes.iter().filter(|(host, _)| !host.is_empty()).collect();
    hosts.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));

    let mut budgets = HashMap::new();
    for (host, routes) in hosts {
        let oldest = Oldest::of(routes);
        let wildcards = port.routes.wildcards_of(&host);
        let is_shared = routes.iter().any(|route| oldest.foreign_to(route).is_some());

        for (position, route) in routes.iter().enumerate() {
            let outranked = if is_shared { &routes[position + 1..] } else { &[] };
            let outranked = outranked.iter().chain(wildcards.iter().copied().flatten());
            let budget = budgets.entry(route.source.namespace()).or_insert(MAX_COMPARISONS);

            let path = format!("{host}{:/<1}", route.when.path);
            let (other, message) = if let Some(loser) = first_displaced(route, outranked, budget) {
                (loser, format!("{path} takes requests from {}", loser.action.counts.route))
            } else if let Some(older) = oldest.foreign_to(route)
                && age(&older.source) < age(&route.source)
            {
                (older, format!("{path} is on a host of the older {}", older.action.counts.route))
            } else {
                continue;
            };

            let own = &route.action.counts.route;
            findings.warn(&route.source, "HostShared", message);
            findings.warn(&other.source, "HostShared", format!("requests for {path} go to {own}"));
        }
    }
}

/// If both are HTTPRoutes, their listener has allowed the sharing.
fn is_foreign(other: &Route, route: &Route) -> bool {
    other.source.namespace() != route.source.namespace()
        && (other.when.listener.is_none() || route.when.listener.is_none())
}

/// Returns the first rule of another namespace that may serve the path of `route`, unless the budget runs out.
fn first_displaced<'r>(
    route: &Route,
    outranked: impl Iterator<Item = &'r Route>,
    budget: &mut usize,
) -> Option<&'r Route> {
    let mut affordable = outranked.take(*budget).inspect(|_| *budget -= 1);
    affordable.find(|other| is_foreign(other, route) && other.when.may_cover(&route.when.path))
}

/// The rules of a host, oldest first, that can be the oldest foreign one of any rule: those of the two oldest namespaces,
/// among all rules and among Ingresses.
struct Oldest<'r>(Vec<&'r Route>);

impl<'r> Oldest<'r> {
    fn of(routes: &'r [Route]) -> Self {
        let mut candidates = Vec::new();
        for only_ingresses in [false, true] {
            let all = || routes.iter().filter(|route| !only_ingresses || route.when.listener.is_none());
            let Some(first) = all().min_by_key(|route| age(&route.source)) else { continue };

            let others = all().filter(|route| route.source.namespace() != first.source.namespace());
            candidates.push(first);
            candidates.extend(others.min_by_key(|route| age(&route.source)));
        }

        candidates.sort_by_key(|route| age(&route.source));
        Self(candidates)
    }

    fn foreign_to(&self, route: &Route) -> Option<&'r Route> {
        self.0.iter().copied().find(|other| is_foreign(other, route))
    }
}
