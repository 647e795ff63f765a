//! Adds the credentials in a Secret to requests.
//!
//! The Secret itself lists the plugins that may use it and the hosts that it may be sent to. Otherwise anyone who can
//! write a Plugin could use any Secret, or have it sent to their own server.

use crate::endpoint::{self, Endpoint};
use crate::redaction::{MIN_FRAGMENT, Redactor};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, HeaderValue};
use orlop_container::image::credentials::{Keyring, MalformedKeyring};
use orlop_container::image::reference::ImageName;
use orlop_types::core::v1::Secret;
use percent_encoding::percent_decode_str;
use reqwest::Url;

pub(crate) const NAMESPACE: &str = "kube-system";

/// A Secret cannot be used as credentials. The user must fix the Secret, unless reading it failed.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("it does not exist; create it")]
    NotFound,
    #[error("the plugin host may not get it; run `orlop plugin grant {0}`")]
    Forbidden(String),
    #[error(transparent)]
    Read(Box<orlop_client::ApiError>),
    #[error("the plugin {0} may not use it; add that name to the Secret's key `plugins`")]
    PluginNotListed(String),
    #[error("its key `url` must be a URL at or below that of the endpoint")]
    Url,
    #[error("it may not be sent to {0}; add that host to the Secret's key `hosts`")]
    HostNotListed(String),
    #[error("it must have the key `token`, or the keys `username` and `password`")]
    MissingKeys,
    #[error(
        "it must be an image pull secret, or have the key `token`, or the keys `username` and `password`"
    )]
    MissingRegistryKeys,
    #[error(transparent)]
    Keyring(#[from] MalformedKeyring),
    #[error("its Docker configuration has no entry for {0}; add one")]
    RegistryNotListed(String),
    #[error("its entry for {0} must have a username and a password, not only a token")]
    NoPassword(String),
    #[error("its key `header` is not a valid header name")]
    HeaderName,
    #[error("its `token` contains characters that cannot be in a header")]
    HeaderValue,
}

/// What a Secret adds to a request.
#[derive(Default)]
pub(crate) struct Credentials {
    headers: HeaderMap,
    /// Replaces the endpoint's URL.
    url: Option<Url>,
    /// The values to redact.
    secrets: Vec<String>,
}

impl Credentials {
    /// Reads the credentials for a request of `plugin` to `url`. `image` is set for a request to a registry.
    pub(crate) fn read(
        secret: &Secret,
        plugin: &str,
        endpoint: &Endpoint,
        url: &Url,
        image: Option<&ImageName>,
    ) -> Result<Self, CredentialsError> {
        if !lists(secret, "plugins", |name| name == plugin) {
            return Err(CredentialsError::PluginNotListed(plugin.to_owned()));
        }

        let mut credentials = Self::default();
        match key(secret, "url").filter(|_| endpoint.is_named() && !endpoint.is_registry()) {
            Some(secret_url) => credentials.set_url(&secret_url, endpoint).ok_or(CredentialsError::Url)?,
            None if lists(secret, "hosts", |pattern| endpoint::host_matches(pattern, url)) => {}
            None => {
                let scheme = if url.scheme() == "http" { "http://" } else { "" };
                return Err(CredentialsError::HostNotListed(format!("{scheme}{}", url.authority())));
            }
        }

        match ["token", "header", "username", "password"].map(|name| key(secret, name)) {
            [Some(token), header, None, None] => {
                match header {
                    Some(header) => credentials.set_header(&header, &token)?,
                    None => credentials.set_header("authorization", &format!("Bearer {token}"))?,
                }
                // A token with a scheme or an ID, such as `Token KEY` or `ID:KEY`, is echoed without it.
                let mut parts = token.split([' ', '\t', '=', ':', ',', '"']);
                credentials.secrets.extend(parts.rfind(|part| part.len() >= MIN_FRAGMENT).map(str::to_owned));
                credentials.secrets.extend([token.trim().to_owned(), token]);
            }
            [None, None, Some(user), Some(password)] => credentials.set_login(user, password)?,
            [None, None, None, None] if credentials.url.is_some() => {}
            _ => credentials.set_registry_login(secret, image.ok_or(CredentialsError::MissingKeys)?)?,
        }
        Ok(credentials)
    }

    fn set_login(&mut self, user: String, password: String) -> Result<(), CredentialsError> {
        let both = format!("{user}:{password}");
        self.set_header("authorization", &format!("Basic {}", STANDARD.encode(&both)))?;

        // Some APIs take their key as the username. Redacting their password `X` would corrupt every response.
        let is_placeholder = password.len() == 1 || matches!(&*password, "api_token" | "x-oauth-basic");
        let secret = if is_placeholder && user.len() >= MIN_FRAGMENT { user } else { password };
        self.secrets.extend([both, secret]);
        Ok(())
    }

    /// Uses the most specific entry of an image pull secret.
    fn set_registry_login(&mut self, secret: &Secret, image: &ImageName) -> Result<(), CredentialsError> {
        let keyring = keyring(secret)?.ok_or(CredentialsError::MissingRegistryKeys)?;
        if !keyring.has_registry_of(image) {
            return Err(CredentialsError::RegistryNotListed(image.domain.clone()));
        }

        // An invalid Secret counts as an outage, so an image outside the entries' paths is looked up anonymously.
        match keyring.lookup(image).into_iter().next() {
            Some(entry) if entry.password.is_empty() => {
                Err(CredentialsError::NoPassword(image.domain.clone()))
            }
            Some(entry) => self.set_login(entry.username, entry.password),
            None => Ok(()),
        }
    }

    fn set_header(&mut self, name: &str, value: &str) -> Result<(), CredentialsError> {
        let name: HeaderName = name.parse().map_err(|_| CredentialsError::HeaderName)?;
        let mut value = HeaderValue::from_str(value).map_err(|_| CredentialsError::HeaderValue)?;
        value.set_sensitive(true);
        self.headers.insert(name, value);
        Ok(())
    }

    fn set_url(&mut self, text: &str, endpoint: &Endpoint) -> Option<()> {
        let url = endpoint::parse(text).ok()?;
        let path = endpoint::path_below(&endpoint::parse(&endpoint.url).ok()?, &url)?.trim_matches('/');
        let query = url.query().unwrap_or_default();

        self.add_url_secrets(path, path.split('/'));
        self.add_url_secrets(
            query,
            query.split('&').map(|pair| pair.split_once('=').map_or(pair, |(_, value)| value)),
        );

        self.url = Some(url);
        Some(())
    }

    /// A server may also echo one segment or parameter. Short ones beside it, such as `services`, are not the token.
    fn add_url_secrets<'a>(&mut self, whole: &'a str, parts: impl Iterator<Item = &'a str> + Clone) {
        let min_length = parts.clone().map(str::len).max().unwrap_or(0).clamp(1, MIN_FRAGMENT);
        for part in parts.chain([whole]).filter(|part| part.len() >= min_length) {
            self.secrets.extend([part.to_owned(), percent_decode_str(part).decode_utf8_lossy().into_owned()]);
        }
    }

    /// Adds the credentials to a request at or below `base`.
    pub(crate) fn apply(self, base: &Url, request: &mut reqwest::Request, redactor: &mut Redactor) {
        for secret in &self.secrets {
            redactor.add(secret);
        }
        request.headers_mut().extend(self.headers);

        let Some(mut url) = self.url else { return };
        if let Some(rest) = endpoint::path_below(base, request.url()).filter(|rest| rest.len() > 1) {
            url.set_path(&format!("{}{rest}", url.path().trim_end_matches('/')));
        }
        if let Some(query) = request.url().query() {
            let joined = url.query().map_or_else(|| query.to_owned(), |secret| format!("{secret}&{query}"));
            url.set_query(Some(&joined));
        }
        *request.url_mut() = url;
    }
}

/// Returns `None` unless it is an image pull secret.
pub(crate) fn keyring(secret: &Secret) -> Result<Option<Keyring>, MalformedKeyring> {
    Keyring::of_secret(|key| Some(&secret.data.as_ref()?.get(key)?.0))
}

fn key(secret: &Secret, name: &str) -> Option<String> {
    let text = String::from_utf8(secret.data.as_ref()?.get(name)?.0.clone()).ok()?;
    Some(text.trim_end_matches(['\r', '\n']).to_owned()).filter(|text| !text.is_empty())
}

fn lists(secret: &Secret, name: &str, matches: impl Fn(&str) -> bool) -> bool {
    key(secret, name).is_some_and(|list| list.split([',', ' ', '\r', '\n']).any(matches))
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_types::Decode as _;
    use serde_json::{Value, json};

    fn read(keys: &[(&str, &str)], url: &str) -> Result<String, CredentialsError> {
        let keys = [("plugins", "cloud")].iter().chain(keys);
        let data: Value = keys.map(|(key, value)| (*key, STANDARD.encode(value))).collect();
        let read = Credentials::read(
            &Secret::from_manifest(&json!({ "data": data })).unwrap(),
            "cloud",
            &Endpoint::default(),
            &url.parse().unwrap(),
            None,
        )?;
        let (name, value) = read.headers.iter().next().unwrap();
        Ok(format!("{name}: {}", value.to_str().unwrap()))
    }

    #[test]
    fn a_secret_is_sent_only_to_its_hosts() {
        let keys = [("token", "t\n"), ("hosts", "a.example, *.bmc.example,b.example:8443")];
        for url in ["https://a.example/v1", "https://one.bmc.example", "https://b.example:8443"] {
            assert_eq!(read(&keys, url).unwrap(), "authorization: Bearer t");
        }
        for url in
            ["https://b.example", "https://a.example:8443", "https://xbmc.example", "https://a.b.bmc.example"]
        {
            assert!(matches!(read(&keys, url), Err(CredentialsError::HostNotListed(_))), "{url}");
        }
        assert!(read(&keys[..1], "https://a.example").is_err(), "a Secret that is for something else");
    }

    #[test]
    fn the_keys_of_a_secret_select_the_header() {
        let with =
            |keys: &[(&str, &str)]| read(&[keys, &[("hosts", "a.example")]].concat(), "https://a.example");
        assert_eq!(with(&[("token", "t"), ("header", "X-Key")]).unwrap(), "x-key: t");
        assert_eq!(with(&[("username", "u"), ("password", "p")]).unwrap(), "authorization: Basic dTpw");
        assert!(with(&[("username", "u")]).unwrap_err().to_string().contains("`password`"));
        assert!(with(&[("token", "a\nb")]).unwrap_err().to_string().contains("cannot be in a header"));
    }

    #[test]
    fn a_key_is_redacted_without_its_scheme() {
        let url = "https://a.example".parse().unwrap();
        for form in ["Token KEY", "Token token=\"KEY\"", "sso-key a-long-account-id:KEY", "KEY "] {
            let token = STANDARD.encode(form.replace("KEY", "0123456789abcdef"));
            let secret = json!({ "data": { "token": token, "hosts": STANDARD.encode("a.example"), "plugins": STANDARD.encode("cloud") } });
            let credentials = Credentials::read(
                &Secret::from_manifest(&secret).unwrap(),
                "cloud",
                &Endpoint::default(),
                &url,
                None,
            )
            .unwrap();

            let mut redactor = Redactor::default();
            credentials.apply(
                &url,
                &mut reqwest::Request::new(http::Method::GET, url.clone()),
                &mut redactor,
            );
            assert_eq!(
                redactor.text(b"a-long-account-id: 0123456789abcdef"),
                "a-long-account-id: [redacted]"
            );
        }
    }

    #[test]
    fn a_username_is_redacted_only_with_a_placeholder_password() {
        let url = "https://a.example".parse().unwrap();
        for (user, password, redacted) in
            [("0123456789ab", "X", "0123456789ab"), ("Administrator", "hunter2", "hunter2")]
        {
            let keys =
                [("username", user), ("password", password), ("hosts", "a.example"), ("plugins", "cloud")];
            let data: Value = keys.iter().map(|(key, value)| (*key, STANDARD.encode(value))).collect();
            let read = Credentials::read(
                &Secret::from_manifest(&json!({ "data": data })).unwrap(),
                "cloud",
                &Endpoint::default(),
                &url,
                None,
            )
            .unwrap();
            assert_eq!(read.secrets, [&format!("{user}:{password}"), redacted]);
        }
    }

    #[test]
    fn a_cloud_plugin_must_be_listed() {
        let with = |plugins| {
            read(&[("token", "t"), ("hosts", "a.example"), ("plugins", plugins)], "https://a.example")
        };
        assert!(with("dns, cloud").is_ok());
        assert!(with("dns").is_err() && with("").is_err());

        let secret =
            json!({ "data": { "token": STANDARD.encode("t"), "hosts": STANDARD.encode("a.example") } });
        let read = Credentials::read(
            &Secret::from_manifest(&secret).unwrap(),
            "cloud",
            &Endpoint::default(),
            &"https://a.example".parse().unwrap(),
            None,
        );
        assert!(matches!(read, Err(CredentialsError::PluginNotListed(_))));
    }
}
