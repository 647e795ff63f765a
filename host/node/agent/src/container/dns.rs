//! Builds a pod's `/etc/resolv.conf` from the host's or the cluster's servers and the pod's `dnsConfig`, within the
//! limits of resolvers. The host's file is read again for every pod.

use crate::config::NodeConfig;
use crate::pod::model::spec_of;
use orlop_container::cri::DnsConfig;
use orlop_types::core::v1::{Pod, PodDNSConfig};
use std::collections::HashSet;
use std::io::Read;
use std::net::IpAddr;
use std::path::Path;

/// glibc reads three servers and no more.
const MAX_SERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
/// Characters of the `search` line.
const MAX_SEARCH_LENGTH: usize = 2048;

/// How much of a `resolv.conf` is read. Real files are far smaller.
const MAX_FILE: u64 = 64 << 10;

/// Lists the upstream servers of systemd-resolved. Used if `/etc/resolv.conf` has only its stub.
const RESOLVED_UPSTREAM: &str = "/run/systemd/resolve/resolv.conf";

/// A pod's resolver configuration, with warnings for its owner.
#[derive(Debug, Default)]
pub(crate) struct PodDns {
    pub(crate) config: DnsConfig,
    /// Messages of `DNSConfigForming` events.
    pub(crate) warnings: Vec<String>,
}

/// Builds a pod's resolver configuration from `dnsPolicy` and `dnsConfig`.
pub(crate) fn of_pod(pod: &Pod, node: &NodeConfig) -> PodDns {
    form(pod, node, Path::new(RESOLVED_UPSTREAM))
}

fn form(pod: &Pod, node: &NodeConfig, upstream: &Path) -> PodDns {
    let spec = spec_of(pod);
    let host_network = spec.host_network == Some(true);
    let policy = spec.dns_policy.as_deref().unwrap_or("ClusterFirst");
    let mut warnings = Vec::new();
    let by_cluster = match policy {
        "ClusterFirst" => !host_network,
        "ClusterFirstWithHostNet" => true,
        _ => false,
    };
    let mut config = if policy == "None" {
        DnsConfig::default()
    } else if by_cluster && !node.cluster_dns.is_empty() {
        let (namespace, domain) =
            (pod.metadata.namespace.as_deref().unwrap_or_default(), &node.cluster_domain);
        let mut searches = vec![format!("{namespace}.svc.{domain}"), format!("svc.{domain}"), domain.clone()];
        searches.extend(read(&node.resolv_conf, upstream).map(|host| host.searches).unwrap_or_default());
        DnsConfig {
            servers: node.cluster_dns.iter().map(ToString::to_string).collect(),
            searches,
            options: vec!["ndots:5".to_owned()],
        }
    } else {
        // Without a cluster DNS, pods use the host's resolvers, as upstream.
        host(&node.resolv_conf, upstream, host_network, &mut warnings)
    };
    if let Some(own) = &spec.dns_config {
        merge(&mut config, own);
    }
    dedup(&mut config.servers);
    dedup(&mut config.searches);
    limit(&mut config, &mut warnings);
    PodDns { config, warnings }
}

/// Returns the part of the host's configuration that a pod can use.
fn host(path: &Path, upstream: &Path, host_network: bool, warnings: &mut Vec<String>) -> DnsConfig {
    if path.as_os_str().is_empty() {
        // This is how upstream disables DNS lookups.
        return DnsConfig {
            servers: vec!["127.0.0.1".to_owned()],
            searches: vec![".".to_owned()],
            options: vec![],
        };
    }
    if host_network && let Ok(config) = read_file(path) {
        // This pod can reach servers on the host's loopback interface.
        return config;
    }
    let mut config = read(path, upstream).unwrap_or_else(|error| {
        warnings
            .push(format!("The host's resolver configuration {} cannot be read: {error}", path.display()));
        DnsConfig::default()
    });
    let before = config.servers.len();
    config.servers.retain(|server| !is_loopback(server));
    if config.servers.is_empty() && before > 0 {
        warnings.push(format!(
            "{} names only servers on the host's loopback interface, which pods cannot reach; they are omitted",
            path.display()
        ));
    }
    config
}

fn is_loopback(server: &str) -> bool {
    server.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// Reads the host's configuration. If `path` has only loopback servers, reads systemd-resolved's `upstream` file
/// instead.
fn read(path: &Path, upstream: &Path) -> std::io::Result<DnsConfig> {
    let config = read_file(path)?;
    if !config.servers.is_empty()
        && config.servers.iter().all(|server| is_loopback(server))
        && let Ok(real) = read_file(upstream)
        && real.servers.iter().any(|server| !is_loopback(server))
    {
        return Ok(real);
    }
    Ok(config)
}

fn read_file(path: &Path) -> std::io::Result<DnsConfig> {
    let mut text = Vec::new();
    std::fs::File::open(path)?.take(MAX_FILE).read_to_end(&mut text)?;
    Ok(parse(&String::from_utf8_lossy(&text)))
}

/// Parses a `resolv.conf`. Servers and options accumulate, and the last search list wins.
fn parse(text: &str) -> DnsConfig {
    let mut dns = DnsConfig::default();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        match words.next() {
            Some("nameserver") => dns.servers.extend(words.next().map(str::to_owned)),
            Some("search") => {
                let domains = words.filter(|word| *word != ".");
                dns.searches =
                    domains.map(|word| word.strip_suffix('.').unwrap_or(word).to_owned()).collect();
            }
            Some("options") => words.for_each(|option| set_option(&mut dns.options, option.to_owned())),
            _ => {}
        }
    }
    dns
}

/// Adds an option such as `ndots:5` in place of the one with the same name.
fn set_option(options: &mut Vec<String>, option: String) {
    fn name(option: &str) -> &str {
        option.split(':').next().unwrap_or_default()
    }
    match options.iter_mut().find(|known| name(known) == name(&option)) {
        Some(known) => *known = option,
        None => options.push(option),
    }
}

/// Merges the pod's `dnsConfig`.
fn merge(config: &mut DnsConfig, own: &PodDNSConfig) {
    config.servers.extend(own.nameservers.iter().flatten().cloned());
    config.searches.extend(own.searches.iter().flatten().cloned());
    for option in own.options.iter().flatten() {
        let Some(name) = &option.name else { continue };
        let option = match option.value.as_deref().filter(|value| !value.is_empty()) {
            Some(value) => format!("{name}:{value}"),
            None => name.clone(),
        };
        set_option(&mut config.options, option);
    }
}

fn dedup(list: &mut Vec<String>) {
    let mut seen = HashSet::new();
    list.retain(|item| seen.insert(item.clone()));
}

/// Drops the entries that exceed the limits of resolvers.
fn limit(config: &mut DnsConfig, warnings: &mut Vec<String>) {
    if config.servers.len() > MAX_SERVERS {
        config.servers.truncate(MAX_SERVERS);
        warnings.push(format!(
            "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: {}",
            config.servers.join(" ")
        ));
    }
    let mut length = 0;
    let fitting = config.searches.iter().take(MAX_SEARCHES).take_while(|domain| {
        // Count a separating space for each domain. The limit allows for the first having none.
        length += domain.len() + 1;
        length <= MAX_SEARCH_LENGTH + 1
    });
    let fitting = fitting.count();
    if fitting < config.searches.len() {
        config.searches.truncate(fitting);
        warnings.push(format!(
            "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: {}",
            config.searches.join(" ")
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// A host with a `resolv.conf` and an upstream file of systemd-resolved.
    struct Host {
        node: NodeConfig,
        upstream: std::path::PathBuf,
        _temp: tempfile::TempDir,
    }

    impl Host {
        fn new(resolv_conf: &str, behind_resolved: &str) -> Self {
            let temp = tempfile::tempdir().unwrap();
            let mut node = NodeConfig::new("n", "192.0.2.1".parse().unwrap(), "/tmp");
            node.resolv_conf = temp.path().join("resolv.conf");
            let upstream = temp.path().join("behind");
            std::fs::write(&node.resolv_conf, resolv_conf).unwrap();
            if !behind_resolved.is_empty() {
                std::fs::write(&upstream, behind_resolved).unwrap();
            }
            Self { node, upstream, _temp: temp }
        }

        fn form(&self, spec: &Value) -> PodDns {
            let pod = json!({"metadata": {"name": "web-0", "namespace": "shop"}, "spec": spec});
            form(&serde_json::from_value(pod).unwrap(), &self.node, &self.upstream)
        }

        /// Returns the servers, search list and options, and asserts that there are no warnings.
        fn quiet(&self, spec: &Value) -> [String; 3] {
            let dns = self.form(spec);
            assert!(dns.warnings.is_empty(), "{:?}", dns.warnings);
            [dns.config.servers, dns.config.searches, dns.config.options].map(|list| list.join(" "))
        }
    }

    fn text(lines: [&str; 3]) -> [String; 3] {
        lines.map(str::to_owned)
    }

    #[test]
    fn by_policy() {
        let conf = "# x\nsearch a. example.org.\nsearch . example.org.\nnameserver 192.0.2.53\noptions edns0 ndots:2\n\
                    options ndots:3\nnonsense\nnameserver\n";
        let mut host = Host::new(conf, "");
        let plain = text(["192.0.2.53", "example.org", "edns0 ndots:3"]);
        for spec in [
            json!({"containers": []}),
            json!({"containers": [], "dnsPolicy": "Default"}),
            json!({"containers": [], "dnsPolicy": "ClusterFirstWithHostNet", "hostNetwork": true}),
        ] {
            assert_eq!(host.quiet(&spec), plain, "without a cluster DNS: {spec}");
        }
        host.node.cluster_dns = vec!["10.96.0.10".parse().unwrap()];
        let searches = "shop.svc.cluster.local svc.cluster.local cluster.local example.org";
        let cluster = text(["10.96.0.10", searches, "ndots:5"]);
        for (spec, expected) in [
            (json!({"containers": []}), &cluster),
            (json!({"containers": [], "hostNetwork": true}), &plain),
            (
                json!({"containers": [], "hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet"}),
                &cluster,
            ),
            (json!({"containers": [], "dnsPolicy": "Default"}), &plain),
            (json!({"containers": [], "dnsPolicy": "None"}), &text(["", "", ""])),
        ] {
            assert_eq!(host.quiet(&spec), *expected, "{spec}");
        }
    }

    #[test]
    fn the_pods_dns_config_is_merged() {
        let host = Host::new("search example.org\nnameserver 192.0.2.53\noptions ndots:1 edns0\n", "");
        let own = json!({
            "nameservers": ["1.1.1.1", "192.0.2.53"], "searches": ["x", "example.org"],
            "options": [{"name": "ndots", "value": "2"}, {"name": "rotate"}],
        });
        assert_eq!(
            host.quiet(&json!({"containers": [], "dnsPolicy": "Default", "dnsConfig": own})),
            text(["192.0.2.53 1.1.1.1", "example.org x", "ndots:2 edns0 rotate"])
        );
        assert_eq!(
            host.quiet(
                &json!({"containers": [], "dnsPolicy": "None", "dnsConfig": {"nameservers": ["127.0.0.1"]}})
            ),
            text(["127.0.0.1", "", ""]),
            "a server in the pod itself"
        );
    }

    #[test]
    fn no_pod_gets_a_server_that_it_cannot_reach() {
        let stub = "nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch stub.example\n";
        let real = "nameserver 192.0.2.53\nsearch real.example\n";
        let pod = json!({"containers": [], "dnsPolicy": "Default"});
        let host = Host::new(stub, real);
        assert_eq!(host.quiet(&pod), text(["192.0.2.53", "real.example", ""]));
        // A pod in the host's network reaches what the host reaches.
        let with_host = json!({"containers": [], "hostNetwork": true});
        assert_eq!(host.quiet(&with_host), text(["127.0.0.53", "stub.example", "edns0 trust-ad"]));
        // The file is read for each pod.
        std::fs::write(&host.node.resolv_conf, "nameserver ::1\nnameserver 192.0.2.99\n").unwrap();
        assert_eq!(host.quiet(&pod), text(["192.0.2.99", "", ""]));
        let dns = Host::new("nameserver 127.0.0.1\n", "").form(&pod);
        assert!(dns.config.servers.is_empty());
        assert!(dns.warnings[0].contains("names only servers on the host's loopback interface"), "{dns:?}");
        std::fs::remove_file(&host.node.resolv_conf).unwrap();
        assert!(host.form(&pod).warnings[0].contains("cannot be read"));
        let mut none = Host::new(real, "");
        none.node.resolv_conf = "".into();
        assert_eq!(none.quiet(&pod), text(["127.0.0.1", ".", ""]));
    }

    #[test]
    fn resolvers_have_limits() {
        let host = Host::new("", "");
        let spec = |servers: usize, searches: Vec<String>| {
            let servers: Vec<String> = (0..servers).map(|n| format!("192.0.2.{n}")).collect();
            json!({"containers": [], "dnsPolicy": "None", "dnsConfig": {"nameservers": servers, "searches": searches}})
        };
        let domains = |count: usize, length: usize| {
            (0..count).map(|n| format!("{n:02}{}", "x".repeat(length - 2))).collect::<Vec<_>>()
        };
        // 32 domains with 31 blanks between them are 2048 characters.
        let mut fits = domains(32, 63);
        fits[0].push('x');
        assert_eq!(host.quiet(&spec(3, fits.clone()))[1].len(), MAX_SEARCH_LENGTH);
        fits[0].push('x');
        let dns = host.form(&spec(4, fits));
        assert_eq!((dns.config.servers.len(), dns.config.searches.len()), (3, 31));
        assert_eq!(
            dns.warnings[0],
            "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: \
             192.0.2.0 192.0.2.1 192.0.2.2"
        );
        assert!(
            dns.warnings[1]
                .starts_with("Search Line limits were exceeded, some search paths have been omitted")
        );
        assert_eq!(host.form(&spec(1, domains(33, 5))).config.searches.len(), 32);
    }
}
