//! Adds credentials from a Secret to requests, and redacts them from responses.
//!
//! The Secret itself lists the hosts that it may be sent to. Otherwise anyone who can write a Plugin could have any
//! Secret sent to their own server.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use http::{HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Url;
use serde_json::Value;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A Secret cannot be used as credentials. The user must fix the Secret, unless reading it failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CredentialsError {
    #[error("it does not exist; create it")]
    NotFound,
    #[error(transparent)]
    Read(orlop_client::ApiError),
    #[error("it may not be sent to {0}; add that host to the Secret's key `hosts`")]
    HostNotListed(String),
    #[error("it must have the key `token`, or the keys `username` and `password`")]
    MissingKeys,
    #[error("its key `header` is not a valid header name")]
    HeaderName,
    #[error("its `token` contains characters that cannot be in a header")]
    HeaderValue,
}

/// The request header that is built from a Secret.
#[derive(Clone)]
pub(super) struct Credentials {
    pub(super) name: HeaderName,
    pub(super) value: HeaderValue,
    /// The values to redact.
    pub(super) secrets: Vec<String>,
}

impl Credentials {
    /// Reads the credentials for requests to `url` from a Secret.
    pub(super) fn read(secret: &Value, url: &Url) -> Result<Self, CredentialsError> {
        let key = |name: &str| {
            let text = String::from_utf8(STANDARD.decode(secret["data"][name].as_str()?).ok()?).ok()?;
            Some(text.trim_end_matches(['\r', '\n']).to_owned()).filter(|text| !text.is_empty())
        };
        let mut host = url.host_str().unwrap_or_default().to_owned();
        host.extend(url.port().map(|port| format!(":{port}")));
        let hosts = key("hosts").unwrap_or_default().to_ascii_lowercase();
        let names = |one: &str| match one.strip_prefix("*.") {
            Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest == domain),
            None => one == host,
        };
        if !hosts.split([',', ' ', '\n']).any(|one| names(one.trim_end_matches(":443"))) {
            return Err(CredentialsError::HostNotListed(host));
        }
        let authorization = || "authorization".to_owned();
        let (name, value, secrets) = match (key("token"), key("header"), key("username"), key("password")) {
            (Some(token), None, None, None) => (authorization(), format!("Bearer {token}"), vec![token]),
            (Some(token), Some(header), None, None) => (header, token.clone(), vec![token]),
            (None, None, Some(user), Some(password)) => {
                let both = format!("{user}:{password}");
                (authorization(), format!("Basic {}", STANDARD.encode(&both)), vec![both, password])
            }
            _ => return Err(CredentialsError::MissingKeys),
        };
        let name = name.parse().map_err(|_| CredentialsError::HeaderName)?;
        let mut value = HeaderValue::from_str(&value).map_err(|_| CredentialsError::HeaderValue)?;
        value.set_sensitive(true);
        Ok(Self { name, value, secrets })
    }
}

/// Replaces every occurrence of `old` in `bytes` with `new`.
pub(super) fn replace(bytes: Vec<u8>, old: &str, new: &str) -> Vec<u8> {
    if old.is_empty() || memchr::memmem::find(&bytes, old.as_bytes()).is_none() {
        return bytes;
    }
    let (mut out, mut from) = (Vec::with_capacity(bytes.len()), 0);
    for at in memchr::memmem::find_iter(&bytes, old) {
        out.extend_from_slice(bytes.get(from..at).unwrap_or_default());
        out.extend_from_slice(new.as_bytes());
        from = at + old.len();
    }
    out.extend_from_slice(bytes.get(from..).unwrap_or_default());
    out
}

/// Redacts secrets in the encodings in which servers echo them.
pub(super) fn redact(mut bytes: Vec<u8>, secrets: &[String]) -> Vec<u8> {
    for secret in secrets {
        let quoted = Value::from(secret.as_str()).to_string();
        let json = quoted.get(1..quoted.len() - 1).unwrap_or_default();
        let in_url = utf8_percent_encode(secret, RESERVED).to_string();
        let (padded, base64) = (STANDARD.encode(secret), STANDARD_NO_PAD.encode(secret));
        for form in [secret, json, &in_url, &padded, &base64] {
            bytes = replace(bytes, form, "[redacted]");
            bytes = replace(bytes, &form.replace('/', "\\/"), "[redacted]");
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn read(keys: &[(&str, &str)], url: &str) -> Result<String, CredentialsError> {
        let data: Value = keys.iter().map(|(key, value)| (*key, STANDARD.encode(value))).collect();
        let read = Credentials::read(&json!({ "data": data }), &url.parse().unwrap())?;
        Ok(format!("{}: {}", read.name, read.value.to_str().unwrap()))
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

    proptest! {
        #[test]
        fn echoed_secrets_are_redacted(secret in "[ -~]{12,40}", before: Vec<u8>) {
            let forms = [secret.clone(), json!(secret).to_string(), STANDARD.encode(&secret)];
            for form in forms {
                let out = redact([&before, form.as_bytes()].concat(), std::slice::from_ref(&secret));
                prop_assert!(memchr::memmem::find(&out, form.as_bytes()).is_none());
            }
        }
    }
}
