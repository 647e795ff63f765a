//! Proxies that speak for others: their certificate is of a CA of its own, and headers say who asks.
//!
//! Source: `apiserver/pkg/authentication/request/headerrequest`.

use http::HeaderMap;
use orlop_apimachinery::UserInfo;
use orlop_pki::{ClientIdentity, Clients, FRONT_PROXY_CLIENT, PkiError};
use percent_encoding::percent_decode_str;
use rustls::pki_types::{CertificateDer, UnixTime};
use serde_json::{Value, json};
use std::sync::Arc;

/// Whose word counts, and where it stands.
pub struct FrontProxies {
    trusted: Vec<Trusted>,
    headers: RequestHeader,
}

/// A CA, and the names that its certificates may have; any where there are none.
struct Trusted {
    clients: Arc<Clients>,
    names: Vec<String>,
}

impl FrontProxies {
    /// Trusts the masters' own CA, and what is configured beside it.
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

    /// Until when whoever shows `chain` may speak for others, in seconds since 1970.
    pub(super) fn knows(&self, chain: &[CertificateDer<'_>]) -> Option<u64> {
        self.trusted.iter().find_map(|trusted| match trusted.clients.identify(chain, UnixTime::now()) {
            ClientIdentity::User { user, until, .. }
                if trusted.names.is_empty() || trusted.names.contains(&user.name) =>
            {
                Some(until)
            }
            _ => None,
        })
    }

    /// Whom the headers name.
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

    /// What servers that extend the API must know of it: the data of `extension-apiserver-authentication`.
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

/// Proxies that authenticate clients and speak for them: how they are known, and which headers name the client.
#[derive(Clone, Debug)]
pub struct RequestHeader {
    /// CAs of their certificates, as PEM.
    pub client_ca: String,
    /// Common names that the certificates may have; any where there are none.
    pub allowed_names: Vec<String>,
    /// Of the user's name; the first that is there counts.
    pub username_headers: Vec<String>,
    /// Of the user's uid.
    pub uid_headers: Vec<String>,
    /// Of the user's groups.
    pub group_headers: Vec<String>,
    /// Of whatever else is known of the user.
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
