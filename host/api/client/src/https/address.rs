//! The address of an API server.

use rustls::pki_types::ServerName;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// `https://HOST:PORT`, with a path prefix if the server is behind a proxy. `Display` uses the same form.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ServerAddress {
    /// Without the brackets of IPv6.
    host: Box<str>,
    port: u16,
    /// Begins with a slash, or is empty.
    prefix: Box<str>,
}

/// An API server address is invalid, and the user must correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid API server address {text:?}: {why}; expected https://HOST:PORT")]
pub struct AddressError {
    text: String,
    why: &'static str,
}

impl ServerAddress {
    /// A server that is known by its IP address.
    #[must_use]
    pub fn new(ip: IpAddr, port: u16) -> Self {
        Self { host: ip.to_string().into(), port, prefix: Box::default() }
    }

    /// Name or IP address.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// TCP port.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns the name to verify in the server's certificate, or `None` if the host is not a valid TLS server name.
    pub(super) fn server_name(&self) -> Option<ServerName<'static>> {
        ServerName::try_from(self.host.to_string()).ok()
    }
}

impl FromStr for ServerAddress {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let wrong = |why| AddressError { text: text.chars().take(200).collect(), why };
        let whole = if text.contains("://") { text.to_owned() } else { format!("https://{text}") };
        let uri: http::Uri = whole.parse().map_err(|_| wrong("it is not a valid URL"))?;
        if uri.scheme_str() != Some("https") {
            return Err(wrong("the scheme must be https"));
        }
        if uri.query().is_some() || uri.authority().is_some_and(|a| a.as_str().contains('@')) {
            return Err(wrong("it may contain only a host, a port and a path"));
        }
        // `Uri` reports an out-of-range port as no port.
        let authority = uri.authority().map_or("", |authority| authority.as_str());
        let describe =
            authority.strip_prefix(uri.host().unwrap_or_default()).and_then(|rest| rest.strip_prefix(':'));
        let port = match describe.map(str::parse::<u16>) {
            None => 443,
            Some(Ok(port @ 1..)) => port,
            Some(_) => return Err(wrong("the port must be between 1 and 65535")),
        };
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let address = Self { host: host.into(), port, prefix: uri.path().trim_end_matches('/').into() };
        if address.server_name().is_none() {
            return Err(wrong("the host must be a DNS name or an IP address"));
        }
        Ok(address)
    }
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, prefix } = self;
        if host.contains(':') {
            write!(f, "https://[{host}]:{port}{prefix}")
        } else {
            write!(f, "https://{host}:{port}{prefix}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_round_trip() {
        for text in ["https://10.0.0.1:6443", "https://[fd00::1]:6443", "https://host.example:443/k8s/c-1"] {
            assert_eq!(text.parse::<ServerAddress>().unwrap().to_string(), text);
        }
        let short: ServerAddress = "master-1:6443".parse().unwrap();
        assert_eq!(short.to_string(), "https://master-1:6443");
        assert_eq!("https://m/".parse::<ServerAddress>().unwrap().port(), 443);
        let made = ServerAddress::new("fd00::1".parse().unwrap(), 6443);
        assert_eq!("https://[fd00::1]:6443".parse(), Ok(made));
    }

    #[test]
    fn invalid_addresses_are_rejected_with_a_reason() {
        for (text, why) in [
            ("http://10.0.0.1:6443", "must be https"),
            ("https://user:word@m:6443", "only a host"),
            ("https://m:6443/?a=b", "only a host"),
            ("https://m:0", "between 1 and 65535"),
            ("https://m:70000", "between 1 and 65535"),
            ("https://a_b\u{e4}:1", "not a valid URL"),
            ("", "not a valid URL"),
        ] {
            let error = text.parse::<ServerAddress>().unwrap_err().to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
