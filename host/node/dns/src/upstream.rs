//! Chooses the upstream servers for names outside the cluster: the node's own name servers, or those in the ConfigMap
//! `kube-system/kube-dns`, which has the format of kube-dns.
//!
//! Source: `kubernetes/dns/pkg/dns/config`.

use crate::names;
use hickory_proto::rr::Name;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::io::Read;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const PORT: u16 = 53;
const STUB_DOMAINS: &str = "stubDomains";
const UPSTREAM_NAMESERVERS: &str = "upstreamNameservers";
/// How much of a `resolv.conf` is read. Real files are much smaller.
const MAX_BYTES: u64 = 64 << 10;
/// The maximum number of servers for one domain.
const MAX_SERVERS: usize = 8;
/// How long the contents of `resolv.conf` are cached. The host's servers may change.
const RESOLV_CONF_TTL: Duration = Duration::from_secs(5);

/// The settings from the ConfigMap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// The stub domains and their servers, longest name first.
    stubs: Vec<(Name, Vec<SocketAddr>)>,
    /// The servers for all other names. If empty, the node's own servers are used.
    others: Vec<SocketAddr>,
}

/// Parses an address with an optional port. A link-local address has a zone: `fe80::1%eth0` or `[fe80::1%2]:53`.
fn server(text: &str) -> Option<SocketAddr> {
    let Some((address, zone)) = text.split_once('%') else {
        return text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, PORT)));
    };
    let (address, zone, port) = match address.strip_prefix('[').zip(zone.split_once("]:")) {
        Some((address, (zone, port))) => (address, zone, port.parse().ok()?),
        None => (address, zone, PORT),
    };
    let index = zone.parse().ok().or_else(|| nix::net::if_::if_nametoindex(zone).ok())?;
    Some(SocketAddrV6::new(address.parse().ok()?, port, 0, index).into())
}

/// Why the ConfigMap is invalid. The previous settings stay in effect until the operator corrects it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("{key}")]
    Json { key: &'static str, source: serde_json::Error },
    #[error("{STUB_DOMAINS}: invalid domain `{0}`")]
    Domain(String),
    #[error("{key}: invalid name server address `{address}`")]
    Address { key: &'static str, address: String },
}

fn servers(key: &'static str, texts: &[String]) -> Result<Vec<SocketAddr>, SettingsError> {
    let one =
        |text: &String| server(text).ok_or_else(|| SettingsError::Address { key, address: text.clone() });
    texts.iter().take(MAX_SERVERS).map(one).collect()
}

impl Settings {
    /// Reads the `data` of the ConfigMap.
    pub(crate) fn parse(data: &HashMap<String, String>) -> Result<Self, SettingsError> {
        let text = |key: &str| data.get(key).map(|text| text.trim()).filter(|text| !text.is_empty());
        let mut stubs = Vec::new();
        if let Some(text) = text(STUB_DOMAINS) {
            let domains: HashMap<String, Vec<String>> = serde_json::from_str(text)
                .map_err(|source| SettingsError::Json { key: STUB_DOMAINS, source })?;
            for (domain, texts) in domains {
                let name = names::parse(&domain).ok_or_else(|| SettingsError::Domain(domain.clone()))?;
                stubs.push((name.to_lowercase(), servers(STUB_DOMAINS, &texts)?));
            }
        }
        stubs.sort_by_key(|(domain, _)| std::cmp::Reverse(domain.len()));
        let others = match text(UPSTREAM_NAMESERVERS) {
            Some(text) => {
                let texts: Vec<String> = serde_json::from_str(text)
                    .map_err(|source| SettingsError::Json { key: UPSTREAM_NAMESERVERS, source })?;
                servers(UPSTREAM_NAMESERVERS, &texts)?
            }
            None => Vec::new(),
        };
        Ok(Self { stubs, others })
    }
}

/// Parses the servers of a `resolv.conf`. If it has none, resolvers use localhost.
fn parse(text: &str) -> Vec<SocketAddr> {
    let address = |line: &str| {
        let mut words = line.split_whitespace();
        words.next().filter(|word| *word == "nameserver")?;
        server(words.next()?.split(['#', ';']).next()?)
    };
    let mut found: Vec<SocketAddr> = text.lines().filter_map(address).take(MAX_SERVERS).collect();
    if found.is_empty() {
        found.push(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), PORT));
    }
    found
}

fn read(path: &Path) -> std::io::Result<Vec<SocketAddr>> {
    let mut text = Vec::new();
    std::fs::File::open(path)?.take(MAX_BYTES).read_to_end(&mut text)?;
    Ok(parse(&String::from_utf8_lossy(&text)))
}

/// The current upstream servers.
pub(crate) struct Upstream {
    /// Empty if the node's own servers are not used.
    resolv_conf: PathBuf,
    /// Our own address, which is never used as an upstream server.
    own: IpAddr,
    settings: RwLock<Settings>,
    host: RwLock<Option<(Instant, Arc<[SocketAddr]>)>>,
}

impl Upstream {
    pub(crate) fn new(resolv_conf: PathBuf, own: IpAddr) -> Self {
        Self { resolv_conf, own, settings: RwLock::default(), host: RwLock::default() }
    }

    /// Replaces the settings. Returns whether they changed.
    pub(crate) fn set(&self, settings: Settings) -> bool {
        let mut known = self.settings.write();
        let changed = *known != settings;
        *known = settings;
        changed
    }

    fn of_host(&self) -> Arc<[SocketAddr]> {
        if self.resolv_conf.as_os_str().is_empty() {
            return Arc::default();
        }
        let known = self.host.read().clone();
        if let Some((_, servers)) = known.as_ref().filter(|(at, _)| at.elapsed() < RESOLV_CONF_TTL) {
            return servers.clone();
        }
        let servers = match read(&self.resolv_conf) {
            Ok(servers) => servers.into(),
            Err(error) => {
                tracing::debug!(path = %self.resolv_conf.display(), %error, "failed to read the node's name servers");
                // A file that is being replaced is missing for a moment.
                known.map(|(_, servers)| servers).unwrap_or_default()
            }
        };
        *self.host.write() = Some((Instant::now(), Arc::clone(&servers)));
        servers
    }

    /// Returns the servers for the lowercase `name`, in the order in which they are tried.
    pub(crate) fn servers(&self, name: &Name) -> Vec<SocketAddr> {
        let settings = self.settings.read();
        let stub = settings.stubs.iter().find(|(domain, _)| domain.zone_of(name));
        let mut servers = match stub {
            Some((_, servers)) => servers.clone(),
            None if !settings.others.is_empty() => settings.others.clone(),
            None => self.of_host().to_vec(),
        };
        servers.retain(|server| server.ip().to_canonical() != self.own);
        servers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(data: &[(&str, &str)]) -> Result<Settings, SettingsError> {
        Settings::parse(&data.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn servers_are_chosen_by_domain() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(
            file.path(),
            "search x\nnameserver 10.96.0.10\nnameserver 192.0.2.1 # us, and another\n",
        )
        .unwrap();
        let upstream = Upstream::new(file.path().into(), "10.96.0.10".parse().unwrap());
        let asked = |name: &str| {
            let servers = upstream.servers(&names::parse(name).unwrap());
            servers.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(asked("example.org"), "192.0.2.1:53", "never ourselves");
        let stubs = r#"{"Corp.example": ["192.0.2.2", "192.0.2.3:5353"], "eu.corp.example": ["fd00::1"]}"#;
        assert!(upstream.set(settings(&[("stubDomains", stubs)]).unwrap()));
        assert!(!upstream.set(settings(&[("stubDomains", stubs)]).unwrap()));
        assert_eq!(asked("www.corp.example"), "192.0.2.2:53 192.0.2.3:5353");
        assert_eq!(asked("www.eu.corp.example"), "[fd00::1]:53");
        assert_eq!(asked("mycorp.example"), "192.0.2.1:53");
        upstream.set(settings(&[("upstreamNameservers", r#"["192.0.2.4"]"#), ("stubDomains", " ")]).unwrap());
        assert_eq!(asked("www.corp.example"), "192.0.2.4:53");
    }

    #[test]
    fn invalid_settings_report_the_cause() {
        for (key, value, why) in [
            ("stubDomains", "[]", "stubDomains: invalid type"),
            ("stubDomains", r#"{"a..b": []}"#, "stubDomains: invalid domain `a..b`"),
            ("stubDomains", r#"{"a": ["b"]}"#, "stubDomains: invalid name server address `b`"),
            ("upstreamNameservers", "8.8.8.8", "upstreamNameservers: "),
        ] {
            let error = orlop_apimachinery::ErrorChain(&settings(&[(key, value)]).unwrap_err()).to_string();
            assert!(error.starts_with(why), "{error}");
        }
    }

    #[test]
    fn link_local_servers_keep_their_zone() {
        let text = "nameserver fe80::1%lo\nnameserver fe80::2%7;router\nnameserver fe80::3%missing0\nnameserver [fe80::4%lo]:54";
        let found: Vec<String> = parse(text).iter().map(ToString::to_string).collect();
        assert_eq!(found, ["[fe80::1%1]:53", "[fe80::2%7]:53", "[fe80::4%1]:54"]);
    }

    #[test]
    fn a_host_without_servers_uses_localhost() {
        assert_eq!(parse("options ndots:2\nnameserver\nnameserver x"), [server("127.0.0.1").unwrap()]);
        let none = Upstream::new(PathBuf::new(), "10.96.0.10".parse().unwrap());
        assert!(none.servers(&names::parse("example.org").unwrap()).is_empty());
    }
}
