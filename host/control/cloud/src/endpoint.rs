//! `spec.endpoints` of a Plugin: the URLs that it may send requests to.

use crate::gateway::tls;
use reqwest::Url;
use serde::{Deserialize, Serialize};

/// The maximum number of endpoints per plugin. Each host in a rack may be one.
const MAX_ENDPOINTS: usize = 1000;
const MAX_URL: usize = 8 << 10;

/// A base URL that a plugin may send requests to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Endpoint {
    /// Requests may go to this URL and to paths below it.
    pub url: String,
    /// The Secret in `kube-system` whose credentials are added to requests.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub secret_name: String,
    /// PEM certificates of the CAs to trust instead of the host's.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub certificate_authority: String,
    /// The SHA-256 of the only certificate to trust, regardless of its contents.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub fingerprint: String,
}

/// An invalid `spec.endpoints`. The user must fix the Plugin.
#[derive(Debug, thiserror::Error)]
pub enum EndpointListError {
    /// The list is too long.
    #[error("{0} endpoints exceed the limit of {MAX_ENDPOINTS}")]
    TooMany(usize),
    /// One entry is invalid.
    #[error("number {number}")]
    Invalid {
        /// The position of the entry, starting at 1.
        number: usize,
        /// The error in the entry.
        #[source]
        source: EndpointError,
    },
}

/// An invalid [`Endpoint`]. Messages never repeat a value, because it may contain a secret.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EndpointError {
    /// `url` is invalid.
    #[error(transparent)]
    Url(#[from] UrlError),
    /// `url` continues after its path.
    #[error("url must not have a query or a fragment")]
    QueryOrFragment,
    /// `secretName` is not a valid name.
    #[error("secretName must be the name of a Secret in kube-system")]
    SecretName,
    /// `certificateAuthority` cannot be parsed.
    #[error("certificateAuthority must contain PEM certificates")]
    CertificateAuthority,
    /// `fingerprint` cannot be parsed.
    #[error("fingerprint must be a SHA-256 digest of 64 hexadecimal digits")]
    Fingerprint,
    /// Both ways to trust the server are set.
    #[error("set certificateAuthority or fingerprint, not both")]
    ConflictingTrust,
}

/// An invalid URL of an endpoint or a request. Messages never repeat the URL.
#[derive(Clone, Debug, thiserror::Error)]
pub enum UrlError {
    /// The URL is too long.
    #[error("url has more than {MAX_URL} bytes")]
    TooLong,
    /// The URL cannot be parsed.
    #[error("url must look like https://api.example.com/v1")]
    Syntax(#[source] <Url as std::str::FromStr>::Err),
    /// The scheme is not `https`.
    #[error("url must begin with https://")]
    Scheme,
    /// The URL contains credentials.
    #[error("url must have no user or password; put them in a Secret")]
    Credentials,
    /// Servers may disagree on what the path refers to.
    #[error("url must have no `..` and no `%25` in its path")]
    AmbiguousPath,
}

impl Endpoint {
    /// Validates a list of endpoints.
    ///
    /// # Errors
    /// Fails if the list is too long or an entry is invalid.
    pub fn check_all(all: &[Self]) -> Result<(), EndpointListError> {
        if all.len() > MAX_ENDPOINTS {
            return Err(EndpointListError::TooMany(all.len()));
        }
        all.iter().zip(1..).try_for_each(|(endpoint, number)| {
            endpoint.check().map_err(|source| EndpointListError::Invalid { number, source })
        })
    }

    /// Validates the endpoint.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn check(&self) -> Result<(), EndpointError> {
        let url = parse(&self.url)?;
        if url.query().is_some() || url.fragment().is_some() {
            return Err(EndpointError::QueryOrFragment);
        }
        let name = &self.secret_name;
        if !name.is_empty() && !orlop_apimachinery::names::dns1123_subdomain(name).is_empty() {
            return Err(EndpointError::SecretName);
        }
        match (self.certificate_authority.as_str(), self.fingerprint.as_str()) {
            ("", "") => Ok(()),
            (pem, "") => tls::authorities(pem).map(drop),
            ("", fingerprint) => tls::fingerprint(fingerprint).map(drop),
            _ => Err(EndpointError::ConflictingTrust),
        }
    }
}

/// Parses a URL and rejects forms that servers interpret differently.
pub(crate) fn parse(text: &str) -> Result<Url, UrlError> {
    if text.len() > MAX_URL {
        return Err(UrlError::TooLong);
    }
    let url = Url::parse(text).map_err(UrlError::Syntax)?;
    if url.scheme() != "https" {
        return Err(UrlError::Scheme);
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(UrlError::Credentials);
    }
    // The parser has resolved `..` segments, except for those that only some servers recognize: `..%2f`, `..;`.
    let path = url.path().to_ascii_lowercase();
    if path.replace("%2e", ".").contains("..") || path.contains("%25") {
        return Err(UrlError::AmbiguousPath);
    }
    Ok(url)
}

/// Whether `url` is at or below `base`.
pub(crate) fn covers(base: &Url, url: &Url) -> bool {
    let rest = url.path().strip_prefix(base.path().trim_end_matches('/'));
    base.origin() == url.origin() && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::ErrorChain;
    use proptest::prelude::*;

    fn allows(url: &str) -> bool {
        parse(url).is_ok_and(|url| covers(&parse("https://api.example/v1/").unwrap(), &url))
    }

    #[test]
    fn only_urls_below_an_endpoint_are_allowed() {
        for url in
            ["https://api.example/v1", "https://API.example:443/v1/a?b=../c", "https://api.example/x/../v1/a"]
        {
            assert!(allows(url), "{url}");
        }
        for url in [
            "http://api.example/v1",
            "https://api.example:8443/v1",
            "https://api.example.other.example/v1",
            "https://api.example@other.example/v1",
            "https://me@api.example/v1",
            "https://other.example\\@api.example/v1",
            "https://api.example/v10",
            "https://api.example/v1/../v2",
            "https://api.example/v1/%2e%2e/v2",
            "https://api.example/v1/%2E.%2fv2",
            "https://api.example/v1/..;/v2",
            "https://api.example/v1/%252e%252e/v2",
            "/v1/servers",
        ] {
            assert!(!allows(url), "{url}");
        }
    }

    #[test]
    fn errors_do_not_reveal_secrets() {
        let fault = |endpoint| ErrorChain(&Endpoint::check_all(&[endpoint]).unwrap_err()).to_string();
        let good = Endpoint { url: "https://a.example".into(), ..Endpoint::default() };
        let message = fault(Endpoint { url: "https://me:hunter2@a.example".into(), ..good.clone() });
        assert!(
            message.starts_with("number 1: url must have no user") && !message.contains("hunter2"),
            "{message}"
        );
        assert!(fault(Endpoint { fingerprint: "ab".into(), ..good.clone() }).contains("64 hexadecimal"));
        assert!(fault(Endpoint { certificate_authority: "x".into(), ..good }).contains("PEM"));
    }

    proptest! {
        #[test]
        fn no_suffix_escapes_the_endpoint(rest in r"(\.|/|\\|%2e|%2f|@|:|#|\?|;|\t|a|\PC){0,12}") {
            let text = format!("https://api.example/v1{rest}");
            if allows(&text) {
                let url = parse(&text).unwrap();
                prop_assert_eq!((url.host_str(), url.port()), (Some("api.example"), None));
                prop_assert_eq!(url.path_segments().unwrap().next(), Some("v1"));
            }
        }
    }
}
