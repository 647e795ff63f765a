//! `spec.endpoints` of a Plugin: the URLs that it may send requests to.

mod limits;

use crate::{address, tls};
pub(crate) use limits::EffectiveLimits;
pub use limits::Limits;
use orlop_apimachinery::names;
use orlop_container::image::reference::ImageName;
use reqwest::Url;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;

/// The maximum number of endpoints per plugin. Each host in a rack may be one.
const MAX_ENDPOINTS: usize = 1000;
const MAX_ALLOWED_HOSTS: usize = 16;
const MAX_URL: usize = 8 << 10;

/// A base URL that a plugin may send requests to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Endpoint {
    /// The name that queries use. The endpoints of cloud plugins have none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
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
    /// Whether methods other than `GET` and `HEAD` change something. By default they do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub side_effects: Option<SideEffectClass>,
    /// Makes this the registry of the images whose names begin with this host and path.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub images: String,
    /// The other hosts that a registry may use for tokens and redirects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allowed_hosts: Vec<String>,
    /// Overrides the default limits.
    #[serde(skip_serializing_if = "Limits::is_default")]
    pub limits: Limits,
}

/// As in the `sideEffects` of an admission webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SideEffectClass {
    /// No request changes anything.
    None,
    /// Only `GET` and `HEAD` are safe.
    Some,
}

/// An invalid `spec.endpoints`. The user must fix the Plugin.
#[derive(Debug, thiserror::Error)]
pub enum EndpointListError {
    /// The list is too long.
    #[error("{0} endpoints exceed the limit of {MAX_ENDPOINTS}")]
    TooMany(usize),
    /// Too many entries have a name.
    #[error("a plugin can have at most {} named endpoints", Endpoint::MAX_NAMED)]
    TooManyNamed,
    /// Two entries have the same `name` or `images`.
    #[error("{0} is listed twice")]
    Duplicate(String),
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
    /// `name` is invalid.
    #[error("name must be a DNS label, such as `vault`")]
    Name,
    /// `url` has an address that cannot be granted.
    #[error("url must not have a link-local or otherwise reserved address")]
    ReservedAddress,
    /// A field would have no effect.
    #[error("{field} may only be set {condition}")]
    Unused {
        /// The field.
        field: &'static str,
        /// When it has an effect.
        condition: &'static str,
    },
    /// `images` is invalid.
    #[error(
        "images must be a host and an optional path in lower case, such as `docker.io` or `registry.example.org/team`"
    )]
    Images,
    /// `allowedHosts` is invalid.
    #[error(
        "allowedHosts must have at most {MAX_ALLOWED_HOSTS} items of the form HOST, HOST:PORT or *.DOMAIN"
    )]
    AllowedHosts,
    /// A limit is out of range.
    #[error("limits.{field} must be between 1 and {max}")]
    Limit {
        /// The limit.
        field: &'static str,
        /// Its largest value.
        max: u32,
    },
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
    /// The scheme is neither `https` nor `http`.
    #[error("url must begin with https:// or http://")]
    Scheme,
    /// The URL contains credentials.
    #[error("url must have no user or password; put them in a Secret")]
    Credentials,
    /// Servers may disagree on what the path refers to.
    #[error("url must have no `..` and no `%25` in its path")]
    AmbiguousPath,
    /// A part of the URL would not be sent.
    #[error("url must have no `#` and no path segment `.`; percent-encode the values in it")]
    DroppedPart,
}

impl Endpoint {
    /// Returns the names of the Services that the gateway reads to reach it.
    #[must_use]
    pub fn services(&self) -> Vec<String> {
        let url = parse(&self.url).ok();
        let others = self.allowed_hosts.iter().filter_map(|host| host.split(':').next());
        let hosts = url.iter().filter_map(|url| url.host_str()).chain(others);
        hosts.filter_map(crate::address::service).map(|(_, name)| name.to_owned()).collect()
    }

    /// The maximum number of named endpoints per plugin.
    pub const MAX_NAMED: usize = 64;

    /// Whether it is for a controller or an admission plugin.
    pub const fn is_named(&self) -> bool {
        !self.name.is_empty()
    }

    /// Whether it is for `image` queries.
    pub const fn is_registry(&self) -> bool {
        !self.images.is_empty()
    }

    /// Identifies it in statuses and metrics.
    pub fn label(&self) -> &str {
        if self.is_named() { &self.name } else { &self.url }
    }

    pub(crate) fn effective_limits(&self) -> EffectiveLimits {
        self.limits.or(if self.is_named() { EffectiveLimits::NAMED } else { EffectiveLimits::CLOUD })
    }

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
        })?;

        let mut names = HashSet::new();
        let mut registries = HashSet::new();
        for endpoint in all.iter().filter(|endpoint| endpoint.is_named()) {
            if !names.insert(&endpoint.name) {
                return Err(EndpointListError::Duplicate(endpoint.name.clone()));
            }
            if endpoint.is_registry() && !registries.insert(&endpoint.images) {
                return Err(EndpointListError::Duplicate(endpoint.images.clone()));
            }
        }
        if names.len() > Self::MAX_NAMED {
            return Err(EndpointListError::TooManyNamed);
        }
        Ok(())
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

        self.limits.check()?;
        self.check_unused_fields(&url)?;
        if self.is_named() {
            self.check_named(&url)?;
        }

        let name = &self.secret_name;
        if !name.is_empty() && !names::dns1123_subdomain(name).is_empty() {
            return Err(EndpointError::SecretName);
        }
        match (self.certificate_authority.as_str(), self.fingerprint.as_str()) {
            ("", "") => Ok(()),
            (pem, "") => tls::authorities(pem).map(drop),
            ("", fingerprint) => tls::fingerprint(fingerprint).map(drop),
            _ => Err(EndpointError::ConflictingTrust),
        }
    }

    fn check_unused_fields(&self, url: &Url) -> Result<(), EndpointError> {
        let check = |is_unused, field, condition| match is_unused {
            true => Err(EndpointError::Unused { field, condition }),
            false => Ok(()),
        };

        if url.scheme() == "http" {
            check(
                !self.is_named() || self.is_registry(),
                "a url with http://",
                "with a name, and without images",
            )?;
            check(!self.certificate_authority.is_empty(), "certificateAuthority", "with https://")?;
            check(!self.fingerprint.is_empty(), "fingerprint", "with https://")?;
        }

        if self.is_registry() {
            check(!self.is_named(), "images", "with a name")?;
            check(url.path() != "/", "a path in url", "without images")?;
            check(self.side_effects.is_some(), "sideEffects", "without images")
        } else {
            check(self.side_effects.is_some() && !self.is_named(), "sideEffects", "with a name")?;
            check(!self.allowed_hosts.is_empty(), "allowedHosts", "for a registry")?;
            check(self.limits.cache_seconds.is_some(), "limits.cacheSeconds", "for a registry")
        }
    }

    fn check_named(&self, url: &Url) -> Result<(), EndpointError> {
        if !names::dns1123_label(&self.name).is_empty() {
            return Err(EndpointError::Name);
        }
        if !address::is_grantable(url) {
            return Err(EndpointError::ReservedAddress);
        }

        // A prefix that normalization changes would match no image.
        let example = format!("{}/a/b", self.images);
        let is_normalized = |image: ImageName| image.repository().to_ascii_lowercase() == example;
        if self.is_registry() && !ImageName::parse(&example).is_ok_and(is_normalized) {
            return Err(EndpointError::Images);
        }

        let is_pattern = |pattern: &String| {
            parse(&format!("https://{}", pattern.replace('*', "a")))
                .is_ok_and(|url| host_matches(pattern, &url))
        };
        if self.allowed_hosts.len() > MAX_ALLOWED_HOSTS || !self.allowed_hosts.iter().all(is_pattern) {
            return Err(EndpointError::AllowedHosts);
        }
        Ok(())
    }
}

/// Parses a URL and rejects forms that servers interpret differently.
pub(crate) fn parse(text: &str) -> Result<Url, UrlError> {
    if text.len() > MAX_URL {
        return Err(UrlError::TooLong);
    }
    let url = Url::parse(text).map_err(UrlError::Syntax)?;
    if !matches!(url.scheme(), "https" | "http") {
        return Err(UrlError::Scheme);
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(UrlError::Credentials);
    }
    // The parser has resolved `..` segments, except for those that only some servers recognize: `..%2f`, `..;`.
    if has_ambiguous_path(url.path()) {
        return Err(UrlError::AmbiguousPath);
    }
    Ok(url)
}

/// Returns the text before the query, with each spelling of a dot replaced by `.`.
fn with_plain_dots(text: &str) -> String {
    let path = text.split(['?', '#']).next().unwrap_or_default();
    // URL parsers skip these characters.
    let path = path.trim_end_matches(|c| c <= ' ').replace(['\t', '\n', '\r'], "");
    path.to_ascii_lowercase().replace("%2e", ".")
}

/// Whether a URL or a path has `..` in any spelling, or double encoding, before its query.
pub(crate) fn has_ambiguous_path(text: &str) -> bool {
    let path = with_plain_dots(text);
    path.contains("..") || path.contains("%25")
}

/// Whether a URL has a fragment, which cuts off its end, or a segment `.`, which turns an item into its collection.
pub(crate) fn has_dropped_part(text: &str) -> bool {
    text.contains('#') || with_plain_dots(text).split(['/', '\\']).any(|segment| segment == ".")
}

/// Whether `url` is at or below `base`.
pub(crate) fn covers(base: &Url, url: &Url) -> bool {
    path_below(base, url).is_some()
}

/// Returns the rest of the path of a URL that is at or below `base`.
pub(crate) fn path_below<'a>(base: &Url, url: &'a Url) -> Option<&'a str> {
    let rest = url.path().strip_prefix(base.path().trim_end_matches('/'))?;
    (base.origin() == url.origin() && (rest.is_empty() || rest.starts_with('/'))).then_some(rest)
}

/// Whether a URL matches `HOST`, `HOST:PORT` or `*.DOMAIN`. The asterisk stands for one label. A URL without TLS matches only
/// a pattern that begins with `http://`.
pub(crate) fn host_matches(pattern: &str, url: &Url) -> bool {
    let pattern = match (pattern.strip_prefix("http://"), url.scheme()) {
        (Some(plain), "http") => plain.trim_end_matches(":80"),
        (None, "https") => pattern.trim_end_matches(":443"),
        _ => return false,
    };
    match pattern.strip_prefix("*.") {
        Some(domain) => {
            url.authority().split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain))
        }
        None => url.authority().eq_ignore_ascii_case(pattern),
    }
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

    #[test]
    fn settings_that_cannot_work_are_rejected() {
        use serde_json::json;

        for (mut fields, expected) in [
            (json!({ "name": "A" }), "DNS label"),
            (json!({ "name": "a" }), "a is listed twice"),
            (json!({ "sideEffects": "None" }), "with a name"),
            (json!({ "name": "a", "images": "nginx" }), "images must be"),
            (json!({ "name": "a", "allowedHosts": ["b.example"] }), "for a registry"),
            (json!({ "name": "a", "images": "a.example", "allowedHosts": ["*"] }), "of the form"),
            (json!({ "limits": { "concurrency": 0 } }), "between 1 and 128"),
        ] {
            fields["url"] = "https://a.example".into();
            let endpoint: Endpoint = serde_json::from_value(fields).unwrap();
            let message =
                ErrorChain(&Endpoint::check_all(&[endpoint.clone(), endpoint]).unwrap_err()).to_string();
            assert!(message.contains(expected), "{message}");
        }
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
