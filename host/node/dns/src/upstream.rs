//! Whom to ask about names that are not the cluster's: the node's own name servers, and what the ConfigMap
//! `kube-system/kube-dns` says, in the form that kube-dns gave it.
//!
//! Source: `kubernetes/dns/pkg/dns/config`.

use crate::wire::Name;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::io::Read;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const PORT: u16 = 53;
/// What is read of a `resolv.conf`; no real one comes near.
const MAX_BYTES: u64 = 64 << 10;
/// Servers of one domain that are asked.
const MAX_SERVERS: usize = 8;
/// How old may be what is known of the file: the host may have got other servers.
const FRESH: Duration = Duration::from_secs(5);

/// What the ConfigMap says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// Servers of domains, the longest name first.
    stubs: Vec<(Name, Vec<SocketAddr>)>,
    /// Servers of everything else; none for the node's own.
    others: Vec<SocketAddr>,
}

/// An address with or without a port. A link-local one has a zone: `fe80::1%eth0`, or `[fe80::1%2]:53`.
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

fn servers(texts: &[String]) -> Result<Vec<SocketAddr>, String> {
    let one = |text: &String| server(text).ok_or_else(|| format!("`{text}` is no address of a name server"));
    texts.iter().take(MAX_SERVERS).map(one).collect()
}

impl Settings {
    /// Reads the `data` of the ConfigMap.
    ///
    /// # Errors
    /// Says what is wrong.
    pub(crate) fn parse(data: &HashMap<String, String>) -> Result<Self, String> {
        let text = |key: &str| data.get(key).map(|text| text.trim()).filter(|text| !text.is_empty());
        let mut stubs = Vec::new();
        if let Some(text) = text("stubDomains") {
            let domains: HashMap<String, Vec<String>> =
                serde_json::from_str(text).map_err(|error| format!("stubDomains: {error}"))?;
            for (domain, texts) in domains {
                let name =
                    Name::parse(&domain).ok_or_else(|| format!("stubDomains: `{domain}` is no domain"))?;
                stubs.push((name.to_lowercase(), servers(&texts).map_err(|e| format!("stubDomains: {e}"))?));
            }
        }
        stubs.sort_by_key(|(domain, _)| std::cmp::Reverse(domain.wire().len()));
        let others = match text("upstreamNameservers") {
            Some(text) => {
                let texts: Vec<String> =
                    serde_json::from_str(text).map_err(|error| format!("upstreamNameservers: {error}"))?;
                servers(&texts).map_err(|error| format!("upstreamNameservers: {error}"))?
            }
            None => Vec::new(),
        };
        Ok(Self { stubs, others })
    }
}

/// Servers of a `resolv.conf`. Without any, resolvers ask the host itself.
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

/// See the module.
pub(crate) struct Upstream {
    /// Empty for a node that looks up nothing.
    resolv_conf: PathBuf,
    /// Never asked: it is us.
    own: IpAddr,
    settings: RwLock<Settings>,
    host: RwLock<Option<(Instant, Arc<[SocketAddr]>)>>,
}

impl Upstream {
    pub(crate) fn new(resolv_conf: PathBuf, own: IpAddr) -> Self {
        Self { resolv_conf, own, settings: RwLock::default(), host: RwLock::default() }
    }

    /// Goes by other settings; whether they are new.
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
        if let Some((_, servers)) = known.as_ref().filter(|(at, _)| at.elapsed() < FRESH) {
            return servers.clone();
        }
        let servers = match read(&self.resolv_conf) {
            Ok(servers) => servers.into(),
            Err(error) => {
                tracing::debug!(path = %self.resolv_conf.display(), %error, "the node's name servers cannot be read");
                // A file that is being replaced is missing for a moment.
                known.map(|(_, servers)| servers).unwrap_or_default()
            }
        };
        *self.host.write() = Some((Instant::now(), Arc::clone(&servers)));
        servers
    }

    /// Who knows about `name`, which is lowercase; the first one is asked first.
    pub(crate) fn servers(&self, name: &Name) -> Vec<SocketAddr> {
        let settings = self.settings.read();
        let stub = settings.stubs.iter().find(|(domain, _)| name.labels_below(domain).is_some());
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

    fn settings(data: &[(&str, &str)]) -> Result<Settings, String> {
        Settings::parse(&data.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn who_is_asked() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(
            file.path(),
            "search x\nnameserver 10.96.0.10\nnameserver 192.0.2.1 # us, and another\n",
        )
        .unwrap();
        let upstream = Upstream::new(file.path().into(), "10.96.0.10".parse().unwrap());
        let asked = |name: &str| {
            let servers = upstream.servers(&Name::parse(name).unwrap());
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
    fn settings_that_are_wrong_say_why() {
        for (key, value, why) in [
            ("stubDomains", "[]", "stubDomains: invalid type"),
            ("stubDomains", r#"{"a..b": []}"#, "stubDomains: `a..b` is no domain"),
            ("stubDomains", r#"{"a": ["b"]}"#, "stubDomains: `b` is no address of a name server"),
            ("upstreamNameservers", "8.8.8.8", "upstreamNameservers: "),
        ] {
            let error = settings(&[(key, value)]).unwrap_err();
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
    fn a_host_without_servers_asks_itself() {
        assert_eq!(parse("options ndots:2\nnameserver\nnameserver x"), [server("127.0.0.1").unwrap()]);
        let none = Upstream::new(PathBuf::new(), "10.96.0.10".parse().unwrap());
        assert!(none.servers(&Name::parse("example.org").unwrap()).is_empty());
    }
}
