//! Authenticating proxies. Their certificates are signed by a separate CA, and request headers identify the user.
//!
//! Source: `apiserver/pkg/authentication/request/headerrequest`.

use http::HeaderMap;
use orlop_apimachinery::UserInfo;
use orlop_pki::{ClientIdentity, Clients, FRONT_PROXY_CLIENT, PkiError};
use percent_encoding::percent_decode_str;
use rustls::pki_types::{CertificateDer, UnixTime};
use serde_json::{Value, json};
use std::sync::Arc;

/// The trusted proxies, and the headers that they use.
pub struct FrontProxies {
    trusted: Vec<Trusted>,
    headers: RequestHeader,
}

/// A CA, and the allowed common names of its certificates. An empty list allows any name.
struct Trusted {
    clients: Arc<Clients>,
    names: Vec<String>,
}

impl FrontProxies {
    /// Trusts the masters' own front-proxy CA, and the configured one.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn new(own: &Arc<Clients>, configured: Option<&RequestHeader>) -> Result<Self, PkiError> {
        let own = Trusted { clients: own.clone(), names: vec![FRONT_PROXY_CLIENT.to_owned()] };
        let mut trusted = vec![own];
        if let Some(other) = configured {
            trusted.push(Trusted {
                clients: Arc::new(Clients::new(&other.client_ca)?),
                names: other.allowed_names.clone(),
            });
        }
        Ok(Self { trusted, headers: configured.cloned().unwrap_or_default() })
    }

    /// Until when the client that presented `chain` can act as a proxy, in seconds since the Unix epoch.
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>]) -> Option<u64> {
        self.trusted.iter().find_map(|trusted| match trusted.clients.identify(chain, UnixTime::now()) {
            ClientIdentity::User { user, until, .. }
                if trusted.names.is_empty() || trusted.names.contains(&user.name) =>
            {
                Some(until)
            }
            _ => None,
        })
    }

    /// Returns the user in the request headers.
    pub(super) fn user(&self, headers: &HeaderMap) -> Option<UserInfo> {
        let all = |names: &[String]| -> Vec<String> {
            let values = names.iter().flat_map(|name| headers.get_all(name.as_str()));
            let texts = values.filter_map(|value| value.to_str().ok()).map(str::trim);
            texts.filter(|text| !text.is_empty()).map(str::to_owned).collect()
        };
        let name = all(&self.headers.username_headers).into_iter().next()?;
        let mut user = UserInfo::new(name, all(&self.headers.group_headers));
        user.uid = all(&self.headers.uid_headers).into_iter().next().unwrap_or_default();
        for prefix in self.headers.extra_headers_prefix.iter().map(|prefix| prefix.to_ascii_lowercase()) {
            for name in headers.keys() {
                let Some(key) = name.as_str().strip_prefix(&prefix).filter(|key| !key.is_empty()) else {
                    continue;
                };
                let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
                user.extra
                    .entry(percent_decode_str(key).decode_utf8_lossy().into_owned())
                    .or_default()
                    .extend(values.map(str::to_owned));
            }
        }
        Some(user)
    }

    /// The data of `extension-apiserver-authentication`, which aggregated API servers read.
    pub(crate) fn published(&self) -> Value {
        let list = |texts: &[String]| Value::from(json!(texts).to_string());
        let cas: Vec<String> =
            self.trusted.iter().map(|trusted| trusted.clients.ca().trim_end().to_owned()).collect();
        let is_any = self.trusted.iter().any(|trusted| trusted.names.is_empty());
        let mut names: Vec<String> = self.trusted.iter().flat_map(|trusted| trusted.names.clone()).collect();
        if is_any {
            names.clear();
        }
        json!({
            "requestheader-allowed-names": list(&names),
            "requestheader-client-ca-file": format!("{}\n", cas.join("\n")),
            "requestheader-extra-headers-prefix": list(&self.headers.extra_headers_prefix),
            "requestheader-group-headers": list(&self.headers.group_headers),
            "requestheader-uid-headers": list(&self.headers.uid_headers),
            "requestheader-username-headers": list(&self.headers.username_headers),
        })
    }
}

/// The settings for authenticating proxies: how they are verified, and which headers identify the user.
#[derive(Clone, Debug)]
pub struct RequestHeader {
    /// CAs of their certificates, as PEM.
    pub client_ca: String,
    /// The allowed common names. An empty list allows any name.
    pub allowed_names: Vec<String>,
    /// Headers for the user name. The first one that is present is used.
    pub username_headers: Vec<String>,
    /// Headers for the user's UID.
    pub uid_headers: Vec<String>,
    /// Headers for the user's groups.
    pub group_headers: Vec<String>,
    /// Header prefixes for the user's extra attributes.
    pub extra_headers_prefix: Vec<String>,
}

impl Default for RequestHeader {
    fn default() -> Self {
        let one = |name: &str| vec![name.to_owned()];
        Self {
            client_ca: String::new(),
            allowed_names: Vec::new(),
            username_headers: one("X-Remote-User"),
            uid_headers: one("X-Remote-Uid"),
            group_headers: one("X-Remote-Group"),
            extra_headers_prefix: one("X-Remote-Extra-"),
        }
    }
}
