//! The client address and scheme of a request: those of the connection, or those that a trusted proxy reports in
//! `X-Forwarded-*`.

use http::uri::Authority;
use http::{HeaderMap, HeaderValue};
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};

/// The original client of a request.
pub(crate) struct Origin {
    pub(crate) address: IpAddr,
    pub(crate) is_https: bool,
    pub(crate) port: u16,
    /// From a trusted `X-Forwarded-Host`.
    pub(crate) authority: Option<Authority>,
    /// The peer is a trusted proxy.
    pub(crate) is_forwarded: bool,
    /// `address` and `port`, formatted once for all requests of a connection.
    pub(crate) address_header: HeaderValue,
    pub(crate) port_header: HeaderValue,
}

/// An entry of `X-Forwarded-For`. Some load balancers add the port.
fn address(entry: &[u8]) -> Option<IpAddr> {
    let entry = str::from_utf8(entry).ok()?.trim();
    let address = entry.parse::<IpAddr>().ok().or_else(|| Some(entry.parse::<SocketAddr>().ok()?.ip()))?;
    Some(address.to_canonical())
}

impl Origin {
    pub(crate) fn direct(address: IpAddr, is_https: bool, port: u16) -> Self {
        Self {
            address,
            is_https,
            port,
            authority: None,
            is_forwarded: false,
            address_header: address.to_string().try_into().unwrap_or(HeaderValue::from_static("")),
            port_header: port.into(),
        }
    }

    /// The origin that the headers report, if the peer is in `trusted`. The client is the last address that no trusted
    /// proxy has.
    pub(crate) fn forwarded(&self, headers: &HeaderMap, trusted: &[IpNet]) -> Option<Self> {
        let is_trusted = |address: &IpAddr| trusted.iter().any(|cidr| cidr.contains(address));
        let mut client = Some(self.address).filter(is_trusted)?;
        let lines = headers.get_all("x-forwarded-for").into_iter().rev();
        for hop in lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')).map_while(address) {
            client = hop;
            if !is_trusted(&hop) {
                break;
            }
        }
        let first = |name: &str| Some(headers.get(name)?.to_str().ok()?.split(',').next()?.trim());
        let (is_https, port) = match first("x-forwarded-proto").map(str::to_ascii_lowercase).as_deref() {
            Some("https" | "wss") if !self.is_https => (true, 443),
            Some("http" | "ws") if self.is_https => (false, 80),
            _ => (self.is_https, self.port),
        };
        let port = first("x-forwarded-port").and_then(|port| port.parse().ok()).unwrap_or(port);
        let authority =
            first("x-forwarded-host").filter(|host| !host.contains('@')).and_then(|host| host.parse().ok());
        Some(Self { authority, is_forwarded: true, ..Self::direct(client, is_https, port) })
    }

    pub(crate) const fn scheme(&self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(peer: &str, lines: &[&str]) -> String {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append("x-forwarded-for", line.parse().unwrap());
        }
        let origin = Origin::direct(peer.parse().unwrap(), false, 80);
        let origin = origin.forwarded(&headers, &["10.0.0.0/8".parse().unwrap()]).unwrap_or(origin);
        assert_eq!(origin.address_header, origin.address.to_string());
        origin.address.to_string()
    }

    #[test]
    fn the_client_is_the_last_untrusted_hop() {
        assert_eq!(client("192.0.2.9", &["192.0.2.1"]), "192.0.2.9");
        assert_eq!(client("10.0.0.1", &[]), "10.0.0.1");
        assert_eq!(client("10.0.0.1", &["192.0.2.1, 192.0.2.2:5000", "10.0.0.2"]), "192.0.2.2");
        assert_eq!(client("10.0.0.1", &["[2001:db8::1]:80"]), "2001:db8::1");
        assert_eq!(client("10.0.0.1", &["192.0.2.1, unknown, 10.0.0.2"]), "10.0.0.2");
    }

    proptest::proptest! {
        #[test]
        fn forged_forwarded_headers_are_ignored(own in "[ -~é]{0,30}") {
            assert_eq!(client("10.0.0.1", &[&format!("{own},192.0.2.1")]), "192.0.2.1");
        }
    }
}
