//! The URL from which the node fetches static pods.

use http::HeaderMap;

/// Why a manifest URL was rejected. The messages quote no input, because it may contain secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidManifestUrl {
    /// The URL is malformed, or its scheme is neither HTTP nor HTTPS.
    #[error("expected a URL of the form https://HOST/PATH")]
    Url,
    /// A header is malformed.
    #[error("expected a header of the form NAME:VALUE")]
    Header,
}

/// A URL that serves Pods or lists of Pods, in YAML or JSON.
#[derive(Clone)]
pub struct ManifestUrl {
    pub(crate) url: url::Url,
    pub(crate) headers: HeaderMap,
}

impl ManifestUrl {
    /// Parses a URL and the request headers, each of the form `NAME:VALUE`.
    ///
    /// # Errors
    /// Returns [`InvalidManifestUrl`] if the URL or a header is malformed.
    pub fn new(url: &str, headers: &[String]) -> Result<Self, InvalidManifestUrl> {
        let url = url::Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let header = |text: &String| {
            let (name, value) = text.split_once(':')?;
            Some((name.parse().ok()?, value.trim().parse().ok()?))
        };
        Ok(Self {
            url: url.ok_or(InvalidManifestUrl::Url)?,
            headers: headers.iter().map(header).collect::<Option<_>>().ok_or(InvalidManifestUrl::Header)?,
        })
    }
}
