//! Reads the annotations of a Service that were written for Hetzner's own controller.
//!
//! Only those that are known not to restrict access may go without effect.

use orlop_sdk::cloud::LoadBalancer;

const PREFIX: &str = "load-balancer.hetzner.cloud/";

/// The annotations that do not decide who can connect, or whether traffic is encrypted.
const UNRESTRICTING: [&str; 19] = [
    "algorithm-type",
    "disable-private-ingress",
    "hostname",
    "http-cookie-lifetime",
    "http-cookie-name",
    "http-status-codes",
    "http-sticky-sessions",
    "id",
    "ipv4",
    "ipv4-rdns",
    "ipv6",
    "ipv6-rdns",
    "location",
    "name",
    "network-zone",
    "node-selector",
    "private-ipv4",
    "private-subnet-ip-range",
    "type",
];

/// A setting without which the load balancer could admit clients that its owner keeps out.
pub(crate) struct Unenforced(pub(crate) String);

#[derive(Default)]
pub(crate) struct Settings {
    /// `None` leaves the public interface of an existing load balancer as it is.
    pub(crate) is_private: Option<bool>,
    pub(crate) uses_proxy_protocol: bool,
    pub(crate) hides_ipv6: bool,
}

pub(crate) fn get<'a>(wanted: &'a LoadBalancer, name: &str) -> Option<&'a str> {
    wanted.annotations.get(&format!("{PREFIX}{name}")).map(String::as_str)
}

fn boolean(value: &str) -> Option<bool> {
    match value.trim().to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

/// Whether an annotation asks another cloud for a private load balancer. Many charts have no other way to ask.
fn asks_for_internal(key: &str, value: &str) -> bool {
    let Some((_, name)) = key.split_once('/') else { return false };
    let name = name.replace("load-balancer", "loadbalancer");

    let is_switched_on = name.contains("internal") && boolean(value) != Some(false);
    name.contains("loadbalancer") && (is_switched_on || value.eq_ignore_ascii_case("internal"))
}

/// Many charts set `0.0.0.0/0` by default.
fn admits_everybody(source_ranges: &[String]) -> bool {
    source_ranges.is_empty() || source_ranges.iter().any(|range| range.trim() == "0.0.0.0/0")
}

impl Settings {
    pub(crate) fn of(wanted: &LoadBalancer, has_network: bool) -> Result<Self, Unenforced> {
        if !admits_everybody(&wanted.source_ranges) {
            let why =
                "Hetzner's load balancers cannot restrict source addresses: remove loadBalancerSourceRanges";
            return Err(Unenforced(why.to_owned()));
        }

        let mut settings = Self::default();
        for (key, value) in &wanted.annotations {
            let needs_network =
                || Unenforced(format!("{key} needs a private network: set network in the Plugin's config"));
            let flag = || boolean(value).ok_or_else(|| Unenforced(format!("{key} must be true or false")));

            let is_private = match key.strip_prefix(PREFIX) {
                None => asks_for_internal(key, value).then_some(true),
                Some("disable-public-network") => Some(flag()?),
                Some(name) => {
                    match name {
                        "uses-proxyprotocol" => settings.uses_proxy_protocol = flag()?,
                        "ipv6-disabled" => settings.hides_ipv6 = flag()?,
                        "use-private-ip" if flag()? && !has_network => return Err(needs_network()),
                        "use-private-ip" => {}
                        "protocol" if value.eq_ignore_ascii_case("tcp") => {}
                        _ if UNRESTRICTING.contains(&name) || name.starts_with("health-check-") => {}
                        _ if boolean(value) == Some(false) => {}
                        _ => return Err(Unenforced(format!("{key} is not supported: remove it"))),
                    }
                    None
                }
            };

            if is_private == Some(true) && !has_network {
                return Err(needs_network());
            }
            settings.is_private = settings.is_private.max(is_private);
        }
        Ok(settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_clouds_annotations_ask_for_a_private_load_balancer() {
        for (name, value, expected) in [
            ("do-loadbalancer-network", "INTERNAL", true),
            ("azure-load-balancer-internal", "true", true),
            ("aws-load-balancer-internal", "false", false),
            ("aws-load-balancer-scheme", "internet-facing", false),
            ("audience", "internal", false),
        ] {
            assert_eq!(
                asks_for_internal(&format!("service.beta.kubernetes.io/{name}"), value),
                expected,
                "{name}"
            );
        }
    }

    #[test]
    fn a_range_of_all_addresses_restricts_nothing() {
        assert!(admits_everybody(&["0.0.0.0/0".to_owned()]));
        assert!(!admits_everybody(&["192.0.2.0/24".to_owned()]));
    }
}
